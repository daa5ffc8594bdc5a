//! Analyses path regexes for route lookup.

use crate::path::spellings::canonical_segment;

/// The whole segments with which every match of a regular expression begins. Returning too few is
/// harmless.
pub(crate) fn literal_prefix_segments(regex: &str) -> Vec<String> {
    let mut rest = regex.strip_prefix('^').unwrap_or(regex).as_bytes();
    let is_one = !regex.contains('|') || has_only_inner_alternatives(regex);
    let mut literal = Vec::new();
    loop {
        let (byte, length) = match *rest {
            // `\<` and `\>` are word boundaries.
            [b'\\', byte, ..] if byte.is_ascii_punctuation() && !b"<>".contains(&byte) => (byte, 2),
            [byte, ..] if byte.is_ascii_graphic() && !br"\.+*?()|[]{}^$".contains(&byte) => {
                (byte, 1)
            }
            [byte @ (b' ' | 0x80..), ..] => (byte, 1),
            _ => break,
        };
        literal.push(byte);
        rest = &rest[length..];
    }
    if let [b'*' | b'?' | b'+' | b'{', ..] = rest {
        literal.pop();
    }

    let literal = String::from_utf8_lossy(&literal);
    let whole = literal.rsplit_once('/').filter(|_| is_one).map_or("", |(whole, _)| whole);
    let segments = whole.split('/').filter(|segment| !segment.is_empty());
    // A segment without a canonical form ends the prefix.
    segments.map_while(canonical_segment).collect()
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
            ("/privé/a b/%c3%a9/é?", &["priv%C3%A9", "a%20b", "%C3%A9"]),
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
}
