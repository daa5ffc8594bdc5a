//! Converts positions in parsed files to lines and columns, and those in built trees to key paths.

use std::collections::HashSet;
use std::ops::Range;

use super::{Excerpt, Problem};
use crate::tree::Table;
use crate::values::unsafe_chars::escape_unsafe_chars;

/// A problem or hint whose line and column are not known yet.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct PendingDiagnostic {
    #[doc(hidden)]
    pub position: Position,
    #[doc(hidden)]
    pub message: String,
    #[doc(hidden)]
    pub advice: Option<String>,
    /// Its line contains a secret and must not be shown.
    #[doc(hidden)]
    pub is_secret: bool,
    /// See [`Problem::other`].
    #[doc(hidden)]
    pub other: Option<Position>,
}

/// A position in one of the files, or in a numbered value tree.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct Position {
    #[doc(hidden)]
    pub file: usize,
    #[doc(hidden)]
    pub span: Range<usize>,
}

impl PendingDiagnostic {
    #[doc(hidden)]
    pub fn new(position: &Position, message: impl Into<String>) -> Self {
        Self {
            position: position.clone(),
            message: message.into(),
            advice: None,
            is_secret: false,
            other: None,
        }
    }

    #[doc(hidden)]
    pub fn with_advice(mut self, advice: impl Into<String>) -> Self {
        self.advice = Some(advice.into());
        self
    }

    #[doc(hidden)]
    pub fn with_related(mut self, other: &Position) -> Self {
        self.other = Some(other.clone());
        self
    }
}

/// Finds each finding's line and column. `files` are names and texts, indexed by
/// [`Position::file`].
#[doc(hidden)]
pub fn locate(mut diagnostics: Vec<PendingDiagnostic>, files: &[(&str, &str)]) -> Vec<Problem> {
    diagnostics.sort_by_key(|f| (f.position.file, f.position.span.start, f.position.span.end));
    let mut starts: Option<(usize, Vec<usize>)> = None;
    let mut list: Vec<Problem> = Vec::with_capacity(diagnostics.len());
    let mut hidden: HashSet<(String, usize)> = HashSet::new();
    for PendingDiagnostic { position, message, advice, is_secret, other } in diagnostics {
        let (name, text) = files.get(position.file).copied().unwrap_or_default();
        if starts.as_ref().is_none_or(|(file, _)| *file != position.file) {
            starts = Some((position.file, line_starts(text)));
        }
        let lines = starts.as_ref().map_or(&[][..], |(_, lines)| lines);
        let start = text.floor_char_boundary(position.span.start);
        let end = text.floor_char_boundary(position.span.end).max(start);
        let line = lines.partition_point(|at| *at <= start).max(1);
        let from = lines.get(line - 1).copied().unwrap_or(0);
        let to = lines.get(line).copied().unwrap_or(text.len());
        let whole = text[from..to].trim_end_matches(['\n', '\r']);
        let name = escape_unsafe_chars(name);
        if is_secret {
            hidden.insert((name.clone(), line));
        }
        list.push(Problem {
            file: name,
            path: None,
            line,
            column: text[from..start].chars().count() + 1,
            span: start..end,
            message,
            other: other.map(|other| line_of(&other, files)),
            advice,
            excerpt: excerpt(whole, start - from, end - from),
        });
    }
    for problem in &mut list {
        if hidden.contains(&(problem.file.clone(), problem.line)) {
            problem.excerpt = Excerpt::default();
        }
    }
    list
}

/// Finds each finding's key path in a numbered tree, which is called `name` in messages.
#[doc(hidden)]
pub fn locate_in_tree(
    mut diagnostics: Vec<PendingDiagnostic>,
    name: &str,
    tree: &Table,
) -> Vec<Problem> {
    diagnostics.sort_by_key(|diagnostic| diagnostic.position.span.start);
    let problem = |diagnostic: PendingDiagnostic| Problem {
        file: escape_unsafe_chars(name),
        path: Some(tree.path_at(diagnostic.position.span.start)),
        line: 0,
        column: 0,
        span: 0..0,
        message: diagnostic.message,
        other: diagnostic.other.map(|other| tree.path_at(other.span.start).to_string()),
        advice: diagnostic.advice,
        excerpt: Excerpt::default(),
    };
    diagnostics.into_iter().map(problem).collect()
}

/// `FILE:LINE` of a place.
fn line_of(position: &Position, files: &[(&str, &str)]) -> String {
    let (name, text) = files.get(position.file).copied().unwrap_or_default();
    let before = &text[..text.floor_char_boundary(position.span.start)];
    format!("{}:{}", escape_unsafe_chars(name), before.matches('\n').count() + 1)
}

fn line_starts(text: &str) -> Vec<usize> {
    std::iter::once(0)
        .chain(text.bytes().enumerate().filter(|(_, b)| *b == b'\n').map(|(at, _)| at + 1))
        .collect()
}

/// The line and its marked part. The renderer shows only what surrounds the mark, so it gets a
/// limited part of a very long line, or nothing if the mark is beyond that.
fn excerpt(line: &str, start: usize, end: usize) -> Excerpt {
    const EXCERPT_BYTES: usize = 4_096;
    let shown = &line[..line.floor_char_boundary(EXCERPT_BYTES)];
    if start > shown.len() {
        return Excerpt::default();
    }
    Excerpt { text: shown.to_owned(), mark: start..end.clamp(start, shown.len()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostics::problem::Problems;

    fn diagnostic(span: Range<usize>) -> PendingDiagnostic {
        PendingDiagnostic::new(&Position { file: 0, span }, "is wrong")
    }

    fn one(text: &str, span: Range<usize>) -> Problem {
        locate(vec![diagnostic(span).with_advice("right it")], &[("a.toml", text)]).remove(0)
    }

    #[test]
    fn positions_count_lines_and_characters_from_one() {
        let text = "a = 1\r\nü = 2\r\nc = 3";
        let at = |needle: &str| {
            let start = text.find(needle).unwrap();
            let problem = one(text, start..start + needle.len());
            (problem.line, problem.column)
        };
        assert_eq!((at("a"), at("2"), at("3")), ((1, 1), (2, 5), (3, 5)));
        assert_eq!((one("", 0..0).line, one("", 5..9).column), (1, 1));
        assert_eq!(one("x\n", 2..2).line, 2);
    }

    #[test]
    fn rendering_shows_line_mark_and_advice() {
        let problem = one("a = 1\nbb = 22\n", 11..13);
        let text = Problems { list: vec![problem], omitted: 2 }.render(false);
        assert_eq!(
            text,
            "error: is wrong\n --> a.toml:2:6\n  |\n2 | bb = 22\n  |      ^^\n  |\n  = help: right it\n\n\
             3 problems; the first 1 are shown\n"
        );
    }

    #[test]
    fn long_lines_are_cut_and_escapes_are_not_passed_on() {
        for before in [500, 50_000] {
            let text = format!("k = \"{}\u{1b}[31mEND{}\"", "ä".repeat(before), "z".repeat(50_000));
            let start = text.find("END").unwrap();
            let rendered =
                Problems { list: vec![one(&text, start..start + 3)], omitted: 0 }.render(false);
            assert!(rendered.contains(&format!("a.toml:1:{}", before + 11)), "{rendered}");
            assert!(rendered.len() < 1000 && !rendered.contains('\u{1b}'), "{rendered}");
        }
    }

    #[test]
    fn a_line_with_a_secret_is_not_shown_by_any_problem() {
        let text = "a = 1\ntoken = \"hunter2\"\n";
        let diagnostics = vec![
            diagnostic(6..11),
            PendingDiagnostic { is_secret: true, ..diagnostic(14..23) },
            diagnostic(0..1),
        ];
        let problems = Problems { list: locate(diagnostics, &[("x", text)]), omitted: 0 };
        let rendered = problems.render(false);
        assert!(!rendered.contains("hunter2") && rendered.contains("a = 1"), "{rendered}");
    }
}
