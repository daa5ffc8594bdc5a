//! Cookies of a request (RFC 6265 §5.4).

use percent_encoding::percent_decode;

use crate::Head;
use crate::char_class::trim;
use crate::fields::{FieldKind, Fields};

/// The value of the first cookie with this name, without quotes around it. Names are
/// case-sensitive.
pub fn cookie<'b>(fields: &Fields<'b>, name: &str) -> Option<&'b [u8]> {
    cookie_values(fields, name).next()
}

/// The values of all cookies with this name.
pub fn cookie_values<'b, 'n>(
    fields: &Fields<'b>,
    name: &'n str,
) -> impl Iterator<Item = &'b [u8]> + use<'b, 'n> {
    fields.values(FieldKind::Cookie).flat_map(pairs).filter_map(move |pair| value_of(pair, name))
}

/// The value to which a response sets this cookie, as [`cookie`] finds it in later requests.
pub fn set_cookie_value<'h>(response: &'h Head, name: &str) -> Option<&'h [u8]> {
    let values =
        response.get_all("set-cookie").filter_map(|field| value_of(pairs(field).next()?, name));
    values.last()
}

/// Removes every cookie that a target may read as `name`, unless it has the `verified` value.
pub fn remove_other_cookies(head: &mut Head, name: &str, verified: Option<&[u8]>) {
    let is_other = |pair: &[u8]| {
        (verified.is_none() || value_of(pair, name) != verified) && may_be_read_as(pair, name)
    };
    let all = || head.get_all("cookie").flat_map(pairs);
    if all().any(is_other) {
        let kept: Vec<_> = all().filter(|pair| !is_other(pair)).collect();
        let kept = kept.join(&b"; "[..]);
        head.remove("cookie");
        head.add_with("cookie", |out| out.extend_from_slice(&kept));
    }
}

/// Removes the cookies with unwanted names. `kept` is an empty buffer.
pub fn remove_cookies(head: &mut Head, is_unwanted: impl Fn(&[u8]) -> bool, kept: &mut Vec<u8>) {
    let is_removed =
        |pair: &[u8]| pair.split(|byte| *byte == b'=').next().is_some_and(&is_unwanted);
    let all = || head.get_all("cookie").flat_map(pairs);
    if !all().any(is_removed) {
        return;
    }

    for pair in all().filter(|pair| !pair.is_empty() && !is_removed(pair)) {
        if !kept.is_empty() {
            kept.extend_from_slice(b"; ");
        }
        kept.extend_from_slice(pair);
    }

    head.remove("cookie");
    if !kept.is_empty() {
        head.add_with("cookie", |out| out.extend_from_slice(kept));
    }
}

fn pairs(field: &[u8]) -> impl Iterator<Item = &[u8]> {
    field.split(|&b| b == b';').map(trim)
}

fn value_of<'b>(pair: &'b [u8], name: &str) -> Option<&'b [u8]> {
    let value = trim(pair.strip_prefix(name.as_bytes())?.strip_prefix(b"=")?);
    Some(value.strip_prefix(b"\"").and_then(|value| value.strip_suffix(b"\"")).unwrap_or(value))
}

/// Some frameworks also split cookies at commas and any kind of space.
fn may_be_read_as(pair: &[u8], name: &str) -> bool {
    let is_separator = |byte: &u8| !byte.is_ascii_graphic() || *byte == b',';
    pair.rsplit(|&b| b == b'=').skip(1).any(|before| {
        let last_word = before.rsplit(is_separator).find(|word| !word.is_empty());
        [trim(before), last_word.unwrap_or_default()]
            .iter()
            .any(|own| lenient_name(own).eq(lenient_name(name.as_bytes())))
    })
}

/// A name as the most lenient frameworks read it: percent-decoded, in any case, and with all
/// punctuation alike.
fn lenient_name(name: &[u8]) -> impl Iterator<Item = u8> {
    percent_decode(name)
        .map(|byte| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'_' })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{HeadLimits, HeaderScratch, ParseProgress, ParseStatus, parse_request};

    fn found(lines: &str, name: &str) -> Option<String> {
        let bytes = format!("GET / HTTP/1.1\r\nHost: a\r\n{lines}\r\n");
        let limits = HeadLimits { head_bytes: 4_096, headers: 100, target_bytes: 100 };
        match parse_request(
            bytes.as_bytes(),
            &limits,
            &mut ParseProgress::new(),
            &mut HeaderScratch::new(),
        ) {
            Ok(ParseStatus::Complete(head)) => {
                cookie(&head.fields, name).map(|value| String::from_utf8_lossy(value).into_owned())
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_cookie_is_found_by_its_whole_name() {
        for (lines, value) in [
            ("Cookie: sid=1\r\n", Some("1")),
            ("Cookie: a=b; sid=1; sid=2\r\n", Some("1")),
            ("Cookie: a=b\r\nCookie: sid=x=y\r\n", Some("x=y")),
            ("Cookie: a=b;sid=\"1\"\r\n", Some("1")),
            ("Cookie: sid=\r\n", Some("")),
            ("Cookie: xsid=1; sid2=2; SID=3; sid\r\n", None),
            ("X-Cookie: sid=1\r\n", None),
        ] {
            assert_eq!(found(lines, "sid").as_deref(), value, "{lines}");
        }
    }
}
