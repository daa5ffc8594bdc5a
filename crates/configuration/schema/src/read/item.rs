//! A value with its position, and what is allowed for it.

use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use evenkeel_types::whole_number;

use super::ReadContext;
use crate::definition::{ValueKind, quoted};
use crate::diagnostics::problem::{PendingDiagnostic, Position};
use crate::diagnostics::suggest::nearest;
use crate::diagnostics::value_error::{ValueError, reject_unsafe_chars};
use crate::keyword::Keyword;
use crate::tree::{Data, Value};
use crate::values::{lists, units};

/// A value with its position.
#[derive(Clone)]
pub struct Item<'a> {
    /// Where its problems are reported.
    pub cx: &'a ReadContext<'a>,
    /// Where it is written.
    pub position: Position,
    /// The name of its key, or of the list that it is in.
    pub(super) name: &'a str,
    /// What is allowed for it.
    pub kind: &'static ValueKind,
    /// It is an entry of a list or a map.
    pub is_entry: bool,
    /// The value as it is written.
    pub value: &'a Data,
}

impl<'a> Item<'a> {
    /// Reports a problem at this value.
    pub fn problem(&self, message: impl Into<String>, advice: Option<String>) {
        self.cx.problem(&self.position, message, self.list_advice().or(advice));
    }

    /// If a string in a list, or in place of one, holds several values: how to separate them.
    fn list_advice(&self) -> Option<String> {
        let Data::String(text) = self.value else { return None };
        let is_listed = match self.kind {
            ValueKind::List { .. } => true,
            // Their values are entries, too.
            ValueKind::Map
            | ValueKind::ListMap
            | ValueKind::SecretMap
            | ValueKind::Counts { .. }
            | ValueKind::Named(_)
            | ValueKind::Tables(_) => false,
            _ => self.is_entry,
        };
        lists::advice(text).filter(|_| is_listed)
    }

    /// Reports a problem that has further details.
    pub fn add(&self, diagnostic: PendingDiagnostic) {
        self.cx.add(diagnostic);
    }

    /// Reports that the value cannot be parsed.
    pub fn report(&self, value_error: ValueError) {
        let ValueError { message, advice, is_secret } = value_error;
        self.cx.add(PendingDiagnostic {
            advice: self.list_advice().filter(|_| !is_secret).or(advice),
            is_secret,
            ..PendingDiagnostic::new(&self.position, message)
        });
    }

    /// The text, or a problem that says what is expected. Most texts eventually appear in a log or
    /// on a terminal, so they must not contain characters that disguise them.
    pub fn text(&self) -> Option<&'a str> {
        let Data::String(text) = self.value else { return self.mismatch() };
        if !matches!(
            self.kind,
            ValueKind::MultilineText { .. }
                | ValueKind::Map
                | ValueKind::ListMap
                | ValueKind::SecretMap
        ) && let Err(value_error) = reject_unsafe_chars(format_args!("`{}`", self.name), text)
        {
            self.report(value_error);
            return None;
        }
        Some(text)
    }

    /// [`Item::text`] for the entry of a map that has this name.
    pub fn text_of_entry(&self, name: &str) -> Option<&'a str> {
        if !matches!(self.value, Data::String(_)) {
            let advice = Some("write it in quotes".to_owned());
            self.problem(format!("the value of {name:?} must be a string"), advice);
            return None;
        }
        self.text()
    }

    /// The text, if it is within the limit of its key.
    pub fn limited_text(&self) -> Option<&'a str> {
        let text = self.text()?;
        let (ValueKind::Text { max, .. } | ValueKind::MultilineText { max }) = self.kind else {
            return Some(text);
        };
        if u64::try_from(text.len()).unwrap_or(u64::MAX) > *max {
            self.problem(
                format!("`{}` is too long", self.name),
                Some(format!("it can have at most {max} bytes")),
            );
            return None;
        }
        Some(text)
    }

    /// A text that must not be empty: the name of a file, a variable or a host.
    pub fn plain(&self) -> Option<&'a str> {
        let text = self.limited_text()?;
        if text.is_empty() {
            let name = self.name;
            let advice = format!("remove `{name}`, or write {}", self.kind.expects());
            self.problem(format!("`{name}` is empty"), Some(advice));
            return None;
        }
        Some(text)
    }

    /// The text, parsed with `FromStr`.
    pub fn parse<V: FromStr<Err: Display>>(&self) -> Option<V> {
        let text = self.text()?;
        text.parse().map_err(|error| self.report_syntax(text, &error)).ok()
    }

    fn report_syntax(&self, text: &str, error: &dyn Display) {
        self.report(ValueError {
            advice: lists::split(text).map(|_| "write only one value here".to_owned()),
            ..ValueError::without_advice(error.to_string())
        });
    }

    /// The text parsed with `read`.
    pub fn read<V>(&self, read: impl FnOnce(&'a str) -> Result<V, ValueError>) -> Option<V> {
        read(self.text()?).map_err(|value_error| self.report(value_error)).ok()
    }

    /// Reports that the value has the wrong type. Always returns `None`, for the caller to return.
    pub fn mismatch<V>(&self) -> Option<V> {
        self.report_mismatch();
        None
    }

    fn report_mismatch(&self) {
        let each = if self.is_entry { "each entry of " } else { "" };
        let expected = self.kind.expects();
        let value = described(self.value);
        self.problem(
            format!("{each}`{}` must be {expected}, not {value}", self.name),
            self.type_advice(),
        );
    }

    /// What a value of the wrong type was probably meant to be.
    fn type_advice(&self) -> Option<String> {
        match (self.kind, self.value) {
            (ValueKind::Duration { .. }, Data::Integer(n)) => {
                Some(format!("write the unit: \"{n}s\" for seconds, \"{n}ms\" for milliseconds"))
            }
            (
                ValueKind::Count { .. } | ValueKind::Flag | ValueKind::FlagOr(_),
                Data::String(text),
            ) => {
                let is_meant = text.replace('_', "").parse::<u64>().is_ok()
                    || *text == "true"
                    || *text == "false";
                is_meant.then(|| format!("write {text} without quotes"))
            }
            (ValueKind::Flag | ValueKind::FlagOr(_), Data::Integer(n)) => match n {
                0 => Some("write false".into()),
                1 => Some("write true".into()),
                _ => None,
            },
            (ValueKind::List { alone: false, .. }, Data::String(text)) => {
                Some(format!("write [{text:?}]"))
            }
            (_, Data::Integer(n)) if self.name == "bind" => {
                Some(format!("write \":{n}\" for this port on every address"))
            }
            (_, Data::Integer(n)) if self.name == "targets" && self.is_entry => {
                Some(format!("write \"127.0.0.1:{n}\" for this port on this machine"))
            }
            (_, Data::Integer(n)) if self.name == "on" => Some(format!("write \"{n}\" in quotes")),
            (ValueKind::Tables(section), Data::Table(_)) => {
                Some(format!("write the table with double brackets: [[{}]]", section.path))
            }
            (ValueKind::Named(section), _) => Some(format!("write [{}]", section.path)),
            (ValueKind::Table(section), Data::Boolean(true))
                if section.path == "listener.NAME.tls" =>
            {
                let advice = "write tls = { certificates = \"FILE\" }; for a test, `evenkeel http --tls self-signed` \
                              needs no file";
                Some(advice.into())
            }
            (ValueKind::Table(section) | ValueKind::Switch { table: section, .. }, value) => {
                let value = written(value)?;
                let name = self.name;
                let alone = section.key(section.alone?)?;
                // A word shows which key is meant: `log = "json"` is a format, not a level.
                let words = section
                    .keys
                    .iter()
                    .copied()
                    .filter(|key| matches!(key.kind, ValueKind::Keyword { .. }));
                let meant = words.chain([alone]).find(|key| key.kind.accepts(self.value));
                Some(match meant {
                    Some(key) => format!("write {name} = {{ {} = {value} }}", key.name),
                    None => {
                        let key = alone.name;
                        let expected = alone.kind.expects();
                        format!("write {name} = {{ {key} = … }}, where `{key}` is {expected}")
                    }
                })
            }
            _ => None,
        }
    }

    /// The value as `true` or `false`.
    pub fn flag(&self) -> Option<bool> {
        if let Data::Boolean(value) = self.value { Some(*value) } else { self.mismatch() }
    }

    /// The value as a duration within the range of its key.
    pub fn duration(&self) -> Option<Duration> {
        let ValueKind::Duration { min, max, zero } = self.kind else { return None };
        let value = self.read(units::read_duration)?;
        if value.is_zero() && zero.is_some() || (*min..=*max).contains(&value) {
            return Some(value);
        }
        let bounds = format!("{} to {}", units::duration_text(*min), units::duration_text(*max));
        let or = zero.map_or(String::new(), |meaning| format!(", or \"0\" ({meaning})"));
        self.problem(
            format!("`{}` is out of range", self.name),
            Some(format!("it may be {bounds}{or}")),
        );
        None
    }

    /// A count or a size; also `None` if it is the word for "none".
    pub fn number(&self) -> Option<u64> {
        let kind = match self.kind {
            ValueKind::List { of, alone: true, .. } => *of,
            kind => kind,
        };
        match (kind, self.value) {
            (
                ValueKind::CountOr { word, .. } | ValueKind::SizeOr { word, .. },
                Data::String(text),
            ) if text == word => None,
            (
                ValueKind::Count { min, max }
                | ValueKind::CountOr { min, max, .. }
                | ValueKind::Counts { min, max, .. },
                Data::Integer(_),
            ) => self.within(self.integer(), *min, *max, units::grouped),
            (
                ValueKind::Size { min, max } | ValueKind::SizeOr { min, max, .. },
                Data::Integer(_),
            ) => self.within(self.integer(), *min, *max, units::size_text),
            (
                ValueKind::Size { min, max } | ValueKind::SizeOr { min, max, .. },
                Data::String(_),
            ) => self.within(Some(self.read(units::read_size)?), *min, *max, units::size_text),
            _ => self.mismatch(),
        }
    }

    /// A count, which may be in quotes.
    pub fn lenient_count(&self) -> Option<u64> {
        match (self.kind, self.value.as_str().and_then(whole_number)) {
            (ValueKind::Count { min, max }, number @ Some(_)) => {
                self.within(number, *min, *max, units::grouped)
            }
            _ => self.number(),
        }
    }

    /// A number that does not fit a u64 is out of range for every key.
    fn integer(&self) -> Option<u64> {
        let Data::Integer(n) = self.value else { return None };
        u64::try_from(*n).ok()
    }

    fn within(
        &self,
        value: Option<u64>,
        min: u64,
        max: u64,
        shown: impl Fn(u64) -> String,
    ) -> Option<u64> {
        let good = value.filter(|value| (min..=max).contains(value));
        if good.is_none() {
            let advice = format!("it may be {} to {}", shown(min), shown(max));
            self.problem(format!("`{}` is out of range", self.name), Some(advice));
        }
        good
    }

    /// The value as one of the keywords of `W`.
    pub fn word<W: Keyword>(&self) -> Option<W> {
        let text = self.text()?;
        let found = W::ALL.iter().copied().find(|word| word.as_str() == text);
        if found.is_none() {
            self.wrong_word(text);
        }
        found
    }

    fn wrong_word(&self, text: &str) {
        // A single value may stand for a list of one.
        let kind = if let ValueKind::List { of, .. } = self.kind { *of } else { self.kind };
        let ValueKind::Keyword { words, later } = kind else { return };
        let words = words();
        let name = self.name;
        let family = |word: &str| {
            word.split_once(':').is_some_and(|(head, _)| text.starts_with(&format!("{head}:")))
        };
        let choices = format!("it may be {}", quoted(&words));
        let advice = match later.iter().find(|(word, _)| *word == text || family(word)) {
            Some((_, "")) => {
                let message = format!("`{name} = {text:?}` is not supported by this version");
                return self.problem(message, Some(choices));
            }
            Some((_, instead)) => (*instead).to_owned(),
            None => nearest(text, words.iter().copied())
                .map_or(choices, |near| format!("did you mean {near:?}?")),
        };
        self.problem(format!("{text:?} is not a value of `{name}`"), Some(advice));
    }

    /// The entries of a list. If the key allows it, a single value counts as a list of one.
    pub fn entries(&self) -> Vec<Self> {
        if let ValueKind::FlagOr(list) = self.kind {
            return match self.value {
                Data::Array(_) => Self { kind: list, ..self.clone() }.entries(),
                Data::String(text) if text.parse::<bool>().is_err() => vec![self.clone()],
                _ => self.mismatch().unwrap_or_default(),
            };
        }
        let ValueKind::List { max, alone, .. } = self.kind else { return Vec::new() };
        match self.value {
            Data::Array(array) => {
                if array.len() > *max {
                    let message = format!("`{}` has {} entries", self.name, array.len());
                    self.problem(message, Some(format!("it can have at most {max}")));
                }
                array.iter().take(*max).map(|entry| self.child(entry)).collect()
            }
            _ if *alone => vec![self.clone()],
            _ => self.mismatch().unwrap_or_default(),
        }
    }

    /// The names and values of a table with arbitrary names, sorted by position.
    pub(super) fn pairs(&self) -> Vec<(&'a str, Self)> {
        let Data::Table(table) = self.value else { return self.mismatch().unwrap_or_default() };
        table.in_order().into_iter().map(|one| (&*one.name, self.child(&one.value))).collect()
    }

    /// An entry of this list or map.
    pub fn child(&self, value: &'a Value) -> Self {
        let position = Position { file: self.position.file, span: value.span.clone() };
        let kind = if let ValueKind::List { of, .. } = self.kind { *of } else { self.kind };
        Self { position, kind, is_entry: true, value: &value.data, ..*self }
    }
}

/// Text or a number in TOML syntax.
fn written(value: &Data) -> Option<String> {
    match value {
        Data::String(text) => Some(format!("{text:?}")),
        Data::Integer(n) => Some(n.to_string()),
        _ => None,
    }
}

fn described(value: &Data) -> Cow<'static, str> {
    const SHORT_CHARS: usize = 24;
    Cow::Borrowed(match value {
        Data::String(text) if text.chars().nth(SHORT_CHARS).is_none() => {
            return Cow::Owned(format!("{text:?}"));
        }
        Data::String(_) => "a string",
        Data::Integer(_) => "an integer",
        Data::Boolean(true) => "true",
        Data::Boolean(false) => "false",
        Data::Other(what) => what,
        Data::Array(_) => "a list",
        Data::Table(_) => "a table",
    })
}
