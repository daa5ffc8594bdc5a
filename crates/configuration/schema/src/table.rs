//! Keys as constants, and the macro that defines a table of them.
//!
//! Each table is a constant with its keys as fields, such as `LIMITS.pending`, so a key's name is
//! written only once. The key's type says which table it belongs to and what it holds: a misspelt
//! key, one of another table, or a number read as a duration does not compile. A test of `load`
//! ensures that every key is read.

use std::marker::PhantomData;

use crate::definition::{KeyDefinition, Table};

/// A key of the table `T` that holds a `V`.
pub struct Key<T, V> {
    /// Its name, syntax and default.
    pub definition: &'static KeyDefinition,
    holds: PhantomData<fn() -> (T, V)>,
}

impl<T, V> Key<T, V> {
    /// The key with this definition.
    pub const fn new(definition: &'static KeyDefinition) -> Self {
        Self { definition, holds: PhantomData }
    }

    /// The same key without the type of its value, for lists of keys.
    pub const fn untyped(self) -> Key<T, ()> {
        Key::new(self.definition)
    }

    /// Its name in a file.
    pub const fn name(self) -> &'static str {
        self.definition.name
    }
}

impl<T: Table> Key<T, ()> {
    /// All keys of the table.
    pub fn all() -> impl Iterator<Item = Self> {
        T::SECTION.keys.iter().map(|key| Self::new(key))
    }
}

impl<T, V> Clone for Key<T, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T, V> Copy for Key<T, V> {}

/// The first of an optional macro argument's words.
pub const fn first(words: &[&'static str]) -> Option<&'static str> {
    if let [word, ..] = words { Some(word) } else { None }
}

/// The name of a key whose constant needs an `r#`, since Rust has a keyword of that name.
pub const fn strip_raw_prefix(name: &'static str) -> &'static str {
    if let [b'r', b'#', ..] = name.as_bytes() { name.split_at(2).1 } else { name }
}

/// Defines a table: `CONSTANT: Type = "its.path";`, then its keys, each as
/// `name: type = how it is written;`, then `! name = "what to do instead";` for known keys that are
/// not supported. The doc comments are the manual's text. That of a key with a default ends with
/// "Why this default:" and the reason.
#[macro_export]
macro_rules! table {
    (
        $(#[doc = $doc:literal])+
        $constant:ident: $table:ident = $path:literal $(, alone $alone:ident)? $(, also [$($also:ty),+])?;
        $( $(#[doc = $meaning:literal])* $key:ident: $holds:ty = $written:expr; )*
        $( ! $later:ident = $instead:expr; )*
    ) => {
        $(#[doc = $doc])+
        #[allow(missing_docs, reason = "a key that holds a table is described there")]
        pub struct $table {
            $( $(#[doc = $meaning])* pub $key: $crate::table::Key<$table, $holds>, )*
            $( pub $later: $crate::table::Key<$table, ()>, )*
        }

        /// The keys of the table.
        pub const $constant: $table = $table {
            $( $key: {
                const SPEC: $crate::value_spec::ValueSpec<$holds> = $written;
                $crate::table::Key::new(&$crate::definition::KeyDefinition {
                    name: $crate::table::strip_raw_prefix(stringify!($key)),
                    kind: SPEC.kind,
                    default_value: SPEC.default_value,
                    needs_restart: SPEC.needs_restart,
                    is_inline: SPEC.is_inline,
                    is_privileged: SPEC.is_privileged,
                    doc: concat!($($meaning),*).trim_ascii_start(),
                })
            }, )*
            $( $later: $crate::table::Key::new(&$crate::definition::KeyDefinition::later(stringify!($later), $instead)), )*
        };

        impl $crate::definition::Table for $table {
            const SECTION: &'static $crate::definition::Section = &$crate::definition::Section {
                path: $path,
                alone: $crate::table::first(&[$( stringify!($alone), )?]),
                doc: concat!($($doc),+).trim_ascii_start(),
                also: &[$($( <$also as $crate::definition::Table>::SECTION, )+)?],
                keys: &[
                    $( $constant.$key.definition, )*
                    $( $constant.$later.definition, )*
                ],
            };
        }
    };
}
