//! Reads a table's values according to the types of their keys.

use std::fmt::Display;
use std::str::FromStr;

use super::reader::title_within;
use super::{Item, NamedTable, Reader};
use crate::diagnostics::problem::Position;
use crate::limits::MAX_ENTRIES;
use crate::schema::definition::{DefaultValue, Table, ValueKind};
use crate::schema::table::Key;
use crate::schema::value_spec::{Holds, NamedTables, TableArray};
use crate::tree::Data;

impl<'a, T: Table> Reader<'a, T> {
    /// A text within its limit, or the default.
    pub(crate) fn text<V>(&self, key: Key<T, V>) -> Option<&'a str> {
        match (self.item(key), key.definition.default_value) {
            (Some(item), _) => item.limited_text(),
            (None, DefaultValue::Text(default_value)) => Some(default_value),
            (None, _) => None,
        }
    }

    /// A text that must not be empty: the name of a file, a variable or a host.
    pub(crate) fn plain<V>(&self, key: Key<T, V>) -> Option<&'a str> {
        self.item(key).map_or(key.definition.default_value.text(), |item| item.plain())
    }

    /// A value with a syntax of its own.
    pub(crate) fn parse<V: FromStr<Err: Display>>(&self, key: Key<T, V>) -> Option<V> {
        self.item(key)?.parse()
    }

    /// The entries of a list; empty if it is missing.
    pub(crate) fn entries<V>(&self, key: Key<T, V>) -> Vec<Item<'a>> {
        self.item(key).map(|item| item.entries()).unwrap_or_default()
    }

    /// Whether a list is set and not empty. Reports nothing.
    pub(crate) fn has_entries<V>(&self, key: Key<T, V>) -> bool {
        self.item(key).is_some_and(|list| list.value.as_array().is_none_or(|all| !all.is_empty()))
    }

    /// The names and texts of a map, sorted by position.
    pub(crate) fn map<K>(&self, key: Key<T, K>) -> Vec<(&'a str, Item<'a>)> {
        self.item(key).map(|item| item.pairs()).unwrap_or_default()
    }

    /// What `read` makes of each name and text of a map that has at most [`MAX_ENTRIES`].
    pub(crate) fn texts<K, V>(
        &self,
        key: Key<T, K>,
        read: impl Fn(&str, &Item<'a>, &str) -> Option<V>,
    ) -> Vec<V> {
        let mut written = Vec::new();
        for (name, item) in self.map(key) {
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
            let message = format!("`{}` has {} entries", key.name(), written.len());
            self.conflict(key, message, format!("it can have at most {MAX_ENTRIES}"));
        }
        let pair = |(name, item): (&str, Item<'a>)| {
            if !matches!(item.value, Data::String(_)) {
                let advice = Some("write it in quotes".to_owned());
                item.problem(format!("the value of {name:?} must be a string"), advice);
                return None;
            }
            read(name, &item, item.text()?)
        };
        written.into_iter().filter_map(pair).collect()
    }

    /// An inner table, if it is present.
    pub(crate) fn table<V: Holds<One: Table>>(&self, key: Key<T, V>) -> Option<Reader<'a, V::One>> {
        self.item(key)?.table(self.title_of(key.name()))
    }

    /// An inner table, or its defaults.
    pub(crate) fn table_or_defaults<V: Holds<One: Table>>(
        &self,
        key: Key<T, V>,
    ) -> Reader<'a, V::One> {
        self.table(key).unwrap_or_else(|| Reader::absent(self.cx))
    }

    /// A table that can also be `true` or `false`; `None`: off.
    pub(crate) fn switched<V: Holds<One: Table>>(
        &self,
        key: Key<T, V>,
    ) -> Option<Reader<'a, V::One>> {
        let Some(item) = self.item(key) else {
            return (key.definition.default_value == DefaultValue::Flag(true))
                .then(|| Reader::absent(self.cx));
        };
        match item.value {
            Data::Boolean(is_on) => is_on.then(|| Reader::absent(self.cx)),
            _ => item.table(self.title_of(key.name())),
        }
    }

    /// The entries of an array of tables, `[[…]]`.
    pub(crate) fn tables<U: Table>(&self, key: Key<T, TableArray<U>>) -> Vec<Reader<'a, U>> {
        let Some(item) = self.item(key) else { return Vec::new() };
        let Data::Array(array) = item.value else {
            return item.mismatch().unwrap_or_default();
        };
        array
            .iter()
            .filter_map(|entry| item.child(entry).table(self.title_of(key.name())))
            .collect()
    }

    /// Tables by name, in the order of the configuration.
    pub(crate) fn named<U: Table>(&self, key: Key<T, NamedTables<U>>) -> Vec<NamedTable<'a, U>> {
        let Some(item) = self.item(key) else { return Vec::new() };
        let title = self.title_of(key.name());
        let mut pairs = item.pairs();
        let is_key = |name: &str| U::SECTION.key(name).is_some();
        // `[pool]` with the keys of a pool: report once that its name is missing, not for each key.
        let is_nameless = pairs.iter().any(|(name, inner)| is_key(name) && !inner.value.is_table());
        if is_nameless {
            pairs.retain(|(name, _)| !is_key(name));
            let advice = format!("write [{}] with a name of your choice", U::SECTION.path);
            self.cx.problem(
                &self.key_position(key),
                format!("[{title}] has no name"),
                Some(advice),
            );
        }
        if is_nameless || !item.value.is_table() {
            // Do not also report every use of its name as unknown.
            self.cx.is_incomplete.set(true);
        }
        let mut all = Vec::new();
        for (name, inner) in pairs {
            let member = item.value.as_table().and_then(|all| all.member(name));
            let position = member.map_or_else(Position::default, |member| self.at(&member.span));
            if let Some(mut reader) = inner.table(title_within(&title, name)) {
                reader.position = position.clone();
                all.push(NamedTable { name, reader, position });
            }
        }
        all
    }
}
