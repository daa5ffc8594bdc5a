//! Tests of the manual: its commands parse, its links resolve, and it builds as a site.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use evenkeel_testkit::{TempDir, command, need};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

#[derive(Default)]
struct Page {
    /// Without those to other sites.
    links: Vec<String>,
    anchors: Vec<String>,
    /// Lines of code, and whether each is in a block.
    code: Vec<(String, bool)>,
}

impl Page {
    fn read(path: &Path) -> Self {
        let markdown = fs::read_to_string(path).unwrap();
        let mut page = Self::default();
        let mut text = String::new();
        for event in Parser::new_ext(&markdown, Options::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. })
                    if !dest_url.contains([':', '@']) =>
                {
                    page.links.push(dest_url.to_string());
                }
                Event::Start(Tag::Heading { .. } | Tag::CodeBlock(_)) => text.clear(),
                Event::Text(more) => text.push_str(&more),
                Event::Code(code) => {
                    text.push_str(&code);
                    page.code.push((code.to_string(), false));
                }
                Event::End(TagEnd::Heading(_)) => {
                    text.retain(|c| c.is_alphanumeric() || " -_".contains(c));
                    page.anchors.push(text.to_lowercase().replace(' ', "-"));
                }
                Event::End(TagEnd::CodeBlock) => {
                    page.code.extend(
                        text.replace("\\\n", " ").lines().map(|line| (line.to_owned(), true)),
                    );
                }
                _ => {}
            }
        }
        page
    }
}

/// The pages at the top and in `docs`, by their paths from the top.
fn pages() -> Vec<(PathBuf, Page)> {
    let mut folders = vec![PathBuf::new()];
    let mut pages = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(Path::new(ROOT).join(&folder)).unwrap().map(Result::unwrap) {
            let path = folder.join(entry.file_name());
            if entry.path().is_dir() && path.starts_with("docs") {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                pages.push((path, Page::read(&entry.path())));
            }
        }
    }
    assert!(pages.len() > 30);
    pages
}

/// The links for whose file and anchor `exists` does not hold, if the pages are in this folder.
fn broken_links(top: &Path, mut exists: impl FnMut(&Path, Option<&str>) -> bool) -> Vec<String> {
    let mut broken = Vec::new();
    for (path, page) in pages() {
        for link in page.links {
            let (file, anchor) =
                link.split_once('#').map_or((&*link, None), |(file, anchor)| (file, Some(anchor)));
            let own = top.join(&path);
            if !exists(&if file.is_empty() { own } else { own.with_file_name(file) }, anchor) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    broken
}

#[test]
fn every_link_leads_to_a_file_and_its_heading() {
    let mut parsed = HashMap::new();
    let exists = |file: &Path, anchor: Option<&str>| {
        if !file.is_file() {
            return false;
        }
        let Some(anchor) = anchor else { return true };

        let page = parsed.entry(file.canonicalize().unwrap()).or_insert_with(|| Page::read(file));
        page.anchors.iter().any(|known| known == anchor)
    };
    assert_eq!(broken_links(Path::new(ROOT), exists), [""; 0]);
}

#[test]
fn every_page_is_in_the_table_of_contents() {
    let listed = Page::read(&Path::new(ROOT).join("site/src/SUMMARY.md")).links;
    let missing: Vec<_> = pages()
        .into_iter()
        .map(|(path, _)| path.display().to_string())
        .filter(|path| !listed.contains(path))
        .collect();
    assert_eq!(missing, [""; 0], "add these to site/src/SUMMARY.md");
}

#[test]
fn every_page_is_in_the_index() {
    let listed = Page::read(&Path::new(ROOT).join("docs/README.md")).links;
    let missing: Vec<_> = pages()
        .into_iter()
        .filter_map(|(path, _)| Some(path.strip_prefix("docs").ok()?.display().to_string()))
        .filter(|path| path != "README.md" && !listed.contains(path))
        .collect();
    assert_eq!(missing, [""; 0], "add these to docs/README.md");
}

#[test]
fn the_site_builds_and_has_all_that_its_pages_link_to() {
    need!("mdbook");
    let site = TempDir::new();
    let output = command("mdbook")
        .args(["build", &format!("{ROOT}/site"), "--dest-dir"])
        .arg(site.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let exists = |file: &Path, anchor: Option<&str>| {
        if file.extension().is_none_or(|extension| extension != "md") {
            return file.is_file();
        }
        fs::read_to_string(file.with_extension("html")).is_ok_and(|html| {
            anchor.is_none_or(|anchor| html.contains(&format!("id=\"{anchor}\"")))
        })
    };
    assert_eq!(broken_links(site.path(), exists), [""; 0], "link these files into site/src");
}

/// Whether a line of code is a valid command of ours; `None` if it is something else. Within a
/// sentence, a command may be incomplete, and ends at a placeholder.
fn check_command(line: &str, is_in_block: bool) -> Option<Result<(), String>> {
    let arguments =
        line.trim_start_matches("$ ").trim_start_matches("sudo ").strip_prefix("evenkeel ")?;
    // Output may begin with the name, too.
    if !arguments.starts_with(|c: char| c.is_ascii_lowercase() || c == '-') {
        return None;
    }
    let Some(words) = shlex::split(arguments) else {
        return Some(Err("a quote is not closed".to_owned()));
    };
    let is_placeholder = |word: &str| {
        word.contains(['…', '|']) || word.starts_with(|c: char| c.is_ascii_uppercase() || c == '[')
    };
    let words = words.into_iter().take_while(|word| {
        !word.starts_with(['>', '<', '|', '&']) && (is_in_block || !is_placeholder(word))
    });
    let Err(error) =
        super::read(super::command(), ["evenkeel".to_owned()].into_iter().chain(words))
    else {
        return Some(Ok(()));
    };
    let is_incomplete = matches!(
        error.kind(),
        ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    ) || error.to_string().contains("a value is required");
    Some(if !error.use_stderr() || (is_incomplete && !is_in_block) {
        Ok(())
    } else {
        Err(error.to_string())
    })
}

#[test]
fn every_command_is_one_that_parses() {
    let mut results = Vec::new();
    for (path, page) in pages() {
        let of_line = |(line, is_in_block): &(String, bool)| {
            Some(
                check_command(line, *is_in_block)?
                    .map_err(|why| format!("{}: {line}: {why}", path.display())),
            )
        };
        results.extend(page.code.iter().filter_map(of_line));
    }
    assert!(results.len() > 40);
    let wrong: String = results.into_iter().filter_map(Result::err).collect();
    assert!(wrong.is_empty(), "{wrong}");
    for (line, is_in_block) in [
        ("evenkeel stats", false),
        ("evenkeel reload --now", false),
        ("$ evenkeel target drain", true),
    ] {
        assert!(check_command(line, is_in_block).unwrap().is_err(), "{line}");
    }
}
