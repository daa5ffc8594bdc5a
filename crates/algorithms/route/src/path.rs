//! What the path of a request may mean. Routes, guards, authorization services and static files
//! all take it from here.
//!
//! A path has one [`canonical`] form, which selects the route. A server may decode
//! or shorten it further, so it also has [`variants`], none of which may avoid a guard. The name of
//! a static [`mod@file`] is always one of these. Patterns are brought to the same form by
//! [`spellings`]. Another letter [`case`] or a final slash must not avoid a guard either.

pub(crate) mod canonical;
pub(crate) mod case;
pub(crate) mod file;
pub(crate) mod loose;
pub(crate) mod spellings;
pub(crate) mod variants;

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;

use evenkeel_types::Reason;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use self::canonical::{canonical_path, has_dot_segment, lenient_variant};
use self::variants::{is_ambiguous, path_variants, with_single_slashes};

/// Besides all that is not ASCII, these are escaped before a path is made canonical.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'\\');

/// The path of a request. As text, it is what routes and logs see: the canonical form if there is
/// one, or `*`.
#[derive(Debug)]
pub struct RequestPath<'r> {
    text: Cow<'r, str>,
    /// What is forwarded instead, if the path is passed on as received.
    as_received: Option<&'r str>,
    is_unresolved: bool,
}

impl<'r> RequestPath<'r> {
    /// Reads a path without its query. A canonical one is borrowed.
    ///
    /// # Errors
    /// [`Reason::BadTarget`] if it has a [defect](path_defect), unless it is forwarded as received.
    #[inline]
    pub fn parse(received: &'r str, forwards_as_received: bool) -> Result<Self, Reason> {
        match canonical_path(received) {
            Ok(text @ Cow::Borrowed(_)) => {
                Ok(Self { text, as_received: None, is_unresolved: false })
            }
            _ => Self::parse_unusual(received, forwards_as_received),
        }
    }

    /// The path that the target gets.
    #[inline]
    pub fn forwarded(&self) -> &str {
        self.as_received.unwrap_or(&self.text)
    }

    /// Whether the target gets another spelling than routes see.
    #[inline]
    pub fn is_forwarded_as_received(&self) -> bool {
        self.as_received.is_some()
    }

    /// Whether the forwarded path has dot segments or invalid escapes, so that it may not name the
    /// path that routes see.
    #[inline]
    pub fn is_unresolved(&self) -> bool {
        self.is_unresolved
    }

    /// The other paths for which a server may take this one, in canonical form and with single
    /// slashes. For most paths there are none, and nothing is allocated.
    ///
    /// # Errors
    /// [`Reason::BadTarget`] if they cannot be listed, because it may stand for any path.
    pub fn variants(&self) -> Result<Vec<String>, Reason> {
        if self.is_unresolved {
            return Err(Reason::BadTarget);
        }
        if !is_ambiguous(self, true) && !self.contains("//") {
            return Ok(Vec::new());
        }

        let last = lenient_variant(self)?;
        let decoded = path_variants(self, last.as_deref());
        let decoded = decoded.iter().map(|variant| variant.path.as_str());

        let mut distinct: Vec<String> = Vec::new();
        for path in std::iter::once(&**self).chain(decoded) {
            let path = with_single_slashes(path);
            // Decoding may have left a `%` that begins no escape.
            let path = match canonical_path(&path) {
                Ok(path) => path.into_owned(),
                Err(_) => spellings::with_valid_escapes(&path),
            };
            if path != **self && !distinct.contains(&path) {
                distinct.push(path);
            }
        }
        Ok(distinct)
    }

    /// For an unresolved path that servers either resolve as we do or take literally: the literal
    /// reading. `None` if there may be others.
    pub(crate) fn literal(&self) -> Option<String> {
        let received = utf8_percent_encode(self.as_received?, ESCAPED).to_string();
        let upper = received.to_ascii_uppercase();
        let is_clear =
            ["//", ";", "%2E", "%2F", "%5C", "%3B", "%25"].iter().all(|odd| !upper.contains(odd));
        // Some libraries drop `.` but keep `..`.
        let has_both = [".", ".."].iter().all(|dots| received.split('/').any(|name| name == *dots));
        canonical_path(&received).ok().filter(|_| is_clear && !has_both)?;

        let mut path = String::new();
        for segment in received.split('/').skip(1).map(|name| format!("/{name}")) {
            if has_dot_segment(&segment) {
                path.push_str(&segment);
            } else {
                path.push_str(&canonical_path(&segment).ok()?);
            }
        }
        Some(path)
    }

    #[cold]
    fn parse_unusual(received: &'r str, forwards_as_received: bool) -> Result<Self, Reason> {
        let escaped = utf8_percent_encode(received, ESCAPED).to_string();
        let as_received = forwards_as_received.then_some(received);
        let (text, is_unresolved) = match canonical_path(&escaped).map(Cow::into_owned) {
            Ok(text) => (text, as_received.is_some_and(has_dot_segment)),
            Err(reason) if as_received.is_none() && path_defect(received).is_some() => {
                return Err(reason);
            }
            Err(_) => (escaped, true),
        };
        Ok(Self { text: text.into(), as_received, is_unresolved })
    }
}

impl Deref for RequestPath<'_> {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for RequestPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

/// Why no server would find a resource under this path, if that is so.
pub fn path_defect(path: &str) -> Option<&'static str> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !path.split('%').skip(1).all(is_escape) {
        return Some("the path has a % without two hexadecimal digits; write it as %25");
    }
    if path.contains("%00") {
        return Some("the path has %00");
    }
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    let mut names = decoded.split(['/', '\\']).filter_map(|segment| segment.split(';').next());
    let depth = names.try_fold(0_usize, |depth, name| match name {
        "" | "." => Some(depth),
        ".." => depth.checked_sub(1),
        _ => Some(depth + 1),
    });
    depth.is_none().then_some("the path has a .. segment that leads above the root")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variants_are_distinct_valid_paths() {
        for (path, expected) in [
            ("/a/b%20c/%C3%A9", &[][..]),
            ("/100%25", &[]),
            ("//private//x", &["/private/x"]),
            ("/private%2Fx", &["/private/x"]),
            ("/private;a/x", &["/private/x"]),
            ("/%2570rivate", &["/private"]),
            ("/%40me/5%25%20", &["/@me/5%25%20"]),
        ] {
            assert_eq!(RequestPath::parse(path, false).unwrap().variants().unwrap(), expected);
        }
        assert!(RequestPath::parse("/a/..%2Fb", false).unwrap().variants().is_err());
    }
}
