//! Which responses a purge removes.

use evenkeel_http1::Head;

use crate::fields::list_items;
use crate::url::{parse_url, split_host};

const MAX_VALUE_BYTES: usize = 8192;

/// What a purge selects responses by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PurgeKind {
    /// Their URL, with its query.
    Url,
    /// The beginning of their URL.
    Prefix,
    /// A tag in their `Cache-Tag` or `Surrogate-Key`.
    Tag,
}

impl PurgeKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Url, Self::Prefix, Self::Tag];

    /// Its name in the API and between nodes.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Url => "url",
            Self::Prefix => "prefix",
            Self::Tag => "tag",
        }
    }
}

/// A selection of responses. A URL or prefix without a host applies to all hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Purge {
    kind: PurgeKind,
    text: String,
    pattern: Vec<u8>,
}

/// Why a text selects no responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PurgeError {
    /// It is empty, too long, or has control characters.
    #[error("it must have from 1 to {MAX_VALUE_BYTES} bytes, and no control characters")]
    Malformed,
    /// A URL has `*`.
    #[error("there are no wildcards: purge a prefix instead, or write %2A for the character")]
    Wildcard,
    /// A tag has a separator.
    #[error("a tag has no comma or space: purge each one by itself")]
    SeveralTags,
}

impl Purge {
    /// # Errors
    /// The text is no URL or tag.
    pub fn new(kind: PurgeKind, text: &str) -> Result<Self, PurgeError> {
        let text = text.trim();
        if text.is_empty() || text.len() > MAX_VALUE_BYTES || text.contains(char::is_control) {
            return Err(PurgeError::Malformed);
        }

        let pattern = match kind {
            PurgeKind::Tag if text.contains([',', ' ']) => return Err(PurgeError::SeveralTags),
            PurgeKind::Tag => text.into(),
            _ if text.contains('*') => return Err(PurgeError::Wildcard),
            PurgeKind::Url | PurgeKind::Prefix => parse_url(text),
        };
        Ok(Self { kind, text: text.to_owned(), pattern })
    }

    /// Selects all responses.
    pub fn all() -> Self {
        Self { kind: PurgeKind::Prefix, text: "/".into(), pattern: b"/".into() }
    }

    /// What it selects by.
    pub fn kind(&self) -> PurgeKind {
        self.kind
    }

    /// The text that it was made from.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The one URL that it selects, if it is that specific.
    pub(crate) fn single_url(&self) -> Option<&[u8]> {
        (self.kind == PurgeKind::Url && !self.pattern.starts_with(b"/")).then_some(&self.pattern)
    }

    pub(crate) fn covers_url(&self, url: &[u8]) -> bool {
        let url = if self.pattern.starts_with(b"/") { split_host(url).1 } else { url };
        match self.kind {
            PurgeKind::Url => url == self.pattern,
            PurgeKind::Prefix => url.starts_with(&self.pattern),
            PurgeKind::Tag => false,
        }
    }

    pub(crate) fn covers_tags(&self, response: &Head) -> bool {
        let mut tags =
            list_items(response, "cache-tag").chain(list_items(response, "surrogate-key"));
        self.kind == PurgeKind::Tag && tags.any(|tag| tag.eq_ignore_ascii_case(&self.pattern))
    }
}
