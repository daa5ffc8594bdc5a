//! `cargo xtask compat [COMMIT]`: builds an earlier commit and runs
//! `tests/compat/mixed_versions.rs` against it.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use crate::process::{cargo, execute, git, path_error};
use crate::tidy::TaskResult;

/// The commit of release 0.9.0.
pub(crate) const LAST_RELEASE: &str = "1c932b25";
/// The path of the earlier binary. The tests read it; if it is already set, that binary is not
/// built.
const PREVIOUS_BINARY: &str = "EVENKEEL_PREVIOUS_BINARY";

/// Runs the mixed-version tests.
///
/// # Errors
/// If the commit cannot be built, or a test fails.
pub(crate) fn run(root: &Path, commit: &str) -> TaskResult {
    let binary = previous_binary(root, commit)?;
    println!("previous version: {}", binary.display());
    let mut tests = cargo(root);
    tests.args([
        "test",
        "-p",
        "evenkeel-tests",
        "--test",
        "compat",
        "--",
        "--ignored",
        "mixed_versions::",
    ]);
    execute(tests.env(PREVIOUS_BINARY, &binary))?;

    let mut together = cargo(root);
    together.args(["test", "-p", "evenkeel-tests", "--test", "e2e"]);
    together.args(["--", "--include-ignored", "::together::", "fleet::mixed_versions::"]);
    execute(together.env(PREVIOUS_BINARY, binary)).map(drop)
}

/// The binary that the environment names, or else a build of the commit.
///
/// # Errors
/// If that binary does not exist, or the commit cannot be built.
pub(crate) fn previous_binary(root: &Path, commit: &str) -> TaskResult<PathBuf> {
    let binary = match env::var_os(PREVIOUS_BINARY) {
        Some(path) => PathBuf::from(path),
        None => build(root, commit)?,
    };
    // The tests run in another directory.
    binary.canonicalize().map_err(|error| path_error(&binary, &error))
}

/// Makes a debug build of the commit in `target/compat/HASH`, and returns the binary. Later runs
/// reuse the folder.
fn build(root: &Path, commit: &str) -> TaskResult<PathBuf> {
    // The folder is named after the hash because a branch can move.
    let revision = format!("{commit}^{{commit}}");
    let hash = execute(
        git(root).args(["rev-parse", "--verify", "--short=8", &revision]).stdout(Stdio::piped()),
    )?;
    let source = root.join("target/compat").join(&hash);
    if !source.exists() {
        extract(root, &hash, &source)?;
    }
    let target = source.join("target");
    execute(
        cargo(&source).args(["build", "--locked", "-p", "evenkeel", "--target-dir"]).arg(&target),
    )?;
    Ok(target.join("debug/evenkeel"))
}

/// Extracts into a temporary folder first, so that an interrupted run leaves no incomplete
/// `destination`.
fn extract(root: &Path, hash: &str, destination: &Path) -> TaskResult {
    let partial = destination.with_extension("partial");
    let archive = destination.with_extension("tar");
    fs::create_dir_all(&partial).map_err(|error| path_error(&partial, &error))?;
    execute(git(root).args(["archive", "--output"]).arg(&archive).arg(hash))?;
    execute(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&partial))?;
    fs::remove_file(&archive).map_err(|error| path_error(&archive, &error))?;
    fs::rename(&partial, destination).map_err(|error| path_error(destination, &error))
}
