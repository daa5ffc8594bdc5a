//! Reading and generating the manual's pages, and waiting for what they describe.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

/// Begins the comment that marks a page as generated.
pub const GENERATED_MARKER: &str = "<!-- Generated from";

/// A key set with the Ed25519 public key of RFC 8037, appendix A.
pub const JWKS: &str =
    r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;

/// Longer than the usual timeout, since the tutorial waits for probes at their default interval.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Repeats an attempt until it succeeds. Panics with its last error after [`STEP_TIMEOUT`].
#[track_caller]
pub fn retry<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "after {STEP_TIMEOUT:?}: {error}"),
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// The absolute path of a file or folder in the repository.
pub fn repository_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join(path)
}

/// The files with this extension in a folder and its subfolders, sorted.
pub fn find_files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(find_files(&path, extension));
        } else if path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// A fenced code block.
pub struct CodeBlock {
    /// The first word after the opening fence: `toml` for both `toml` and `toml,agent`.
    pub language: String,
    /// The line number of the opening fence.
    pub line: usize,
    pub text: String,
}

/// The code blocks of a page, including indented ones.
pub fn code_blocks(markdown: &str) -> Vec<CodeBlock> {
    let mut blocks = Vec::new();
    let mut lines = markdown.lines().zip(1..);
    while let Some((opening, line)) = lines.next() {
        let Some(info) = opening.trim_start().strip_prefix("```") else { continue };
        let body = lines.by_ref().take_while(|(text, _)| text.trim() != "```");
        blocks.push(CodeBlock {
            language: info.split([',', ' ']).next().unwrap().to_owned(),
            line,
            text: body.flat_map(|(text, _)| [text, "\n"]).collect(),
        });
    }
    blocks
}

/// One row of a Markdown table.
pub fn table_row(cells: &[&str]) -> String {
    let escape = |cell: &&str| cell.trim().replace('|', "\\|").replace('\n', " ");
    format!("| {} |\n", cells.iter().map(escape).collect::<Vec<_>>().join(" | "))
}

/// A page of `docs/reference` that a test generates.
pub struct GeneratedPage {
    pub file: &'static str,
    pub title: &'static str,
    /// What it is generated from.
    pub source: &'static str,
}

impl GeneratedPage {
    /// Fails unless the page has this body. With `UPDATE_GOLDEN`, writes it instead.
    #[track_caller]
    pub fn assert_current(&self, body: &str) {
        let Self { file, title, source } = self;
        let update = "UPDATE_GOLDEN=1 cargo test -p evenkeel-smoke-tests manual::";
        let expected =
            format!("# {title}\n\n{GENERATED_MARKER} {source}. To update: {update} -->\n\n{body}");
        let path = repository_path("docs/reference").join(file);
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            fs::write(path, expected).unwrap();
            return;
        }
        let actual = fs::read_to_string(path).unwrap_or_default();
        let equal_lines = actual.lines().zip(expected.lines()).take_while(|(a, b)| a == b).count();
        assert!(
            actual == expected,
            "docs/reference/{file}:{} is out of date; run `{update}`\n   found: {}\nexpected: {}",
            equal_lines + 1,
            actual.lines().nth(equal_lines).unwrap_or_default(),
            expected.lines().nth(equal_lines).unwrap_or_default(),
        );
    }
}
