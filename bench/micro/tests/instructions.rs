//! Hot functions must not take more instructions than before: this detects a slowdown that a clock
//! on a busy machine cannot show.
//!
//! Valgrind's callgrind counts the instructions of each function in `src/bin/guard.rs`, and the
//! averages are compared with `instructions.toml`. `UPDATE_GOLDEN=1` rewrites that file, so that
//! every change beyond the tolerance, up or down, is a decision that is committed with its cause.
//!
//! * The counts are those of a `dist` build: `cargo test --profile dist -p evenkeel-microbench --test
//!   instructions`, a step of its own in CI. Other builds ignore the test.
//! * Apart from what `slack_percent` names, the counts do not depend on time, addresses or hash
//!   seeds.
//! * They are valid for the toolchain in `rust-toolchain.toml`, and must be updated with it.

// Clippy recognises tests only by their attribute, and not this file's other functions.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use toml_edit::{DocumentMut, Item, Table, value};

const GUARD: &str = env!("CARGO_BIN_EXE_guard");
/// The function of the guard that is counted, with everything it calls.
const COUNTED: &str = "guard::counted";
/// The section with the baselines of this build.
const PROFILE: &str = "dist";
/// Makes glibc choose the same `memcpy` on every processor: one that all of them support.
const TUNABLES: &str = "glibc.cpu.hwcaps=-AVX2_Usable,-AVX2,-AVX_Fast_Unaligned_Load,-AVX512VL,-AVX512BW,-BMI2,\
    -SSE4_2,-SSE4_1,-SSSE3,-ERMS,-FSRM";
/// With any of these variables, the build differs from the one behind the baselines.
const BUILD_OVERRIDE_VARS: &[&str] = &["CARGO_INCREMENTAL", "CARGO_ENCODED_RUSTFLAGS", "RUSTFLAGS"];

/// Instructions per call, by name.
type Counts = BTreeMap<String, f64>;

#[test]
#[cfg_attr(debug_assertions, ignore = "instructions are counted in a dist build")]
fn instruction_counts_match_their_baselines() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("instructions.toml");
    let mut baselines: DocumentMut = fs::read_to_string(&path).unwrap().parse().unwrap();
    let is_update = std::env::var_os("UPDATE_GOLDEN").is_some();
    if let Some(reason) = reason_to_skip(&baselines, is_update) {
        println!("skipped: {reason}");
        return;
    }
    let counts = count();
    if is_update {
        rewrite(&mut baselines, &counts);
        fs::write(&path, baselines.to_string()).unwrap();
        return;
    }
    let errors = compare(&baselines, &counts);
    assert!(
        errors.is_empty(),
        "instructions per call, {PROFILE} profile:\n  {}\nIf that is as it should be: UPDATE_GOLDEN=1 cargo test --profile dist -p \
         evenkeel-microbench --test instructions",
        errors.join("\n  ")
    );
}

fn reason_to_skip(baselines: &DocumentMut, is_update: bool) -> Option<String> {
    let is_set = |name: &&&str| std::env::var(name).is_ok_and(|text| !matches!(&*text, "" | "0"));
    if !cfg!(all(target_arch = "x86_64", target_os = "linux", target_env = "gnu")) {
        Some("the counts are those of x86_64 with Linux and glibc".to_owned())
    } else if !Path::new(GUARD).parent().is_some_and(|folder| folder.ends_with(PROFILE)) {
        Some(format!("the counts are those of the {PROFILE} profile"))
    } else if let Some(name) = BUILD_OVERRIDE_VARS.iter().find(is_set) {
        Some(format!("{name} makes another build than the one whose counts are known"))
    } else if !is_update && baselines.get(PROFILE).is_none() {
        Some(format!("instructions.toml has no baselines for the {PROFILE} profile"))
    } else if Command::new("valgrind").arg("--version").output().is_err() {
        Some("valgrind is not installed".to_owned())
    } else {
        None
    }
}

/// Runs the guard. Callgrind writes a profile each time the counted function returns, in the order
/// of the guard's list, and one more at the end.
fn count() -> Counts {
    let folder =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("callgrind-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    let profiles = folder.join("profile");
    let run = Command::new("valgrind")
        .args(["--tool=callgrind", "--dump-line=no"])
        .arg(format!("--callgrind-out-file={}", profiles.display()))
        .arg(format!("--toggle-collect={COUNTED}"))
        .arg(format!("--dump-after={COUNTED}"))
        .arg(GUARD)
        .env("GLIBC_TUNABLES", TUNABLES)
        .output()
        .unwrap();
    assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
    let list = Command::new(GUARD).arg("--list").output().unwrap().stdout;
    let list = String::from_utf8(list).unwrap();
    let profile = |part: usize| PathBuf::from(format!("{}.{part}", profiles.display()));
    let mut counts = Counts::new();
    for (index, line) in list.lines().enumerate() {
        let (name, times) = line.split_once(' ').unwrap();
        let average = total(&profile(index + 1)) / times.parse::<f64>().unwrap();
        counts.insert(name.to_owned(), (average * 10.0).round() / 10.0);
    }
    assert!(!profile(counts.len() + 1).exists(), "more profiles than names");
    fs::remove_dir_all(&folder).unwrap();
    counts
}

/// The instructions of one profile.
fn total(profile: &Path) -> f64 {
    let text = fs::read_to_string(profile).unwrap_or_else(|error| {
        panic!("{}: {error}; does the guard still have a function {COUNTED}?", profile.display())
    });
    let total = text.lines().find_map(|line| line.strip_prefix("totals: ")).unwrap();
    total.trim().parse().unwrap()
}

/// What differs from the baselines.
fn compare(baselines: &DocumentMut, counts: &Counts) -> Vec<String> {
    let number =
        |item: Option<&Item>| item.and_then(|i| i.as_float().or(i.as_integer().map(|n| n as f64)));
    let of =
        |table: &str, name: &str| number(baselines.get(table).and_then(|table| table.get(name)));
    let tolerance = number(baselines.get("tolerance_percent")).unwrap();
    let known = baselines.get(PROFILE).and_then(Item::as_table).into_iter().flat_map(Table::iter);
    let gone = known
        .filter(|(name, _)| !counts.contains_key(*name))
        .map(|(name, _)| format!("{name} is gone"));
    let moved = counts.iter().filter_map(|(name, now)| {
        let Some(before) = of(PROFILE, name) else {
            return Some(format!("{name} has no baseline: {now}"));
        };
        let percent = (now / before - 1.0) * 100.0;
        let word = if percent > 0.0 { "more: find out why" } else { "less: take the gain down" };
        let is_moved = percent.abs() > tolerance + of("slack_percent", name).unwrap_or_default();
        is_moved.then(|| format!("{name}: {before} → {now}, {:.1} % {word}", percent.abs()))
    });
    gone.chain(moved).collect()
}

/// Writes the counts as the new baselines; comments and slack are kept.
fn rewrite(baselines: &mut DocumentMut, counts: &Counts) {
    let table = baselines.entry(PROFILE).or_insert_with(toml_edit::table).as_table_mut().unwrap();
    table.retain(|name, _| counts.contains_key(name));
    for (name, count) in counts {
        table.insert(name, value(*count));
    }
    table.sort_values();
}

fn counts(of: &[(&str, f64)]) -> Counts {
    of.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
}

fn written(text: &str) -> DocumentMut {
    format!("tolerance_percent = 3\n{text}\n[{PROFILE}]\na = 100.0\nb = 1000\n").parse().unwrap()
}

#[test]
fn changes_beyond_the_tolerance_are_reported_in_both_directions() {
    let baselines = written("");
    assert!(compare(&baselines, &counts(&[("a", 102.9), ("b", 970.5)])).is_empty());
    let differences = compare(&baselines, &counts(&[("a", 103.1), ("b", 960.0)]));
    assert_eq!(
        differences,
        [
            "a: 100 → 103.1, 3.1 % more: find out why",
            "b: 1000 → 960, 4.0 % less: take the gain down"
        ]
    );
}

#[test]
fn slack_applies_only_to_the_named_function() {
    let baselines = written("[slack_percent]\na = 2");
    let differences = compare(&baselines, &counts(&[("a", 104.9), ("b", 1049.0)]));
    assert_eq!(differences, ["b: 1000 → 1049, 4.9 % more: find out why"]);
}

#[test]
fn added_and_removed_functions_are_reported() {
    let mut baselines = written("# why\n[slack_percent]\na = 2");
    let now = counts(&[("a", 100.0), ("c", 7.5)]);
    assert_eq!(compare(&baselines, &now), ["b is gone", "c has no baseline: 7.5"]);
    rewrite(&mut baselines, &now);
    assert!(compare(&baselines, &now).is_empty());
    assert!(baselines.to_string().contains("# why\n[slack_percent]\na = 2\n"), "{baselines}");
}
