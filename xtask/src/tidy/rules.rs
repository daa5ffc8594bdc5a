//! Rules that look at one file: `marker`, `workplace`, `unsafe`, `engine`, `boundary`, `file-size`,
//! `command`, `packaged` and `symbol`.

use super::source::File;
use super::{dependencies, text, violation};

/// Words that must not appear in Rust code (or, if they begin with `/`, anywhere), each with its
/// rule and the remedy. They are split, or this file would violate the rules itself.
const FORBIDDEN_WORDS: &[(&str, &str, &str)] = &[
    (concat!("TO", "DO"), "marker", "do it now, or write it where it is planned"),
    (concat!("FIX", "ME"), "marker", "do it now, or write it where it is planned"),
    (concat!("XX", "X"), "marker", "do it now, or write it where it is planned"),
    (concat!("/ho", "me/"), "workplace", "this path exists only on one machine"),
    (concat!("/ro", "ot/"), "workplace", "this path exists only on one machine"),
    (concat!("/Us", "ers/"), "workplace", "this path exists only on one machine"),
    (concat!("/wo", "rk/"), "workplace", "this path exists only on one machine"),
    // The compiler rejects `unsafe`, except where this lint is allowed.
    (concat!("unsafe", "_code"), "unsafe", "it is allowed only in crates/core/net"),
];
/// The most lines of a Rust file: longer ones are hard to understand as a whole.
const MAX_FILE_LINES: usize = 800;
/// The command that newcomers type, which continuous integration must run too.
const TEST_COMMANDS: [(&str, &str); 2] =
    [("README.md", "cargo test"), (".ci/run", "cargo test --no-fail-fast")];
/// What may stand before the name of an item or a variant.
const ITEM_PREFIXES: &[&str] =
    &["fn", "struct", "enum", "trait", "mod", "type", "const", "static", "{", ",", ")"];

pub(super) fn check(files: &[File]) -> Vec<String> {
    let mut found = Vec::new();
    packaged(files, &mut found);
    for file in files {
        forbidden_words(file, &mut found);
        if file.path.ends_with(".rs") {
            code(file, &mut found);
        }
        if let Some((_, command)) = TEST_COMMANDS.iter().find(|(path, _)| file.path == *path)
            && !file.text.lines().any(|line| line.trim().ends_with(command))
        {
            let message = format!("has no line that ends in `{command}`");
            found.push(violation("command", &file.path, message));
        }
        if file.path.starts_with("docs/internals/") {
            symbols(file, files, &mut found);
        }
    }
    found
}

fn forbidden_words(file: &File, found: &mut Vec<String>) {
    for (number, line) in file.text.lines().enumerate() {
        for &(word, rule, advice) in FORBIDDEN_WORDS {
            let is_looked_for = word.starts_with('/') || file.path.ends_with(".rs");
            let is_home = rule == "unsafe" && file.crate_name() == Some("net");
            // After one of these characters it is part of another word, path or address.
            let continues = |c: char| c.is_alphanumeric() || "_-.}*".contains(c);
            let mut places = line.match_indices(word).map(|(at, _)| &line[..at]);
            if is_looked_for && !is_home && places.any(|before| !before.ends_with(continues)) {
                let place = format!("{}:{}", file.path, number + 1);
                found.push(violation(rule, place, format!("{word}: {advice}")));
            }
        }
    }
}

fn code(file: &File, found: &mut Vec<String>) {
    let mut add = |rule, message: String| found.push(violation(rule, &file.path, message));
    let lines = file.text.lines().count();
    if lines > MAX_FILE_LINES {
        add(
            "file-size",
            format!("{lines} lines, at most {MAX_FILE_LINES}: split it where a reader would"),
        );
    }
    let is_root = file.path.ends_with("/src/lib.rs") && file.crate_name().is_some();
    let mut head = file.text.lines().take_while(|line| line.starts_with("//!"));
    if is_root && !head.any(|line| line.to_lowercase().contains("does not know")) {
        add(
            "boundary",
            "does not open with what the crate owns, and what it does not know".to_owned(),
        );
    }
    let names_engine =
        |words: &[String]| words[0] == "tokio" && words[1] == ":" && words[3] != "sync";
    if file.crate_name() == Some("state") && file.words.windows(4).any(names_engine) {
        add(
            "engine",
            "names more of tokio than tokio::sync: state must not depend on the runtime".to_owned(),
        );
    }
}

/// Checks that the container's build gets every member of the workspace: cargo builds nothing if
/// one is missing.
fn packaged(files: &[File], found: &mut Vec<String>) {
    const DOCKERFILE: &str = "packaging/Dockerfile";
    let manifest = text(files, "Cargo.toml");
    let members = manifest.split_once("\nmembers = [").and_then(|(_, rest)| rest.split_once(']'));
    let members = members.unwrap_or_default().0.split('"').skip(1).step_by(2);
    for folder in members.filter_map(|member| member.split('/').next()) {
        let is_copied =
            text(files, DOCKERFILE).lines().any(|line| line == format!("COPY {folder} {folder}"));
        if !is_copied {
            let message =
                format!("has no line `COPY {folder} {folder}`, without which cargo builds nothing");
            found.push(violation("packaged", DOCKERFILE, message));
        }
    }
}

/// Checks that every `crate::path::item` in backticks exists in the sources.
fn symbols(page: &File, files: &[File], found: &mut Vec<String>) {
    let is_name = |part: &&str| syn::parse_str::<syn::Ident>(part).is_ok();
    for (number, line) in page.text.lines().enumerate() {
        for quoted in line.split('`').skip(1).step_by(2) {
            let parts: Vec<&str> = quoted.trim_end_matches("()").split("::").collect();
            let name = parts[0].strip_prefix("evenkeel_").unwrap_or(parts[0]);
            let is_outer = || {
                dependencies::workspace_dependencies(files)
                    .any(|outer| outer.replace('-', "_") == name)
            };
            if parts.len() == 1 || !parts.iter().all(is_name) || name == "std" || is_outer() {
                continue;
            }
            let defines = |part: &str| {
                let mut sources =
                    files.iter().filter(|file| file.crate_name() == Some(&name.replace('_', "-")));
                let is_it = |pair: &[String]| pair[1] == part && ITEM_PREFIXES.contains(&&*pair[0]);
                sources.any(|file| file.words.windows(2).any(is_it))
            };
            if let Some(missing) = parts[1..].iter().find(|part| !defines(part)) {
                let message = format!("`{quoted}`: {name} has no {missing}");
                found.push(violation("symbol", format!("{}:{}", page.path, number + 1), message));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::source::tests::files;
    use super::*;

    /// The place and rule of every violation in one file.
    fn found(path: &str, text: &str) -> Vec<String> {
        let shorten = |violation: String| {
            let (place, rest) = violation.split_once(": ").unwrap();
            format!("{place} {}", rest.rsplit_once('[').unwrap().1.trim_end_matches(']'))
        };
        check(&files(&[(path, text)])).into_iter().map(shorten).collect()
    }

    #[test]
    fn forbidden_words_are_found_only_where_forbidden() {
        for &(word, rule, _) in FORBIDDEN_WORDS {
            assert_eq!(
                found("crates/proxy/http/src/a.rs", &format!("\n// {word}x")),
                [format!("crates/proxy/http/src/a.rs:2 {rule}")]
            );
            assert!(
                found(
                    "crates/proxy/http/src/a.rs",
                    &format!("// a{word}: https://example.com{word}")
                )
                .is_empty()
            );
            assert_eq!(found("docs/a.md", word).len(), usize::from(rule == "workplace"));
            assert_eq!(
                found("crates/core/net/src/a.rs", &format!("// {word}")).len(),
                usize::from(rule != "unsafe")
            );
        }
    }

    #[test]
    fn state_crate_may_use_only_tokio_sync() {
        for (text, is_wrong) in [
            ("use tokio::{sync::mpsc, task};", true),
            ("fn a() { tokio::spawn(b) }", true),
            (
                "use tokio::sync::mpsc; #[cfg(test)] mod tests { use tokio::task; } // tokio::task",
                false,
            ),
        ] {
            assert_eq!(
                found("crates/core/state/src/a.rs", text).len(),
                usize::from(is_wrong),
                "{text}"
            );
            assert!(found("crates/control/discovery/src/a.rs", text).is_empty());
        }
    }

    #[test]
    fn crate_docs_must_state_what_is_out_of_scope() {
        assert!(
            found("crates/core/net/src/lib.rs", "//! Owns: a.\n//! Does not know: b.\n").is_empty()
        );
        for text in ["//! Owns everything.\nfn a() {} // Does not know", "fn a() {}"] {
            assert_eq!(
                found("crates/core/net/src/lib.rs", text),
                ["crates/core/net/src/lib.rs boundary"]
            );
            assert!(found("crates/core/net/src/a.rs", text).is_empty());
        }
    }

    #[test]
    fn long_files_are_named() {
        assert!(
            found("a.rs", &"\n".repeat(800)).is_empty()
                && found("a.md", &"\n".repeat(801)).is_empty()
        );
        assert_eq!(found("a.rs", &"\n".repeat(801)), ["a.rs file-size"]);
    }

    #[test]
    fn readme_and_ci_use_the_same_test_command() {
        let first_tier = "step \"tests\" cargo test";
        assert!(found("README.md", first_tier).is_empty());
        assert!(found(".ci/run", &format!("{first_tier} --no-fail-fast")).is_empty());
        assert_eq!(found(".ci/run", first_tier), [".ci/run command"]);
        assert_eq!(found("README.md", "cargo test --workspace --all"), ["README.md command"]);
        assert!(found("docs/a.md", "").is_empty());
    }

    #[test]
    fn dockerfile_copies_every_workspace_member() {
        let manifest = "[workspace]\nmembers = [\"crates/*\", \"bench\", \"benches\"]\n";
        let dockerfile = "COPY crates crates\nCOPY benches benches\n";
        let found =
            check(&files(&[("Cargo.toml", manifest), ("packaging/Dockerfile", dockerfile)]));
        assert!(found.len() == 1 && found[0].contains("`COPY bench bench`"), "{found:?}");
    }

    #[test]
    fn missing_symbols_in_docs_are_reported() {
        let net = "pub const MAX: u8 = 1;\npub mod rt;\nimpl Dial { pub async fn dial(&self) {} }\n// fn gone()\npub enum End { Closed, Reset(u8) }";
        let page = "`net::rt`, `net::MAX`, `evenkeel_net::dial()`, `net::End::Reset`, `arc_swap::ArcSwap`, `std::fs`, `[x]`, `a b::c`\n\
                    `net::gone()`\n`evenkeel_met::rt`";
        let manifest = "[workspace.dependencies]\narc-swap = \"1\"\n";
        let files = files(&[
            ("Cargo.toml", manifest),
            ("crates/core/net/src/a.rs", net),
            ("docs/internals/a.md", page),
        ]);
        let places =
            ["docs/internals/a.md:2: `net::gone()`", "docs/internals/a.md:3: `evenkeel_met::rt`"];
        let [gone, nowhere] = places;
        let expected = [
            format!("{gone}: net has no gone [symbol]"),
            format!("{nowhere}: met has no rt [symbol]"),
        ];
        assert_eq!(check(&files), expected);
    }
}
