//! Finds the next change that brings a value closer to the wanted one.

use toml_edit::{Array, InlineTable, Value};

use super::{Step, child};

#[derive(Debug)]
pub(super) enum Change<'w> {
    Replace(Vec<Step>, &'w Value),
    Remove(Vec<Step>),
    /// Adds an empty table, with a header if that is possible.
    AddTable(Vec<Step>),
    AddKey {
        table: Vec<Step>,
        name: &'w str,
        value: &'w Value,
    },
    AddElement {
        list: Vec<Step>,
        index: usize,
        value: &'w Value,
    },
}

#[derive(Clone, Copy)]
pub(super) struct Comparison {
    pub(super) replaces_lists: bool,
}

impl Comparison {
    pub(super) fn first_change<'w>(
        self,
        path: &[Step],
        current: &Value,
        wanted: &'w Value,
    ) -> Option<Change<'w>> {
        match (current, wanted) {
            _ if is_same(current, wanted) => None,
            (Value::InlineTable(current), Value::InlineTable(wanted)) => {
                self.in_table(path, current, wanted)
            }
            (Value::Array(current), Value::Array(wanted)) if !self.replaces_lists => {
                self.in_list(path, current, wanted)
            }
            _ => Some(Change::Replace(path.to_vec(), wanted)),
        }
    }

    /// Removals come last, because a table of dotted keys would vanish with its last key.
    fn in_table<'w>(
        self,
        path: &[Step],
        current: &InlineTable,
        wanted: &'w InlineTable,
    ) -> Option<Change<'w>> {
        for (name, value) in wanted {
            let Some(known) = current.get(name) else {
                return Some(Change::AddKey { table: path.to_vec(), name, value });
            };
            if let Some(change) = self.first_change(&child(path, name.into()), known, value) {
                return Some(change);
            }
        }

        let (surplus, _) = current.iter().find(|(name, _)| !wanted.contains_key(name))?;
        Some(Change::Remove(child(path, surplus.into())))
    }

    /// An element that occurs in both lists stays, with its comments. Two others at the same index
    /// are versions of one element.
    fn in_list<'w>(self, path: &[Step], current: &Array, wanted: &'w Array) -> Option<Change<'w>> {
        let index = current.iter().zip(wanted).take_while(|(old, new)| is_same(old, new)).count();
        let element = child(path, Step::Index(index));

        let Some(new) = wanted.get(index) else { return Some(Change::Remove(element)) };
        let addition = Change::AddElement { list: path.to_vec(), index, value: new };
        let Some(old) = current.get(index) else { return Some(addition) };

        if has_better_match(old, wanted, index, wanted.len() > current.len()) {
            Some(addition)
        } else if has_better_match(new, current, index, current.len() > wanted.len()) {
            Some(Change::Remove(element))
        } else {
            self.first_change(&element, old, new)
        }
    }
}

/// Whether `value` belongs to a later element of `list` than that at `index`. If the list has elements
/// to spare, a table with more keys in common is enough.
fn has_better_match(value: &Value, list: &Array, index: usize, has_spare: bool) -> bool {
    let at_index = list.get(index).map_or(0, |element| common_keys(value, element));
    list.iter()
        .skip(index)
        .any(|later| is_same(value, later) || has_spare && common_keys(value, later) > at_index)
}

/// How many keys have the same value in two tables.
fn common_keys(one: &Value, other: &Value) -> usize {
    let (Value::InlineTable(one), Value::InlineTable(other)) = (one, other) else { return 0 };
    one.iter()
        .filter(|(name, value)| other.get(name).is_some_and(|other| is_same(value, other)))
        .count()
}

/// Compares the meaning of two values, whatever their spelling and the order of their keys.
pub(super) fn is_same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::InlineTable(first), Value::InlineTable(second)) => {
            first.len() == second.len() && common_keys(one, other) == first.len()
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len()
                && one.iter().zip(other).all(|(one, other)| is_same(one, other))
        }
        (Value::String(one), Value::String(other)) => one.value() == other.value(),
        (Value::Integer(one), Value::Integer(other)) => one.value() == other.value(),
        (Value::Float(one), Value::Float(other)) => {
            one.value().to_bits() == other.value().to_bits()
        }
        (Value::Boolean(one), Value::Boolean(other)) => one.value() == other.value(),
        (Value::Datetime(one), Value::Datetime(other)) => one.value() == other.value(),
        _ => false,
    }
}
