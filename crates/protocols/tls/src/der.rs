//! Splits DER into elements, for structures that `x509-parser` does not expose.

pub(crate) const SEQUENCE: u8 = 0x30;

/// A sequence of DER elements.
pub(crate) struct DerReader<'d>(pub(crate) &'d [u8]);

impl<'d> DerReader<'d> {
    /// The next element's content, if it has this tag.
    pub(crate) fn take(&mut self, tag: u8) -> Option<&'d [u8]> {
        if self.0.first() == Some(&tag) { self.next().map(|(_, content)| content) } else { None }
    }

    /// The next element's tag and content.
    pub(crate) fn next(&mut self) -> Option<(u8, &'d [u8])> {
        let (&[tag, short], rest) = self.0.split_first_chunk()?;
        let (length, rest) = match short {
            0..=0x7f => (usize::from(short), rest),
            // A length of up to three bytes; 16 MiB are enough.
            0x81..=0x83 => {
                let (digits, rest) = rest.split_at_checked(usize::from(short & 0x7f))?;
                (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, content))
    }
}
