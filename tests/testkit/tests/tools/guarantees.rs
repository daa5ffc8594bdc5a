//! Compares `docs/internals/guarantees.md` with the tests that it names: neither may have an entry that the
//! other lacks.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// A number on the page, a test's file, and its function.
type TestReference = (String, String, String);

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn rust_files(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            rust_files(&path, found);
        } else if path.extension().is_some_and(|ext| ext == "rs") {
            found.push(path);
        }
    }
}

fn functions(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| {
        let line = line.trim_start();
        let name = line.strip_prefix("async ").unwrap_or(line).strip_prefix("fn ")?;
        name.split(['(', '<']).next()
    })
}

/// The numbers in a function's name, as the page writes them: `f13_rule_04_…` has `F13` and `4`.
fn numbers(function: &str) -> Vec<String> {
    // `f64` is a type.
    let words: Vec<&str> = function.split('_').filter(|word| *word != "f64").collect();
    let number = |text: &str| if text.len() == 2 { text.parse::<u8>().ok() } else { None };
    let fault = |word: &&str| word.strip_prefix('f').and_then(number).map(|n| format!("F{n:02}"));
    let rule = |pair: &[&str]| {
        if pair[0] == "rule" { number(pair[1]).map(|n| n.to_string()) } else { None }
    };
    words.iter().filter_map(fault).chain(words.windows(2).filter_map(rule)).collect()
}

/// Every test that has a number in its name.
fn references_in_sources() -> BTreeSet<TestReference> {
    let root = root();
    let mut files = Vec::new();
    rust_files(&root.join("crates"), &mut files);
    rust_files(&root.join("tests"), &mut files);
    let mut proofs = BTreeSet::new();
    for file in files {
        let text = fs::read_to_string(&file).unwrap();
        let name = file.strip_prefix(&root).unwrap().to_str().unwrap();
        for function in functions(&text) {
            let proof = |number| (number, name.to_owned(), function.to_owned());
            proofs.extend(numbers(function).into_iter().map(proof));
        }
    }
    proofs
}

/// The last column of each row: `` `file`: `function`, `function` ``, and so on.
fn references_in_docs() -> BTreeSet<TestReference> {
    let page = fs::read_to_string(root().join("docs/internals/guarantees.md")).unwrap();
    let mut proofs = BTreeSet::new();
    for row in page.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |")) {
        let (number, _) = row.split_once(" | ").unwrap();
        let (_, tests) = row.rsplit_once(" | ").unwrap();
        let mut file = "";
        for word in tests.split('`').skip(1).step_by(2) {
            if word.ends_with(".rs") {
                file = word;
            } else {
                proofs.insert((number.to_owned(), file.to_owned(), word.to_owned()));
            }
        }
    }
    proofs
}

#[test]
fn every_numbered_test_is_documented() {
    let sources = references_in_sources();
    let page = references_in_docs();
    assert!(sources.len() > 100, "{} tests with a number were found", sources.len());
    let missing: Vec<_> = sources.difference(&page).collect();
    assert!(missing.is_empty(), "docs/internals/guarantees.md does not have {missing:#?}");
}

#[test]
fn every_documented_test_exists() {
    let gone: Vec<TestReference> = references_in_docs()
        .into_iter()
        .filter(|(_, file, function)| {
            let text = fs::read_to_string(root().join(file)).unwrap_or_default();
            !functions(&text).any(|name| name == function)
        })
        .collect();
    assert!(gone.is_empty(), "docs/internals/guarantees.md speaks of what is not there: {gone:#?}");
}
