//! Locates the programs that the smoke, end-to-end and compatibility tests run, and has their
//! [`common`] helpers.
//!
//! Cargo passes the path of a binary only to tests of the same package. `cargo test` builds these
//! programs anyway; `cargo test -p evenkeel-tests` does not, so they are built here if they are
//! missing or older than the sources.

#![allow(clippy::expect_used, reason = "test code")]

pub mod common;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::SystemTime;

use serde_json::Value;

const WORKSPACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The path of the `evenkeel` binary, built from the current sources. `EVENKEEL_BINARY` selects
/// another build, such as a released or an optimised one.
pub fn binary() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| {
        std::env::var("EVENKEEL_BINARY")
            .unwrap_or_else(|_| build("evenkeel", &["--bin", "evenkeel"]))
    });
    &PATH
}

/// The path of the small program `evenkeel-agent`, like [`binary`]. `EVENKEEL_AGENT_BINARY` selects
/// another build.
pub fn small_agent_binary() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| {
        std::env::var("EVENKEEL_AGENT_BINARY")
            .unwrap_or_else(|_| build("evenkeel-agent", &["--bin", "evenkeel-agent"]))
    });
    &PATH
}

/// The path of an example of `evenkeel-sdk`, built from the current sources.
pub fn sdk_example(name: &str) -> String {
    build(&format!("examples/{name}"), &["--example", name])
}

/// Compiles a program outside the workspace, which can name no crate but `evenkeel`, and returns its path.
///
/// Cargo would compile all dependencies again for a new package, so this links those of [`binary`] instead.
/// `.ci/from-git` builds such a package.
pub fn compile_with_library(source: &Path) -> PathBuf {
    let built = cargo_build(&["--bin", "evenkeel", "--message-format=json"])
        .output()
        .expect("cargo starts");
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));

    let program = source.with_extension("");
    let mut rustc = Command::new(Path::new(env!("CARGO")).with_file_name("rustc"));
    rustc.arg(source).args(["--edition=2024", "-Dwarnings", "-o"]).arg(&program);
    for message in serde_json::Deserializer::from_slice(&built.stdout).into_iter::<Value>() {
        let message = message.expect("a message of cargo");
        let paths =
            |key: &str| message[key].as_array().into_iter().flatten().filter_map(Value::as_str);

        rustc.args(paths("linked_paths").map(|path| format!("-L{path}")));
        for file in paths("filenames").map(Path::new) {
            rustc.args(file.parent().map(|folder| format!("-Ldependency={}", folder.display())));
            if message["target"]["name"] == "evenkeel" && message["target"]["kind"][0] == "lib" {
                rustc.arg(format!("--extern=evenkeel={}", file.display()));
            }
        }
    }

    let compiled = rustc.output().expect("rustc starts");
    assert!(compiled.status.success(), "{}", String::from_utf8_lossy(&compiled.stderr));
    program
}

/// Runs `cargo build` with these arguments unless `program`, a path in the profile's output folder,
/// is up to date.
fn build(program: &str, arguments: &[&str]) -> String {
    let path = profile_dir().join(program);
    if modified(&path) < newest_source(&Path::new(WORKSPACE).join("crates")) {
        let mut cargo = cargo_build(arguments);
        assert!(cargo.status().expect("cargo starts").success(), "{cargo:?} failed");
    }
    path.display().to_string()
}

fn cargo_build(arguments: &[&str]) -> Command {
    let profile_dir = profile_dir();
    let mut cargo = Command::new(env!("CARGO"));
    // With the whole workspace selected, the libraries are those that the tests were built with.
    cargo.current_dir(WORKSPACE).args(["build", "--quiet", "--workspace"]).args(arguments);
    cargo.arg("--target-dir").arg(profile_dir.parent().expect("a target folder"));
    if let Some(profile) = profile_dir.file_name().filter(|name| *name != "debug") {
        cargo.arg("--profile").arg(profile);
    }
    cargo
}

/// `target/debug` for a test executable in `target/debug/build/PACKAGE/HASH/out`.
fn profile_dir() -> PathBuf {
    let test = std::env::current_exe().expect("the path of this test");
    test.ancestors().nth(5).expect("a test runs below target/PROFILE/build").to_owned()
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|metadata| metadata.modified()).ok()
}

/// When the product's files below `folder` were last changed.
fn newest_source(folder: &Path) -> Option<SystemTime> {
    let entries = fs::read_dir(folder).ok()?.flatten();
    let ignored = ["examples", "node_modules", "tests", "tests.rs"];
    entries
        .filter(|entry| ignored.iter().all(|name| entry.file_name() != *name))
        .map(|entry| entry.path())
        .filter_map(|path| if path.is_dir() { newest_source(&path) } else { modified(&path) })
        .max()
}
