//! Whole keys: how a value, a list or a table, optional or not, is read and printed.

use std::ops::Deref;
use std::sync::Arc;

use crate::definition::{DefaultValue, KeyDefinition, Table, ValueKind};
use crate::entries::{TableEntries, Value};
use crate::key_value::KeyValue;
use crate::read::{Item, ReadContext, Reader, TableReader};
use crate::source::EmptySource;
use crate::table::Key;
use crate::value_spec::Holds;

/// A type that is read from a key.
pub trait ReadField: Holds + Sized {
    /// `None` if the value is invalid, which is reported, or missing without a default.
    fn read_field(slot: &Slot<'_, '_, Self::One>) -> Option<Self>;

    /// See [`KeyValue::is_zero`].
    fn is_off(&self) -> bool {
        false
    }
}

/// A type that is printed as a key.
pub trait PrintField {
    /// `is_optional`: the value is in an `Option`, so even an empty list or table must be written.
    fn print_field(&self, key: &'static KeyDefinition, is_optional: bool, out: &mut TableEntries);
}

/// Replaces [`KeyValue::read`] for one key.
type ReadOne<'r, 'a, One> = &'r dyn Fn(&Item<'a>) -> Option<One>;

/// One key in one table of a file, which holds values or a table of the type `One`.
pub struct Slot<'r, 'a, One> {
    untyped: &'r UntypedSlot<'r, 'a>,
    read_one: Option<ReadOne<'r, 'a, One>>,
}

/// The part of a [`Slot`] that is compiled only once.
pub struct UntypedSlot<'r, 'a> {
    cx: &'a ReadContext<'a>,
    key: &'static KeyDefinition,
    item: Option<Item<'a>>,
    /// The table that has the key; `None` if only the key's default is read.
    parent: Option<&'r TableReader<'a>>,
}

impl<'r, 'a, One> Deref for Slot<'r, 'a, One> {
    type Target = UntypedSlot<'r, 'a>;

    fn deref(&self) -> &Self::Target {
        self.untyped
    }
}

impl<'a, One> Slot<'_, 'a, One> {
    /// The key's table; one with only defaults if the key is missing or `true`.
    pub fn table(&self) -> Option<Reader<'a, One>>
    where
        One: Table,
    {
        match self.written_table() {
            Some((item, title)) => item.table(title),
            None => Some(Reader::absent(self.cx)),
        }
    }

    fn one(&self, item: &Item<'a>) -> Option<One>
    where
        One: KeyValue,
    {
        match self.read_one {
            Some(read) => read(item),
            None => One::read(item),
        }
    }
}

impl<'r, 'a> UntypedSlot<'r, 'a> {
    /// `None` if the key is required and missing, which is reported.
    fn of(parent: &'r TableReader<'a>, key: &'static KeyDefinition) -> Option<Self> {
        let item = match key.default_value {
            DefaultValue::Required => Some(parent.required_item(key)?),
            _ => parent.item_of(key),
        };
        Some(Self { cx: parent.cx, key, item, parent: Some(parent) })
    }

    /// Whether the key is set, and has no default.
    pub fn is_set_without_default(&self) -> bool {
        self.item.is_some() && self.key.default_value == DefaultValue::Absent
    }

    /// The value that must be a table, and the name of that table in messages.
    fn written_table(&self) -> Option<(&Item<'a>, String)> {
        let item = self.item.as_ref().filter(|_| self.switch().is_none())?;
        Some((item, self.parent?.title_of(self.key.name)))
    }

    /// Whether a table is switched on, if it is written as `true` or `false`.
    fn switch(&self) -> Option<bool> {
        let item = self.item.as_ref()?;
        item.value.as_bool().filter(|_| matches!(self.key.kind, ValueKind::Switch { .. }))
    }

    /// Whether an optional field is `None`.
    pub fn is_none(&self) -> bool {
        let no_limit = self.key.kind.word_for_none();
        match (&self.item, self.key.default_value) {
            (Some(item), _) => {
                self.switch() == Some(false)
                    || no_limit.is_some() && item.value.as_str() == no_limit
            }
            (None, DefaultValue::Absent | DefaultValue::Required | DefaultValue::Flag(false)) => {
                true
            }
            (None, _) => no_limit.is_some(),
        }
    }
}

impl<'a, T: Table> Reader<'a, T> {
    /// The value of a key. If it is missing or invalid, its default; the key must have one, unless
    /// `V` is an `Option`, a list, or a table with defaults.
    pub fn get<V: ReadField>(&self, key: Key<T, V>) -> V {
        read_or_default(self, key.definition, None)
    }

    /// Like [`get`](Self::get), with `read` for the value, or for each entry of a list.
    pub fn get_with<V: ReadField>(
        &self,
        key: Key<T, V>,
        read: impl Fn(&Item<'a>) -> Option<V::One>,
    ) -> V {
        read_or_default(self, key.definition, Some(&read))
    }

    /// The value of a key, or its default. `None` if it is invalid, or required and missing.
    pub fn try_get<V: ReadField>(&self, key: Key<T, V>) -> Option<V> {
        read_key(self, key.definition, None)
    }

    /// Like [`try_get`](Self::try_get), with `read` for the value, or for each entry of a list.
    pub fn try_get_with<V: ReadField>(
        &self,
        key: Key<T, V>,
        read: impl Fn(&Item<'a>) -> Option<V::One>,
    ) -> Option<V> {
        read_key(self, key.definition, Some(&read))
    }

    /// For an optional key that must be valid if it is set: `None` if `read` fails.
    pub fn if_set<V>(
        &self,
        key: Key<T, Option<V>>,
        read: impl FnOnce() -> Option<V>,
    ) -> Option<Option<V>> {
        if self.has(key) { read().map(Some) } else { Some(None) }
    }
}

// These three do not depend on the type of the table, so all tables share their copies.

fn read_key<'a, V: ReadField>(
    table: &TableReader<'a>,
    key: &'static KeyDefinition,
    read_one: Option<ReadOne<'_, 'a, V::One>>,
) -> Option<V> {
    V::read_field(&Slot { untyped: &UntypedSlot::of(table, key)?, read_one })
}

fn read_or_default<'a, V: ReadField>(
    table: &TableReader<'a>,
    key: &'static KeyDefinition,
    read_one: Option<ReadOne<'_, 'a, V::One>>,
) -> V {
    match read_key(table, key, read_one) {
        Some(value) => value,
        None => default_of(key),
    }
}

fn default_of<V: ReadField>(key: &'static KeyDefinition) -> V {
    let cx = ReadContext::new(&EmptySource, Vec::new);
    let untyped = &UntypedSlot { cx: &cx, key, item: None, parent: None };

    // No input is involved, so only a wrong declaration can fail here, and then it always does.
    V::read_field(&Slot { untyped, read_one: None })
        .unwrap_or_else(|| unreachable!("`{}` has no valid default", key.name))
}

impl<T: Table, V: ReadField> Key<T, V> {
    /// Whether the key has a value where it is not set.
    pub const fn always_has_value(self) -> bool {
        !V::NEEDS_DEFAULT
            || !matches!(
                self.definition.default_value,
                DefaultValue::Absent | DefaultValue::Required
            )
    }
}

/// Reads a table as if it were missing. All that `read` needs must have a default.
pub fn with_defaults<T: Table, V>(read: impl FnOnce(&Reader<'_, T>) -> Option<V>) -> V {
    let cx = ReadContext::new(&EmptySource, Vec::new);
    // No input is involved, so only a wrong declaration can fail here, and then it always does.
    read(&Reader::absent(&cx))
        .unwrap_or_else(|| unreachable!("a key of [{}] has no valid default", T::SECTION.path))
}

impl TableEntries {
    /// Adds a key with its value.
    pub fn put<T, V: PrintField>(&mut self, key: Key<T, V>, value: &V) {
        value.print_field(key.definition, false, self);
    }

    fn put_list(&mut self, key: &'static KeyDefinition, is_optional: bool, list: Vec<Value>) {
        if list.is_empty() && !is_optional && key.default_value == DefaultValue::Absent {
            self.push(Key::<(), ()>::new(key), Value::List(list), true);
        } else {
            self.put_value(key, Value::List(list));
        }
    }

    /// Adds the value that switches an optional key off, if leaving the key out does not.
    fn put_off(&mut self, key: &'static KeyDefinition) {
        let off = match key.default_value {
            DefaultValue::Flag(true) => Some(false.print(key)),
            DefaultValue::Number(_) => Some(0_u64.print(key)),
            DefaultValue::Time(_) => Some(std::time::Duration::ZERO.print(key)),
            _ => key.kind.word_for_none().map(|word| Value::Text(word.to_owned())),
        };
        if let Some(off) = off {
            self.put_value(key, off);
        }
    }
}

impl<V: KeyValue> ReadField for V {
    fn read_field(slot: &Slot<'_, '_, V>) -> Option<Self> {
        match &slot.item {
            Some(item) => slot.one(item),
            None => V::from_default(slot.key.default_value),
        }
    }

    fn is_off(&self) -> bool {
        self.is_zero()
    }
}

impl<V: KeyValue> PrintField for V {
    fn print_field(&self, key: &'static KeyDefinition, _: bool, out: &mut TableEntries) {
        out.put_value(key, self.print(key));
    }
}

/// Invalid entries are left out.
impl<V: KeyValue> ReadField for Vec<V> {
    fn read_field(slot: &Slot<'_, '_, V>) -> Option<Self> {
        match (&slot.item, slot.key.default_value) {
            (Some(list), _) => {
                let mut all = Self::new();
                for item in &list.entries() {
                    if let Some(value) = slot.one(item) {
                        all.push(value);
                    }
                }
                Some(all)
            }
            (None, DefaultValue::Texts(texts)) => {
                let mut all = Self::new();
                for text in texts {
                    all.push(V::from_default(DefaultValue::Text(text))?);
                }
                Some(all)
            }
            (None, _) => Some(Self::new()),
        }
    }
}

impl<V: KeyValue> PrintField for Vec<V> {
    fn print_field(&self, key: &'static KeyDefinition, is_optional: bool, out: &mut TableEntries) {
        let mut list = Vec::with_capacity(self.len());
        for entry in self {
            list.push(entry.print(key));
        }
        out.put_list(key, is_optional, list);
    }
}

impl<F: ReadField> ReadField for Option<F> {
    fn read_field(slot: &Slot<'_, '_, F::One>) -> Option<Self> {
        if slot.is_none() {
            return Some(None);
        }
        let has_zero =
            matches!(slot.key.default_value, DefaultValue::Number(_) | DefaultValue::Time(_));
        F::read_field(slot).map(|value| Some(value).filter(|value| !(has_zero && value.is_off())))
    }
}

impl<F: PrintField> PrintField for Option<F> {
    fn print_field(&self, key: &'static KeyDefinition, _: bool, out: &mut TableEntries) {
        match self {
            Some(value) => value.print_field(key, true, out),
            None => out.put_off(key),
        }
    }
}

impl<F: ReadField> ReadField for Arc<F> {
    fn read_field(slot: &Slot<'_, '_, F::One>) -> Option<Self> {
        F::read_field(slot).map(Self::new)
    }
}

impl<F: PrintField> PrintField for Arc<F> {
    fn print_field(&self, key: &'static KeyDefinition, is_optional: bool, out: &mut TableEntries) {
        F::print_field(self, key, is_optional, out);
    }
}
