//! A script in a Lua state of its own, which only one thread uses.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use mlua::{Error, Function, HookTriggers, Lua, LuaOptions, StdLib, Table, Thread, Value, VmState};

use crate::budget::{Budget, Clock};
use crate::context::{Context, Functions, fail};
use crate::error::{FailureKind, OWN_CHUNK, ScriptError, describe, is_out_of_memory};
use crate::message::Direction;
use crate::program::Program;
use crate::request::RequestState;
use crate::{api, library};

/// How many instructions of Lua run between two looks at the clock. One instruction can copy a
/// whole body, so the number is small.
const CHECK_INTERVAL: u32 = 100;
/// The code outside of functions may build large tables, so it gets a multiple of `cpu_time`.
const LOAD_TIME_FACTOR: u32 = 10;
/// The key in Lua's registry of the set of metatables that the script has seen.
const METATABLES: &str = "metatables";
/// The key of a function that does nothing. It is created early, since memory may be short later.
const NO_OPERATION: &str = "no operation";
const HANDLERS: [&str; 2] = ["envoy_on_request", "envoy_on_response"];

/// A script whose code outside of functions has run.
pub struct Instance {
    pub(crate) context: Rc<Context>,
    /// Where each of [`HANDLERS`] is defined, if it is.
    handlers: [Option<String>; 2],
    /// The body of every coroutine.
    runner: Function,
    /// Coroutines whose calls have ended, each with its buffer for names. Creating one costs more
    /// than a short script.
    pub(crate) idle: RefCell<Vec<(Thread, Vec<u8>)>>,
    pub(crate) lua: Lua,
}

impl Instance {
    /// Runs the script. `seed` is for `math.random`, and `request` only gets what it logs.
    ///
    /// # Errors
    /// The script has a syntax error, fails, or defines neither of Envoy's two functions.
    pub fn new(
        program: &Arc<Program>,
        clock: Clock,
        seed: u64,
        request: Option<Rc<RequestState>>,
    ) -> Result<Rc<Self>, ScriptError> {
        let context = Rc::new(Context {
            program: Arc::clone(program),
            budget: Budget::new(clock),
            message: RefCell::default(),
            call: RefCell::default(),
            is_overdue: false.into(),
            place: RefCell::default(),
            nesting: 0.into(),
        });

        context.call.borrow_mut().request = request;
        let loaded = Self::load(&context, seed);
        context.call.take();
        loaded.map(Rc::new).map_err(|error| failure(&context, &error, &program.main.path))
    }

    /// Whether the script has a function for these messages.
    pub fn handles(&self, direction: Direction) -> bool {
        self.handlers[direction as usize].is_some()
    }

    /// Whether most of its memory is in use even without garbage, so that later calls are likely
    /// to fail too.
    pub fn is_exhausted(&self) -> bool {
        self.idle.take();
        self.lua.gc_collect().is_err()
            || self.lua.used_memory() > self.context.program.settings.memory_bytes / 2
    }

    fn load(context: &Rc<Context>, seed: u64) -> mlua::Result<Self> {
        let program = &context.program;
        let libraries = StdLib::COROUTINE
            | StdLib::MATH
            | StdLib::OS
            | StdLib::STRING
            | StdLib::TABLE
            | StdLib::UTF8;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;

        let native = Functions { lua: &lua, context, table: lua.create_table()? };
        library::add(&native)?;
        api::add(&native)?;

        let own_chunk = |text| lua.load(text).set_name(OWN_CHUNK);
        let runner_of: Function = own_chunk(include_str!("lua/envoy.lua")).call(&native.table)?;
        own_chunk(include_str!("lua/extensions.lua")).call::<()>(&native.table)?;
        let sandbox = own_chunk(include_str!("lua/sandbox.lua"));
        let metatables: Table = sandbox.call((&native.table, seed as i64))?;
        own_chunk(include_str!("lua/numbers.lua")).exec()?;
        lua.set_named_registry_value(METATABLES, metatables)?;
        lua.set_named_registry_value(NO_OPERATION, lua.create_function(|_, ()| Ok(()))?)?;

        lua.set_memory_limit(program.settings.memory_bytes)?;
        watch(&lua, context, CHECK_INTERVAL)?;
        context.budget.start(program.settings.cpu_time * LOAD_TIME_FACTOR);
        library::compile(&lua, &program.main)?.call::<()>(())?;

        let [on_request, on_response] = HANDLERS.map(|name| handler(&lua.globals(), name));
        let functions = [on_request?, on_response?];
        if functions.iter().all(Option::is_none) {
            return fail("the script defines neither envoy_on_request nor envoy_on_response");
        }

        for (name, function) in HANDLERS.iter().zip(&functions) {
            if function.is_none() {
                reject_misspelling(&lua.globals(), program, name)?;
            }
        }

        let runner = runner_of.call((functions[0].clone(), functions[1].clone()))?;
        let handlers = functions.map(|function| function.map(|it| definition(&it, program)));
        drop(native);
        Ok(Self { context: Rc::clone(context), handlers, runner, idle: RefCell::default(), lua })
    }

    pub(crate) fn new_coroutine(&self) -> mlua::Result<Thread> {
        self.lua.create_thread(self.runner.clone())
    }

    /// Describes the failure of a call, and prepares for the next call.
    #[cold]
    pub(crate) fn handle_failure(&self, error: &Error, direction: Direction) -> ScriptError {
        let fallback = self.handlers[direction as usize].as_deref().unwrap_or_default();
        let failure = failure(&self.context, error, fallback);

        // This fails only for a hook of one coroutine.
        let _ = watch(&self.lua, &self.context, CHECK_INTERVAL);
        self.context.is_overdue.set(false);
        failure
    }
}

impl fmt::Debug for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Instance").field("program", &self.context.program).finish_non_exhaustive()
    }
}

/// Checks the time after every `interval` instructions, in the running coroutine and in new ones.
fn watch(lua: &Lua, context: &Rc<Context>, interval: u32) -> mlua::Result<()> {
    let context = Rc::clone(context);
    lua.set_global_hook(HookTriggers::new().every_nth_instruction(interval), move |lua, _| {
        if let Err(error) = context.check_time(lua) {
            // Now no further instruction runs, whichever way the script has to catch the error.
            if interval > 1 {
                watch(lua, &context, 1)?;
            }
            disable_close_methods(lua)?;
            return Err(error);
        }

        // Lua does not say where an allocation has failed.
        if lua.used_memory() > context.program.settings.memory_bytes / 2 {
            context.note_place(lua);
        }
        Ok(VmState::Continue)
    })
}

/// An error in a hook closes the variables of the running function while no hook can interrupt
/// their `__close`.
fn disable_close_methods(lua: &Lua) -> mlua::Result<()> {
    let metatables: Table = lua.named_registry_value(METATABLES)?;
    metatables.for_each(|metatable: Table, _: bool| {
        if metatable.raw_get::<Value>("__close")?.is_nil() {
            return Ok(());
        }
        metatable.raw_set("__close", lua.named_registry_value::<Function>(NO_OPERATION)?)
    })
}

fn failure(context: &Context, error: &Error, fallback: &str) -> ScriptError {
    let settings = &context.program.settings;
    let place = context.place.take();
    let place = place.as_deref().unwrap_or(fallback);

    if context.is_overdue.get() {
        let limit = settings.cpu_time.as_millis();
        let message = format!("{place}: out of CPU time; `cpu_time` is {limit}ms");
        ScriptError::new(FailureKind::CpuTime, message)
    } else if is_out_of_memory(error) {
        let limit = settings.memory_bytes as f64 / f64::from(1 << 20);
        let message = format!("{place}: out of memory; `memory` is {limit}MiB");
        ScriptError::new(FailureKind::Memory, message)
    } else {
        ScriptError::new(FailureKind::Error, describe(error, fallback))
    }
}

fn handler(globals: &Table, name: &str) -> mlua::Result<Option<Function>> {
    globals.raw_get(name).or_else(|_| fail(format!("{name} is not a function")))
}

/// Fails if the script seems to define the missing handler, which may be a guard.
fn reject_misspelling(globals: &Table, program: &Program, missing: &str) -> mlua::Result<()> {
    let local = format!("local function {missing}(");
    if program.main.text.lines().any(|line| line.starts_with(&local)) {
        return fail(format!("{missing} is local, so it is never called; remove `local`"));
    }

    globals.for_each(|name: Value, value: Value| {
        let (Value::String(name), Value::Function(function)) = (name, value) else { return Ok(()) };
        let name = name.to_string_lossy();
        let is_used = program.texts().flat_map(|text| text.matches(&name)).count() > 1;

        if !is_used && strsim::osa_distance(&name.to_ascii_lowercase(), missing) <= 2 {
            let place = definition(&function, program);
            return fail(format!("{place}: {name} is never called; did you mean {missing}?"));
        }
        Ok(())
    })
}

/// `FILE:LINE`.
fn definition(function: &Function, program: &Program) -> String {
    let info = function.info();
    let file = info.source.as_deref().and_then(|source| source.strip_prefix('@'));
    format!("{}:{}", file.unwrap_or(&program.main.path), info.line_defined.unwrap_or(1))
}
