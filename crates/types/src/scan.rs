//! Searches and comparisons for the names and values of header fields, 16 bytes per step.

use wide::{CmpEq, CmpGt, i8x16};

/// The bit that makes an ASCII letter lower case. Digits have it already.
const LOWER_CASE_BIT: u8 = 0x20;

/// Whether a byte may be part of a token, such as the name of a field (RFC 9110 §5.6.2).
pub const fn is_token_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric()
        || matches!(byte, b'!' | b'#'..=b'\'' | b'*' | b'+' | b'-' | b'.' | b'^'..=b'`' | b'|' | b'~')
}

/// The index of the first byte from `from` on that is not allowed in a line (a control character
/// other than HTAB, RFC 9110 §5.5), or the length of `buf`.
#[inline(always)]
pub fn first_control(buf: &[u8], from: usize) -> usize {
    first_match(buf, from, controls, is_control)
}

/// The index of the first byte from `from` on that is not a letter or a hyphen, or the length of
/// `buf`. Few field names have other bytes, so one pass validates a name and finds its colon.
#[inline(always)]
pub fn end_of_letters(buf: &[u8], from: usize) -> usize {
    let others = |block| !(letters(block) | equal(block, b'-'));
    first_match(buf, from, others, |byte| !byte.is_ascii_alphabetic() && byte != b'-')
}

/// The index of the first hyphen or colon from `from` on, or the length of `buf`. In a field's name, that
/// is the end of a word.
#[inline(always)]
pub fn end_of_word(buf: &[u8], from: usize) -> usize {
    let ends = |block| equal(block, b'-') | equal(block, b':');
    first_match(buf, from, ends, |byte| matches!(byte, b'-' | b':'))
}

/// Whether [`first_control`] would find a byte. This is faster, above all for a short text.
#[inline]
pub fn has_control(text: &[u8]) -> bool {
    let add = |found: i8x16, block: i8x16| found | controls(block);
    leading_blocks(text).fold(controls(last_block(text)), add).any()
}

/// Like [`eq_ignore_ascii_case`](slice::eq_ignore_ascii_case), which is slow for texts as short as names.
pub fn eq_ignore_case(one: &[u8], other: &[u8]) -> bool {
    is_equal_after(one, other, |block| block | (letters(block) & splat(LOWER_CASE_BIT)))
}

/// Like [`eq_ignore_case`], but all bytes other than letters and digits count as equal.
pub fn eq_ignore_case_and_punctuation(one: &[u8], other: &[u8]) -> bool {
    let alphanumerics = |block: i8x16| letters(block) | in_range(block, b'0', b'9');
    is_equal_after(one, other, |block| (block | splat(LOWER_CASE_BIT)) & alphanumerics(block))
}

#[inline(always)]
fn is_equal_after(one: &[u8], other: &[u8], normalize: impl Fn(i8x16) -> i8x16) -> bool {
    let is_equal = |(one, other): (i8x16, i8x16)| normalize(one).cmp_eq(normalize(other)).all();
    one.len() == other.len()
        && is_equal((last_block(one), last_block(other)))
        && leading_blocks(one).zip(leading_blocks(other)).all(is_equal)
}

/// The whole blocks of a text that [`last_block`] does not cover completely.
#[inline(always)]
fn leading_blocks(text: &[u8]) -> impl Iterator<Item = i8x16> {
    text[..text.len().saturating_sub(1)].as_chunks().0.iter().map(load)
}

/// The last 16 bytes. A shorter text fills the block with overlapping copies of its beginning and its
/// end, and an empty one with spaces.
#[inline(always)]
fn last_block(text: &[u8]) -> i8x16 {
    if let Some(last) = text.last_chunk() {
        return load(last);
    }

    let halves: [u64; 2] =
        if let (Some(first), Some(last)) = (text.first_chunk(), text.last_chunk()) {
            [u64::from_ne_bytes(*first), u64::from_ne_bytes(*last)]
        } else {
            let quarters: [[u8; 4]; 2] = match (text.first_chunk(), text.last_chunk(), text) {
                (Some(first), Some(last), _) => [*first, *last],
                (_, _, &[first, .., last]) => [[first, text[1], last, last]; 2],
                (_, _, &[only]) => [[only; 4]; 2],
                _ => [[b' '; 4]; 2],
            };
            let [low, high] = quarters.map(u32::from_ne_bytes).map(u64::from);
            [low | high << 32; 2]
        };
    let [low, high] = halves.map(u128::from);
    load(&(low | high << 64).to_ne_bytes())
}

/// `select` and `is_match` are the same condition, for a block and for one byte.
#[inline(always)]
fn first_match(
    buf: &[u8],
    from: usize,
    select: impl Fn(i8x16) -> i8x16,
    is_match: impl Fn(u8) -> bool,
) -> usize {
    let Some(mut rest) = buf.get(from..) else { return buf.len() };
    let hits = |block: &[u8; 16]| select(load(block)).move_mask();
    let offset = loop {
        match (rest.split_first_chunk(), buf.last_chunk()) {
            (Some((block, tail)), _) => match hits(block) {
                0 => rest = tail,
                hits => break hits.trailing_zeros() as usize,
            },
            // The last block overlaps earlier bytes, which the shift drops. Bit 16 is the end.
            (None, Some(last)) => {
                break ((hits(last) | 1 << 16) >> (16 - rest.len())).trailing_zeros() as usize;
            }
            (None, None) => {
                break rest.iter().position(|&byte| is_match(byte)).unwrap_or(rest.len());
            }
        }
    };
    buf.len().wrapping_sub(rest.len()).wrapping_add(offset)
}

#[inline(always)]
fn in_range(block: i8x16, first: u8, last: u8) -> i8x16 {
    // SSE2 compares only signed bytes, so move the range to the lowest of them.
    let offset = block + splat(0x80_u8.wrapping_sub(first));
    splat(0x81 + (last - first)).cmp_gt(offset)
}

#[inline(always)]
fn equal(block: i8x16, byte: u8) -> i8x16 {
    block.cmp_eq(splat(byte))
}

#[inline(always)]
fn splat(byte: u8) -> i8x16 {
    i8x16::splat(byte.cast_signed())
}

#[inline]
fn is_control(byte: u8) -> bool {
    (byte < 0x20 && byte != b'\t') || byte == 0x7f
}

#[inline(always)]
fn controls(block: i8x16) -> i8x16 {
    (in_range(block, 0, 0x1f) & !equal(block, b'\t')) | equal(block, 0x7f)
}

#[inline(always)]
fn letters(block: i8x16) -> i8x16 {
    in_range(block | splat(LOWER_CASE_BIT), b'a', b'z')
}

#[inline(always)]
fn load(block: &[u8; 16]) -> i8x16 {
    i8x16::new(block.map(u8::cast_signed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn every_byte_is_found_at_every_position() {
        for byte in 0..=255_u8 {
            for place in 0..20 {
                let mut text = [b' '; 20];
                text[0] = b'\t';
                text[place] = byte;
                let expected = if is_control(byte) { place } else { 20 };
                assert_eq!(first_control(&text, 0), expected, "{byte:#x} at {place}");
                let mut name = [b'a'; 20];
                name[place] = byte;
                let expected = if byte.is_ascii_alphabetic() || byte == b'-' { 20 } else { place };
                assert_eq!(end_of_letters(&name, 0), expected, "{byte:#x} at {place}");
                let expected = if matches!(byte, b'-' | b':') { place } else { 20 };
                assert_eq!(end_of_word(&name, 0), expected, "{byte:#x} at {place}");
            }
        }
        assert_eq!(first_control(b"", 0), 0);
        assert_eq!(first_control(b"abc", 9), 3);
    }

    #[test]
    fn every_position_of_every_length_counts() {
        assert!(!has_control(b"") && eq_ignore_case(b"", b"") && !eq_ignore_case(b"a", b"aa"));
        for length in 1..=50 {
            let plain = vec![b'a'; length];
            for (place, byte) in
                (0..length).flat_map(|place| (0..=255).map(move |byte| (place, byte)))
            {
                let mut text = plain.clone();
                text[place] = byte;
                assert_eq!(has_control(&text), is_control(byte), "{text:?}");
                assert_eq!(eq_ignore_case(&text, &plain), matches!(byte, b'a' | b'A'), "{text:?}");
            }
        }
    }

    #[test]
    fn every_pair_of_bytes_is_compared_as_documented() {
        for (one, other) in (0..=255_u8).flat_map(|one| (0..=255_u8).map(move |other| (one, other)))
        {
            let is_same = one.eq_ignore_ascii_case(&other);
            let is_punctuation = !one.is_ascii_alphanumeric() && !other.is_ascii_alphanumeric();
            assert_eq!(eq_ignore_case(&[one], &[other]), is_same, "{one} {other}");
            assert_eq!(eq_ignore_case_and_punctuation(&[one], &[other]), is_same || is_punctuation);
        }
    }

    proptest! {
        #[test]
        fn the_search_agrees_with_a_plain_loop(
            text in prop::collection::vec(prop_oneof![Just(b'\t'), Just(b' '), Just(b':'), Just(0x7f), any::<u8>()], 0..60),
            from in 0_usize..60,
        ) {
            let from = from.min(text.len());
            let plain = text.iter().skip(from).position(|&b| is_control(b)).map_or(text.len(), |i| from + i);
            prop_assert_eq!(first_control(&text, from), plain);
        }
    }
}
