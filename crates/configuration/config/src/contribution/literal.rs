//! Writes literal text in the pattern and template syntax of the configuration.

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use evenkeel_route::canonical_text;
use evenkeel_types::{MAX_NAME_BYTES, PoolName};

/// A valid name for a pool, route or listener. Text that is too long or has other characters ends in
/// a hash of itself, so that different texts keep different names.
pub fn object_name(text: &str) -> String {
    if PoolName::new(text).is_ok() && !text.contains("..") {
        return text.to_owned();
    }
    let hash = HEXLOWER.encode(&digest(&SHA256, text.as_bytes()).as_ref()[..8]);
    let valid = text
        .chars()
        .map(|one| if one.is_ascii_alphanumeric() || "._".contains(one) { one } else { '-' });
    format!("{}..{hash}", valid.take(MAX_NAME_BYTES - hash.len() - 2).collect::<String>())
}

/// Escapes `{`, `}` and `$`, for a key that takes a template, such as `rewrite.host`.
pub fn escape_template(text: &str) -> String {
    text.replace('{', "{{").replace('}', "}}").replace('$', "$$")
}

/// The pattern for exactly this host; `None` if it would be a wildcard or a regular expression.
pub(super) fn host(name: &str) -> Option<String> {
    (!name.starts_with(['~', '*'])).then(|| name.to_owned())
}

/// The pattern for exactly this path; `None` if it is not a path.
pub(super) fn path(path: &str) -> Option<String> {
    if !path.starts_with('/') {
        return None;
    }
    if !path.contains('*') {
        return Some(path.to_owned());
    }
    // Patterns have no escape for `*`. A regular expression sees the canonical path, with single
    // slashes.
    let canonical = canonical_text(path).filter(|path| !path.contains("//"))?;
    Some(regex(&canonical))
}

/// The pattern for this path and everything below it.
pub(super) fn path_prefix(prefix: &str) -> Option<String> {
    let exact = path(prefix)?;
    let below = if exact.starts_with('~') { "(?:/.*)?" } else { "/**" };
    Some(format!("{}{below}", exact.trim_end_matches('/')))
}

/// The condition for exactly this value of a header or a query parameter.
pub fn literal_value(text: &str) -> String {
    if text.starts_with('~') { regex(text) } else { text.to_owned() }
}

/// `~` and a regular expression that matches only this text.
fn regex(text: &str) -> String {
    format!("~{}", escape_regex(text))
}

/// A regular expression that matches only this text.
pub fn escape_regex(text: &str) -> String {
    let mut pattern = String::new();
    for character in text.chars() {
        if r"\.+*?()|[]{}^$".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern
}
