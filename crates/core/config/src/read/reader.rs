//! Reads a table according to its section, which defines its keys.

use std::marker::PhantomData;
use std::ops::Range;

use evenkeel_types::NameError;

use super::{Item, ReadContext};
use crate::diagnostics::problem::Position;
use crate::schema::definition::{KeyDefinition, Table, ValueKind};
use crate::schema::table::Key;
use crate::tree::{self, Data};

/// The values of one table, with the section's defaults for missing keys.
pub(crate) struct Reader<'a, T> {
    pub(crate) cx: &'a ReadContext<'a>,
    /// `None`: the table is missing, so every key has its default.
    pub(crate) table: Option<&'a tree::Table>,
    /// Where to report a missing key.
    pub(crate) position: Position,
    /// As in `[pool.app.health]`, without the brackets.
    pub(crate) title: String,
    section: PhantomData<T>,
}

/// A table by name.
pub(crate) struct NamedTable<'a, T> {
    pub(crate) name: &'a str,
    /// The position of its name.
    pub(crate) position: Position,
    pub(crate) reader: Reader<'a, T>,
}

/// A named table: its value, if it is valid, and the position of its name.
pub(crate) struct NamedSection<'a, V> {
    pub(crate) name: &'a str,
    pub(crate) position: Position,
    pub(crate) value: Option<V>,
}

impl<T> NamedTable<'_, T> {
    /// Its name, as `new` checks it.
    pub(crate) fn name<N>(&self, new: impl Fn(&str) -> Result<N, NameError>) -> Option<N> {
        let report = |error| {
            let message = format!("{:?} cannot be a name: {error}", self.name);
            self.reader.cx.problem(&self.position, message, None);
        };
        new(self.name).map_err(report).ok()
    }
}

impl<'a, T: Table> Reader<'a, T> {
    /// Opens a table, and reports keys that its section does not have.
    pub(crate) fn open(
        cx: &'a ReadContext<'a>,
        table: &'a tree::Table,
        position: Position,
        title: String,
    ) -> Self {
        let reader = Self::unchecked(cx, table, position, title);
        for key in table.in_order() {
            match T::SECTION.key(&key.name) {
                None => reader.unknown(key),
                Some(later @ KeyDefinition { kind: ValueKind::Unsupported, doc, .. }) => {
                    cx.problem(
                        &reader.at(&key.span),
                        later.unsupported_message(),
                        Some((*doc).to_owned()),
                    );
                }
                Some(_) => {}
            }
        }
        reader
    }

    /// Opens a table whose unknown keys are reported elsewhere.
    pub(crate) fn unchecked(
        cx: &'a ReadContext<'a>,
        table: &'a tree::Table,
        position: Position,
        title: String,
    ) -> Self {
        Self { cx, table: Some(table), position, title, section: PhantomData }
    }

    /// A table that is missing.
    pub(crate) fn absent(cx: &'a ReadContext<'a>) -> Self {
        let title = T::SECTION.path.to_owned();
        Self { cx, table: None, position: Position::default(), title, section: PhantomData }
    }

    /// ` in [pool.app]`, or ` at the top of the file`.
    pub(super) fn within(&self) -> String {
        if self.title.is_empty() {
            " at the top of the file".into()
        } else {
            format!(" in [{}]", self.title)
        }
    }

    pub(super) fn at(&self, span: &Range<usize>) -> Position {
        Position { file: self.position.file, span: span.clone() }
    }

    /// The name of an inner table, for messages.
    pub(crate) fn title_of(&self, name: &str) -> String {
        title_within(&self.title, name)
    }

    /// The value of a key, if it is set.
    pub(crate) fn item<V>(&self, key: Key<T, V>) -> Option<Item<'a>> {
        let tree::Member { name, value, .. } = self.table?.member(key.name())?;
        let position = self.at(&value.span);
        let kind = &key.definition.kind;
        Some(Item { cx: self.cx, position, name, kind, is_entry: false, value: &value.data })
    }

    /// Whether a key is set.
    pub(crate) fn has<V>(&self, key: Key<T, V>) -> bool {
        self.table.is_some_and(|table| table.contains_key(key.name()))
    }

    /// The position of a key, or of the table if the key is missing.
    pub(crate) fn key_position<V>(&self, key: Key<T, V>) -> Position {
        let found = self.table.and_then(|table| table.member(key.name()));
        found.map_or_else(|| self.position.clone(), |member| self.at(&member.span))
    }

    /// Like [`item`](Self::item), but reports a missing key.
    pub(crate) fn required<V>(&self, key: Key<T, V>) -> Option<Item<'a>> {
        let item = self.item(key);
        if item.is_none() && self.table.is_some() && !self.is_misplaced(key) {
            let name = key.name();
            let advice = format!("`{name}` must be {}", key.definition.kind.expects());
            self.cx.problem(
                &self.position,
                format!("`{name}` is missing{}", self.within()),
                Some(advice),
            );
        }
        item
    }

    /// Reports two keys that exclude each other, or one that requires another.
    pub(crate) fn conflict<V>(
        &self,
        key: Key<T, V>,
        message: impl Into<String>,
        advice: impl Into<String>,
    ) {
        self.cx.problem(&self.key_position(key), message, Some(advice.into()));
    }
}

impl<'a> Item<'a> {
    /// The value as a table, called `title` in messages.
    pub(crate) fn table<T: Table>(&self, title: String) -> Option<Reader<'a, T>> {
        match self.value {
            Data::Table(table) => Some(Reader::open(self.cx, table, self.position.clone(), title)),
            _ => self.mismatch(),
        }
    }
}

/// The header of an inner table; names with special characters are quoted.
pub(super) fn title_within(title: &str, name: &str) -> String {
    let is_bare = !name.is_empty()
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_');
    let name = if is_bare { name.to_owned() } else { format!("{name:?}") };
    if title.is_empty() { name } else { format!("{title}.{name}") }
}
