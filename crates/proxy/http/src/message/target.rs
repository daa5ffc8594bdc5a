//! The request target: the path that routes see, and the one that the server gets.

use evenkeel_config::PathForm;
use evenkeel_http1::RequestHead;
use evenkeel_route::{RequestPath, path_defect};
use evenkeel_types::Reason;

/// Why a path that is valid by itself is rejected.
pub(crate) const BYPASS_DETAIL: &str =
    "servers may read this path in different ways, and one of them would bypass a rule";
/// Why a path is rejected after `rewrite`.
pub(crate) const REWRITE_DETAIL: &str = "the rewritten path is invalid, or may have a .. segment";

/// A request target, split at the `?`.
#[derive(Debug)]
pub(crate) struct RequestTarget<'r> {
    pub(crate) path: RequestPath<'r>,
    /// What follows the first `?`, if there is one.
    pub(crate) query: Option<&'r str>,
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
        let path = RequestPath::parse(received, form != PathForm::Canonical)?;
        if path.is_unresolved() && form == PathForm::Auto && path_defect(received).is_some() {
            return Err(Reason::BadTarget);
        }
        Ok(Self { path, query })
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
