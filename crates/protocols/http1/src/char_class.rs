//! Character classes, and the two searches that examine every byte of a head.

/// RFC 9110 §5.6.2 `tchar`: method and field name characters.
pub(crate) const TOKEN: u8 = 1;
/// Allowed in a request target.
pub(crate) const TARGET: u8 = 2;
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

/// The index of the first byte from `from` on that is not allowed in a line (a control character
/// other than HTAB, RFC 9110 §5.5), or the length of `buf`. Examines eight bytes per step.
#[inline]
pub(crate) fn first_control(buf: &[u8], from: usize) -> usize {
    let mut rest = buf.get(from..).unwrap_or_default();
    while let Some((word, tail)) = rest.split_first_chunk::<8>() {
        let mut hits = maybe_control(u64::from_le_bytes(*word));
        while hits != 0 {
            let index = (hits.trailing_zeros() / 8) as usize;
            if is_control(word[index & 7]) {
                return buf.len() - rest.len() + index;
            }
            hits &= hits - 1;
        }
        rest = tail;
    }
    let tail = rest.iter().position(|&b| is_control(b)).unwrap_or(rest.len());
    buf.len() - rest.len() + tail
}

/// The index of the first colon.
#[inline]
pub(crate) fn first_colon(line: &[u8]) -> Option<usize> {
    let mut rest = line;
    while let Some((word, tail)) = rest.split_first_chunk::<8>() {
        let hits = zero_bytes(u64::from_le_bytes(*word) ^ (ONES * b':' as u64));
        if hits != 0 {
            return Some(line.len() - rest.len() + (hits.trailing_zeros() / 8) as usize);
        }
        rest = tail;
    }
    rest.iter().position(|&b| b == b':').map(|index| line.len() - rest.len() + index)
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

const ONES: u64 = 0x0101_0101_0101_0101;
const HIGH: u64 = ONES * 0x80;

/// Sets the high bit of each byte that may be a control character. A borrow or a carry can add false
/// ones, so the caller must check the byte itself.
#[inline]
fn maybe_control(word: u64) -> u64 {
    // A byte below the space wraps in the difference, and DEL overflows in the sum.
    (word.wrapping_sub(ONES * 0x20) | word.wrapping_add(ONES)) & !word & HIGH
}

/// Sets the high bit of each zero byte; there may be false ones, but only above a real one.
#[inline]
fn zero_bytes(word: u64) -> u64 {
    word.wrapping_sub(ONES) & !word & HIGH
}

#[inline]
fn is_control(byte: u8) -> bool {
    (byte < 0x20 && byte != b'\t') || byte == 0x7f
}

static CLASSES: [u8; 256] = classes();

const fn classes() -> [u8; 256] {
    // curl and many libraries send UTF-8 in a target as it is.
    let mut table = [TARGET; 256];
    let mut byte = 0_u8;
    while byte < 0x80 {
        let mut class = 0;
        let alphanumeric = byte.is_ascii_alphanumeric();
        if alphanumeric
            || matches!(byte, b'!' | b'#'..=b'\'' | b'*' | b'+' | b'-' | b'.' | b'^'..=b'`' | b'|' | b'~')
        {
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
    use super::*;
    use proptest::prelude::*;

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

    #[test]
    fn every_byte_is_found_at_every_position() {
        for byte in 0..=255_u8 {
            for place in 0..20 {
                let mut text = [b' '; 20];
                text[0] = b'\t';
                text[place] = byte;
                let expected = if is_control(byte) { place } else { 20 };
                assert_eq!(first_control(&text, 0), expected, "{byte:#x} at {place}");
            }
        }
        assert_eq!(first_control(b"", 0), 0);
        assert_eq!(first_control(b"abc", 9), 3);
    }

    proptest! {
        #[test]
        fn searches_agree_with_plain_loops(
            text in prop::collection::vec(prop_oneof![Just(b'\t'), Just(b' '), Just(b':'), Just(0x7f), any::<u8>()], 0..60),
            from in 0_usize..60,
        ) {
            let from = from.min(text.len());
            let plain = text.iter().skip(from).position(|&b| is_control(b)).map_or(text.len(), |i| from + i);
            prop_assert_eq!(first_control(&text, from), plain);
            prop_assert_eq!(first_colon(&text), text.iter().position(|&b| b == b':'));
        }
    }
}
