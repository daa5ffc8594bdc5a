//! Counts the fields of a compressed head without decompressing them (RFC 7541 §5 and §6).

/// Reads one head, in pieces of any size. Whether it is valid is left to the codec.
#[derive(Debug, Default)]
pub(super) struct FieldCounter {
    fields: usize,
    /// How many strings of the current field have not begun.
    strings: u8,
    next: Next,
}

#[derive(Debug, Default, Clone, Copy)]
enum Next {
    /// The first byte of a field, or of one of its strings.
    #[default]
    Prefix,
    /// More of a long index.
    Index,
    /// More of a string's length: its value so far, and the factor of the next digit.
    Length(usize, usize),
    /// So many bytes of a string.
    Text(usize),
}

impl FieldCounter {
    /// Returns how many fields have begun so far. A change of the table's size counts as one.
    pub(super) fn see(&mut self, mut bytes: &[u8]) -> usize {
        while let Some(&byte) = bytes.first() {
            let (digit, goes_on) = (usize::from(byte & 0x7f), byte >= 0x80);
            let mut taken = 1;
            self.next = match self.next {
                Next::Prefix if self.strings == 0 => self.begin_field(byte),
                Next::Prefix => {
                    self.strings -= 1;
                    if digit == 0x7f { Next::Length(digit, 1) } else { Next::Text(digit) }
                }
                Next::Index if goes_on => Next::Index,
                Next::Index => Next::Prefix,
                Next::Length(length, factor) => {
                    let length = length.saturating_add(digit.saturating_mul(factor));
                    if goes_on {
                        Next::Length(length, factor.saturating_mul(128))
                    } else {
                        Next::Text(length)
                    }
                }
                Next::Text(left) => {
                    taken = left.min(bytes.len());
                    if taken == left { Next::Prefix } else { Next::Text(left - taken) }
                }
            };
            bytes = &bytes[taken..];
        }
        self.fields
    }

    fn begin_field(&mut self, byte: u8) -> Next {
        let (mask, is_literal) = match byte {
            0x80.. => (0x7f, false),
            0x40.. => (0x3f, true),
            0x20.. => (0x1f, false),
            _ => (0x0f, true),
        };
        let index = byte & mask;
        self.fields += 1;
        // The value, and before it the name unless that is in the table.
        self.strings = if is_literal { 1 + u8::from(index == 0) } else { 0 };
        if index == mask { Next::Index } else { Next::Prefix }
    }
}
