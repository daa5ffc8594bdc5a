//! The character classes of a head.

use evenkeel_types::scan::is_token_byte;

/// RFC 9110 §5.6.2 `tchar`: method and field name characters.
pub(crate) const TOKEN: u8 = 1;
/// Allowed in a request target.
pub(crate) const TARGET: u8 = 2;
/// Not a capital letter, which HTTP/2 forbids in field names.
pub(crate) const NOT_CAPITAL: u8 = 4;
/// Allowed in a host name or an IPv4 address.
pub(crate) const HOST: u8 = 8;
/// Stands for itself between quotes: visible ASCII and the space, without `"` and `\`.
pub(crate) const QUOTABLE: u8 = 16;

/// Whether this is a token, as the names of headers, cookies and methods are (RFC 9110 §5.6.2).
pub fn is_token(text: &[u8]) -> bool {
    !text.is_empty() && all_in(text, TOKEN)
}

/// Whether every byte is in `class`. Branch-free on purpose, since the result is almost always
/// true.
#[inline]
pub(crate) fn all_in(bytes: &[u8], class: u8) -> bool {
    classes_of(bytes) & class != 0
}

/// The classes that all of these bytes are in.
#[inline]
pub(crate) fn classes_of(bytes: &[u8]) -> u8 {
    bytes.iter().fold(u8::MAX, |so_far, &b| so_far & CLASSES[b as usize])
}

/// The index of the first colon.
#[inline]
pub(crate) fn first_colon(line: &[u8]) -> Option<usize> {
    memchr::memchr(b':', line)
}

/// The text without surrounding white space (SP, HTAB).
#[inline]
pub(crate) fn trim(mut text: &[u8]) -> &[u8] {
    while let [b' ' | b'\t', rest @ ..] = text {
        text = rest;
    }
    while let [rest @ .., b' ' | b'\t'] = text {
        text = rest;
    }
    text
}

static CLASSES: [u8; 256] = classes();

const fn classes() -> [u8; 256] {
    // curl and many libraries send UTF-8 in a target as it is.
    let mut table = [TARGET; 256];
    let mut byte = 0_u8;
    while byte < 0x80 {
        let mut class = if byte.is_ascii_uppercase() { 0 } else { NOT_CAPITAL };
        let alphanumeric = byte.is_ascii_alphanumeric();
        if is_token_byte(byte) {
            class |= TOKEN;
        }
        // Browsers leave most punctuation unescaped, so we only reject what parsers are known to
        // disagree on: a fragment (CVE-2023-45539).
        if byte.is_ascii_graphic() && byte != b'#' {
            class |= TARGET;
        }
        // Narrower than reg-name of RFC 3986: without percent-encoding and sub-delims. No DNS name
        // has them, and a later parser that accepts lists would split `a,b` into two hosts.
        if alphanumeric || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            class |= HOST;
        }
        if matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\') {
            class |= QUOTABLE;
        }
        table[byte as usize] = class;
        byte += 1;
    }
    table
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_first_colon_is_that_of_a_plain_loop(
            text in prop::collection::vec(prop_oneof![Just(b':'), any::<u8>()], 0..60),
        ) {
            prop_assert_eq!(first_colon(&text), text.iter().position(|&b| b == b':'));
        }
    }

    #[test]
    fn tokens_are_those_of_rfc_9110() {
        for byte in 0..=255_u8 {
            let expected = byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
            assert_eq!(all_in(&[byte], TOKEN), expected, "{byte:#x}");
            assert_eq!(
                all_in(&[byte], TARGET),
                matches!(byte, 0x21..=0x7e | 0x80..) && byte != b'#',
                "{byte:#x}"
            );
        }
        assert!(all_in(b"", TOKEN));
    }
}
