//! A checked configuration as keys and values, to print and to compare.

use crate::definition::{DefaultValue, KeyDefinition, ValueKind};
use crate::table::Key;
use crate::tree::{self, Data};
use crate::values::units::{duration_text, size_text};

/// A TOML value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A string.
    Text(String),
    /// A number or a boolean.
    Plain(String),
    /// An array.
    List(Vec<Self>),
    /// `{ a = 1, b = 2 }`.
    Table(Vec<(String, Self)>),
}

impl Value {
    /// The inline table that `print` fills, without defaults.
    pub fn inline(print: impl FnOnce(&mut TableEntries)) -> Self {
        let mut table = TableEntries::inline();
        print(&mut table);
        table.table()
    }

    /// A list of inline tables.
    pub fn tables<S>(all: &[S], print: impl Fn(&S, &mut TableEntries)) -> Self {
        Self::List(all.iter().map(|one| Self::inline(|out| print(one, out))).collect())
    }

    /// A count or a size, depending on the key.
    pub fn number(key: &KeyDefinition, number: u64) -> Self {
        match key.kind {
            ValueKind::Size { .. } | ValueKind::SizeOr { .. } => Self::Text(size_text(number)),
            _ => Self::Plain(number.to_string()),
        }
    }

    fn is_default_of(&self, key: &KeyDefinition) -> bool {
        *self
            == match key.default_value {
                DefaultValue::Required | DefaultValue::Absent => return false,
                DefaultValue::Flag(is_on) => Self::Plain(is_on.to_string()),
                DefaultValue::Number(number) => Self::number(key, number),
                DefaultValue::Time(time) => Self::Text(duration_text(time)),
                DefaultValue::Text(text) => Self::Text(text.to_owned()),
                DefaultValue::Texts(texts) => Self::texts(texts),
            }
    }

    /// A list of strings.
    pub fn texts(values: impl IntoIterator<Item = impl ToString>) -> Self {
        Self::List(values.into_iter().map(|value| Self::Text(value.to_string())).collect())
    }
}

impl From<Value> for tree::Value {
    fn from(value: Value) -> Self {
        match value {
            Value::Text(text) => text.into(),
            Value::Plain(text) => Self::new(match (text.parse(), text.parse()) {
                (Ok(flag), _) => Data::Boolean(flag),
                (_, Ok(number)) => Data::Integer(number),
                _ if text == "null" => Data::Other("null"),
                _ => Data::of_decimal(&text),
            }),
            Value::List(list) => list.into(),
            Value::Table(pairs) => tree::Table::from_iter(pairs).into(),
        }
    }
}

impl From<&Data> for Value {
    fn from(data: &Data) -> Self {
        let pair = |member: &tree::Member| (member.name.clone(), Self::from(&member.value.data));
        match data {
            Data::String(text) => Self::Text(text.clone()),
            Data::Integer(number) => Self::Plain(number.to_string()),
            Data::Boolean(flag) => Self::Plain(flag.to_string()),
            Data::Array(list) => {
                Self::List(list.iter().map(|entry| Self::from(&entry.data)).collect())
            }
            Data::Table(table) => Self::Table(table.in_order().into_iter().map(pair).collect()),
            // No key takes it, so no valid configuration has it.
            Data::Other(what) => Self::Text((*what).to_owned()),
        }
    }
}

/// A value as TOML.
pub fn value_text(value: &Value) -> String {
    match value {
        Value::Text(text) => toml_edit::Value::from(text.as_str()).to_string(),
        Value::Plain(text) => text.clone(),
        Value::List(list) => {
            format!("[{}]", list.iter().map(value_text).collect::<Vec<_>>().join(", "))
        }
        Value::Table(pairs) if pairs.is_empty() => "{}".into(),
        Value::Table(pairs) => {
            let pair = |(key, value): &(String, Value)| {
                format!("{} = {}", key_text(key), value_text(value))
            };
            format!("{{ {} }}", pairs.iter().map(pair).collect::<Vec<_>>().join(", "))
        }
    }
}

/// A key as TOML, in quotes if it needs them.
pub fn key_text(key: &str) -> String {
    toml_edit::Key::new(key).display_repr().into_owned()
}

/// One key and its value.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Its definition.
    pub key: &'static KeyDefinition,
    /// Its value.
    pub value: Value,
    /// The value is the key's default.
    pub is_default: bool,
}

/// The keys and values of one table.
#[derive(Debug)]
pub struct TableEntries {
    /// The parts of its header, such as `["pool", "app", "health"]`; empty for the top level and
    /// for inline tables.
    pub path: Vec<String>,
    /// Its keys, in the order in which they are printed.
    pub entries: Vec<Entry>,
    /// An entry of an array of tables, `[[…]]`.
    pub is_entry: bool,
    /// The table must be written even if all its keys have their defaults.
    pub is_always_written: bool,
    /// Written as `{ … }`, like all tables in it.
    is_inline: bool,
    /// The tables in it that have headers of their own.
    inner: Vec<Self>,
}

impl TableEntries {
    /// An empty table with this header.
    pub fn new(path: &[&str]) -> Self {
        let path = path.iter().map(|part| (*part).to_owned()).collect();
        Self {
            path,
            entries: Vec::new(),
            is_entry: false,
            is_always_written: false,
            is_inline: false,
            inner: Vec::new(),
        }
    }

    /// An inline table.
    pub fn inline() -> Self {
        Self { is_inline: true, ..Self::new(&[]) }
    }

    /// Prints its header even if all its keys have their defaults.
    pub fn always_written(mut self) -> Self {
        self.is_always_written = true;
        self
    }

    /// Adds a key, and says whether the value is its default.
    pub fn push<T, V>(&mut self, key: Key<T, V>, value: Value, is_default: bool) {
        self.entries.push(Entry { key: key.definition, value, is_default });
    }

    /// The table at `path` as `print` fills it, followed by the tables in it.
    pub fn all(path: &[&str], print: impl FnOnce(&mut Self)) -> Vec<Self> {
        let mut table = Self::new(path).always_written();
        print(&mut table);
        table.flatten()
    }

    /// This table, followed by the tables in it.
    pub fn flatten(mut self) -> Vec<Self> {
        let inner = std::mem::take(&mut self.inner);
        std::iter::once(self).chain(inner.into_iter().flat_map(Self::flatten)).collect()
    }

    /// Adds a key with its value.
    pub fn put_value(&mut self, key: &'static KeyDefinition, value: Value) {
        self.entries.push(Entry { key, is_default: value.is_default_of(key), value });
    }

    /// Adds a key that is printed even if it has its default.
    pub fn put_written(&mut self, key: &'static KeyDefinition, value: Value) {
        self.entries.push(Entry { key, value, is_default: false });
    }

    /// Adds the table that `print` fills. `is_optional`: leaving it out may switch it off.
    pub fn put_table(
        &mut self,
        key: &'static KeyDefinition,
        is_optional: bool,
        print: impl Fn(&mut Self),
    ) {
        self.put_any_table(key, is_optional, &print);
    }

    /// Not generic, because every table has a `print` of its own.
    fn put_any_table(
        &mut self,
        key: &'static KeyDefinition,
        is_optional: bool,
        print: &dyn Fn(&mut Self),
    ) {
        let is_always_written = is_optional && key.default_value != DefaultValue::Flag(true);
        if key.is_inline || self.is_inline || self.is_entry {
            let value = Value::inline(print);
            let is_empty = value == Value::Table(Vec::new());
            // `true` is the usual form of a switch without settings.
            let is_switch = matches!(key.kind, ValueKind::Switch { .. });
            let value = if is_empty && is_switch { Value::Plain("true".into()) } else { value };
            let is_default = !is_always_written && is_empty;
            self.entries.push(Entry { key, value, is_default });
        } else {
            let path = self.path.iter().cloned().chain([key.name.to_owned()]).collect();
            let mut table = Self { path, is_always_written, ..Self::new(&[]) };
            print(&mut table);
            self.inner.push(table);
        }
    }

    /// The entry of a key that has been added.
    pub fn entry_mut<T, V>(&mut self, key: Key<T, V>) -> Option<&mut Entry> {
        self.entries.iter_mut().find(|entry| entry.key.name == key.name())
    }

    /// Lets a key that has been added be printed even with its default, if writing it has a meaning.
    pub fn keep_written<T, V>(&mut self, key: Key<T, V>, is_written: bool) {
        if is_written && let Some(entry) = self.entry_mut(key) {
            entry.is_default = false;
        }
    }

    /// Calls `print`; this gives its parameters their types.
    pub fn put_with<S>(&mut self, section: &S, print: impl FnOnce(&S, &mut Self)) {
        print(section, self);
    }

    /// Adds a key with a string.
    pub fn text<T, V>(&mut self, key: Key<T, V>, value: &(impl ToString + ?Sized)) {
        self.put_value(key.definition, Value::Text(value.to_string()));
    }

    /// Adds a key with a string, if there is one.
    pub fn maybe_text<T, V>(&mut self, key: Key<T, V>, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.text(key, &value);
        }
    }

    /// Adds a list, which is left out if empty.
    pub fn texts<T, V>(&mut self, key: Key<T, V>, values: impl IntoIterator<Item = impl ToString>) {
        let values = Value::texts(values);
        let is_empty = matches!(&values, Value::List(list) if list.is_empty());
        self.push(key, values, is_empty);
    }

    /// Adds a map, which is left out if empty.
    pub fn pairs<T, V>(&mut self, key: Key<T, V>, pairs: &[(impl ToString, impl ToString)]) {
        let texts =
            pairs.iter().map(|(name, value)| (name.to_string(), Value::Text(value.to_string())));
        self.push(key, Value::Table(texts.collect()), pairs.is_empty());
    }

    /// Like [`pairs`](Self::pairs); adjacent values of one name become a list.
    pub fn list_pairs<T, V>(&mut self, key: Key<T, V>, pairs: &[(String, impl ToString)]) {
        let lists = pairs.chunk_by(|one, next| one.0 == next.0).map(|same| match same {
            [(name, value)] => (name.clone(), Value::Text(value.to_string())),
            _ => (same[0].0.clone(), Value::texts(same.iter().map(|(_, value)| value.to_string()))),
        });
        self.push(key, Value::Table(lists.collect()), pairs.is_empty());
    }

    /// The table as a value, without defaults.
    pub fn table(self) -> Value {
        let written = self.entries.into_iter().filter(|entry| !entry.is_default);
        Value::Table(written.map(|entry| (entry.key.name.to_owned(), entry.value)).collect())
    }
}
