//! Runs the seeds of the `conversation` fuzz target, and mutations of them.

use std::fs;
use std::path::Path;

use evenkeel_test_harness::conversation;
use evenkeel_test_support::mutations::check_mutations;

const ROUNDS: usize = 20_000;

#[test]
#[ignore = "takes long"]
fn any_conversation_ends_without_leaks() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../fuzz/seeds/conversation");
    let mut files: Vec<_> =
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let seeds: Vec<_> = files.iter().map(|path| fs::read(path).unwrap()).collect();
    assert!(seeds.len() >= 30, "{} seeds", seeds.len());
    let seeds: Vec<_> = seeds.iter().map(Vec::as_slice).collect();
    check_mutations(&seeds, 4, ROUNDS, conversation::run_script);
}
