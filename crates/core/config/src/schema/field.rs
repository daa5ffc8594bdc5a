//! Whole keys: how a value, a list or a table, optional or not, is read and printed.

use std::sync::Arc;

use super::definition::{DefaultValue, KeyDefinition, Table, ValueKind};
use super::entries::{TableEntries, Value};
use super::key_value::KeyValue;
use super::table::Key;
use super::value_spec::Holds;
use crate::read::{Item, ReadContext, Reader};
use crate::source::EmptySource;

/// A type that is read from a key.
pub(crate) trait ReadField: Holds + Sized {
    /// `None` if the value is invalid, which is reported, or missing without a default.
    fn read_field(slot: &Slot<'_, '_, Self::One>) -> Option<Self>;

    /// See [`KeyValue::is_zero`].
    fn is_off(&self) -> bool {
        false
    }
}

/// A type that is printed as a key.
pub(crate) trait PrintField {
    /// `is_optional`: the value is in an `Option`, so even an empty list or table must be written.
    fn print_field(&self, key: &'static KeyDefinition, is_optional: bool, out: &mut TableEntries);
}

/// Replaces [`KeyValue::read`] for one key.
type ReadOne<'r, 'a, One> = &'r dyn Fn(&Item<'a>) -> Option<One>;

/// One key in one table of a file.
pub(crate) struct Slot<'r, 'a, One> {
    cx: &'a ReadContext<'a>,
    key: &'static KeyDefinition,
    item: Option<Item<'a>>,
    /// The name of the key's table in messages, if it is one.
    title: &'r dyn Fn() -> String,
    read_one: Option<ReadOne<'r, 'a, One>>,
}

impl<'a, One> Slot<'_, 'a, One> {
    /// The key's table; one with only defaults if the key is missing or `true`.
    pub(crate) fn table(&self) -> Option<Reader<'a, One>>
    where
        One: Table,
    {
        match &self.item {
            Some(item) if self.switch().is_none() => item.table((self.title)()),
            _ => Some(Reader::absent(self.cx)),
        }
    }

    /// Whether the key is set, and has no default.
    pub(crate) fn is_set_without_default(&self) -> bool {
        self.item.is_some() && self.key.default_value == DefaultValue::Absent
    }

    /// Whether a table is switched on, if it is written as `true` or `false`.
    fn switch(&self) -> Option<bool> {
        let item = self.item.as_ref()?;
        item.value.as_bool().filter(|_| matches!(self.key.kind, ValueKind::Switch { .. }))
    }

    fn one(&self, item: &Item<'a>) -> Option<One>
    where
        One: KeyValue,
    {
        self.read_one.map_or_else(|| One::read(item), |read| read(item))
    }

    /// Whether an optional field is `None`.
    fn is_none(&self) -> bool {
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
    pub(crate) fn get<V: ReadField>(&self, key: Key<T, V>) -> V {
        self.try_get(key).unwrap_or_else(|| key.default_value())
    }

    /// Like [`get`](Self::get), with `read` for the value, or for each entry of a list.
    pub(crate) fn get_with<V: ReadField>(
        &self,
        key: Key<T, V>,
        read: impl Fn(&Item<'a>) -> Option<V::One>,
    ) -> V {
        self.try_get_with(key, read).unwrap_or_else(|| key.default_value())
    }

    /// The value of a key, or its default. `None` if it is invalid, or required and missing.
    pub(crate) fn try_get<V: ReadField>(&self, key: Key<T, V>) -> Option<V> {
        self.field(key, None)
    }

    /// Like [`try_get`](Self::try_get), with `read` for the value, or for each entry of a list.
    pub(crate) fn try_get_with<V: ReadField>(
        &self,
        key: Key<T, V>,
        read: impl Fn(&Item<'a>) -> Option<V::One>,
    ) -> Option<V> {
        self.field(key, Some(&read))
    }

    /// For an optional key that must be valid if it is set: `None` if `read` fails.
    pub(crate) fn if_set<V>(
        &self,
        key: Key<T, Option<V>>,
        read: impl FnOnce() -> Option<V>,
    ) -> Option<Option<V>> {
        if self.has(key) { read().map(Some) } else { Some(None) }
    }

    fn field<V: ReadField>(
        &self,
        key: Key<T, V>,
        read_one: Option<ReadOne<'_, 'a, V::One>>,
    ) -> Option<V> {
        let item = match key.definition.default_value {
            DefaultValue::Required => Some(self.required(key)?),
            _ => self.item(key),
        };
        let title = &|| self.title_of(key.name());
        V::read_field(&Slot { cx: self.cx, key: key.definition, item, title, read_one })
    }
}

impl<T: Table, V: ReadField> Key<T, V> {
    /// The value of the key where it is not set.
    pub(crate) fn default_value(self) -> V {
        with_defaults(|reader: &Reader<'_, T>| {
            let (cx, key) = (reader.cx, self.definition);
            V::read_field(&Slot { cx, key, item: None, title: &String::new, read_one: None })
        })
    }

    /// Whether [`default_value`](Self::default_value) exists.
    pub(crate) const fn always_has_value(self) -> bool {
        !V::NEEDS_DEFAULT
            || !matches!(
                self.definition.default_value,
                DefaultValue::Absent | DefaultValue::Required
            )
    }
}

/// Reads a table as if it were missing. All that `read` needs must have a default.
pub(crate) fn with_defaults<T: Table, V>(read: impl FnOnce(&Reader<'_, T>) -> Option<V>) -> V {
    let cx = ReadContext::new(&EmptySource);
    // No input is involved, so only a wrong declaration can fail here, and then it always does.
    read(&Reader::absent(&cx))
        .unwrap_or_else(|| unreachable!("a key of [{}] has no valid default", T::SECTION.path))
}

impl TableEntries {
    /// Adds a key with its value.
    pub(crate) fn put<T, V: PrintField>(&mut self, key: Key<T, V>, value: &V) {
        value.print_field(key.definition, false, self);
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
                Some(list.entries().iter().filter_map(|item| slot.one(item)).collect())
            }
            (None, DefaultValue::Texts(texts)) => {
                texts.iter().map(|text| V::from_default(DefaultValue::Text(text))).collect()
            }
            (None, _) => Some(Self::new()),
        }
    }
}

impl<V: KeyValue> PrintField for Vec<V> {
    fn print_field(&self, key: &'static KeyDefinition, is_optional: bool, out: &mut TableEntries) {
        let list = Value::List(self.iter().map(|entry| entry.print(key)).collect());
        if self.is_empty() && !is_optional && key.default_value == DefaultValue::Absent {
            out.push(Key::<(), ()>::new(key), list, true);
        } else {
            out.put_value(key, list);
        }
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
        let off = match (self, key.default_value) {
            (Some(value), _) => return value.print_field(key, true, out),
            (None, DefaultValue::Flag(true)) => Some(false.print(key)),
            (None, DefaultValue::Number(_)) => Some(0_u64.print(key)),
            (None, DefaultValue::Time(_)) => Some(std::time::Duration::ZERO.print(key)),
            (None, _) => key.kind.word_for_none().map(|word| Value::Text(word.to_owned())),
        };
        if let Some(off) = off {
            out.put_value(key, off);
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
