//! The Huffman code of RFC 7541 Appendix B.
//!
//! The code is canonical: if the symbols are sorted by the length of their codes, the codes are
//! consecutive numbers. So all tables follow from the lengths.

/// The code length in bits of each byte, and of the EOS symbol.
#[rustfmt::skip]
const LENGTHS: [u8; 257] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28,
    28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
    6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6,
    5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10,
    13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6,
    15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5,
    6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28,
    20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23,
    24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23,
    21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
    19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
    20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
    26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
    30,
];
const MAX_CODE_BITS: usize = 30;
/// Codes up to this length are looked up at once: those of letters, digits and most punctuation.
const FAST_LOOKUP_BITS: usize = 8;

struct Tables {
    /// By their symbols.
    codes: [u32; 257],
    /// By their codes.
    symbols: [u16; 257],
    /// For each length: its first code, how many there are, and where their symbols begin.
    lengths: [(u32, u32, usize); MAX_CODE_BITS + 1],
    /// For each value of the next bits: the symbol and its length; 0 if that is not short.
    short: [(u8, u8); 1 << FAST_LOOKUP_BITS],
}

static TABLES: Tables = tables();

/// How many bytes [`encode`] appends for this text.
pub fn encoded_len(text: &[u8]) -> usize {
    let bits: usize = text.iter().map(|byte| usize::from(LENGTHS[usize::from(*byte)])).sum();
    bits.div_ceil(8)
}

/// Appends the code of a text, padded with the first bits of EOS.
pub fn encode(text: &[u8], out: &mut Vec<u8>) {
    // The lowest `count` bits have not been appended yet.
    let mut bits = 0_u64;
    let mut count = 0_u32;
    for symbol in text.iter().copied().map(usize::from) {
        bits = bits << LENGTHS[symbol] | u64::from(TABLES.codes[symbol]);
        count += u32::from(LENGTHS[symbol]);
        if count >= 32 {
            count -= 32;
            out.extend_from_slice(&((bits >> count) as u32).to_be_bytes());
        }
    }

    let padded = (bits << (32 - count)) as u32 | u32::MAX >> count;
    out.extend_from_slice(&padded.to_be_bytes()[..count.div_ceil(8) as usize]);
}

/// Appends the decoded text. `None` if it contains EOS, or is not padded with the first bits of EOS
/// (§5.2).
pub fn decode(mut coded: &[u8], out: &mut Vec<u8>) -> Option<()> {
    // The next `count` bits are the highest ones.
    let mut bits = 0_u64;
    let mut count = 0_u32;
    loop {
        if count < 32 {
            if let Some((word, rest)) = coded.split_first_chunk() {
                bits |= u64::from(u32::from_be_bytes(*word)) << (32 - count);
                count += 32;
                coded = rest;
            } else {
                for byte in std::mem::take(&mut coded) {
                    bits |= u64::from(*byte) << (56 - count);
                    count += 8;
                }
            }
        }
        if count >= 32
            && let Some((symbols, length)) = decode_four_short_codes(bits)
        {
            out.extend_from_slice(&symbols);
            bits = bits.wrapping_shl(length);
            count = count.wrapping_sub(length);
            continue;
        }

        let (symbol, length) = TABLES.short[(bits >> (64 - FAST_LOOKUP_BITS)) as usize];
        if length > 0
            && let Some(left) = count.checked_sub(length.into())
        {
            out.push(symbol);
            bits = bits.wrapping_shl(length.into());
            count = left;
            continue;
        }
        // A long code, or the padding at the end.
        let next = ((bits | (u64::MAX >> count)) >> 32) as u32;
        let (symbol, length) = match TABLES.short[(next >> (32 - FAST_LOOKUP_BITS)) as usize] {
            (_, 0) => decode_long_code(next)?,
            (symbol, length) => (u16::from(symbol), u32::from(length)),
        };
        if length > count {
            return (count < 8 && next == u32::MAX).then_some(());
        }
        out.push(u8::try_from(symbol).ok()?);
        bits <<= length;
        count -= length;
    }
}

/// The four symbols whose codes are in the highest bits, with the length of those codes, which is at most
/// 32. `None` if one of the codes is long.
#[inline(always)]
fn decode_four_short_codes(mut bits: u64) -> Option<([u8; 4], u32)> {
    let mut symbols = [0; 4];
    let mut total = 0_u32;
    let mut length = 0;
    for symbol in &mut symbols {
        (*symbol, length) = TABLES.short[(bits >> (64 - FAST_LOOKUP_BITS)) as usize];
        bits = bits.wrapping_shl(length.into());
        total += u32::from(length);
    }

    // A long code has the length 0, so all later steps have found it again.
    (length > 0).then_some((symbols, total))
}

/// The symbol whose code is in the highest bits, with its length.
fn decode_long_code(next: u32) -> Option<(u16, u32)> {
    // Most texts end with padding, which looks like the longest code.
    let least = if next == u32::MAX { MAX_CODE_BITS } else { FAST_LOOKUP_BITS + 1 };
    (least..=MAX_CODE_BITS).find_map(|length| {
        let (first, count, at) = TABLES.lengths[length];
        let place = (next >> (32 - length)).checked_sub(first).filter(|place| *place < count)?;
        Some((TABLES.symbols[at + place as usize], length as u32))
    })
}

const fn tables() -> Tables {
    let mut tables = Tables {
        codes: [0; 257],
        symbols: [0; 257],
        lengths: [(0, 0, 0); MAX_CODE_BITS + 1],
        short: [(0, 0); 1 << FAST_LOOKUP_BITS],
    };
    let mut code = 0;
    let mut at = 0;
    let mut length = 1;
    while length <= MAX_CODE_BITS {
        code <<= 1;
        tables.lengths[length] = (code, 0, at);
        let mut symbol = 0;
        while symbol < LENGTHS.len() {
            if LENGTHS[symbol] as usize == length {
                tables.codes[symbol] = code;
                tables.symbols[at] = symbol as u16;
                tables.lengths[length].1 += 1;
                let mut rest = 0;
                while length <= FAST_LOOKUP_BITS && rest < 1 << (FAST_LOOKUP_BITS - length) {
                    tables.short[((code as usize) << (FAST_LOOKUP_BITS - length)) + rest] =
                        (symbol as u8, length as u8);
                    rest += 1;
                }
                (code, at) = (code + 1, at + 1);
            }
            symbol += 1;
        }
        length += 1;
    }
    tables
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples of each length from Appendix B.
    #[test]
    fn long_codes_are_those_of_the_standard() {
        for (symbol, code, length) in [
            (b'!', 0x3f8_u64, 10),
            (b'|', 0x7fc, 11),
            (b'#', 0xffa, 12),
            (0, 0x1ff8, 13),
            (b'^', 0x3ffc, 14),
            (b'<', 0x7ffc, 15),
            (b'\\', 0x7fff0, 19),
            (128, 0xfffe6, 20),
            (1, 0x7fffd8, 23),
            (255, 0x3ffffee, 26),
            (b'\n', 0x3ffffffc, 30),
        ] {
            let padded = ((code << (64 - length)) | (u64::MAX >> length)).to_be_bytes();
            let mut out = Vec::new();
            assert_eq!(decode(&padded[..usize::div_ceil(length, 8)], &mut out), Some(()));
            assert_eq!(out, [symbol]);
        }
    }
}
