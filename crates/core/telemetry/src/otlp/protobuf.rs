//! Writes protobuf. See <https://protobuf.dev/programming-guides/encoding/>.

/// A message being written. Fields with the value 0 or an empty text are left out, as protobuf 3
/// does.
#[derive(Debug, Default)]
pub(crate) struct MessageWriter {
    bytes: Vec<u8>,
}

/// Wire types.
const VARINT: u32 = 0;
const FIXED64: u32 = 1;
const LENGTH: u32 = 2;
const FIXED32: u32 = 5;

impl MessageWriter {
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Adds fields that were written apart.
    pub(crate) fn append(&mut self, fields: &Self) {
        self.bytes.extend_from_slice(&fields.bytes);
    }

    fn tag(&mut self, field: u32, kind: u32) {
        self.varint(u64::from(field << 3 | kind));
    }

    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.bytes.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.push(value as u8);
    }

    pub(crate) fn number(&mut self, field: u32, value: u64) {
        if value != 0 {
            self.always_number(field, value);
        }
    }

    /// Writes the field even if it is 0, for fields whose presence has a meaning, such as members
    /// of a `oneof`.
    pub(crate) fn always_number(&mut self, field: u32, value: u64) {
        self.tag(field, VARINT);
        self.varint(value);
    }

    pub(crate) fn fixed(&mut self, field: u32, value: u64) {
        if value != 0 {
            self.always_fixed(field, value);
        }
    }

    pub(crate) fn always_fixed(&mut self, field: u32, value: u64) {
        self.tag(field, FIXED64);
        self.bytes.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn always_fixed32(&mut self, field: u32, value: u32) {
        self.tag(field, FIXED32);
        self.bytes.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn always_double(&mut self, field: u32, value: f64) {
        self.always_fixed(field, value.to_bits());
    }

    /// A list of numbers of 64 bits.
    pub(crate) fn packed_fixed(&mut self, field: u32, values: &[u64]) {
        if !values.is_empty() {
            self.tag(field, LENGTH);
            self.varint(values.len() as u64 * 8);
            values.iter().for_each(|value| self.bytes.extend_from_slice(&value.to_le_bytes()));
        }
    }

    /// A text, or bytes.
    pub(crate) fn text(&mut self, field: u32, text: impl AsRef<[u8]>) {
        if !text.as_ref().is_empty() {
            self.always_text(field, text);
        }
    }

    pub(crate) fn always_text(&mut self, field: u32, text: impl AsRef<[u8]>) {
        let text = text.as_ref();
        self.tag(field, LENGTH);
        self.varint(text.len() as u64);
        self.bytes.extend_from_slice(text);
    }

    /// A message within this one.
    pub(crate) fn message(&mut self, field: u32, write: impl FnOnce(&mut Self)) {
        self.tag(field, LENGTH);
        let begin = self.bytes.len();
        write(self);
        // Its length comes first, but is only known now.
        let mut length = Self::default();
        length.varint((self.bytes.len() - begin) as u64);
        self.bytes.splice(begin..begin, length.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_matches_the_specification() {
        let mut message = MessageWriter::default();
        message.number(1, 150);
        message.number(4, 0);
        message.text(2, "testing");
        message.message(3, |inner| inner.number(1, 150));
        message.always_fixed(5, 1);
        let expected: &[u8] = &[
            0x08, 0x96, 0x01, 0x12, 0x07, 0x74, 0x65, 0x73, 0x74, 0x69, 0x6e, 0x67, 0x1a, 0x03,
            0x08, 0x96, 0x01, 0x29, 1, 0, 0, 0, 0, 0, 0, 0,
        ];
        assert_eq!(message.into_bytes(), expected);
    }

    #[test]
    fn long_messages_have_long_lengths() {
        let mut message = MessageWriter::default();
        message.message(1, |inner| inner.text(1, "x".repeat(300)));
        assert_eq!(message.into_bytes()[..5], [0x0a, 0xaf, 0x02, 0x0a, 0xac]);
    }
}
