//! Which responses a purge removes.

use evenkeel_config::Config;
use evenkeel_http1::Head;
use evenkeel_route::HostPattern;

use crate::fields::list_items;
use crate::url::{escape, parse_url, split_host, unescape};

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
    /// The hosts that serve the same pages as that of the pattern.
    aliases: Vec<HostPattern>,
    /// The hosts below a wildcard among those that have routes of their own.
    excepted: Vec<Box<str>>,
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
        Ok(Self { kind, text: text.to_owned(), pattern, aliases: Vec::new(), excepted: Vec::new() })
    }

    /// Selects all responses.
    pub fn all() -> Self {
        Self {
            kind: PurgeKind::Prefix,
            text: "/".into(),
            pattern: b"/".into(),
            aliases: Vec::new(),
            excepted: Vec::new(),
        }
    }

    /// What it selects by.
    pub fn kind(&self) -> PurgeKind {
        self.kind
    }

    /// The text that it was made from.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Extends it to the hosts that serve the same pages: the other hosts of a site, or of a route for
    /// all paths, that has a cache and names its host.
    #[must_use]
    pub fn with_aliases(mut self, config: &Config) -> Self {
        let host = split_host(&self.pattern).0;
        if self.kind == PurgeKind::Tag || host.is_empty() {
            return self;
        }

        let is_own =
            |entry: &HostPattern| entry.exact().is_some_and(|name| name.as_bytes() == host);
        let mut others = Vec::new();
        for route in config.listeners.iter().flat_map(|listener| listener.routes()) {
            let entries = route.when.host.as_ref().map_or(&[][..], HostPattern::entries);
            let is_whole = route.site.is_some() || route.when.matches_any_path();
            if !is_whole {
                continue;
            }

            if !entries.iter().any(is_own) {
                others.extend(entries.iter().filter_map(HostPattern::exact));
            } else if route.policies.cache.on().is_some() {
                let is_new = |entry: &&HostPattern| !is_own(entry) && !self.aliases.contains(entry);
                let new: Vec<_> = entries.iter().filter(is_new).cloned().collect();
                self.aliases.extend(new);
            }
        }

        let is_excepted = |name: &&str| {
            let mut matching = self.aliases.iter().filter(|alias| alias.matches(name)).peekable();
            matching.peek().is_some() && matching.all(|alias| alias.exact().is_none())
        };
        self.excepted = others.into_iter().filter(is_excepted).map(Box::from).collect();
        self
    }

    /// One line of words, none of which has a space.
    pub(crate) fn encode(&self) -> String {
        let aliases = self.aliases.iter().map(|alias| format!("+{alias}"));
        let excepted = self.excepted.iter().map(|name| format!("-{name}"));

        let words = [self.text.clone()].into_iter().chain(aliases).chain(excepted);
        words.fold(self.kind.as_str().to_owned(), |line, word| line + " " + &escape(&word))
    }

    pub(crate) fn decode(line: &str) -> Option<Self> {
        let mut words = line.split(' ').map(unescape);
        let kind = words.next()??;
        let kind = PurgeKind::ALL.into_iter().find(|known| known.as_str() == kind)?;

        let mut purge = Self::new(kind, &words.next()??).ok()?;
        for word in words {
            match word?.split_at_checked(1)? {
                ("+", alias) => purge.aliases.push(alias.parse().ok()?),
                ("-", name) => purge.excepted.push(name.into()),
                _ => return None,
            }
        }
        Some(purge)
    }

    /// The URLs that it selects, if they are known without a search.
    pub(crate) fn listed_urls(&self) -> Option<Vec<Vec<u8>>> {
        let (host, target) = split_host(&self.pattern);
        if self.kind != PurgeKind::Url || host.is_empty() {
            return None;
        }

        let aliases = self.aliases.iter().map(|alias| alias.exact().map(str::as_bytes));
        [Some(host)].into_iter().chain(aliases).map(|host| Some([host?, target].concat())).collect()
    }

    pub(crate) fn covers_url(&self, url: &[u8]) -> bool {
        let (own_host, own_target) = split_host(&self.pattern);
        let (host, target) = split_host(url);
        let has_target = match self.kind {
            PurgeKind::Url => target == own_target,
            PurgeKind::Prefix => target.starts_with(own_target),
            PurgeKind::Tag => false,
        };

        let is_alias = |name: &str| {
            self.aliases.iter().any(|alias| alias.matches(name))
                && !self.excepted.iter().any(|other| **other == *name)
        };
        has_target
            && (own_host.is_empty() || host == own_host || str::from_utf8(host).is_ok_and(is_alias))
    }

    pub(crate) fn covers_tags(&self, response: &Head) -> bool {
        let mut tags =
            list_items(response, "cache-tag").chain(list_items(response, "surrogate-key"));
        self.kind == PurgeKind::Tag && tags.any(|tag| tag.eq_ignore_ascii_case(&self.pattern))
    }
}
