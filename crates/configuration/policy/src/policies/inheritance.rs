//! Settings that a route inherits from its listener unless it overrides them.

use std::sync::Arc;

use evenkeel_schema::definition::KeyDefinition;
use evenkeel_schema::field::{PrintField, ReadField, Slot};
use evenkeel_schema::prelude::*;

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

/// The table of an [`InheritedSetting`].
pub trait SettingTable: Sized {
    /// Its keys.
    type Keys: Table;

    /// `None` if it is invalid, which is reported.
    fn read_table(reader: &Reader<'_, Self::Keys>) -> Option<Self>;

    /// Adds its keys and values to `out`.
    fn print_table(&self, out: &mut TableEntries);
}

impl<S: SettingTable> Holds for InheritedSetting<Arc<S>> {
    type One = S::Keys;
}

impl<S: SettingTable> ReadField for InheritedSetting<Arc<S>> {
    fn read_field(slot: &Slot<'_, '_, S::Keys>) -> Option<Self> {
        if !slot.is_none() {
            return Some(Self::On(Arc::new(S::read_table(&slot.table()?)?)));
        }

        // A listener inherits nothing, so `false` is the same as unset there.
        Some(if slot.is_set_without_default() { Self::Off } else { Self::Unset })
    }
}

impl<S: SettingTable> PrintField for InheritedSetting<Arc<S>> {
    fn print_field(&self, key: &'static KeyDefinition, _: bool, out: &mut TableEntries) {
        match self {
            Self::Unset => {}
            Self::Off => out.put_value(key, Value::Plain("false".into())),
            Self::On(value) => out.put_table(key, true, |out| value.print_table(out)),
        }
    }
}

/// Implements [`SettingTable`] for the struct of a `section!`.
macro_rules! setting_section {
    ($section:ty) => {
        impl $crate::policies::inheritance::SettingTable for $section {
            type Keys = <Self as Holds>::One;

            fn read_table(reader: &Reader<'_, Self::Keys>) -> Option<Self> {
                Self::read(reader)
            }

            fn print_table(&self, out: &mut TableEntries) {
                self.print(out);
            }
        }
    };
}

pub(crate) use setting_section;
