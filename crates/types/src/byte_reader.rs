//! A cursor for binary messages with big-endian integers and length-prefixed fields.

/// The unread part of a complete message.
#[derive(Debug)]
pub struct ByteReader<'b>(pub &'b [u8]);

/// The message ends inside a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Truncated;

impl<'b> ByteReader<'b> {
    /// Reads `length` bytes.
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<&'b [u8], Truncated> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(Truncated)?;
        self.0 = rest;
        Ok(taken)
    }

    /// Reads an integer of `BYTES` bytes.
    pub fn number<const BYTES: usize>(&mut self) -> Result<usize, Truncated> {
        Ok(self.take(BYTES)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    /// Reads a field that is preceded by its length, an integer of `BYTES` bytes.
    pub fn vector<const BYTES: usize>(&mut self) -> Result<&'b [u8], Truncated> {
        let length = self.number::<BYTES>()?;
        self.take(length)
    }
}
