//! Replaces the matches of a regular expression in a whole URL.

use std::fmt;
use std::hash::{Hash, Hasher};

use evenkeel_types::Regex;

/// Bounds the length of a result.
const MAX_REPLACEMENT_BYTES: usize = 1_024;

/// A replacement in `SCHEME://HOST:PORT/PATH?QUERY`, for the requests with one scheme.
#[derive(Debug, Clone)]
pub struct UrlReplacement {
    scheme: &'static str,
    regex: regex::bytes::Regex,
    replacement: Box<str>,
}

impl UrlReplacement {
    /// `replacement` names groups as `$1` or `${name}`. `None` if either text is too large, or the
    /// expression is invalid.
    pub fn new(scheme: &'static str, regex: &str, replacement: &str) -> Option<Self> {
        // It has the same limits as any other expression.
        if Regex::anywhere(regex).is_err() || replacement.len() > MAX_REPLACEMENT_BYTES {
            return None;
        }

        let regex = regex::bytes::RegexBuilder::new(regex).unicode(false).build().ok()?;
        Some(Self { scheme, regex, replacement: replacement.into() })
    }

    /// The port in the value of a `Host` header.
    pub fn port_of(host: &[u8]) -> Option<u16> {
        str::from_utf8(host).ok()?.rsplit_once(':')?.1.parse().ok()
    }

    /// The URL of a request. `query` is without its `?`.
    pub fn url(&self, host: &str, port: Option<u16>, path: &str, query: &str) -> String {
        // Other spellings that take the same route must not avoid the expression.
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let path = crate::path::variants::with_single_slashes(path);

        let port = port.map(|port| format!(":{port}")).unwrap_or_default();
        let separator = if query.is_empty() { "" } else { "?" };
        format!("{}://{host}{port}{path}{separator}{query}", self.scheme)
    }

    /// The URL with all matches replaced.
    pub fn apply(&self, url: &str) -> String {
        let replaced = self.regex.replace_all(url.as_bytes(), self.replacement.as_bytes());
        String::from_utf8_lossy(&replaced).into_owned()
    }

    fn texts(&self) -> [&str; 3] {
        [self.scheme, self.regex.as_str(), &self.replacement]
    }
}

impl fmt::Display for UrlReplacement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replacing {} by {}", self.regex, self.replacement)
    }
}

impl PartialEq for UrlReplacement {
    fn eq(&self, other: &Self) -> bool {
        self.texts() == other.texts()
    }
}

impl Eq for UrlReplacement {}

impl Hash for UrlReplacement {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.texts().hash(state);
    }
}
