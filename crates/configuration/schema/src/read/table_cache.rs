//! Lets a reload reuse the routes and pools whose tables have not changed.
//!
//! A result is stored only if it depends on nothing but its table, which
//! [`ReadContext::uses`](super::ReadContext::uses) tells. A pool with only `targets` is stored. A pool
//! with `tls.ca` is not, because its reader opens a file, so every reload reads it again.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use crate::tree::{Data, Table};

/// The keys and values of a table in their written order, without their positions.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct TableKey(Vec<u8>);

/// The results that one load has stored for the next.
pub struct KnownTables<T>(Arc<HashMap<TableKey, Arc<T>>>);

/// The results of the previous load, and those of the load in progress.
pub struct TableCache<T> {
    previous: RefCell<KnownTables<T>>,
    current: RefCell<HashMap<TableKey, Arc<T>>>,
}

impl<T> TableCache<T> {
    /// Offers the results of the previous load.
    pub fn offer(&self, previous: &KnownTables<T>) {
        self.previous.replace(previous.clone());
        self.current.borrow_mut().reserve(previous.0.len());
    }

    /// The result that the previous load had for this table.
    pub fn get(&self, key: &TableKey) -> Option<Arc<T>> {
        self.previous.borrow().0.get(key).cloned()
    }

    /// Stores a result for the next load, whether it is new or reused.
    pub fn insert(&self, key: TableKey, value: &Arc<T>) {
        self.current.borrow_mut().insert(key, Arc::clone(value));
    }

    /// Removes and returns what this load has stored.
    pub fn take(&self) -> KnownTables<T> {
        KnownTables(Arc::new(self.current.take()))
    }
}

impl TableKey {
    /// `argument` stands for what the reader gets besides the table, such as the name of a pool.
    pub fn new(argument: &str, table: &Table) -> Self {
        const USUAL_BYTES: usize = 128;

        let mut key = Self(Vec::with_capacity(USUAL_BYTES));
        key.push_text(b'k', argument);
        key.push_table(table);
        key
    }

    fn push_table(&mut self, table: &Table) {
        self.0.push(b'{');
        for member in table.in_order() {
            self.push_text(b'k', &member.name);
            self.push_value(&member.value.data);
        }
        self.0.push(b'}');
    }

    fn push_value(&mut self, value: &Data) {
        match value {
            Data::String(text) => self.push_text(b's', text),
            Data::Other(kind) => self.push_text(b'o', kind),
            Data::Boolean(flag) => self.0.push(u8::from(*flag)),
            Data::Integer(number) => {
                self.0.push(b'i');
                self.0.extend(number.to_le_bytes());
            }
            Data::Array(entries) => {
                self.0.push(b'[');
                entries.iter().for_each(|entry| self.push_value(&entry.data));
                self.0.push(b']');
            }
            Data::Table(table) => self.push_table(table),
        }
    }

    /// UTF-8 never has the byte 0xff, so that byte marks the end of the text.
    fn push_text(&mut self, tag: u8, text: &str) {
        self.0.push(tag);
        self.0.extend_from_slice(text.as_bytes());
        self.0.push(0xff);
    }
}

impl<T> Default for TableCache<T> {
    fn default() -> Self {
        Self { previous: RefCell::default(), current: RefCell::default() }
    }
}

impl<T> Default for KnownTables<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T> Clone for KnownTables<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Configurations are compared by their meaning, which a cache does not change.
impl<T> PartialEq for KnownTables<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for KnownTables<T> {}

impl<T> fmt::Debug for KnownTables<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KnownTables")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn key(text: &str) -> TableKey {
        TableKey::new("", &Table::parse(text).unwrap())
    }

    #[test]
    fn key_ignores_positions_and_spelling() {
        assert_eq!(key("a.b = 'c'\nd = 16"), key("# comment\n\na = { b = \"c\" }\nd = 0x10"));
    }

    #[test]
    fn key_tells_types_nesting_and_order_apart() {
        let texts = [
            "a = 1",
            "a = '1'",
            "a = true",
            "a = [1]",
            "a = [[1]]",
            "a = [[], 1]",
            "a = []",
            "a = {}",
            "a = ['b', 'c']",
            "a = ['bsc']",
            "a.b = 1\nc = 1",
            "a.b = 1\na.c = 1",
            "a.c = 1\na.b = 1",
        ];

        let keys: HashSet<_> = texts.into_iter().map(key).collect();
        assert_eq!(keys.len(), texts.len());
    }
}
