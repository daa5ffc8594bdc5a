//! Analyses path regexes for route lookup.

use std::borrow::Cow;

/// The whole segments with which every match of a regular expression begins. Returning too few is
/// harmless.
pub(crate) fn literal_prefix_segments(regex: &str) -> Vec<String> {
    let mut rest = regex.strip_prefix('^').unwrap_or(regex);
    let is_one = !regex.contains('|') || has_only_inner_alternatives(regex);
    let mut literal = String::new();
    loop {
        let (byte, length) = match *rest.as_bytes() {
            // `\<` and `\>` are word boundaries.
            [b'\\', byte, ..] if byte.is_ascii_punctuation() && !b"<>".contains(&byte) => (byte, 2),
            [byte, ..] if byte.is_ascii_graphic() && !br"\.+*?()|[]{}^$".contains(&byte) => {
                (byte, 1)
            }
            _ => break,
        };
        literal.push(byte.into());
        rest = &rest[length..];
    }
    if rest.starts_with(['*', '?', '+', '{']) {
        literal.pop();
    }
    let whole = literal.rsplit_once('/').filter(|_| is_one).map_or("", |(whole, _)| whole);
    whole.split('/').filter(|segment| !segment.is_empty()).map(str::to_owned).collect()
}

/// Whether each `|` is in parentheses. Returns `false` if unsure, such as with an escape or a
/// class.
fn has_only_inner_alternatives(regex: &str) -> bool {
    let mut depth = 0_u32;
    !regex.contains(['\\', '['])
        && regex.bytes().all(|byte| {
            match byte {
                b'(' => depth += 1,
                b')' => depth = depth.saturating_sub(1),
                b'|' if depth == 0 => return false,
                _ => {}
            }
            true
        })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_literal_prefix_is_never_too_long() {
        for (regex, beginning) in [
            ("/users/\\d+", &["users"][..]),
            ("^/a/b/.*$", &["a", "b"]),
            ("/a/b", &["a"]),
            ("/a/b/?", &["a"]),
            ("/v1\\.0/a.*", &["v1.0"]),
            ("/a/v1\\.?0/b", &["a"]),
            ("/a/v1.0/b", &["a"]),
            (r"/@a:b/c\+d\/e", &["@a:b", "c+d"]),
            (r"/a/b\d/c", &["a"]),
            (r"/a/b\>/c", &["a"]),
            ("/a/?b", &[]),
            ("/a/(b|c)", &["a"]),
            ("/a/b|/c/d", &[]),
            ("/a/[|]|/c/d", &[]),
            ("/a/{2}", &[]),
            ("(?i)/a/b", &[]),
            (".*/a/", &[]),
        ] {
            assert_eq!(literal_prefix_segments(regex), beginning, "{regex}");
        }
    }

    #[test]
    fn repeated_slashes_are_one() {
        for (path, single) in [("/a/b", "/a/b"), ("//a///b//", "/a/b/"), ("*", "*"), ("", "")] {
            assert_eq!(with_single_slashes(path), single);
        }
    }
}
