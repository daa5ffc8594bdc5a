//! Settings that a route inherits from its listener unless it overrides them.

use crate::schema::definition::KeyDefinition;
use crate::schema::field::{PrintField, ReadField, Slot};
use crate::schema::prelude::*;

/// A policy that a listener can have for all its routes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum InheritedSetting<T> {
    /// Not set: a route inherits from its listener, and for a listener it means off.
    #[default]
    Unset,
    /// Switched off, whatever the listener says.
    Off,
    /// Switched on, with this.
    On(T),
}

impl<T> InheritedSetting<T> {
    /// This setting, or `outer` if it is not set.
    #[must_use]
    pub fn or<'s>(&'s self, outer: &'s Self) -> &'s Self {
        if matches!(self, Self::Unset) { outer } else { self }
    }

    /// The value, if the setting is on.
    pub fn on(&self) -> Option<&T> {
        if let Self::On(what) = self { Some(what) } else { None }
    }
}

impl<F: Holds> Holds for InheritedSetting<F> {
    type One = F::One;
}

impl<F: ReadField> ReadField for InheritedSetting<F> {
    fn read_field(slot: &Slot<'_, '_, F::One>) -> Option<Self> {
        Some(match Option::<F>::read_field(slot)? {
            Some(value) => Self::On(value),
            // A listener inherits nothing, so `false` is the same as unset there.
            None if slot.is_set_without_default() => Self::Off,
            None => Self::Unset,
        })
    }
}

impl<F: PrintField> PrintField for InheritedSetting<F> {
    fn print_field(&self, key: &'static KeyDefinition, _: bool, out: &mut TableEntries) {
        match self {
            Self::Unset => {}
            Self::Off => out.put_value(key, Value::Plain("false".into())),
            Self::On(value) => value.print_field(key, true, out),
        }
    }
}
