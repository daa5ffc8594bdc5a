//! The request target: the path that routes see, and the one that the server gets.

use std::borrow::Cow;

use evenkeel_config::PathForm;
use evenkeel_http1::RequestHead;
use evenkeel_route::{canonical_path, has_dot_segment};
use evenkeel_types::Reason;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

/// Why a path that is valid by itself is rejected.
pub(crate) const BYPASS_DETAIL: &str =
    "servers may read this path in different ways, and one of them would bypass a rule";
/// Why a path is rejected after `rewrite`.
pub(crate) const REWRITE_DETAIL: &str = "the rewritten path is invalid, or may have a .. segment";
/// Besides all that is not ASCII, these are escaped before a path is made canonical.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'\\');

/// A request target, split at the `?`.
#[derive(Debug)]
pub(crate) struct RequestTarget<'r> {
    /// What routes and the log see: the canonical form if there is one, or `*`.
    pub(crate) path: Cow<'r, str>,
    /// What is forwarded instead, if the path is passed on as received.
    as_received: Option<&'r str>,
    /// What follows the first `?`, if there is one.
    pub(crate) query: Option<&'r str>,
    /// The forwarded path has dot segments or invalid escapes, so it may not name `path`.
    pub(crate) is_unresolved: bool,
}

impl<'r> RequestTarget<'r> {
    #[inline]
    pub(crate) fn of(request: &RequestHead<'r>, form: PathForm) -> Result<Self, Reason> {
        let (received, query) = match request.target.bytes().position(|byte| byte == b'?') {
            // An absolute-form target without a path.
            Some(0) => ("/", Some(&request.target[1..])),
            Some(at) => (&request.target[..at], Some(&request.target[at + 1..])),
            None => (request.target, None),
        };
        match canonical_path(received) {
            Ok(path @ Cow::Borrowed(_)) => {
                Ok(Self { path, as_received: None, query, is_unresolved: false })
            }
            _ => Self::of_unusual(received, query, form),
        }
    }

    #[cold]
    fn of_unusual(
        received: &'r str,
        query: Option<&'r str>,
        form: PathForm,
    ) -> Result<Self, Reason> {
        let escaped = utf8_percent_encode(received, ESCAPED).to_string();
        let as_received = (form == PathForm::AsReceived).then_some(received);
        let (path, is_unresolved) = match canonical_path(&escaped).map(Cow::into_owned) {
            Ok(path) => (path, as_received.is_some_and(has_dot_segment)),
            Err(reason) if as_received.is_none() && path_defect(received).is_some() => {
                return Err(reason);
            }
            Err(_) => (escaped, true),
        };
        Ok(Self { path: path.into(), as_received, query, is_unresolved })
    }

    /// The path that the target gets.
    pub(crate) fn forwarded(&self) -> &str {
        self.as_received.unwrap_or(&self.path)
    }

    /// For an unresolved path that servers either resolve as we do or take literally: the literal
    /// reading. `None` if there may be others.
    pub(crate) fn literal(&self) -> Option<Self> {
        let received = utf8_percent_encode(self.as_received?, ESCAPED).to_string();
        let upper = received.to_ascii_uppercase();
        let is_clear =
            ["//", ";", "%2E", "%2F", "%5C", "%3B", "%25"].iter().all(|odd| !upper.contains(odd));
        // Some libraries drop `.` but keep `..`.
        let has_both = [".", ".."].iter().all(|dots| received.split('/').any(|name| name == *dots));
        canonical_path(&received).ok().filter(|_| is_clear && !has_both)?;
        let mut path = String::new();
        for segment in received.split('/').skip(1).map(|name| format!("/{name}")) {
            let is_dots = has_dot_segment(&segment);
            path.push_str(&if is_dots {
                Cow::from(&segment)
            } else {
                canonical_path(&segment).ok()?
            });
        }
        Some(Self { path: path.into(), is_unresolved: false, ..*self })
    }
}

/// What is wrong with a target that was rejected before routing.
pub(crate) fn defect(target: &[u8]) -> &'static str {
    match str::from_utf8(target) {
        Err(_) => "the URL has bytes that are not UTF-8; write them as %XX",
        Ok(text) if text.contains(|c: char| c == ' ' || c.is_ascii_control()) => {
            "the URL has a space or a control character; write it as %XX"
        }
        Ok(text) if text.contains('#') => "the URL has a #; write it as %23, or omit the fragment",
        Ok(text) => path_defect(text.split('?').next().unwrap_or_default()).unwrap_or(
            "the target is neither a path that begins with / nor an HTTP URL without a user",
        ),
    }
}

/// Why no server would find a resource under this path, if that is so.
fn path_defect(path: &str) -> Option<&'static str> {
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
