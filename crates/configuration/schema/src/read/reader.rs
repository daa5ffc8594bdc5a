//! Reads a table with the types of its keys, so that a key of another table does not compile.

use std::fmt::Display;
use std::marker::PhantomData;
use std::ops::Deref;
use std::str::FromStr;

use evenkeel_types::NameError;

use super::{Item, ReadContext, TableReader};
use crate::definition::Table;
use crate::diagnostics::problem::Position;
use crate::table::Key;
use crate::tree;
use crate::value_spec::{Holds, NamedTables, TableArray};

/// A [`TableReader`] that accepts only the keys of the table `T`. Its methods only pass them on.
pub struct Reader<'a, T> {
    untyped: TableReader<'a>,
    section: PhantomData<T>,
}

/// A table by name.
pub struct NamedTable<'a, T> {
    /// Its name, not yet checked.
    pub name: &'a str,
    /// The position of its name.
    pub position: Position,
    /// Its keys.
    pub reader: Reader<'a, T>,
}

/// A named table: its value, if it is valid, and the position of its name.
pub struct NamedSection<'a, V> {
    /// Its name, not yet checked.
    pub name: &'a str,
    /// The position of its name.
    pub position: Position,
    /// `None` if the table is invalid.
    pub value: Option<V>,
}

impl<T> NamedTable<'_, T> {
    /// Its name, as `new` checks it.
    pub fn name<N>(&self, new: impl Fn(&str) -> Result<N, NameError>) -> Option<N> {
        let report = |error| {
            let message = format!("{:?} cannot be a name: {error}", self.name);
            self.reader.cx.problem(&self.position, message, None);
        };
        new(self.name).map_err(report).ok()
    }
}

impl<'a, T> Deref for Reader<'a, T> {
    type Target = TableReader<'a>;

    fn deref(&self) -> &TableReader<'a> {
        &self.untyped
    }
}

impl<'a, T: Table> Reader<'a, T> {
    /// Opens a table, and reports keys that its section does not have.
    pub fn open(
        cx: &'a ReadContext<'a>,
        table: &'a tree::Table,
        position: Position,
        title: String,
    ) -> Self {
        let reader = Self::unchecked(cx, table, position, title);
        reader.report_unknown_keys();
        reader
    }

    /// Opens a table whose unknown keys are reported elsewhere.
    pub fn unchecked(
        cx: &'a ReadContext<'a>,
        table: &'a tree::Table,
        position: Position,
        title: String,
    ) -> Self {
        Self::typed(TableReader { cx, table: Some(table), position, title, section: T::SECTION })
    }

    /// A table that is missing.
    pub fn absent(cx: &'a ReadContext<'a>) -> Self {
        Self::typed(TableReader::absent(cx, T::SECTION))
    }

    /// The value of a key, if it is set.
    pub fn item<V>(&self, key: Key<T, V>) -> Option<Item<'a>> {
        self.item_of(key.definition)
    }

    /// Whether a key is set.
    pub fn has<V>(&self, key: Key<T, V>) -> bool {
        self.contains(key.definition.name)
    }

    /// The position of a key, or of the table if the key is missing.
    pub fn key_position<V>(&self, key: Key<T, V>) -> Position {
        self.position_of(key.definition.name)
    }

    /// Like [`item`](Self::item), but reports a missing key.
    pub fn required<V>(&self, key: Key<T, V>) -> Option<Item<'a>> {
        self.required_item(key.definition)
    }

    /// Reports two keys that exclude each other, or one that requires another.
    pub fn conflict<V>(
        &self,
        key: Key<T, V>,
        message: impl Into<String>,
        advice: impl Into<String>,
    ) {
        self.problem_at(key.definition.name, message.into(), advice.into());
    }

    /// Whether a missing key is present after all, but misspelt or in an inner table. That is
    /// reported there, so it need not also be reported as missing.
    pub fn is_misplaced<V>(&self, key: Key<T, V>) -> bool {
        self.has_elsewhere(key.definition.name)
    }

    /// A text within its limit, or the default.
    pub fn text<V>(&self, key: Key<T, V>) -> Option<&'a str> {
        self.text_of(key.definition)
    }

    /// A text that must not be empty: the name of a file, a variable or a host.
    pub fn plain<V>(&self, key: Key<T, V>) -> Option<&'a str> {
        self.plain_of(key.definition)
    }

    /// A value with a syntax of its own.
    pub fn parse<V: FromStr<Err: Display>>(&self, key: Key<T, V>) -> Option<V> {
        self.item_of(key.definition)?.parse()
    }

    /// The entries of a list; empty if it is missing.
    pub fn entries<V>(&self, key: Key<T, V>) -> Vec<Item<'a>> {
        self.entries_of(key.definition)
    }

    /// Whether a list is set and not empty. Reports nothing.
    pub fn has_entries<V>(&self, key: Key<T, V>) -> bool {
        self.item(key).is_some_and(|list| list.value.as_array().is_none_or(|all| !all.is_empty()))
    }

    /// The names and texts of a map, sorted by position.
    pub fn map<K>(&self, key: Key<T, K>) -> Vec<(&'a str, Item<'a>)> {
        self.pairs_of(key.definition)
    }

    /// Like [`map`](Self::map), and reports a map with too many entries.
    pub fn limited_map<K>(&self, key: Key<T, K>) -> Vec<(&'a str, Item<'a>)> {
        self.limited_pairs_of(key.definition)
    }

    /// What `read` makes of each name and text of a map.
    pub fn texts<K, V>(
        &self,
        key: Key<T, K>,
        read: impl Fn(&str, &Item<'a>, &str) -> Option<V>,
    ) -> Vec<V> {
        let mut all = Vec::new();
        self.visit_texts(key.definition, &mut |name, item, text| {
            if let Some(value) = read(name, item, text) {
                all.push(value);
            }
        });
        all
    }

    /// An inner table, if it is present.
    pub fn table<V: Holds<One: Table>>(&self, key: Key<T, V>) -> Option<Reader<'a, V::One>> {
        Some(Reader::typed(self.inner(key.definition, <V::One>::SECTION)?))
    }

    /// An inner table, or its defaults.
    pub fn table_or_defaults<V: Holds<One: Table>>(&self, key: Key<T, V>) -> Reader<'a, V::One> {
        self.table(key).unwrap_or_else(|| Reader::absent(self.cx))
    }

    /// A table that can also be `true` or `false`; `None`: off.
    pub fn switched<V: Holds<One: Table>>(&self, key: Key<T, V>) -> Option<Reader<'a, V::One>> {
        Some(Reader::typed(self.switched_inner(key.definition, <V::One>::SECTION)?))
    }

    /// The entries of an array of tables, `[[…]]`.
    pub fn tables<U: Table>(&self, key: Key<T, TableArray<U>>) -> Vec<Reader<'a, U>> {
        self.listed_inner(key.definition, U::SECTION).into_iter().map(Reader::typed).collect()
    }

    /// Tables by name, in the order of the configuration.
    pub fn named<U: Table>(&self, key: Key<T, NamedTables<U>>) -> Vec<NamedTable<'a, U>> {
        let mut all = Vec::new();
        for (name, reader) in self.named_inner(key.definition, U::SECTION) {
            let position = reader.position.clone();
            all.push(NamedTable { name, position, reader: Reader::typed(reader) });
        }
        all
    }

    fn typed(untyped: TableReader<'a>) -> Self {
        Self { untyped, section: PhantomData }
    }
}

impl<'a> Item<'a> {
    /// The value as a table, called `title` in messages.
    pub fn table<T: Table>(&self, title: String) -> Option<Reader<'a, T>> {
        Some(Reader::typed(TableReader::of_item(self, title, T::SECTION)?))
    }
}
