//! Keys with their values, and the lines that they come from.

mod block;
mod headers;
mod settings;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::rc::Rc;

use evenkeel_translation::fail_closed::STATUS_IN_FILES;

pub(crate) use self::block::{Block, Item, Origin, Style, commented_list};
use crate::statement::{Line, Status};

/// What all our timeouts allow.
pub(crate) const MAX_TIMEOUT_MS: u64 = 24 * 60 * 60 * 1_000;
/// A key of both listeners and routes.
const RESPONSE_TIMEOUT: &str = "timeouts.response";

/// The keys that change the path.
pub(crate) const PATH_REWRITES: [&str; 3] =
    ["rewrite.strip_prefix", "rewrite.regex", "rewrite.add_prefix"];
/// The statuses for which nginx adds headers unless it is told `always`.
const SUCCESS: &str = "200,201,204,206,301-304,307,308";
/// The sides of [`Table::header`] that become entries of `by_status`, with their statuses and `from_target`.
const STATUS_SIDES: [(&str, &str, Option<bool>); 5] = [
    ("local", "100-599", Some(false)),
    ("target", "100-599", Some(true)),
    ("local-success", SUCCESS, Some(false)),
    ("target-success", SUCCESS, Some(true)),
    ("success", SUCCESS, None),
];
/// Begins the keys that become entries of `headers.response.replace`.
const REPLACEMENT: &str = "headers.replace.";

/// `Err` is a local response that ends processing.
pub(crate) type RuleResult<T = ()> = Result<T, Table>;

/// A table of the result. Keys may be dotted; values are TOML.
#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    /// What the table as a whole comes from.
    lines: Vec<Line>,
    /// The addresses of `lines`.
    cited: BTreeSet<usize>,
    entries: Vec<KeyValue>,
    /// The names in `headers.SIDE.remove`.
    removed: Vec<(&'static str, String, Line)>,
}

#[derive(Debug, Clone)]
struct KeyValue {
    key: String,
    value: String,
    line: Line,
}

impl Table {
    /// A local response.
    pub(crate) fn response(status: u64, line: &Line) -> Self {
        let mut table = Self::default();
        table.set(key!("respond.status"), status, line);
        table
    }

    /// A rejection in place of a line that cannot be translated.
    pub(crate) fn closed(line: &Line, why: &str) -> Self {
        line.note(Status::Closed, why);
        Self::response(STATUS_IN_FILES, line)
    }

    pub(crate) fn cite(&mut self, line: &Line) {
        if self.cited.insert(Rc::as_ptr(line).addr()) {
            self.lines.push(line.clone());
        }
    }

    /// Cites what another table as a whole comes from.
    pub(crate) fn cite_lines(&mut self, other: &Self) {
        other.lines.iter().for_each(|line| self.cite(line));
    }

    /// Cites all that another table comes from.
    pub(crate) fn cite_all(&mut self, other: &Self) {
        other
            .lines
            .iter()
            .chain(other.entries.iter().map(|entry| &entry.line))
            .for_each(|line| self.cite(line));
    }

    pub(crate) fn set(&mut self, key: &str, value: impl Display, line: &Line) {
        self.entries.retain(|entry| entry.key != key);
        self.entries.push(KeyValue {
            key: key.to_owned(),
            value: value.to_string(),
            line: line.clone(),
        });
    }

    pub(crate) fn value(&self, key: &str) -> Option<&str> {
        self.entries.iter().find(|entry| entry.key == key).map(|entry| &*entry.value)
    }

    /// The value of a key without its quotes. Escapes stay as they are written.
    pub(crate) fn string(&self, key: &str) -> Option<&str> {
        Some(self.value(key)?.trim_matches(['"', '\'']))
    }

    /// The line that a key comes from.
    pub(crate) fn line(&self, key: &str) -> Option<&Line> {
        self.entries.iter().find(|entry| entry.key == key).map(|entry| &entry.line)
    }

    /// `replace` gets each key with its value and its line, and may return another value.
    pub(crate) fn replace_values(&mut self, replace: impl Fn(&str, &str, &Line) -> Option<String>) {
        for KeyValue { key, value, line } in &mut self.entries {
            if let Some(new) = replace(key, value, line) {
                *value = new;
            }
        }
    }

    /// Whether a key begins like this.
    pub(crate) fn has(&self, beginning: &str) -> bool {
        self.entries.iter().any(|entry| entry.key.starts_with(beginning))
    }

    /// Removes the keys that begin like this.
    pub(crate) fn unset(&mut self, beginning: &str) {
        self.entries.retain(|entry| !entry.key.starts_with(beginning));
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        self.cite_lines(other);
        other.entries.iter().for_each(|entry| self.set(&entry.key, &entry.value, &entry.line));

        self.removed
            .retain(|own| !other.removed.iter().any(|new| (new.0, &new.1) == (own.0, &own.1)));
        self.removed.extend_from_slice(&other.removed);
    }

    /// The keys that begin with one of these.
    pub(crate) fn part(&self, beginnings: &[&str]) -> Self {
        let with =
            |beginning| self.entries.iter().filter(move |entry| entry.key.starts_with(beginning));
        Self {
            entries: beginnings.iter().copied().flat_map(with).cloned().collect(),
            ..Self::default()
        }
    }

    /// Removes the keys that begin like this, with the header removals below them, and returns both.
    pub(crate) fn take(&mut self, beginning: &str) -> Self {
        let entries = self.entries.extract_if(.., |entry| entry.key.starts_with(beginning));
        let removed = self
            .removed
            .extract_if(.., |(side, ..)| format!("headers.{side}").starts_with(beginning));
        Self { entries: entries.collect(), removed: removed.collect(), ..Self::default() }
    }

    /// Accounts for the lines of keys that an equal table has in the result.
    pub(crate) fn mark_cited(&self) {
        let lines = self.entries.iter().map(|entry| &entry.line);
        lines.chain(self.removed.iter().map(|(.., line)| line)).for_each(|line| drop(line.cite()));
    }

    /// A table from the same lines that has only this key.
    pub(crate) fn replaced_by(&self, key: &str, value: &str) -> Self {
        let mut table =
            Self { lines: self.lines.clone(), cited: self.cited.clone(), ..Self::default() };
        self.entries.iter().for_each(|entry| table.set(key, value, &entry.line));
        table
    }

    /// Its keys and values, without their source lines.
    pub(crate) fn content(&self) -> Vec<(&str, &str)> {
        let removed = self.removed.iter().map(|(side, name, _)| (*side, &**name));
        self.entries.iter().map(|entry| (&*entry.key, &*entry.value)).chain(removed).collect()
    }

    /// A line that it comes from.
    pub(crate) fn source(&self) -> Option<&Line> {
        self.entries.first().map(|entry| &entry.line).or(self.lines.last())
    }
}

/// A change of a header; values are templates.
#[derive(Clone)]
pub(crate) enum HeaderChange {
    Set(String),
    Add(String),
    Remove,
}
