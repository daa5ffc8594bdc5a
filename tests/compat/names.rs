//! No name in the references of the last release disappears by accident. Other tests compare these
//! references with the program.

use std::collections::BTreeSet;
use std::{env, fs};

const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference");
const NAMES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/compat/last-release/names.txt");

#[test]
fn the_references_have_every_name_of_the_last_release() {
    let pages = ["configuration", "commands", "api", "metrics", "reasons"];
    let sections = Vec::from_iter(pages.into_iter().flat_map(sections));
    if env::var_os("EVENKEEL_RECORD_NAMES").is_some() {
        let line =
            |(title, names): &(String, Vec<String>)| format!("{title}\t{}\n", names.join(" "));
        fs::write(NAMES, String::from_iter(sections.iter().map(line))).unwrap();
    }

    let mut current = BTreeSet::new();
    for (title, names) in &sections {
        current.insert((title.as_str(), ""));
        current.extend(names.iter().map(|name| (title.as_str(), name.as_str())));
    }

    let released = fs::read_to_string(NAMES).unwrap();
    let mut missing = Vec::new();
    for (title, names) in released.lines().map(|line| line.split_once('\t').unwrap()) {
        let names = names.split(' ').map(|name| (title, name));
        missing.extend(names.filter(|name| !current.contains(name)));
    }
    assert!(
        missing.is_empty(),
        "restore these, or give the changelog a step for them: {missing:#?}"
    );
}

/// The tables, commands and operations of a page, each with its keys, flags or fields. The names
/// under other headings belong to the page itself.
fn sections(page: &str) -> Vec<(String, Vec<String>)> {
    let text = fs::read_to_string(format!("{DOCS}/{page}.md")).unwrap();
    let mut sections = vec![(page.to_owned(), Vec::new())];
    let mut current = 0;

    for line in text.lines() {
        if line.starts_with("##") {
            current = 0;
            if let Some(title) = line.split('`').nth(1) {
                current = sections.len();
                sections.push((format!("{page}: {title}"), Vec::new()));
            }
        } else if let Some(name) = name_in(line) {
            sections[current].1.push(name.to_owned());
        }
    }
    sections
}

/// The first cell of a table's row, the subject of a list item, or the long flag in a line of help.
fn name_in(line: &str) -> Option<&str> {
    if let Some(row) = line.strip_prefix("| `").or_else(|| line.strip_prefix("* `")) {
        return row.split('`').next().filter(|name| !name.contains(' '));
    }
    let is_flag = line.starts_with("  -") || line.starts_with("      --");
    let mut words = line.split([' ', '[', '=']);
    words.find(|word| is_flag && word.starts_with("--") && *word != "--help")
}
