//! Profile-guided optimisation: runs mixed traffic through an instrumented binary, so that the compiler
//! knows which code is hot.
//!
//! A profile finds functions by their symbols, whose hashes change with the target, the features and
//! the settings of a build. The compiler silently ignores a profile with other symbols. So both builds
//! use the same command, and the result is checked.

use std::fs;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cargo_metadata::Message;

use super::{Build, create_empty_folder};
use crate::process::{bench, execute, path_error};
use crate::tidy::TaskResult;

/// The compiler optimises code that no row reaches for size, so these rows cover every protocol.
const TRAINING_ROWS: [&str; 4] =
    ["training", "training-policies", "training-udp", "training-reload"];

/// The crates to which the profile must apply.
const HOT_CRATES: [&str; 6] = [
    "evenkeel_http",
    "evenkeel_http1",
    "evenkeel_http2",
    "evenkeel_net",
    "evenkeel_worker",
    "rustls",
];

/// LLVM gives this metadata to each function that it has found in the profile.
const COUNT_METADATA: &[u8] = b"function_entry_count";

/// Builds an instrumented binary with `command`, runs it, and returns the file with its profile.
pub(super) fn train(root: &Path, build: &Build, mut command: Command) -> TaskResult<PathBuf> {
    let profdata = profdata_program()?;
    let triple = build.target.triple;

    let linker = format!("-Clinker={}", root.join("xtask/src/dist/instrumented-gcc").display());
    let variable = format!("CARGO_TARGET_{}_LINKER", triple.to_uppercase().replace('-', "_"));
    command.args(["--bin", "evenkeel"]).env("EVENKEEL_LINKER_VARIABLE", variable);
    add_flags(&mut command, triple, &["-Cprofile-generate", &linker]);
    execute(&mut command)?;

    let samples = build.folder.join("samples");
    create_empty_folder(&samples)?;

    let mut training = bench(root);
    training.args(["--runs", "1", "--seconds", "2", "--warmup", "0", "--only", "evenkeel"]);
    training.arg("--peer").arg(format!("evenkeel={}", build.folder.join("evenkeel").display()));
    training.args(TRAINING_ROWS).env("LLVM_PROFILE_FILE", samples.join("%m.profraw"));
    execute(&mut training)?;

    let merged = build.folder.join("merged.profdata");
    execute(Command::new(profdata).args(["merge", "--output"]).arg(&merged).arg(&samples))?;
    name_by_content(&merged)
}

/// Runs `command` with a profile.
///
/// # Errors
/// If the build fails, or has not used the profile.
pub(super) fn optimise(build: &Build, mut command: Command, profile: &Path) -> TaskResult {
    let flag = format!("-Cprofile-use={}", profile.display());
    add_flags(&mut command, build.target.triple, &[&flag]);
    command.arg("--message-format=json-render-diagnostics").stdout(Stdio::piped());
    let messages = execute(&mut command)?;

    for name in HOT_CRATES {
        let library = library_of(name, &messages).ok_or(format!("cargo has not built {name}"))?;
        require_counts(&library)?;
    }

    println!("the profile applies to {}", build.target.triple);
    Ok(())
}

/// Passes flags to the compiler for this target, and not for build scripts.
fn add_flags(command: &mut Command, triple: &str, flags: &[&str]) {
    command.arg("--config").arg(format!("target.{triple}.rustflags = {flags:?}"));
}

/// Renames a profile after its content. A new profile then changes the flags, which makes cargo
/// compile every crate again.
fn name_by_content(profile: &Path) -> TaskResult<PathBuf> {
    let content = fs::read(profile).map_err(|error| path_error(profile, &error))?;
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(content);

    let renamed = profile.with_file_name(format!("{hash:016x}.profdata"));
    fs::rename(profile, &renamed).map_err(|error| path_error(profile, &error))?;
    Ok(renamed)
}

/// The library that cargo reports for a crate.
fn library_of(name: &str, messages: &str) -> Option<PathBuf> {
    for message in Message::parse_stream(messages.as_bytes()) {
        if let Ok(Message::CompilerArtifact(artifact)) = message
            && artifact.target.name == name
        {
            let mut files = artifact.filenames.into_iter();
            return files.find(|file| file.extension() == Some("rlib")).map(PathBuf::from);
        }
    }
    None
}

/// Checks the LLVM bitcode that a library has for link-time optimisation.
fn require_counts(library: &Path) -> TaskResult {
    let content = fs::read(library).map_err(|error| path_error(library, &error))?;
    if content.windows(COUNT_METADATA.len()).any(|window| window == COUNT_METADATA) {
        return Ok(());
    }

    Err(format!(
        "the profile does not apply to {}; unset RUSTFLAGS and keep `lto` on, or pass --no-pgo",
        library.display()
    ))
}

/// The `llvm-profdata` of the toolchain, or else the one on the search path.
fn profdata_program() -> TaskResult<PathBuf> {
    const NAME: &str = "llvm-profdata";

    let libraries =
        execute(Command::new("rustc").arg("--print=target-libdir").stdout(Stdio::piped()))?;
    let own = Path::new(&libraries).with_file_name("bin").join(NAME);
    let program = if own.exists() { own } else { PathBuf::from(NAME) };

    execute(Command::new(&program).arg("--version").stdout(Stdio::null()))
        .map_err(|error| format!("{error}; run `rustup component add llvm-tools`"))?;
    Ok(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_benchmark_has_every_training_row() {
        let rows = include_str!("../../../bench/load/rows.toml");
        for row in TRAINING_ROWS {
            assert!(rows.contains(&format!("[[row]]\nname = {row:?}\n")), "{row}");
        }
    }

    #[test]
    fn the_linker_gets_an_undefined_symbol_as_one_argument() {
        let mut linker =
            Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/src/dist/instrumented-gcc"));
        linker.env("EVENKEEL_LINKER_VARIABLE", "LINKER").env("LINKER", "printf");
        linker.args(["%s,", "a b.o", "-u", "symbol", "-lc"]).stdout(Stdio::piped());

        assert_eq!(execute(&mut linker).unwrap(), "a b.o,-usymbol,-lc,");
    }

    #[test]
    fn library_that_was_built_without_the_profile_fails_the_build() {
        let folder = std::env::temp_dir().join(format!("xtask-pgo-{}", std::process::id()));
        create_empty_folder(&folder).unwrap();
        fs::write(folder.join("a.rs"), "#[inline(never)] pub fn double(n: u8) -> u8 { n * 2 }")
            .unwrap();

        let mut rustc = Command::new("rustc");
        rustc.args(["-O", "-Clinker-plugin-lto", "--crate-type=lib", "--out-dir"]).arg(&folder);
        execute(rustc.arg(folder.join("a.rs"))).unwrap();

        let error = require_counts(&folder.join("liba.rlib")).unwrap_err();
        fs::remove_dir_all(folder).unwrap();
        assert!(error.starts_with("the profile does not apply to"), "{error}");
    }
}
