//! The form of a URL under which responses are found and purged.
//!
//! It has neither scheme nor port, and is percent-decoded, so that one purge covers every spelling. What
//! tells those apart is in the [context](crate::RequestKey::context) of each response.

use evenkeel_config::NamePattern;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};

/// Appends the form of a host without its port, and of a path with any query.
pub fn write_url(out: &mut Vec<u8>, host: &[u8], target: &[u8]) {
    out.extend(host.strip_suffix(b".").unwrap_or(host).iter().map(u8::to_ascii_lowercase));
    if target.contains(&b'%') {
        out.extend(percent_decode(target));
    } else {
        out.extend_from_slice(target);
    }
}

/// The URL that a `Location` in the response for `base` names; `None` if it has another host.
pub fn resolve_reference(base: &[u8], reference: &[u8]) -> Option<Vec<u8>> {
    let reference = str::from_utf8(reference).ok()?;
    let (host, target) = split_host(base);
    let path = target.split(|byte| *byte == b'?').next()?;

    if reference.starts_with("//") || without_scheme(reference).is_some() {
        let url = parse_url(reference.trim_start_matches('/'));
        return (split_host(&url).0 == host).then_some(url);
    }

    let kept = match reference.as_bytes().first()? {
        b'/' => 0,
        b'?' | b'#' => path.len(),
        _ => path.iter().rposition(|byte| *byte == b'/')? + 1,
    };
    let mut url = [host, &path[..kept]].concat();
    write_url(&mut url, b"", reference.split('#').next()?.as_bytes());
    Some(url)
}

/// A path and query without these parameters; `None` if it has none of them.
pub fn without_parameters(target: &[u8], names: &[NamePattern]) -> Option<Vec<u8>> {
    let is_listed = |parameter: &[u8]| {
        let name = parameter.split(|byte| *byte == b'=').next().unwrap_or_default();
        names.iter().any(|pattern| pattern.matches(name))
    };

    let path_length = target.iter().position(|byte| *byte == b'?')?;
    let parameters = target[path_length + 1..].split(|byte| *byte == b'&');
    if !parameters.clone().any(is_listed) {
        return None;
    }

    let mut out = target[..path_length].to_vec();
    for parameter in parameters.filter(|parameter| !is_listed(parameter)) {
        out.push(if out.len() == path_length { b'?' } else { b'&' });
        out.extend_from_slice(parameter);
    }
    Some(out)
}

/// Reads a URL as people write it. Its scheme is optional, and a path alone has an empty host.
pub(crate) fn parse_url(text: &str) -> Vec<u8> {
    let text = without_scheme(text).unwrap_or(text).split('#').next().unwrap_or_default();
    let (authority, target) = text.split_at(text.find(['/', '?']).unwrap_or(text.len()));
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => host,
        _ => authority,
    };

    let slash = if target.starts_with('/') { "" } else { "/" };
    let mut url = Vec::new();
    write_url(&mut url, host.as_bytes(), format!("{slash}{target}").as_bytes());
    url
}

/// The host, and the rest from its slash on.
pub fn split_host(url: &[u8]) -> (&[u8], &[u8]) {
    url.split_at(url.iter().position(|byte| *byte == b'/').unwrap_or(url.len()))
}

/// A text as one word of a line.
pub(crate) fn escape(text: &str) -> String {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');
    utf8_percent_encode(text, ESCAPED).to_string()
}

pub(crate) fn unescape(word: &str) -> Option<String> {
    percent_decode(word.as_bytes()).decode_utf8().ok().map(String::from)
}

fn without_scheme(text: &str) -> Option<&str> {
    let (scheme, rest) = text.split_once("://")?;
    scheme.bytes().all(|byte| byte.is_ascii_alphabetic()).then_some(rest)
}
