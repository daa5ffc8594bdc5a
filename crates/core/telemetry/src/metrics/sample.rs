//! Samples, and the interface of their encoders.

use std::borrow::Cow;

use evenkeel_types::is_unsafe_char;

/// Receives metrics, one family after the other.
pub trait MetricSink {
    /// Begins a family, to which all samples belong until the next one. `help` must be a single
    /// line.
    fn family(&mut self, name: &'static str, kind: MetricType, help: &'static str);

    /// Adds a sample to a family of gauges or counters.
    fn number(&mut self, labels: &[Label<'_>], value: Value);

    /// Adds a sample to a family of histograms.
    fn histogram(&mut self, labels: &[Label<'_>], histogram: Histogram<'_>);
}

impl dyn MetricSink + '_ {
    /// Like [`MetricSink::number`], for any type of number.
    pub fn sample(&mut self, labels: &[Label<'_>], value: impl Into<Value>) {
        self.number(labels, value.into());
    }

    /// Adds a family with one sample, which has no labels.
    pub fn single(
        &mut self,
        name: &'static str,
        kind: MetricType,
        help: &'static str,
        value: impl Into<Value>,
    ) {
        self.family(name, kind, help);
        self.sample(&[], value);
    }
}

/// The type of a family's samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricType {
    /// Goes up and down.
    Gauge,
    /// Only goes up.
    Counter,
    /// Counts measurements by their size.
    Histogram,
}

/// The name of a label, and its value, which may be any text.
pub type Label<'v> = (&'static str, &'v str);

/// The value of a gauge or a counter.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Value {
    /// A count.
    Unsigned(u64),
    /// A whole number that may be negative.
    Signed(i64),
    /// A finite number, such as seconds.
    Float(f64),
}

macro_rules! value_from {
    ($($number:ty => $variant:ident,)*) => {$(
        impl From<$number> for Value {
            fn from(number: $number) -> Self {
                Self::$variant(number as _)
            }
        }
    )*};
}

value_from! {
    bool => Unsigned,
    u32 => Unsigned,
    u64 => Unsigned,
    usize => Unsigned,
    i64 => Signed,
    f64 => Float,
}

/// The distribution of measurements.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Histogram<'h> {
    /// The inclusive upper bounds of the buckets, ascending. The last bucket has none.
    pub bounds: &'h [f64],
    /// The measurements in each bucket, without those in smaller ones. One more than `bounds`.
    pub counts: &'h [u64],
    /// The sum of all measurements.
    pub sum: f64,
}

impl Histogram<'_> {
    pub(crate) fn count(&self) -> u64 {
        self.counts.iter().sum()
    }
}

/// A label's value with escapes for the characters that could spoof displayed text. Line feeds
/// stay, since every format can carry them.
pub(crate) fn printable(value: &str) -> Cow<'_, str> {
    let is_escaped = |character| character != '\n' && is_unsafe_char(character);
    if !value.contains(is_escaped) {
        return value.into();
    }
    let mut text = String::new();
    for character in value.chars() {
        if is_escaped(character) {
            text.extend(character.escape_default());
        } else {
            text.push(character);
        }
    }
    text.into()
}
