//! Compiles Lua with `src/lua/numbers.h`.
//!
//! `mlua` takes no options for its copy of Lua, and `.cargo/config.toml` applies neither to
//! `cargo install --git` nor to users of the library. Our copy comes first and is linked whole, so the
//! linker takes nothing from that of `mlua`. The feature `external` of `mlua-sys` would omit the unused
//! copy, but would break the build of any program that enables `vendored` for its own use.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a build needs I/O")]

use std::error::Error;
use std::process::Command;
use std::{env, fs};

/// The path is relative to the package, since an absolute one might contain spaces.
const FLAGS: &str = "-Isrc/lua -DLUA_USER_H=<numbers.h>";

fn main() -> Result<(), Box<dyn Error>> {
    let flags = env::var("CFLAGS").unwrap_or_default();
    if flags.ends_with(FLAGS) {
        return compile();
    }

    // `lua-src` takes flags only from the environment, which safe code can set only for a new process.
    let status =
        Command::new(env::current_exe()?).env("CFLAGS", format!("{flags} {FLAGS}")).status()?;
    if status.success() { Ok(()) } else { Err("cannot compile Lua".into()) }
}

fn compile() -> Result<(), Box<dyn Error>> {
    let mut build = lua_src::Build::new();
    if env::var("OPT_LEVEL")? == "3" {
        // As in Lua's own makefile.
        build.opt_level("2");
    }

    let artifacts = build.try_build(lua_src::Lua54)?;
    let folder = artifacts.lib_dir();
    fs::rename(folder.join("liblua5.4.a"), folder.join("libevenkeel-lua.a"))?;

    println!("cargo::rerun-if-changed=src/lua/numbers.h");
    println!("cargo::rerun-if-env-changed=CFLAGS");
    println!("cargo::rustc-link-search=native={}", folder.display());
    println!("cargo::rustc-link-lib=static:+whole-archive=evenkeel-lua");
    Ok(())
}
