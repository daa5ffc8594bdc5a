//! The canonical form in which a path is matched, logged and forwarded (RFC 3986 §6.2.2).

use std::borrow::Cow;

use evenkeel_types::Reason;

/// Converts a request path, without its query, to canonical form.
///
/// * `%XX` of an unreserved character (RFC 3986 §2.3) is decoded. Every other escape stays, in
///   upper case: `%2F` remains a character of its segment, never a separator.
/// * `.` and `..` segments are removed, encoded or not (RFC 3986 §5.2.4).
/// * Characters that are not allowed unescaped, but that clients send (`"<>^` and so on), are
///   escaped.
/// * Empty segments (`//`) stay; [`PathPattern`](crate::PathPattern) skips them.
/// * The asterisk-form `*` stays as it is.
///
/// A path that is already canonical is returned borrowed after one scan, without an allocation.
///
/// # Errors
/// [`Reason::BadTarget`] for a path that does not begin with `/`, climbs above the root, or
/// contains an invalid escape, `%00`, a control character, an unescaped `#`, `?` or backslash, or a
/// non-ASCII byte; also for one with a dot segment that only some origins recognise (`..%2F`,
/// `..%5C`, `..;`).
pub fn canonical_path(path: &str) -> Result<Cow<'_, str>, Reason> {
    let bytes = path.as_bytes();
    if bytes.first() != Some(&b'/') {
        return if path == "*" { Ok(Cow::Borrowed(path)) } else { Err(Reason::BadTarget) };
    }
    if is_plain_path(bytes) {
        return Ok(Cow::Borrowed(path));
    }
    let canonical = rewrite(bytes)?;
    Ok(if canonical == path { Cow::Borrowed(path) } else { Cow::Owned(canonical) })
}

/// Whether a path has no escape, no segment or parameter that begins with a dot, and no byte that
/// is rejected or must be escaped. Most paths qualify; such a path is canonical, and no target
/// finds a dot segment in it.
#[inline]
pub fn is_plain_path(path: &[u8]) -> bool {
    path.iter().enumerate().all(|(at, &byte)| match BYTE_CLASSES[usize::from(byte)] {
        ByteClass::Plain => true,
        ByteClass::Dot => !matches!(path[..at], [] | [.., b'/' | b';']),
        _ => false,
    })
}

/// Whether a path has `.` or `..` segments, encoded or not, so that its canonical form names
/// another path.
pub fn has_dot_segment(path: &str) -> bool {
    path.split('/').any(|segment| {
        let plain = segment.replace("%2e", ".").replace("%2E", ".");
        plain == "." || plain == ".."
    })
}

/// How a lenient origin reads a canonical path: one that decodes `%2F`, `%5C` and `%3B` before it
/// splits the path, drops `;parameters`, or decodes twice. `None` if there is no other way to read
/// it.
///
/// # Errors
/// [`Reason::BadTarget`] if such an origin would see a dot segment that we cannot resolve.
pub(crate) fn lenient_variant(path: &str) -> Result<Option<String>, Reason> {
    const ESCAPED_SEPARATORS: [(&str, &str); 4] =
        [("%2F", "/"), ("%5C", "/"), ("%3B", ";"), ("%25", "%")];
    let is_clear = |path: &str| {
        !path.contains(';') && !ESCAPED_SEPARATORS.iter().any(|(escape, _)| path.contains(escape))
    };
    // Most paths have neither of these two.
    if !path.bytes().any(|byte| matches!(byte, b'%' | b';')) || is_clear(path) {
        return Ok(None);
    }
    let mut read = path.to_owned();
    // Every round makes the text shorter.
    while !is_clear(&read) {
        let mut decoded = read;
        for (escape, character) in ESCAPED_SEPARATORS {
            decoded = decoded.replace(escape, character);
        }
        let segments =
            decoded.split('/').map(|segment| segment.split(';').next().unwrap_or_default());
        let plain = segments.collect::<Vec<_>>().join("/");
        read = match canonical_path(&plain) {
            Ok(canonical) => canonical.into_owned(),
            Err(reason) if has_dot_segment(&with_slashes(&plain)) => {
                return Err(reason);
            }
            // An invalid escape stays as it is.
            Err(_) => return Ok(Some(plain)),
        };
    }
    Ok(Some(read))
}

/// The path with escaped slashes and backslashes as slashes.
fn with_slashes(path: &str) -> String {
    path.to_ascii_uppercase().replace("%2F", "/").replace("%5C", "/")
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ByteClass {
    /// Copied as it is.
    Plain,
    /// May start a dot segment.
    Dot,
    /// `%`.
    Escape,
    /// Must be escaped.
    Escaped,
    Rejected,
}

const BYTE_CLASSES: [ByteClass; 256] = classes();

const fn classes() -> [ByteClass; 256] {
    let mut table = [ByteClass::Rejected; 256];
    let mut byte = 0x21;
    while byte < 0x7f {
        table[byte] = match byte as u8 {
            b'.' => ByteClass::Dot,
            b'%' => ByteClass::Escape,
            b'"' | b'<' | b'>' | b'^' | b'`' | b'{' | b'|' | b'}' => ByteClass::Escaped,
            b'#' | b'?' | b'\\' => ByteClass::Rejected,
            _ => ByteClass::Plain,
        };
        byte += 1;
    }
    table
}

/// The canonical form of `bytes`, which begin with `/`.
fn rewrite(bytes: &[u8]) -> Result<String, Reason> {
    let mut out: Vec<u8> = Vec::with_capacity(bytes.len());
    let mut segments = bytes.split(|b| *b == b'/').skip(1).peekable();
    while let Some(raw) = segments.next() {
        let start = out.len();
        out.push(b'/');
        unescape_into(&mut out, raw)?;
        let is_last = segments.peek().is_none();
        match &out[start + 1..] {
            b"." => {
                out.truncate(start);
                if is_last {
                    out.push(b'/');
                }
            }
            b".." => {
                out.truncate(start);
                let parent = out.iter().rposition(|b| *b == b'/').ok_or(Reason::BadTarget)?;
                out.truncate(parent);
                if is_last {
                    out.push(b'/');
                }
            }
            segment if hides_dot_segment(segment) => return Err(Reason::BadTarget),
            _ => {}
        }
    }
    if out.is_empty() {
        out.push(b'/');
    }
    String::from_utf8(out).map_err(|_| Reason::BadTarget)
}

fn unescape_into(out: &mut Vec<u8>, raw: &[u8]) -> Result<(), Reason> {
    let mut rest = raw;
    while let [byte, tail @ ..] = rest {
        rest = tail;
        match BYTE_CLASSES[usize::from(*byte)] {
            ByteClass::Plain | ByteClass::Dot => out.push(*byte),
            ByteClass::Escaped => push_escape(out, *byte),
            ByteClass::Rejected => return Err(Reason::BadTarget),
            ByteClass::Escape => {
                let [high, low, tail @ ..] = rest else { return Err(Reason::BadTarget) };
                rest = tail;
                let value =
                    hex(*high).zip(hex(*low)).map(|(h, l)| h << 4 | l).ok_or(Reason::BadTarget)?;
                match value {
                    0 => return Err(Reason::BadTarget),
                    v if is_unreserved(v) => out.push(v),
                    v => push_escape(out, v),
                }
            }
        }
    }
    Ok(())
}

/// Whether an origin that decodes twice or drops `;parameters` would see `.` or `..` in this
/// segment.
fn hides_dot_segment(segment: &[u8]) -> bool {
    let is_dots = |part: &[u8]| part == b"." || part == b"..";
    let mut from = 0;
    let mut at = 0;
    while at < segment.len() {
        let separator = match &segment[at..] {
            [b';', ..] => 1,
            [b'%', b'2', b'F', ..] | [b'%', b'5', b'C', ..] => 3,
            _ => 0,
        };
        if separator > 0 {
            if is_dots(&segment[from..at]) {
                return true;
            }
            at += separator;
            from = at;
        } else {
            at += 1;
        }
    }
    from > 0 && is_dots(&segment[from..])
}

fn push_escape(out: &mut Vec<u8>, byte: u8) {
    const HEX: &[u8; 16] = b"0123456789ABCDEF";
    out.extend([b'%', HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]);
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~')
}

/// The value of one hexadecimal digit.
pub(crate) fn hex(digit: u8) -> Option<u8> {
    (digit as char).to_digit(16).map(|value| value as u8)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn canonical(path: &str) -> Result<String, Reason> {
        canonical_path(path).map(Cow::into_owned)
    }

    #[test]
    fn clean_paths_are_borrowed() {
        for path in
            ["/", "/a/b.c/d~e", "//a", "/a/", "/a;b=c/d", "/.well-known/x", "/...", "/a%2Fb", "*"]
        {
            assert!(matches!(canonical_path(path), Ok(Cow::Borrowed(p)) if p == path), "{path}");
        }
    }

    #[test]
    fn dots_and_escapes_have_one_form() {
        for (from, to) in [
            ("/a/../b", "/b"),
            ("/a/./b", "/a/b"),
            ("/a/b/..", "/a/"),
            ("/a/.", "/a/"),
            ("/a/..", "/"),
            ("/.", "/"),
            ("/a/%2e%2e/b", "/b"),
            ("/a/%2E./b", "/b"),
            ("/%61dmin", "/admin"),
            ("/a%2fb", "/a%2Fb"),
            ("/a%7eb", "/a~b"),
            ("/a//../b", "/a/b"),
            ("/a|b", "/a%7Cb"),
            ("/%e4", "/%E4"),
        ] {
            assert_eq!(canonical(from).as_deref(), Ok(to), "{from}");
        }
    }

    #[test]
    fn hostile_paths_are_rejected() {
        for path in [
            "",
            "a",
            "/..",
            "/a/../..",
            "/%2e%2e/x",
            "/a;../x",
            "/%00",
            "/%",
            "/%2",
            "/%zz",
            "/a#b",
            "/a?b",
            "/a\\b",
            "/a b",
            "/a\u{7f}",
            "/é",
            "/a/..%2fb",
            "/a/..%5Cb",
            "/a/..;/b",
            "/a/..;x=1/b",
            "/a%2f..",
            "/.;/",
            "http://x/",
            "**",
        ] {
            assert_eq!(canonical(path), Err(Reason::BadTarget), "{path}");
        }
    }

    #[test]
    fn a_lenient_origin_decodes_more_of_a_path() {
        for (path, read) in [
            ("/a/b", Ok(None)),
            ("/a%20b", Ok(None)),
            ("/admin%2Fx", Ok(Some("/admin/x"))),
            ("/admin%5Cx", Ok(Some("/admin/x"))),
            ("/admin;a=b/x;c", Ok(Some("/admin/x"))),
            ("/%2561dmin", Ok(Some("/admin"))),
            ("/%252561dmin", Ok(Some("/admin"))),
            ("/admin%3Bx", Ok(Some("/admin"))),
            ("/x%252F..%252Fadmin", Err(Reason::BadTarget)),
            ("/a%252Fb", Ok(Some("/a/b"))),
            ("/%25", Ok(Some("/%"))),
            ("/%25zz;a", Ok(Some("/%zz"))),
            ("/..%252F..", Err(Reason::BadTarget)),
            ("/a%252f..%252fadmin", Err(Reason::BadTarget)),
        ] {
            assert_eq!(lenient_variant(path), read.map(|read| read.map(str::to_owned)), "{path}");
        }
    }

    proptest! {
        #[test]
        fn lenient_decoding_terminates(path in "/[a;/%250-9F.]{0,24}") {
            if let Ok(path) = canonical(&path) {
                let _ = lenient_variant(&path);
            }
        }

        #[test]
        fn canonical_is_a_fixed_point_without_dot_segments(path in "/[a-c./%2eEfF5c;]{0,24}") {
            if let Ok(once) = canonical(&path) {
                prop_assert_eq!(canonical(&once), Ok(once.clone()));
                prop_assert!(!once.split('/').any(|s| s == "." || s == ".."), "{}", once);
                prop_assert!(once.starts_with('/'));
            }
        }

        #[test]
        fn no_text_panics(path in ".{0,40}") {
            let _ = canonical_path(&path);
        }
    }
}
