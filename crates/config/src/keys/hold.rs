//! Building blocks for the definitions of keys, such as `count(0, MAX_PENDING).or(1_000)`.

use std::marker::PhantomData;
use std::time::Duration;

use super::kind::{Kind, Preset, Table};
use super::word::{Word, words};
use crate::limits::{MAX_KEEP, MAX_WAIT, MIN_WAIT};

/// How a value is written that is read as a `V`.
pub(crate) struct Hold<V> {
    pub(super) kind: Kind,
    pub(super) preset: Preset,
    pub(super) needs_restart: bool,
    read_as: PhantomData<fn() -> V>,
}

/// Plain text.
pub(crate) struct Text;
/// Text, or values of several types, interpreted by the check.
pub(crate) struct Form;
/// A list, read entry by entry.
pub(crate) struct List;
/// Names and texts.
pub(crate) struct Map;
/// The table `T`.
pub(crate) struct One<T>(PhantomData<T>);
/// The table `T`, or `true` or `false`.
pub(crate) struct Switch<T>(PhantomData<T>);
/// An array of tables `T`.
pub(crate) struct Many<T>(PhantomData<T>);
/// Tables `T` by name.
pub(crate) struct Named<T>(PhantomData<T>);

/// The integer types of numeric keys.
pub(crate) trait Whole: Copy + Default + Into<u64> + TryFrom<u64> {
    const MOST: u64;
}

impl Whole for u8 {
    const MOST: u64 = Self::MAX as u64;
}
impl Whole for u16 {
    const MOST: u64 = Self::MAX as u64;
}
impl Whole for u32 {
    const MOST: u64 = Self::MAX as u64;
}
impl Whole for u64 {
    const MOST: u64 = Self::MAX;
}

impl<V> Hold<V> {
    const fn new(kind: Kind, preset: Preset) -> Self {
        Self { kind, preset, needs_restart: false, read_as: PhantomData }
    }

    pub(super) const fn required(self) -> Self {
        Self::new(self.kind, Preset::Required)
    }

    /// The default text.
    pub(super) const fn or_text(self, text: &'static str) -> Self {
        Self::new(self.kind, Preset::Text(text))
    }

    /// The default list.
    pub(super) const fn or_texts(self, texts: &'static [&'static str]) -> Self {
        Self::new(self.kind, Preset::Texts(texts))
    }

    /// A change takes effect only after a restart.
    pub(super) const fn needs_restart(self) -> Self {
        Self { needs_restart: true, ..self }
    }
}

pub(super) const fn flag(preset: bool) -> Hold<bool> {
    Hold::new(Kind::Flag, Preset::Flag(preset))
}

/// A flag without a default: something else decides, as the key's description says.
pub(super) const fn own_flag() -> Hold<bool> {
    Hold::new(Kind::Flag, Preset::Absent)
}

/// How long to wait for something.
pub(super) const fn wait(preset: Duration) -> Hold<Duration> {
    time(MIN_WAIT, MAX_WAIT, preset)
}

/// How long to keep something idle.
pub(super) const fn keep(preset: Duration) -> Hold<Duration> {
    time(MIN_WAIT, MAX_KEEP, preset)
}

pub(super) const fn time(min: Duration, max: Duration, preset: Duration) -> Hold<Duration> {
    Hold::new(Kind::Duration { min, max, zero: None }, Preset::Time(preset))
}

pub(super) const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

impl Hold<Duration> {
    /// Allows "0", with this meaning.
    pub(super) const fn zero_is(self, meaning: &'static str) -> Self {
        match self.kind {
            Kind::Duration { min, max, .. } => {
                Self::new(Kind::Duration { min, max, zero: Some(meaning) }, self.preset)
            }
            _ => self,
        }
    }
}

/// A number; optional unless it gets a default.
pub(super) const fn count<N: Whole>(min: u64, max: u64) -> Hold<Option<N>> {
    number(Kind::Count { min, max }, max)
}

/// A number, or a word for "none".
pub(super) const fn count_or<N: Whole>(word: &'static str, min: u64, max: u64) -> Hold<Option<N>> {
    let Hold { kind, .. } = number::<N>(Kind::CountOr { word, min, max }, max);
    Hold::new(kind, Preset::Text(word))
}

/// A size in bytes; optional unless it gets a default.
pub(super) const fn size<N: Whole>(min: u64, max: u64) -> Hold<Option<N>> {
    number(Kind::Size { min, max }, max)
}

/// A size in bytes, or a word for "no limit".
pub(super) const fn size_or<N: Whole>(word: &'static str, min: u64, max: u64) -> Hold<Option<N>> {
    let Hold { kind, .. } = number::<N>(Kind::SizeOr { word, min, max }, max);
    Hold::new(kind, Preset::Text(word))
}

const fn number<N: Whole>(kind: Kind, max: u64) -> Hold<Option<N>> {
    // Checked at compile time, since definitions are constants.
    assert!(max <= N::MOST, "a larger number may be written than can be read");
    Hold::new(kind, Preset::Absent)
}

impl<N: Whole> Hold<Option<N>> {
    /// The default number.
    pub(super) const fn or(self, number: u64) -> Hold<N> {
        assert!(number <= N::MOST, "the preset is larger than can be read");
        Hold::new(self.kind, Preset::Number(number))
    }
}

/// One of the words of `W`.
pub(super) const fn word<W: Word>() -> Hold<W> {
    Hold::new(Kind::Word { words: words::<W>, later: &[] }, Preset::Absent)
}

impl<W: Word> Hold<W> {
    /// Known words that are not supported yet, and, with advice, those that are written differently.
    pub(super) const fn later(self, later: &'static [(&'static str, &'static str)]) -> Self {
        Self::new(Kind::Word { words: words::<W>, later }, self.preset)
    }
}

/// A line of at most `max` bytes; `what` is a phrase such as "a file name".
pub(super) const fn text(what: &'static str, max: u64) -> Hold<Text> {
    Hold::new(Kind::Text { what, max }, Preset::Absent)
}

/// Any text of at most `max` bytes, including line breaks.
pub(super) const fn prose(max: u64) -> Hold<Text> {
    Hold::new(Kind::Prose { max }, Preset::Absent)
}

/// Text that is parsed as a `V` or interpreted by the check; `what` is a phrase with an example.
pub(super) const fn form<V>(what: &'static str) -> Hold<V> {
    Hold::new(Kind::Form { what }, Preset::Absent)
}

/// A list of at most `max` entries.
pub(super) const fn list(of: &'static Kind, max: usize) -> Hold<List> {
    Hold::new(Kind::List { of, max, alone: false }, Preset::Absent)
}

/// A list of at most `max` entries; a single one needs no brackets.
pub(super) const fn one_or_list(of: &'static Kind, max: usize) -> Hold<List> {
    Hold::new(Kind::List { of, max, alone: true }, Preset::Absent)
}

pub(super) const fn map() -> Hold<Map> {
    Hold::new(Kind::Map, Preset::Absent)
}

/// Names and numbers; `what` is a phrase such as "a table of pools and their shares".
pub(super) const fn counts(what: &'static str, min: u64, max: u64) -> Hold<Map> {
    Hold::new(Kind::Counts { what, min, max }, Preset::Absent)
}

pub(super) const fn one<T: Table>() -> Hold<One<T>> {
    Hold::new(Kind::Table(T::SECTION), Preset::Absent)
}

/// A table that can also be `true` or `false`; `preset` is the default.
pub(super) const fn switch<T: Table>(preset: bool) -> Hold<Switch<T>> {
    Hold::new(Kind::Switch { table: T::SECTION, or: None, several: false }, Preset::Flag(preset))
}

/// A table that can also be `true` or `false`; without it, something else decides, as the key's description says.
pub(super) const fn own_switch<T: Table>() -> Hold<Switch<T>> {
    Hold::new(Kind::Switch { table: T::SECTION, or: None, several: false }, Preset::Absent)
}

impl<T: Table> Hold<Switch<T>> {
    /// Also allows text; `what` is a phrase with an example.
    pub(super) const fn or_form(self, what: &'static str) -> Self {
        Self::new(Kind::Switch { table: T::SECTION, or: Some(what), several: false }, self.preset)
    }

    /// Without this key, what applies to everything around it.
    pub(super) const fn or_inherited(self) -> Self {
        Self::new(self.kind, Preset::Absent)
    }

    /// Also allows a list of such tables.
    pub(super) const fn or_several(self) -> Self {
        match self.kind {
            Kind::Switch { table, or, .. } => {
                Self::new(Kind::Switch { table, or, several: true }, self.preset)
            }
            _ => self,
        }
    }
}

pub(super) const fn many<T: Table>() -> Hold<Many<T>> {
    Hold::new(Kind::Tables(T::SECTION), Preset::Absent)
}

pub(super) const fn named<T: Table>() -> Hold<Named<T>> {
    Hold::new(Kind::Named(T::SECTION), Preset::Absent)
}
