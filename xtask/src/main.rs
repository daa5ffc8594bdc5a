//! Workspace tasks: `cargo xtask TASK`.
//!
//! Owns: the checks before a commit (`check`), the structural rules (`tidy`), the cross-version
//! tests (`compat`), the files of a release (`dist`), and the commands for tasks that live
//! elsewhere (`ci`, `bench`, `compare`).
//!
//! Does not know: any crate of the product. It only reads their sources.
#![allow(clippy::print_stdout, reason = "a task's output is its result")]

mod check;
mod compare;
mod compat;
mod dist;
mod process;
mod tidy;

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use tidy::TaskResult;

const USAGE: &str = "\
cargo xtask TASK

  check [FILTER…]      format, tidy, clippy and tests for the changed crates, and the end-to-end tests that match
  tidy                 check the structural rules; list every violation
  ci [--no-install]    what continuous integration runs (.ci/run)
  compat [COMMIT]      test upgrades, pairs, clusters and agents against that commit (default: the last release)
  compare              report where clients and servers fare worse than with the last release or HAProxy; --help
  dist [TARGET…]       build archives, Debian packages and the image; --profile NAME (default: dist), --no-pgo
  bench [ROW…]         measure side by side with other proxies; --help for its options

Exit: 0 success, 1 failure, 2 invalid command line.";

fn main() -> ExitCode {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or(Path::new("."));
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let outcome = match words.as_slice() {
        ["check", filters @ ..] if !filters.iter().any(|filter| filter.starts_with('-')) => {
            check::run(root, filters)
        }
        ["tidy"] => tidy::run(root),
        ["compat"] => compat::run(root, compat::LAST_RELEASE),
        ["compat", commit] if !commit.starts_with('-') => compat::run(root, commit),
        ["compare", options @ ..] => {
            compare::prepare(root, options).and_then(|mut command| exec_program(&mut command))
        }
        ["dist", options @ ..] => match dist::Options::parse(options) {
            Ok(options) => dist::run(root, &options),
            Err(message) => {
                eprintln!("xtask dist: {message}");
                return ExitCode::from(2);
            }
        },
        ["ci", options @ ..] => exec_program(Command::new(root.join(".ci/run")).args(options)),
        ["bench", options @ ..] => exec_program(process::bench(root).args(options)),
        ["help" | "--help" | "-h"] => {
            println!("{USAGE}");
            Ok(())
        }
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("xtask {}: {message}", words[0]);
            ExitCode::FAILURE
        }
    }
}

/// Replaces this process by another program; returns only if that cannot be started.
fn exec_program(command: &mut Command) -> TaskResult {
    let error = command.exec();
    Err(format!("cannot start {}: {error}", command.get_program().display()))
}
