//! Malformed and extreme files: seeded mutations of real ones, and the largest and deepest
//! possible.
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use evenkeel_config::{EmptySource, limits, load};
use evenkeel_test_harness::config;
use evenkeel_types::SplitMix64;

fn samples() -> Vec<Vec<u8>> {
    let here = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/configuration/config");
    let folders = [here.join("../../../examples"), here.join("tests/golden")];
    let files = folders
        .iter()
        .flat_map(|folder| fs::read_dir(folder).unwrap())
        .map(|entry| entry.unwrap().path());
    let mut files: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|ext| ext == "toml")).collect();
    files.sort();
    files.iter().map(|path| fs::read(path).unwrap()).collect()
}

/// One small change: a different byte, a line deleted or duplicated, or a value of another type.
fn mutate(text: &mut Vec<u8>, random: &mut SplitMix64, words: &[&[u8]]) {
    let mut below = |bound: usize| random.below(bound.max(1) as u64) as usize;
    let at = below(text.len());
    let line = |text: &[u8], at: usize| {
        let start = text[..at].iter().rposition(|b| *b == b'\n').map_or(0, |p| p + 1);
        let end = text[at..].iter().position(|b| *b == b'\n').map_or(text.len(), |p| at + p + 1);
        start..end
    };
    match below(6) {
        0 if at < text.len() => {
            text[at] = [b'"', b'[', b']', b'=', b'{', b'0', 0, 0xff, b'.', b'\n'][below(10)];
        }
        1 => drop(text.drain(line(text, at))),
        2 => {
            let range = line(text, at);
            let copy = text[range.clone()].to_vec();
            drop(text.splice(range.start..range.start, copy));
        }
        3 => {
            let word = words[below(words.len())];
            let range = line(text, at);
            let value = text[range.clone()]
                .iter()
                .position(|b| *b == b'=')
                .map_or(at, |p| range.start + p + 1);
            let end = range.end.max(value);
            drop(text.splice(value..end, [word, b"\n"].concat()));
        }
        4 => text.truncate(at),
        _ => drop(text.splice(at..at, words[below(words.len())].iter().copied())),
    }
}

#[test]
fn seeded_mutations_are_problems_or_configurations() {
    let words: [&[u8]; 18] = [
        b"-1",
        b"1e999999999",
        b"\"\"",
        b"[]",
        b"{}",
        b"true",
        b"0x7fffffffffffffffffff",
        b"\"99999999999999999999d\"",
        b"[[[[[[[[[[]]]]]]]]]]",
        b"1979-05-27",
        b"'''",
        b"nan",
        b"\"\\u0000\"",
        b"\"unix:/\"",
        b"\"http://a/\"",
        b"\"https://[::1]:99999/x?y\"",
        b"\"/\\u202e\"",
        b"[\":80\", \"127.0.0.1:80\"]",
    ];
    let samples = samples();
    let mut random = SplitMix64::new(0x00e7_e9ee);
    let started = Instant::now();
    let mut runs = 0;
    // Limited in time, in case the machine is busy. The seed makes the first ones the same
    // everywhere.
    while runs < 20_000 && started.elapsed() < Duration::from_secs(2) {
        let mut text = samples[random.below(samples.len() as u64) as usize].clone();
        for _ in 0..=random.below(4) {
            mutate(&mut text, &mut random, &words);
        }
        config::load_or_reject(&text);
        runs += 1;
    }
    assert!(runs > 0);
}

/// CPU time: far more than a debug build needs, and far less than anything quadratic would take.
const TIME_LIMIT: Duration = Duration::from_secs(20);

/// The CPU time of this thread, which does not grow while other programs run.
fn cpu_time() -> Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime).try_into().unwrap()
}

#[track_caller]
fn assert_rejected_in_time(text: &str, expected: &str) {
    let started = cpu_time();
    assert_rejected(text, expected);
    assert!(cpu_time() - started < TIME_LIMIT, "{:?}", cpu_time() - started);
}

#[track_caller]
fn assert_rejected(text: &str, expected: &str) {
    let problems = load(text, "x.toml", &EmptySource).unwrap_err();
    let rendered = problems.render(false);
    assert!(rendered.contains(expected), "{}", &rendered[..rendered.len().min(2_000)]);
    assert!(rendered.len() < 200_000);
}

#[test]
#[ignore = "takes long"]
fn garbage_is_rejected_in_bounded_time() {
    assert_rejected_in_time(&"x".repeat(limits::MAX_FILE_BYTES + 1), "the file is too large");
    assert_rejected_in_time(&"[".repeat(200_000), "this is not TOML");
    assert_rejected_in_time(&format!("a = {}", "[".repeat(200_000)), "this is not TOML");
    assert_rejected_in_time(&format!("a = {}", "{b=".repeat(200_000)), "this is not TOML");
    assert_rejected_in_time(&format!("{}x = 1", "a.".repeat(100_000)), "");
    assert_rejected_in_time(&"\0".repeat(500_000), "this is not TOML");
    assert_rejected_in_time(&"\"\n".repeat(200_000), "this is not TOML");
    assert_rejected_in_time(&"key = 1\n".repeat(100_000), "this key is set twice");
    assert_rejected_in_time("grace = 1e999999999", "must be a duration");
    assert_rejected_in_time(
        &format!("grace = \"{}\"", "x".repeat(1 << 20)),
        "write a number and a unit",
    );
    assert_rejected_in_time(&format!("{} = 1", "x".repeat(1 << 20)), "unknown key");
}

#[test]
#[ignore = "takes long"]
fn only_so_many_problems_are_shown_and_the_others_counted() {
    let keys: String = (0..20_000).map(|i| format!("algorithmus{i} = 1\n")).collect();
    let text = format!(
        "[listener.web]\nbind = \":80\"\nprotocol = \"tcp\"\npool = \"app\"\n[pool.app]\ntargets = []\n{keys}"
    );
    let problems = load(&text, "x.toml", &EmptySource).unwrap_err();
    assert_eq!(
        (problems.list.len(), problems.omitted),
        (limits::MAX_PROBLEMS, 20_000 - limits::MAX_PROBLEMS)
    );
    assert_eq!(problems.list[0].line, 7);
    assert!(problems.render(true).ends_with("20000 problems; the first 100 are shown\n"));

    // Similar names, so that every "did you mean" has to compare them all.
    let pools: String =
        (0..5_000).map(|i| format!("[pool.application-pool-{i}]\ntargets = []\n")).collect();
    let routes: String = (0..5_000)
        .map(|i| {
            format!("[[listener.web.route]]\nwhen = {{ path = \"/{i}\" }}\npool = \"aplication-pool-{i}\"\n")
        })
        .collect();
    let text = format!("[listener.web]\nbind = \":80\"\nprotocol = \"http\"\n{routes}{pools}");
    // Comparing two names allocates, so this counts the work. Advice for all 5,000 routes would
    // take ten million comparisons.
    let work = allocation_counter::measure(|| {
        assert_rejected(&text, "did you mean \"application-pool-");
    });
    assert!(work.count_total < 5_000_000, "{} allocations", work.count_total);
}

#[test]
#[ignore = "takes long"]
fn the_largest_configuration_loads_in_time_and_one_more_is_rejected() {
    let started = cpu_time();
    let targets = |count: usize| -> String {
        (0..count)
            .map(|i| format!("\"10.{}.{}.{}:80\",\n", i >> 16, i >> 8 & 255, i & 255))
            .collect()
    };
    let file = |count| {
        let list = targets(count);
        format!(
            "[listener.web]\nbind = \":80\"\nprotocol = \"tcp\"\npool = \"app\"\n[pool.app]\ntargets = [{list}]\n"
        )
    };
    let config = load(&file(limits::MAX_TARGETS), "x.toml", &EmptySource).unwrap();
    assert_eq!(config.pools[0].targets.len(), limits::MAX_TARGETS);
    assert_rejected_in_time(&file(limits::MAX_TARGETS + 1), "`targets` has 50001 entries");

    let pools = |count: usize| -> String {
        (0..count).map(|i| format!("[pool.p{i}]\ntargets = []\n")).collect()
    };
    let listener = "[listener.web]\nbind = \":80\"\nprotocol = \"tcp\"\npool = \"p0\"\n";
    assert!(
        load(&format!("{listener}{}", pools(limits::MAX_POOLS)), "x.toml", &EmptySource).is_ok()
    );
    assert_rejected_in_time(
        &format!("{listener}{}", pools(limits::MAX_POOLS + 1)),
        "there are 10001 pools",
    );
    assert!(cpu_time() - started < TIME_LIMIT, "{:?}", cpu_time() - started);
}
