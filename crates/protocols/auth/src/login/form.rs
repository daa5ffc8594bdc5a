//! `application/x-www-form-urlencoded`, in which OAuth sends its parameters (RFC 6749 appendix B).

use evenkeel_types::percent::encode_component;

pub(super) fn encode(pairs: &[(&str, &str)]) -> String {
    let pairs = pairs.iter().map(|(name, value)| format!("{name}={}", encode_component(value)));
    pairs.collect::<Vec<_>>().join("&")
}

/// The URL with further parameters. It keeps its own (RFC 6749 §3.1).
pub(super) fn add_to_url(url: &str, pairs: &[(&str, &str)]) -> String {
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}{}", encode(pairs))
}
