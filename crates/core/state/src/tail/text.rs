//! Removes the parts of a request's text that commonly hold credentials.

use std::borrow::Cow;

use evenkeel_types::is_unsafe_char;

/// Longer values are cut, which bounds the memory of a watcher's queue.
const MAX_VALUE_BYTES: usize = 512;

/// Method, host and path, without user information, query, fragment and path parameters.
#[derive(Debug)]
pub struct RedactedText<'r> {
    pub(super) method: &'r str,
    pub(super) host: &'r str,
    pub(super) path: Cow<'r, str>,
}

impl<'r> RedactedText<'r> {
    /// Takes the parts of a request, which may be malformed. Unknown parts are empty.
    pub fn new(method: &'r [u8], host: &'r [u8], target: &'r [u8]) -> Self {
        let host = host_name(str::from_utf8(host).unwrap_or_default());

        // Other first lines may be anything, such as a stray header or the login of a database.
        let is_method = method.iter().all(|byte| byte.is_ascii_alphabetic() || *byte == b'-');
        if !is_method || !(target.starts_with(b"/") || target == b"*") {
            return Self { method: "", host, path: Cow::Borrowed("") };
        }

        // The names in a query go too, since a token may stand there alone.
        let ends_path = |byte: &u8| matches!(byte, b'?' | b'#') || byte.is_ascii_whitespace();
        let path = String::from_utf8_lossy(target.split(ends_path).next().unwrap_or_default());
        let method = str::from_utf8(method).unwrap_or_default();
        Self { method, host, path: without_parameters(path) }
    }

    /// The method, the host and the path, which may still have any characters.
    pub fn parts(&self) -> [&str; 3] {
        [self.method, self.host, &self.path]
    }

    /// The host in a `Referer`. The rest of the URL may hold a token.
    pub fn referrer(value: &[u8]) -> &str {
        let url = str::from_utf8(value).unwrap_or_default();
        let Some((_, rest)) = url.split_once("://") else { return "" };
        host_name(rest.split(['/', '?', '#']).next().unwrap_or_default())
    }

    /// The method, for display.
    pub fn method(&self) -> Option<String> {
        displayed(self.method)
    }

    /// The host, for display.
    pub fn host(&self) -> Option<String> {
        displayed(self.host)
    }

    /// The path, for display.
    pub fn path(&self) -> Option<String> {
        displayed(&self.path)
    }
}

/// Removes user information, the port, and any text after the name.
fn host_name(authority: &str) -> &str {
    let host = authority.rsplit('@').next().unwrap_or_default();
    let host = host.split(['/', '?', '#', ' ', '\r']).next().unwrap_or_default();
    host.rsplit_once(':').filter(|_| !host.ends_with(']')).map_or(host, |(name, _)| name)
}

/// Removes parameters such as `;jsessionid=…` from each segment.
fn without_parameters(path: Cow<'_, str>) -> Cow<'_, str> {
    if !path.contains(';') {
        return path;
    }

    let names: Vec<_> = path.split('/').filter_map(|segment| segment.split(';').next()).collect();
    Cow::Owned(names.join("/"))
}

fn displayed(text: &str) -> Option<String> {
    let kept = &text[..text.floor_char_boundary(MAX_VALUE_BYTES)];
    let mut shown = kept.replace(is_unsafe_char, "\u{fffd}");
    if kept.len() < text.len() {
        shown.push('…');
    }
    (!shown.is_empty()).then_some(shown)
}
