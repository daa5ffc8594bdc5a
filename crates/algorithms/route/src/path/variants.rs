//! The ways in which targets may interpret a canonical path. They differ in what they decode, how
//! often, and whether they drop `;parameters` before or after that, so no single variant covers all
//! of them.

use std::borrow::Cow;

use super::canonical::hex;

/// Whether some target may find a `..` segment in this path, which need not be canonical.
pub fn may_traverse(path: &str) -> bool {
    let climbs = |path: &str| {
        path.contains("..") && without_parameters(path).split('/').any(|part| part == "..")
    };
    // Paths are short, and most have neither of these two.
    if !path.bytes().any(|byte| matches!(byte, b'%' | b'.')) {
        return false;
    }
    if !path.contains('%') {
        return climbs(path);
    }
    climbs(&(0..=MAX_DECODE_STEPS).fold(path.to_owned(), |path, _| decoded(&path, true)))
}

/// A path as some target reads it.
#[derive(Debug)]
pub(crate) struct PathVariant {
    pub(crate) path: String,
    /// Parameters or whole segments are gone.
    pub(crate) is_shortened: bool,
}

/// Whether the path may have another variant. `with_reserved`: it matters whether characters such
/// as `@` are escaped.
#[inline]
pub(crate) fn is_ambiguous(path: &str, with_reserved: bool) -> bool {
    // Most paths have neither of these two.
    path.bytes().any(|byte| matches!(byte, b'%' | b';')) && has_hidden_syntax(path, with_reserved)
}

/// The other variants of a path. `last` is the fully decoded variant, if known.
pub(crate) fn path_variants(path: &str, last: Option<&str>) -> Vec<PathVariant> {
    let mut all = vec![PathVariant { path: path.to_owned(), is_shortened: false }];
    let mut begin = 0;
    for _ in 0..MAX_DECODE_STEPS {
        let end = all.len();
        for at in begin..end {
            let PathVariant { path, is_shortened } = &all[at];
            let next = [
                (decoded(path, false), *is_shortened),
                (decoded(path, true), *is_shortened),
                (without_parameters(path), true),
            ];
            for (path, is_shortened) in next {
                add(&mut all, path, is_shortened);
            }
        }
        begin = end;
    }
    if let Some(last) = last {
        add(&mut all, decoded(last, true), true);
    }
    all.remove(0);
    all
}

/// The path with repeated slashes as one.
pub(crate) fn with_single_slashes(path: &str) -> Cow<'_, str> {
    if !path.contains("//") {
        return Cow::Borrowed(path);
    }
    let mut single = String::with_capacity(path.len());
    for c in path.chars() {
        if c != '/' || !single.ends_with('/') {
            single.push(c);
        }
    }
    Cow::Owned(single)
}

/// The path as an application sees it, with spaces and UTF-8 decoded. Line breaks stay escaped,
/// because `.` in a regular expression does not match them.
pub(crate) fn decoded_text(path: &str) -> Vec<u8> {
    decode_if(path, |value| !matches!(value, b'/' | b'\n'))
}

/// The text with those escapes decoded whose value `is_wanted`.
pub(crate) fn decode_if(text: &str, is_wanted: impl Fn(u8) -> bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [byte, ..] = rest {
        let value = escaped(rest).filter(|value| is_wanted(*value));
        out.push(value.unwrap_or(*byte));
        rest = &rest[if value.is_some() { 3 } else { 1 }..];
    }
    out
}

/// Each step may triple the number of variants, and each variant costs a route lookup.
const MAX_DECODE_STEPS: usize = 2;

fn has_hidden_syntax(path: &str, with_reserved: bool) -> bool {
    let bytes = path.as_bytes();
    let matters = |value: u8| b"/\\;%".contains(&value) || with_reserved && is_plain(value);
    (0..bytes.len()).any(|at| bytes[at] == b';' || escaped(&bytes[at..]).is_some_and(matters))
}

fn add(all: &mut Vec<PathVariant>, path: String, is_shortened: bool) {
    let has_dots = path.split('/').any(|segment| matches!(segment, "." | ".."));
    let path = if has_dots { resolved(&path) } else { path };
    if all.iter().all(|known| known.path != path) {
        all.push(PathVariant { path, is_shortened: is_shortened || has_dots });
    }
}

/// The path without dot segments, for a target that takes repeated slashes for one and stops at the
/// root.
fn resolved(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => kept.truncate(kept.len().saturating_sub(1)),
            _ => kept.push(segment),
        }
    }
    if matches!(path.rsplit('/').next(), Some("" | "." | "..")) {
        kept.push("");
    }
    format!("/{}", kept.join("/"))
}

fn without_parameters(path: &str) -> String {
    let segments = path.split('/').map(|segment| segment.split(';').next().unwrap_or_default());
    segments.collect::<Vec<_>>().join("/")
}

/// The path decoded once. Characters that patterns can only contain escaped stay escaped.
fn decoded(path: &str, with_slashes: bool) -> String {
    let mut out = Vec::with_capacity(path.len());
    let mut rest = path.as_bytes();
    while let [byte, tail @ ..] = rest {
        let Some(value) = escaped(rest) else {
            out.push(*byte);
            rest = tail;
            continue;
        };
        match value {
            b'/' | b'\\' if with_slashes => out.push(b'/'),
            _ if is_plain(value) => out.push(value),
            _ => out.extend(rest[..3].iter().map(u8::to_ascii_uppercase)),
        }
        rest = &rest[3..];
    }
    String::from_utf8_lossy(&out).into_owned()
}

/// The value of the escape with which this text begins.
pub(super) fn escaped(text: &[u8]) -> Option<u8> {
    let [b'%', high, low, ..] = text else { return None };
    Some((hex(*high)? << 4) | hex(*low)?)
}

/// Whether a segment can have this character as it is.
pub(super) fn is_plain(byte: u8) -> bool {
    byte.is_ascii_graphic() && !b"/\\\"<>^`{|}#?".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_are_found_however_they_are_hidden() {
        for path in
            ["/a/../b", "/a/..", "/a/%2e./b", "/a/%252e%252E/b", "/a/..%3Bx/b", "/a%5C..%2Fb"]
        {
            assert!(may_traverse(path), "{path}");
        }
        for path in ["/a", "/a/./b", "/a../..b/...", "/a%20b/%25", "*"] {
            assert!(!may_traverse(path), "{path}");
        }
    }

    #[test]
    fn ordinary_paths_have_no_variants() {
        for path in ["/a/b.c", "/a%20b", "/%C3%A9", "/@me"] {
            assert!(!is_ambiguous(path, true) && path_variants(path, None).is_empty(), "{path}");
        }
        assert_eq!(
            [false, true].map(|with_reserved| is_ambiguous("/a%40b", with_reserved)),
            [false, true]
        );
    }

    #[test]
    fn repeated_slashes_are_one() {
        for (path, single) in [("/a/b", "/a/b"), ("//a///b//", "/a/b/"), ("*", "*"), ("", "")] {
            assert_eq!(with_single_slashes(path), single);
        }
    }
}
