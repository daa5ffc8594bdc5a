//! A table of anything, which can be sorted and filtered.

use std::cmp::Reverse;

use evenkeel_telemetry::humanize::{count, latency};

use super::action::RowSubject;
use crate::output::sanitize;

#[derive(Debug, Default)]
pub(super) struct List {
    pub(super) headings: &'static [&'static str],
    pub(super) rows: Vec<Row>,
    /// What holds for the whole list; shown below the details of a row.
    pub(super) notes: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Row {
    /// Recognises it in the next list, so that the selection stays on it when rows move.
    pub(super) key: String,
    pub(super) cells: Vec<Cell>,
    pub(super) severity: Severity,
    /// Shown while it is selected.
    pub(super) details: Vec<String>,
    pub(super) subject: RowSubject,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Severity {
    Plain,
    Warning,
    Bad,
}

#[derive(Debug)]
pub(super) struct Cell {
    pub(super) text: String,
    /// The sort key of a numeric cell.
    pub(super) value: Option<u64>,
}

impl List {
    pub(super) fn new(headings: &'static [&'static str], rows: impl Iterator<Item = Row>) -> Self {
        Self { headings, rows: rows.collect(), notes: Vec::new() }
    }

    /// Keeps the rows with this text, and sorts them by a column: texts from A to Z, numbers from
    /// the largest.
    pub(super) fn arrange(&mut self, filter: &str, column: Option<usize>, is_reversed: bool) {
        self.rows.retain(|row| row.cells.iter().any(|cell| cell.text.contains(filter)));
        self.rows.sort_by_cached_key(|row| {
            row.cells.get(column?).map(|cell| (Reverse(cell.value), cell.text.clone()))
        });
        if is_reversed {
            self.rows.reverse();
        }
    }
}

impl Row {
    pub(super) fn new(
        key: impl Into<String>,
        cells: impl Into<Vec<Cell>>,
        details: Vec<String>,
    ) -> Self {
        Self {
            key: key.into(),
            cells: cells.into(),
            severity: Severity::Plain,
            details,
            subject: RowSubject::Nothing,
        }
    }

    pub(super) fn severity(self, is_bad: bool, is_warning: bool) -> Self {
        let severity = match (is_bad, is_warning) {
            (true, _) => Severity::Bad,
            (false, true) => Severity::Warning,
            (false, false) => Severity::Plain,
        };
        Self { severity, ..self }
    }

    pub(super) fn about(self, subject: RowSubject) -> Self {
        Self { subject, ..self }
    }
}

pub(super) fn text(text: &str) -> Cell {
    Cell { text: sanitize(text), value: None }
}

pub(super) fn maybe(some: Option<&String>) -> Cell {
    text(some.map_or("-", String::as_str))
}

pub(super) fn numeric(value: u64, shown: impl Fn(u64) -> String) -> Cell {
    Cell { text: shown(value), value: Some(value) }
}

pub(super) fn number(value: u64) -> Cell {
    numeric(value, count)
}

pub(super) fn micros(us: u64) -> Cell {
    numeric(us, |us| latency(us, us))
}
