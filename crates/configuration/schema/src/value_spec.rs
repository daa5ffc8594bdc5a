//! Building blocks for the definitions of keys, such as `count(0, MAX_PENDING).or(1_000)`.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use crate::definition::{DefaultValue, Table, ValueKind};
use crate::keyword::{Keyword, keywords};
use crate::limits::{MAX_IDLE_TIMEOUT, MAX_TIMEOUT, MIN_TIMEOUT};

/// The syntax and default of a value that is read as a `V`.
pub struct ValueSpec<V> {
    /// The allowed values.
    pub kind: ValueKind,
    /// What applies if the key is not set.
    pub default_value: DefaultValue,
    /// A change takes effect only after a restart.
    pub needs_restart: bool,
    /// A table is printed without a header of its own.
    pub is_inline: bool,
    /// It uses the rights of the process.
    pub is_privileged: bool,
    read_as: PhantomData<fn() -> V>,
}

/// Plain text.
pub struct Text;
/// Text, or values of several types, interpreted by the check.
pub struct CustomSyntax;
/// A list, read entry by entry.
pub struct List;
/// Names and texts.
pub struct Map;
/// The table `T`.
pub struct SubTable<T>(PhantomData<T>);
/// An array of tables `T`.
pub struct TableArray<T>(PhantomData<T>);
/// Tables `T` by name.
pub struct NamedTables<T>(PhantomData<T>);

/// The type of a key, which limits the specs that the key can have.
pub trait Holds {
    /// Its value without `Option`, `Arc` and `Vec`; for a table, the type of its keys.
    type One;
    /// A missing key has no value unless its spec gives one.
    const NEEDS_DEFAULT: bool = false;
}

impl<V: Holds> Holds for Option<V> {
    type One = V::One;
}
impl<V: Holds> Holds for Arc<V> {
    type One = V::One;
    const NEEDS_DEFAULT: bool = V::NEEDS_DEFAULT;
}
impl<V> Holds for Vec<V> {
    type One = V;
}
impl<T> Holds for SubTable<T> {
    type One = T;
}

/// The integer types of numeric keys.
pub trait UnsignedInt: Copy + Default + Into<u64> + TryFrom<u64> {
    /// The largest value of the type.
    const MAX_VALUE: u64;
}

impl UnsignedInt for u8 {
    const MAX_VALUE: u64 = Self::MAX as u64;
}
impl UnsignedInt for u16 {
    const MAX_VALUE: u64 = Self::MAX as u64;
}
impl UnsignedInt for u32 {
    const MAX_VALUE: u64 = Self::MAX as u64;
}
impl UnsignedInt for u64 {
    const MAX_VALUE: u64 = Self::MAX;
}

impl<V> ValueSpec<V> {
    const fn new(kind: ValueKind, default_value: DefaultValue) -> Self {
        Self {
            kind,
            default_value,
            needs_restart: false,
            is_inline: false,
            is_privileged: false,
            read_as: PhantomData,
        }
    }

    /// The key must be set.
    pub const fn required(self) -> Self {
        Self { default_value: DefaultValue::Required, ..self }
    }

    /// The default text.
    pub const fn or_text(self, text: &'static str) -> Self {
        Self { default_value: DefaultValue::Text(text), ..self }
    }

    /// The default list.
    pub const fn or_texts(self, texts: &'static [&'static str]) -> Self {
        Self { default_value: DefaultValue::Texts(texts), ..self }
    }

    /// A change takes effect only after a restart.
    pub const fn needs_restart(self) -> Self {
        Self { needs_restart: true, ..self }
    }

    /// The table is printed as `key = { … }`, without a header of its own.
    pub const fn inline(self) -> Self {
        Self { is_inline: true, ..self }
    }

    /// Only some callers of the admin API may set it; see `privileged` in `evenkeel-config`.
    pub const fn privileged(self) -> Self {
        Self { is_privileged: true, ..self }
    }
}

/// `true` or `false`.
pub const fn flag<V: Holds<One = bool>>(default_value: bool) -> ValueSpec<V> {
    ValueSpec::new(ValueKind::Flag, DefaultValue::Flag(default_value))
}

/// A flag without a default: something else decides, as the key's description says.
pub const fn inherited_flag<V: Holds<One = bool>>() -> ValueSpec<V> {
    ValueSpec::new(ValueKind::Flag, DefaultValue::Absent)
}

/// A flag that is off by default, or a list of the kind `list`.
pub const fn flag_or<V>(list: &'static ValueKind) -> ValueSpec<V> {
    ValueSpec::new(ValueKind::FlagOr(list), DefaultValue::Flag(false))
}

/// How long to wait for something.
pub const fn wait<V: Holds<One = Duration>>(default_value: Duration) -> ValueSpec<V> {
    time(MIN_TIMEOUT, MAX_TIMEOUT, default_value)
}

/// Like [`wait`], without a default: something else decides, as the key's description says.
pub const fn inherited_wait<V: Holds<One = Duration>>() -> ValueSpec<V> {
    ValueSpec::new(wait::<V>(Duration::ZERO).kind, DefaultValue::Absent)
}

/// From a second to `max`, without a default.
pub const fn lifetime<V: Holds<One = Duration>>(max: Duration) -> ValueSpec<V> {
    ValueSpec::new(time::<V>(Duration::from_secs(1), max, max).kind, DefaultValue::Absent)
}

/// How long to keep something idle.
pub const fn keep<V: Holds<One = Duration>>(default_value: Duration) -> ValueSpec<V> {
    time(MIN_TIMEOUT, MAX_IDLE_TIMEOUT, default_value)
}

/// A duration from `min` to `max`.
pub const fn time<V: Holds<One = Duration>>(
    min: Duration,
    max: Duration,
    default_value: Duration,
) -> ValueSpec<V> {
    ValueSpec::new(ValueKind::Duration { min, max, zero: None }, DefaultValue::Time(default_value))
}

/// A duration of whole seconds.
pub const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

impl<V: Holds<One = Duration>> ValueSpec<V> {
    /// Allows "0", with this meaning.
    pub const fn zero_is(self, meaning: &'static str) -> Self {
        match self.kind {
            ValueKind::Duration { min, max, .. } => {
                Self::new(ValueKind::Duration { min, max, zero: Some(meaning) }, self.default_value)
            }
            _ => self,
        }
    }
}

/// A number; optional unless it gets a default.
pub const fn count<V: Holds<One: UnsignedInt>>(min: u64, max: u64) -> ValueSpec<V> {
    number(ValueKind::Count { min, max }, max)
}

/// A number, or a word for "none".
pub const fn count_or<V: Holds<One: UnsignedInt>>(
    word: &'static str,
    min: u64,
    max: u64,
) -> ValueSpec<V> {
    let ValueSpec { kind, .. } = number::<V>(ValueKind::CountOr { word, min, max }, max);
    ValueSpec::new(kind, DefaultValue::Text(word))
}

/// A size in bytes; optional unless it gets a default.
pub const fn size<V: Holds<One: UnsignedInt>>(min: u64, max: u64) -> ValueSpec<V> {
    number(ValueKind::Size { min, max }, max)
}

/// A size in bytes, or a word for "no limit".
pub const fn size_or<V: Holds<One: UnsignedInt>>(
    word: &'static str,
    min: u64,
    max: u64,
) -> ValueSpec<V> {
    let ValueSpec { kind, .. } = number::<V>(ValueKind::SizeOr { word, min, max }, max);
    ValueSpec::new(kind, DefaultValue::Text(word))
}

const fn number<V: Holds<One: UnsignedInt>>(kind: ValueKind, max: u64) -> ValueSpec<V> {
    // Checked at compile time, since definitions are constants.
    assert!(max <= <V::One>::MAX_VALUE, "the maximum does not fit the value's type");
    ValueSpec::new(kind, DefaultValue::Absent)
}

impl<V: Holds<One: UnsignedInt>> ValueSpec<V> {
    /// The default number.
    pub const fn or(self, number: u64) -> Self {
        assert!(number <= <V::One>::MAX_VALUE, "the default does not fit the value's type");
        ValueSpec::new(self.kind, DefaultValue::Number(number))
    }
}

/// One of the keywords of the key's type.
pub const fn word<V: Holds<One: Keyword>>() -> ValueSpec<V> {
    ValueSpec::new(
        ValueKind::Keyword { words: keywords::<V::One>, later: &[] },
        DefaultValue::Absent,
    )
}

impl<V: Holds<One: Keyword>> ValueSpec<V> {
    /// Known words that are not supported yet, and, with advice, those that are written
    /// differently.
    pub const fn later(self, later: &'static [(&'static str, &'static str)]) -> Self {
        Self::new(ValueKind::Keyword { words: keywords::<V::One>, later }, self.default_value)
    }
}

/// A line of at most `max` bytes; `what` is a phrase such as "a file name".
pub const fn text<V>(what: &'static str, max: u64) -> ValueSpec<V> {
    ValueSpec::new(ValueKind::Text { what, max }, DefaultValue::Absent)
}

/// Any text of at most `max` bytes, including line breaks.
pub const fn prose<V>(max: u64) -> ValueSpec<V> {
    ValueSpec::new(ValueKind::MultilineText { max }, DefaultValue::Absent)
}

/// Text that is parsed as a `V` or interpreted by the check; `what` is a phrase with an example.
pub const fn form<V>(what: &'static str) -> ValueSpec<V> {
    ValueSpec::new(ValueKind::CustomSyntax { what }, DefaultValue::Absent)
}

/// Like [`form`], where these words are the usual values; editors offer them.
pub const fn word_or<V>(words: &'static [&'static str], what: &'static str) -> ValueSpec<V> {
    ValueSpec::new(ValueKind::KeywordOr { words, what }, DefaultValue::Absent)
}

/// A list of at most `max` entries.
pub const fn list<V>(of: &'static ValueKind, max: usize) -> ValueSpec<V> {
    ValueSpec::new(ValueKind::List { of, max, alone: false }, DefaultValue::Absent)
}

/// A list of at most `max` entries; a single one needs no brackets.
pub const fn one_or_list<V>(of: &'static ValueKind, max: usize) -> ValueSpec<V> {
    ValueSpec::new(ValueKind::List { of, max, alone: true }, DefaultValue::Absent)
}

/// Names, each with a text or a list of texts.
pub const fn list_map<V>() -> ValueSpec<V> {
    ValueSpec::new(ValueKind::ListMap, DefaultValue::Absent)
}

/// Names, each with a text.
pub const fn map<V>() -> ValueSpec<V> {
    ValueSpec::new(ValueKind::Map, DefaultValue::Absent)
}

/// Names, each with a text or with the place of a secret.
pub const fn secret_map<V>() -> ValueSpec<V> {
    ValueSpec::new(ValueKind::SecretMap, DefaultValue::Absent)
}

/// Names and numbers; `what` is a phrase such as "a table of pools and their shares".
pub const fn counts<V>(what: &'static str, min: u64, max: u64) -> ValueSpec<V> {
    ValueSpec::new(ValueKind::Counts { what, min, max }, DefaultValue::Absent)
}

/// An inner table.
pub const fn one<V: Holds<One: Table>>() -> ValueSpec<V> {
    ValueSpec::new(ValueKind::Table(<V::One>::SECTION), DefaultValue::Absent)
}

/// A table that can also be `true` or `false`; `default_value` is the default.
pub const fn switch<V: Holds<One: Table>>(default_value: bool) -> ValueSpec<V> {
    ValueSpec::new(
        ValueKind::Switch { table: <V::One>::SECTION, or: None, several: false },
        DefaultValue::Flag(default_value),
    )
}

/// A table that can also be `true` or `false`; without it, something else decides, as the key's
/// description says.
pub const fn inherited_switch<V: Holds<One: Table>>() -> ValueSpec<V> {
    ValueSpec::new(
        ValueKind::Switch { table: <V::One>::SECTION, or: None, several: false },
        DefaultValue::Absent,
    )
}

impl<V: Holds<One: Table>> ValueSpec<V> {
    /// Also allows text; `what` is a phrase with an example.
    pub const fn or_form(self, what: &'static str) -> Self {
        Self::new(
            ValueKind::Switch { table: <V::One>::SECTION, or: Some(what), several: false },
            self.default_value,
        )
    }

    /// Without this key, the enclosing table's setting applies.
    pub const fn or_inherited(self) -> Self {
        Self { default_value: DefaultValue::Absent, ..self }
    }

    /// Also allows a list of such tables.
    pub const fn or_several(self) -> Self {
        match self.kind {
            ValueKind::Switch { table, or, .. } => {
                Self::new(ValueKind::Switch { table, or, several: true }, self.default_value)
            }
            _ => self,
        }
    }
}

/// An array of tables, `[[…]]`.
pub const fn many<T: Table>() -> ValueSpec<TableArray<T>> {
    ValueSpec::new(ValueKind::Tables(T::SECTION), DefaultValue::Absent)
}

/// Tables by name, `[table.NAME]`.
pub const fn named<T: Table>() -> ValueSpec<NamedTables<T>> {
    ValueSpec::new(ValueKind::Named(T::SECTION), DefaultValue::Absent)
}
