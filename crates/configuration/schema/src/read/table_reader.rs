//! Reads a table according to its section, without the types of its keys.
//!
//! [`Reader`](super::Reader) adds the types. The logic is here, so that it is compiled once instead of
//! once for each table and type of value.

use std::ops::Range;

use super::{Item, ReadContext};
use crate::definition::{DefaultValue, KeyDefinition, Section, ValueKind};
use crate::diagnostics::problem::Position;
use crate::limits::MAX_ENTRIES;
use crate::tree::{self, Data};

/// The values of one table, with the section's defaults for missing keys.
pub struct TableReader<'a> {
    /// Where its problems are reported.
    pub cx: &'a ReadContext<'a>,
    /// `None`: the table is missing, so every key has its default.
    pub table: Option<&'a tree::Table>,
    /// Where to report a missing key.
    pub position: Position,
    /// As in `[pool.app.health]`, without the brackets.
    pub title: String,
    pub(super) section: &'static Section,
}

impl<'a> TableReader<'a> {
    /// A table that is missing.
    pub(super) fn absent(cx: &'a ReadContext<'a>, section: &'static Section) -> Self {
        let title = section.path.to_owned();
        Self { cx, table: None, position: Position::default(), title, section }
    }

    /// The value of `item` as a table, called `title` in messages.
    pub(super) fn of_item(
        item: &Item<'a>,
        title: String,
        section: &'static Section,
    ) -> Option<Self> {
        let Data::Table(table) = item.value else { return item.mismatch() };
        let position = item.position.clone();
        let reader = Self { cx: item.cx, table: Some(table), position, title, section };

        reader.report_unknown_keys();
        Some(reader)
    }

    /// The name of an inner table, for messages.
    pub fn title_of(&self, name: &str) -> String {
        title_within(&self.title, name)
    }

    pub(super) fn report_unknown_keys(&self) {
        let Some(table) = self.table else { return };

        for key in table.in_order() {
            match self.section.key(&key.name) {
                None => self.unknown(key),
                Some(later @ KeyDefinition { kind: ValueKind::Unsupported, doc, .. }) => {
                    let advice = Some((*doc).to_owned());
                    self.cx.problem(&self.at(&key.span), later.unsupported_message(), advice);
                }
                Some(_) => {}
            }
        }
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

    /// The value of a key, if it is set.
    pub fn item_of(&self, key: &'static KeyDefinition) -> Option<Item<'a>> {
        let tree::Member { name, value, .. } = self.table?.member(key.name)?;
        let position = self.at(&value.span);
        let kind = &key.kind;
        Some(Item { cx: self.cx, position, name, kind, is_entry: false, value: &value.data })
    }

    /// Whether the key of this name is set.
    pub fn contains(&self, name: &str) -> bool {
        self.table.is_some_and(|table| table.contains_key(name))
    }

    /// The position of a key, or of the table if the key is missing.
    pub(crate) fn position_of(&self, name: &str) -> Position {
        let found = self.table.and_then(|table| table.member(name));
        found.map_or_else(|| self.position.clone(), |member| self.at(&member.span))
    }

    /// Reports a problem at the key of this name.
    pub fn problem_at(&self, name: &str, message: String, advice: String) {
        self.cx.problem(&self.position_of(name), message, Some(advice));
    }

    /// Like [`item_of`](Self::item_of), but reports a missing key.
    pub(crate) fn required_item(&self, key: &'static KeyDefinition) -> Option<Item<'a>> {
        let item = self.item_of(key);
        let name = key.name;

        if item.is_none() && self.table.is_some() && !self.has_elsewhere(name) {
            let message = format!("`{name}` is missing{}", self.within());
            let advice = format!("`{name}` must be {}", key.kind.expects());
            self.cx.problem(&self.position, message, Some(advice));
        }
        item
    }

    pub(super) fn text_of(&self, key: &'static KeyDefinition) -> Option<&'a str> {
        match self.item_of(key) {
            Some(item) => item.limited_text(),
            None => key.default_value.text(),
        }
    }

    pub(super) fn plain_of(&self, key: &'static KeyDefinition) -> Option<&'a str> {
        self.item_of(key).map_or(key.default_value.text(), |item| item.plain())
    }

    pub(super) fn entries_of(&self, key: &'static KeyDefinition) -> Vec<Item<'a>> {
        self.item_of(key).map(|item| item.entries()).unwrap_or_default()
    }

    pub(super) fn pairs_of(&self, key: &'static KeyDefinition) -> Vec<(&'a str, Item<'a>)> {
        self.item_of(key).map(|item| item.pairs()).unwrap_or_default()
    }

    /// Calls `visit` with each name and text of a map that has at most [`MAX_ENTRIES`].
    pub(super) fn visit_texts(
        &self,
        key: &'static KeyDefinition,
        visit: &mut dyn FnMut(&str, &Item<'a>, &str),
    ) {
        for (name, item) in self.limited_pairs_of(key) {
            if let Some(text) = item.text_of_entry(name) {
                visit(name, &item, text);
            }
        }
    }

    /// The entries of a map that has at most [`MAX_ENTRIES`].
    pub(super) fn limited_pairs_of(&self, key: &'static KeyDefinition) -> Vec<(&'a str, Item<'a>)> {
        let mut written = Vec::new();
        for (name, item) in self.pairs_of(key) {
            match (item.kind, item.value) {
                (ValueKind::ListMap, Data::Array(list)) if list.is_empty() => {
                    let advice = Some("write at least one value".to_owned());
                    item.problem(format!("the list of {name:?} is empty"), advice);
                }
                (ValueKind::ListMap, Data::Array(list)) => {
                    written.extend(list.iter().map(|entry| (name, item.child(entry))));
                }
                _ => written.push((name, item)),
            }
        }

        if written.len() > MAX_ENTRIES {
            let message = format!("`{}` has {} entries", key.name, written.len());
            self.problem_at(key.name, message, format!("it can have at most {MAX_ENTRIES}"));
        }
        written
    }

    pub(super) fn inner(
        &self,
        key: &'static KeyDefinition,
        section: &'static Section,
    ) -> Option<Self> {
        Self::of_item(&self.item_of(key)?, self.title_of(key.name), section)
    }

    pub(super) fn switched_inner(
        &self,
        key: &'static KeyDefinition,
        section: &'static Section,
    ) -> Option<Self> {
        let is_on = match self.item_of(key).map(|item| item.value) {
            None => key.default_value == DefaultValue::Flag(true),
            Some(Data::Boolean(is_on)) => *is_on,
            Some(_) => return self.inner(key, section),
        };
        is_on.then(|| Self::absent(self.cx, section))
    }

    pub(super) fn listed_inner(
        &self,
        key: &'static KeyDefinition,
        section: &'static Section,
    ) -> Vec<Self> {
        let Some(item) = self.item_of(key) else { return Vec::new() };
        let Data::Array(array) = item.value else {
            return item.mismatch().unwrap_or_default();
        };

        let open = |entry| Self::of_item(&item.child(entry), self.title_of(key.name), section);
        array.iter().filter_map(open).collect()
    }

    /// Tables by name. The position of each is that of its name.
    pub(super) fn named_inner(
        &self,
        key: &'static KeyDefinition,
        section: &'static Section,
    ) -> Vec<(&'a str, Self)> {
        let Some(item) = self.item_of(key) else { return Vec::new() };
        let title = self.title_of(key.name);
        let mut pairs = item.pairs();
        let is_key = |name: &str| section.key(name).is_some();

        // `[pool]` with the keys of a pool: report once that its name is missing, not for each key.
        let is_nameless = pairs.iter().any(|(name, inner)| is_key(name) && !inner.value.is_table());
        if is_nameless {
            pairs.retain(|(name, _)| !is_key(name));
            let advice = format!("write [{}] with a name of your choice", section.path);
            self.problem_at(key.name, format!("[{title}] has no name"), advice);
        }
        if is_nameless || !item.value.is_table() {
            // Do not also report every use of its name as unknown.
            self.cx.is_incomplete.set(true);
        }

        let mut all = Vec::new();
        for (name, inner) in pairs {
            let member = item.value.as_table().and_then(|all| all.member(name));
            let position = member.map_or_else(Position::default, |member| self.at(&member.span));
            if let Some(reader) = Self::of_item(&inner, title_within(&title, name), section) {
                all.push((name, Self { position, ..reader }));
            }
        }
        all
    }
}

/// The header of an inner table; names with special characters are quoted.
fn title_within(title: &str, name: &str) -> String {
    let is_bare = !name.is_empty()
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_');
    let name = if is_bare { name.to_owned() } else { format!("{name:?}") };
    if title.is_empty() { name } else { format!("{title}.{name}") }
}
