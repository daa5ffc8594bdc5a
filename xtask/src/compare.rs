//! `cargo xtask compare`: builds the binaries that are not given, for the comparison in
//! `bench/load/src/compare`.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::compat::{LAST_RELEASE, previous_binary};
use crate::process::{cargo, execute};
use crate::tidy::TaskResult;

/// Returns the command that runs the comparison.
///
/// # Errors
/// If a binary cannot be built.
pub(crate) fn prepare(root: &Path, options: &[&str]) -> TaskResult<Command> {
    // The directory stays the same, because the options may have relative paths.
    let mut command = cargo(Path::new("."));
    command.args(["run", "--quiet", "--manifest-path"]).arg(root.join("bench/load/Cargo.toml"));
    command.args(["--", "compare"]).args(options);
    if has_option(options, "--help") || has_option(options, "-h") {
        return Ok(command);
    }

    if !has_option(options, "--binary") {
        command.arg("--binary").arg(build(root)?);
    }
    if !has_option(options, "--previous") {
        command.arg("--previous").arg(previous_binary(root, LAST_RELEASE)?);
    }
    Ok(command)
}

fn has_option(options: &[&str], name: &str) -> bool {
    options.iter().any(|option| option.split('=').next() == Some(name))
}

/// Makes a debug build, like that of the last release.
fn build(root: &Path) -> TaskResult<PathBuf> {
    execute(cargo(root).args(["build", "--bin", "evenkeel"]))?;

    let target = env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    Ok(root.join(target).join("debug/evenkeel"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn given_binaries_are_passed_on_and_not_built() {
        let command = prepare(Path::new("missing"), &["--binary=a", "--previous", "b"]).unwrap();
        let words: Vec<_> = command.get_args().skip_while(|word| *word != "--").collect();
        assert_eq!(words, ["--", "compare", "--binary=a", "--previous", "b"]);
    }
}
