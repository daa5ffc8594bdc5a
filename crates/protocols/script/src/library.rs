//! The functions of scripts that do not depend on a request. `lua/sandbox.lua` and
//! `lua/extensions.lua` install them.

mod codecs;
pub(crate) mod json;
mod pattern;
mod signatures;
mod strings;

use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, Result, Value};

use crate::context::{Context, Functions, Text, fail};
use crate::error::{describe, without_own_place};
use crate::program::{SourceFile, module_path};

pub(crate) fn add(native: &Functions<'_>) -> Result<()> {
    strings::add(native)?;
    json::add(native)?;
    codecs::add(native)?;
    signatures::add(native)?;

    native
        .add("load_module", |lua, context, name: Text| load_module(lua, context, name.to_str()?))?;
    native.add("getenv", |_, context, name: Text| variable(context, name.to_str()?))?;
    native.add("secret", |_, context, ()| Ok(context.program.settings.secret.clone()))?;
    native.add("memory_limit", |_, context, ()| Ok(context.program.settings.memory_bytes))?;

    native.add("unix_microseconds", |_, context, ()| {
        Ok((context.budget.clock.unix_time)().as_micros() as i64)
    })?;
    native
        .add("cpu_seconds", |_, context, ()| Ok((context.budget.clock.cpu_time)().as_secs_f64()))?;

    native.add("check_time", |lua, context, ()| context.check_time(lua))?;

    // Scripts expect an error to be a string, but those of our functions are objects.
    native.add("caught", |lua, context, error: Value| {
        context.check_time(lua)?;
        match error {
            Value::Error(error) => {
                lua.create_string(describe(&error, &context.program.main.path)).map(Value::String)
            }
            Value::String(text) => {
                match text.to_str().ok().as_deref().and_then(without_own_place) {
                    Some(message) => lua.create_string(message).map(Value::String),
                    None => Ok(Value::String(text)),
                }
            }
            other => Ok(other),
        }
    })
}

pub(crate) fn compile(lua: &Lua, file: &SourceFile) -> Result<Function> {
    // The interpreter skips a first line such as `#!/usr/bin/lua`. Its line break keeps the numbers.
    let skipped = if file.text.starts_with('#') { file.text.find('\n') } else { Some(0) };
    let code = &file.text[skipped.unwrap_or(file.text.len())..];

    // Lua does not verify bytecode.
    lua.load(code).set_mode(ChunkMode::Text).set_name(format!("@{}", file.path)).into_function()
}

fn load_module(lua: &Lua, context: &Context, name: &str) -> Result<Function> {
    match context.program.modules.get(name) {
        Some(file) => compile(lua, file),
        None => fail(format!(
            "module '{name}' not found: a module must be written in Lua, be named literally in \
             require(), and be in the script's folder as {}.lua",
            module_path(name)
        )),
    }
}

/// An unlisted variable is an error, since `nil` would equal a missing header.
fn variable(context: &Context, name: &str) -> Result<Option<String>> {
    let program = &context.program;
    match program.settings.variables.iter().find(|(own, _)| own == name) {
        Some((_, value)) => Ok(value.clone()),
        None => fail(format!(
            "the script may not read the variable {name}; add it to `env` in [script.{}]",
            program.name
        )),
    }
}
