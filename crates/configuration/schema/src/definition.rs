//! Definitions of tables and keys: the allowed values and the default of each.

use std::borrow::Cow;
use std::time::Duration;

use crate::tree::Data;

/// Begins the last part of a key's doc comment, which gives the reason for its default.
pub const RATIONALE_MARKER: &str = "Why this default:";

/// A table of the configuration.
#[derive(Debug)]
pub struct Section {
    /// Its path, such as `pool.NAME.health`; empty for the top level.
    pub path: &'static str,
    /// The key that is probably meant if a value is written instead of the table.
    pub alone: Option<&'static str>,
    /// The manual's text.
    pub doc: &'static str,
    /// In the order of the manual.
    pub keys: &'static [&'static KeyDefinition],
    /// The tables whose keys it takes too.
    pub also: &'static [&'static Section],
}

/// One key of a table.
#[derive(Debug)]
pub struct KeyDefinition {
    /// As it is written.
    pub name: &'static str,
    /// The allowed values.
    pub kind: ValueKind,
    /// What applies if it is not set.
    pub default_value: DefaultValue,
    /// A change takes effect only after a restart.
    pub needs_restart: bool,
    /// A table is printed as `key = { … }`, without a header of its own.
    pub is_inline: bool,
    /// It names a file, folder, variable or program, or otherwise uses the rights of the process.
    pub is_privileged: bool,
    /// The manual's text; empty for a table, which has its own.
    pub doc: &'static str,
}

/// A table as a type, so that its reader accepts no keys of other tables.
pub trait Table: 'static {
    /// The definitions of its keys.
    const SECTION: &'static Section;
}

/// A key's default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefaultValue {
    /// None: the key is required.
    Required,
    /// None; the description says what that means.
    Absent,
    /// `true` or `false`.
    Flag(bool),
    /// A count or a size in bytes.
    Number(u64),
    /// A duration.
    Time(Duration),
    /// Also for words.
    Text(&'static str),
    /// A list.
    Texts(&'static [&'static str]),
}

/// What is allowed for a key.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum ValueKind {
    Flag,
    /// A flag, or this [`List`](Self::List).
    FlagOr(&'static ValueKind),
    /// `zero`: what "0" means, if it is allowed.
    Duration {
        min: Duration,
        max: Duration,
        zero: Option<&'static str>,
    },
    Count {
        min: u64,
        max: u64,
    },
    /// A number, or this word.
    CountOr {
        word: &'static str,
        min: u64,
        max: u64,
    },
    /// A size in bytes.
    Size {
        min: u64,
        max: u64,
    },
    /// A size in bytes, or this word.
    SizeOr {
        word: &'static str,
        min: u64,
        max: u64,
    },
    /// A line of at most `max` bytes; `what` is a phrase such as "a file name".
    Text {
        what: &'static str,
        max: u64,
    },
    /// Text with a syntax of its own; `what` is a phrase with an example.
    CustomSyntax {
        what: &'static str,
    },
    /// One of these words, or text with a syntax of its own.
    KeywordOr {
        words: &'static [&'static str],
        what: &'static str,
    },
    /// Any text of at most `max` bytes, including line breaks.
    MultilineText {
        max: u64,
    },
    /// One of `words`. `later` has known words that are not supported yet, and others that are
    /// written differently, each of these with advice.
    Keyword {
        words: fn() -> Vec<&'static str>,
        later: &'static [(&'static str, &'static str)],
    },
    /// A list of at most `max` entries; `alone`: a single value needs no brackets.
    List {
        of: &'static ValueKind,
        max: usize,
        alone: bool,
    },
    /// Text, or a table.
    CustomSyntaxOr {
        what: &'static str,
        table: &'static Section,
    },
    /// Arbitrary names, each with a text.
    Map,
    /// Arbitrary names, each with a text or a list of texts.
    ListMap,
    /// Arbitrary names, each with a text, or with a table that says where a secret is stored.
    SecretMap,
    /// Arbitrary names, each with a whole number; `what` is a phrase for the table.
    Counts {
        what: &'static str,
        min: u64,
        max: u64,
    },
    Table(&'static Section),
    /// A table, `true` for its defaults, or `false`. `or`: a text that is also allowed. `several`:
    /// so is a list of tables.
    Switch {
        table: &'static Section,
        or: Option<&'static str>,
        several: bool,
    },
    /// An array of tables, `[[…]]`.
    Tables(&'static Section),
    /// Tables by name, `[….NAME]`.
    Named(&'static Section),
    /// Planned, but not supported by any version yet.
    Unsupported,
}

impl DefaultValue {
    /// The default, if it is a text.
    pub fn text(self) -> Option<&'static str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }
}

impl Section {
    /// Its own keys, then those of the tables in `also`.
    pub fn all_keys(&self) -> impl Iterator<Item = &'static KeyDefinition> + Clone + use<> {
        self.keys.iter().chain(self.also.iter().flat_map(|other| other.keys)).copied()
    }

    /// The key of this name, also among those of the tables in `also`.
    pub fn key(&self, name: &str) -> Option<&'static KeyDefinition> {
        self.own_key(name).or_else(|| self.also.iter().find_map(|other| other.own_key(name)))
    }

    /// The key of this name, without those of the tables in `also`.
    pub fn own_key(&self, name: &str) -> Option<&'static KeyDefinition> {
        self.keys.iter().copied().find(|key| key.name == name)
    }
}

impl KeyDefinition {
    /// What it means: its description in the manual and the schema.
    pub fn description(&self) -> Cow<'static, str> {
        let restart = "A change takes effect only after a restart.";
        let meaning = self.doc.split_once(RATIONALE_MARKER).map_or(self.doc, |(text, _)| text);
        let meaning = meaning.trim_end();
        if self.needs_restart { format!("{meaning} {restart}").into() } else { meaning.into() }
    }

    /// Why its default was chosen: the part of its doc comment after [`RATIONALE_MARKER`].
    pub fn default_rationale(&self) -> Option<&'static str> {
        self.doc.split_once(RATIONALE_MARKER).map(|(_, rationale)| rationale.trim_start())
    }

    /// What is wrong with using it, if it is [`Unsupported`](ValueKind::Unsupported).
    pub(crate) fn unsupported_message(&self) -> String {
        format!("`{}` is not supported by this version", self.name)
    }

    /// A key that is rejected as unsupported, with `doc` as advice.
    pub const fn later(name: &'static str, doc: &'static str) -> Self {
        Self {
            name,
            kind: ValueKind::Unsupported,
            default_value: DefaultValue::Absent,
            needs_restart: false,
            is_inline: false,
            is_privileged: false,
            doc,
        }
    }
}

impl ValueKind {
    /// A phrase to follow "must be".
    pub fn expects(&self) -> String {
        match self {
            Self::Flag => "true or false".into(),
            Self::FlagOr(list) => format!("true, false, {}", list.expects()),
            Self::Duration { .. } => "a duration such as \"2s\"".into(),
            Self::Count { .. } => "a whole number".into(),
            Self::CountOr { word, .. } => format!("a whole number or \"{word}\""),
            Self::Size { .. } => "a size such as \"16KiB\"".into(),
            Self::SizeOr { word, .. } => format!("a size such as \"16KiB\", or \"{word}\""),
            Self::Text { what, .. }
            | Self::CustomSyntax { what }
            | Self::KeywordOr { what, .. } => (*what).into(),
            Self::Keyword { words, .. } => match &words()[..] {
                [only] => format!("{only:?}"),
                words => format!("one of {}", quoted(words)),
            },
            Self::List { of, alone: true, .. } => format!("{}, or a list of them", of.expects()),
            Self::List { of, .. } => format!("a list; each entry is {}", of.expects()),
            Self::CustomSyntaxOr { what, .. } => format!("{what}, or a table"),
            Self::MultilineText { .. } => "a string".into(),
            Self::ListMap => "a table of names and strings or lists".into(),
            Self::Map | Self::SecretMap => "a table of names and strings".into(),
            Self::Counts { what, .. } => (*what).into(),
            Self::Table(_) | Self::Named(_) => "a table".into(),
            Self::Switch { or: Some(what), .. } => format!("{what}, true, false or a table"),
            Self::Switch { or: None, .. } => "true, false or a table".into(),
            Self::Tables(section) => format!("a list of tables, [[{}]]", section.path),
            Self::Unsupported => "left out".into(),
        }
    }

    /// Whether a value is allowed, judging only by its type and the known words.
    pub fn accepts(&self, value: &Data) -> bool {
        match (self, value) {
            (Self::Keyword { words, .. }, Data::String(text)) => words().contains(&&**text),
            (Self::CountOr { word, .. }, Data::String(text)) => text == word,
            (Self::Count { .. } | Self::CountOr { .. }, Data::Integer(_)) => true,
            (
                Self::Text { .. } | Self::CustomSyntax { .. } | Self::CustomSyntaxOr { .. },
                Data::String(_),
            ) => true,
            (Self::List { of, alone: true, .. }, value) => of.accepts(value),
            _ => false,
        }
    }

    /// The word that stands for no number, such as `unlimited`.
    pub(crate) fn word_for_none(&self) -> Option<&'static str> {
        match self {
            Self::CountOr { word, .. } | Self::SizeOr { word, .. } => Some(word),
            _ => None,
        }
    }

    /// The inner table, if any.
    pub const fn section(&self) -> Option<&'static Section> {
        match self {
            Self::Table(table) | Self::Tables(table) | Self::Named(table) => Some(table),
            Self::CustomSyntaxOr { table, .. } | Self::Switch { table, .. } => Some(table),
            Self::List { of, .. } => of.section(),
            _ => None,
        }
    }
}

/// `"a", "b" or "c"`.
pub fn quoted(words: &[&str]) -> String {
    let mut text = String::new();
    for (index, word) in words.iter().enumerate() {
        if index > 0 {
            text.push_str(if index + 1 == words.len() { " or " } else { ", " });
        }
        text.push('"');
        text.push_str(word);
        text.push('"');
    }
    text
}
