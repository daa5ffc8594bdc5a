//! The workspace's files, as the rules see them.

use std::fs;
use std::path::Path;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use quote::ToTokens;

use super::TaskResult;

/// Folders without anything written by hand.
const IGNORED_FOLDERS: &[&str] = &["target", "node_modules", "corpus", "artifacts"];

/// The crates that are directly in `crates/`; all others are in a folder for their subject.
const UNGROUPED_CRATES: &[&str] = &[
    "cli",
    "evenkeel",
    "humanize",
    "kubernetes",
    "sdk",
    "server",
    "small-agent",
    "types",
    "worker",
];

/// One text file.
#[derive(Debug)]
pub(super) struct File {
    /// Relative to the workspace, separated by `/`.
    pub(super) path: String,
    pub(super) text: String,
    /// The tokens of its code, without tests, comments and literals; empty unless it is Rust.
    pub(super) words: Vec<String>,
}

/// Reads all text files of the workspace, which are those in UTF-8.
///
/// # Errors
/// If a file cannot be read, or a Rust file cannot be tokenised.
pub(super) fn read(root: &Path) -> TaskResult<Vec<File>> {
    let mut files = Vec::new();
    walk(root, "", &mut files)?;
    Ok(files)
}

fn walk(root: &Path, below: &str, files: &mut Vec<File>) -> TaskResult {
    let folder = root.join(below);
    for entry in fs::read_dir(&folder).map_err(|e| format!("{}: {e}", folder.display()))?.flatten()
    {
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = if below.is_empty() { name.clone() } else { format!("{below}/{name}") };
        // In a worktree, it is a file.
        if name == ".git" {
            continue;
        }
        // What the site links to is read where it is.
        if below.starts_with("site/") && entry.path().is_symlink() {
            continue;
        }
        if !entry.path().is_dir() {
            let bytes = fs::read(entry.path()).map_err(|e| format!("{path}: {e}"))?;
            files.extend(
                String::from_utf8(bytes).ok().map(|text| File::new(&path, text)).transpose()?,
            );
        } else if !IGNORED_FOLDERS.contains(&name.as_str()) {
            walk(root, &path, files)?;
        }
    }
    Ok(())
}

impl File {
    pub(super) fn new(path: &str, text: String) -> TaskResult<Self> {
        let mut words = Vec::new();
        let is_for_tests = |part: &str| matches!(part, "tests" | "tests.rs" | "benches" | "fuzz");
        if path.ends_with(".rs") && !path.split('/').any(is_for_tests) {
            let file = syn::parse_file(&text)
                .map_err(|e| format!("{path}:{}: {e}", e.span().start().line))?;
            let items = file.items.iter().map(ToTokens::to_token_stream);
            items.filter(|item| !is_test(item)).for_each(|item| collect_tokens(item, &mut words));
        }
        Ok(Self { path: path.to_owned(), text, words })
    }

    /// The folder of the product crate to which it belongs: `crates/NAME` or `crates/GROUP/NAME`.
    pub(super) fn crate_folder(&self) -> Option<&str> {
        let first = self.path.strip_prefix("crates/")?.split('/').next()?;
        let depth = if UNGROUPED_CRATES.contains(&first) { 1 } else { 2 };
        let (end, _) = self.path.match_indices('/').nth(depth)?;
        Some(&self.path[..end])
    }

    /// The name of that crate, without the prefix `evenkeel-`.
    pub(super) fn crate_name(&self) -> Option<&str> {
        self.crate_folder()?.rsplit('/').next()
    }
}

/// Whether an item begins with an attribute that compiles it only for tests.
fn is_test(item: &TokenStream) -> bool {
    let is_of_attribute = |tree: &TokenTree| match tree {
        TokenTree::Punct(sign) => sign.as_char() == '#',
        TokenTree::Group(group) => group.delimiter() == Delimiter::Bracket,
        _ => false,
    };
    let mut attributes =
        item.clone().into_iter().take_while(is_of_attribute).map(|tree| tree.to_string());
    attributes.any(|text| ["[cfg(test)]", "[test]"].contains(&&*text.replace(' ', "")))
}

/// Collects the tokens; brackets of all kinds become `(` and `)`.
fn collect_tokens(code: TokenStream, words: &mut Vec<String>) {
    for tree in code {
        match tree {
            TokenTree::Literal(_) => {}
            TokenTree::Ident(name) => words.push(name.to_string()),
            TokenTree::Punct(sign) => words.push(sign.to_string()),
            TokenTree::Group(group) => {
                let signs =
                    if group.delimiter() == Delimiter::Brace { ["{", "}"] } else { ["(", ")"] };
                words.push(signs[0].to_owned());
                collect_tokens(group.stream(), words);
                words.push(signs[1].to_owned());
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A workspace with these paths and texts.
    pub(crate) fn files(texts: &[(&str, &str)]) -> Vec<File> {
        texts.iter().map(|(path, text)| File::new(path, (*text).to_owned()).unwrap()).collect()
    }

    #[test]
    fn tokens_exclude_tests_comments_and_literals() {
        let text = "/// a\nfn b(x: [u8; 2]) { \"c\" } // d\n/// e\n#[cfg(test)]\nmod f { fn g() {} }\n#[test] fn h() {}";
        let all = files(&[("a.rs", text), ("tests/a.rs", text), ("a.md", text)]);
        let words = all[0].words.join(" ").replace("# ( doc = ) ", "");
        assert_eq!(
            (&*words, all[1].words.len(), all[2].words.len()),
            ("fn b ( x : ( u8 ; ) ) { }", 0, 0)
        );
        assert!(File::new("a.rs", "fn a() {}\nfn".to_owned()).unwrap_err().starts_with("a.rs:"));
    }
}
