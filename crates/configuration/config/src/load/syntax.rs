//! Parses TOML, and reports syntax errors.

use std::collections::HashSet;

use toml::de::DeTable;

use super::lookalike;
use crate::toml_tables::{has_more_tables, has_unclosed_brackets};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::limits::{MAX_FILE_BYTES, MAX_VALUES};
use evenkeel_schema::read::ReadContext;
use evenkeel_schema::tree::size::count_toml_values;
use evenkeel_schema::tree::{SyntaxError, Table};

/// Parses one file. If it is not TOML, only that is reported, since its meaning is unclear.
pub(super) fn parse(cx: &ReadContext<'_>, file: usize, text: &str) -> Option<Table> {
    let start = Position { file, span: 0..0 };
    if text.len() > MAX_FILE_BYTES {
        let advice = format!("a configuration can have at most {} MiB", MAX_FILE_BYTES >> 20);
        cx.problem(&start, "the file is too large", Some(advice));
        return None;
    }
    // Each value takes at least one byte, so a small file needs no count.
    if text.len() > MAX_VALUES
        && let Err(error) = count_toml_values(text, MAX_VALUES)
    {
        cx.problem(&start, "the file is too large", Some(error.to_string()));
        return None;
    }
    if let Some(span) = crate::placeholders::find(text) {
        let advice = "write the value itself; `GET /api/v1/config?credentials=1` shows it";
        let message = "this placeholder stands for a credential that is not known here";
        cx.problem(&Position { file, span }, message, Some(advice.into()));
        return None;
    }
    let max_tables = MAX_DENSE_TABLES.max(text.len() / MIN_BYTES_PER_TABLE);
    if has_more_tables(text, max_tables) {
        if has_unclosed_brackets(text) {
            cx.problem(&start, "this is not TOML: a bracket is never closed", None);
            return None;
        }

        let advice = format!("it has more than {max_tables} tables");
        cx.problem(&start, "the file is too large", Some(advice));
        return None;
    }
    if text.trim().is_empty() {
        let message = if file == 0 {
            "the file is empty: nothing to listen on"
        } else {
            "the included file is empty"
        };
        let advice = if file == 0 {
            "a file is empty while it is rewritten in place; write a new one and rename it"
        } else {
            "if the file is meant to be empty, write a comment in it; a file is also empty while it is rewritten in place"
        };
        cx.problem(&start, message, Some(advice.into()));
        return None;
    }
    match Table::parse(text) {
        Ok(table) => Some(table),
        Err(first) => {
            // Continuing after an error needs memory for each further one, so do it only for small
            // files.
            let is_small = text.len() <= MAX_RECOVERED_BYTES;
            let all = if is_small { DeTable::parse_recoverable(text).1 } else { Vec::new() };
            let line_ends: Vec<_> = text.match_indices('\n').map(|(at, _)| at).collect();
            let mut errors: Vec<SyntaxError> = if all.is_empty() {
                vec![first]
            } else {
                all.into_iter().map(Into::into).collect()
            };
            // The parser reports errors in values after those of the structure, which they may cause.
            errors.sort_by_key(|error| line_of(error, &line_ends));
            syntax_problems(cx, file, text, &errors);
            None
        }
    }
}

/// With the names of real keys, a table takes more text than this.
const MIN_BYTES_PER_TABLE: usize = 6;
/// So many tables are parsed however short their text is.
const MAX_DENSE_TABLES: usize = 100_000;

/// For a larger file, only the first syntax error is reported.
const MAX_RECOVERED_BYTES: usize = 1 << 20;

/// How many syntax errors to examine, and how many of those to report: later ones are mostly
/// consequences of the first.
const MAX_SYNTAX_ERRORS: (usize, usize) = (200, 10);

fn syntax_problems(cx: &ReadContext<'_>, file: usize, text: &str, errors: &[SyntaxError]) {
    let mut lines = HashSet::new();
    let mut repeated_table = None;
    let (max_examined, max_reported) = MAX_SYNTAX_ERRORS;
    for error in errors.iter().take(max_examined) {
        let span = error.span().unwrap_or(0..0);
        let start = text.floor_char_boundary(span.start);
        // One mistake often causes several errors; only the first on a line is useful.
        let line_start = text[..start].rfind('\n').map_or(0, |at| at + 1);
        let is_repeated = error.message() == "duplicate key";
        // Every key of a repeated table would be reported as a duplicate, too.
        let follows =
            |table: usize| text.get(table..start).is_some_and(|between| !between.contains("\n["));
        if is_repeated && repeated_table.is_some_and(follows) {
            continue;
        }
        let is_header = text[line_start..].trim_start().starts_with('[');
        repeated_table = (is_repeated && is_header).then_some(start);
        if lines.len() >= max_reported || !lines.insert(line_start) {
            continue;
        }
        if !is_repeated && let Some(found) = lookalike::find(text, line_start) {
            cx.problem(
                &Position { file, span: found.span },
                found.message,
                Some(found.advice.into()),
            );
            continue;
        }
        let (message, advice) = match (is_repeated, is_header) {
            (true, true) => (
                "this table is defined twice".to_owned(),
                Some("put its keys under one header".to_owned()),
            ),
            (true, false) => {
                ("this key is set twice".to_owned(), Some("keep one of them".to_owned()))
            }
            _ => (format!("this is not TOML: {}", error.message()), None),
        };
        cx.problem(&Position { file, span }, message, advice);

        // A string without its closing quote takes the brackets after it, so the rest is misread.
        if is_unclosed_string(error) && text[line_start..start].ends_with([']', '}']) {
            break;
        }
    }
}

fn line_of(error: &SyntaxError, line_ends: &[usize]) -> usize {
    let start = error.span().map_or(0, |span| span.start);
    line_ends.partition_point(|end| *end < start)
}

fn is_unclosed_string(error: &SyntaxError) -> bool {
    ["invalid basic string, expected `\"`", "invalid literal string, expected `'`"]
        .contains(&error.message())
}
