//! Compares paths as the servers do that ignore letter case and a final slash, such as Express and
//! ASP.NET.

use percent_encoding::percent_decode;

const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;
/// Longer paths are converted to lower case on the heap.
const STACK_BYTES: usize = 256;

/// A number that all spellings of a segment have in common, whatever their case and escapes. A
/// collision can only cause a rejection.
pub(crate) fn caseless_hash(segment: &[u8]) -> u64 {
    let add = |hash: u64, value: u32| (hash ^ u64::from(value)).wrapping_mul(FNV_PRIME);
    let bytes = percent_decode(segment);
    if bytes.clone().all(|byte| byte.is_ascii()) {
        return bytes.map(|byte| byte.to_ascii_lowercase().into()).fold(FNV_OFFSET, add);
    }

    // Both conversions are needed, so that the long s and the Kelvin sign equal `s` and `k`.
    let text = bytes.decode_utf8_lossy();
    let letters = text.chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase);
    letters.map(u32::from).fold(FNV_OFFSET, add)
}

/// Whether `test` holds for the path in lower case, as it is or without its final slash.
pub(crate) fn any_lower_case(path: &str, mut test: impl FnMut(&str) -> bool) -> bool {
    let mut stack = [0; STACK_BYTES];
    let mut heap = Vec::new();
    let buffer = stack.get_mut(..path.len()).unwrap_or_else(|| {
        heap.resize(path.len(), 0);
        &mut heap
    });
    buffer.copy_from_slice(path.as_bytes());
    buffer.make_ascii_lowercase();

    let lower = str::from_utf8(buffer).unwrap_or(path);
    let trimmed = lower.trim_end_matches('/');
    test(lower) || (trimmed.len() < lower.len() && !trimmed.is_empty() && test(trimmed))
}

/// Whether a path has no capital, escape, parameter or final slash. Only a pattern that has one of
/// these itself can match another reading of such a path.
#[inline]
pub(crate) fn has_one_reading(path: &str) -> bool {
    const IS_SPECIAL: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = 0_u8;
        while byte.is_ascii() {
            table[byte as usize] = matches!(byte, b'%' | b';' | b'A'..=b'Z');
            byte += 1;
        }
        table
    };

    !matches!(path.as_bytes(), [_, .., b'/'])
        && !path.bytes().any(|byte| IS_SPECIAL[usize::from(byte)])
}
