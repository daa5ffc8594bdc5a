//! Names of keys that the compiler checks, for the code that writes configurations.

use crate::sections::top_level::TopKeys;
use evenkeel_schema::definition::{KeyDefinition, Section, Table as _, ValueKind};

/// The tables that translators write keys of.
const OWNERS: [&str; 7] = [
    "",
    "listener.a",
    "listener.a.route",
    "listener.a.tls.certificates",
    "site.a",
    "pool.a",
    "pool.a.targets",
];

/// A dotted key of the top level, or of a listener, route, site, pool, target or certificate. It does not
/// compile unless that key exists.
///
/// ```
/// assert_eq!(evenkeel_config::key!("files.root"), "files.root");
/// ```
#[macro_export]
macro_rules! key {
    ($path:literal) => {{
        const _: () = assert!($crate::is_known_key($path), concat!("there is no key ", $path));
        $path
    }};
}

/// See [`key!`].
#[doc(hidden)]
pub const fn is_known_key(path: &str) -> bool {
    let top = &ValueKind::Table(TopKeys::SECTION);
    let mut at = 0;
    while at < OWNERS.len() {
        if let Some(owner) = kind_at(*top, OWNERS[at].as_bytes())
            && kind_at(owner, path.as_bytes()).is_some()
        {
            return true;
        }
        at += 1;
    }
    false
}

/// The kind of the value at a path below a value of this kind.
const fn kind_at(kind: ValueKind, path: &[u8]) -> Option<ValueKind> {
    if path.is_empty() {
        return Some(kind);
    }

    let mut end = 0;
    while end < path.len() && path[end] != b'.' {
        end += 1;
    }
    let (name, rest) = path.split_at(end);
    let rest = if let [_, rest @ ..] = rest { rest } else { rest };

    match kind {
        ValueKind::Map | ValueKind::ListMap | ValueKind::SecretMap | ValueKind::Counts { .. } => {
            Some(ValueKind::Map)
        }
        ValueKind::Named(section) => kind_at(ValueKind::Table(section), rest),
        _ => match kind.section() {
            Some(section) if let Some(key) = find(section, name) => kind_at(key.kind, rest),
            _ => None,
        },
    }
}

const fn find(section: &Section, name: &[u8]) -> Option<&'static KeyDefinition> {
    let mut at = 0;
    while at < section.keys.len() {
        if is_same(section.keys[at].name.as_bytes(), name) {
            return Some(section.keys[at]);
        }
        at += 1;
    }

    let mut others = section.also;
    while let [other, rest @ ..] = others {
        if let Some(key) = find(other, name) {
            return Some(key);
        }
        others = rest;
    }
    None
}

const fn is_same(one: &[u8], other: &[u8]) -> bool {
    match (one, other) {
        ([first, one @ ..], [second, other @ ..]) => *first == *second && is_same(one, other),
        _ => one.is_empty() && other.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::is_known_key;

    #[test]
    fn only_keys_of_the_configuration_are_known() {
        for path in
            ["files.root", "headers.request.set.x-a", "retry.on", "list.a.url", "weight", "aliases"]
        {
            assert!(is_known_key(path), "{path}");
        }
        for path in ["files.rot", "file", "files.root.a", "headers.requests", "list.a.urls"] {
            assert!(!is_known_key(path), "{path}");
        }
    }
}
