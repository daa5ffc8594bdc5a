//! The dynamic table of our QPACK encoder (RFC 9204 §3.2).
//!
//! The table gets the first value of each field name, until it is full. Nothing is evicted. A head
//! refers to an entry only after the client has acknowledged it, so no stream can be blocked.

use evenkeel_http2::shared::{encode_integer, encode_value};

use crate::{Code, Error};

/// The type of the stream that carries the instructions.
pub(crate) const ENCODER_STREAM: u64 = 2;

const MAX_CAPACITY: usize = 4096;
/// Every count and index then fits into the first byte of an instruction or a prefix.
const MAX_ENTRIES: usize = 32;
const ENTRY_OVERHEAD: usize = 32;
/// Secrets (RFC 9204 §7.1), and fields that rarely repeat.
const NEVER_INSERTED: [&str; 9] = [
    "age",
    "content-length",
    "content-range",
    "date",
    "etag",
    "expires",
    "last-modified",
    "location",
    "set-cookie",
];

/// The table of one connection. By default it has no capacity.
#[derive(Debug, Default)]
pub struct EncoderTable {
    /// What waits to be sent on the encoder stream, which is only needed once this is not empty.
    pub output: Vec<u8>,
    capacity: usize,
    size: usize,
    entries: Vec<Entry>,
    /// The Known Received Count (RFC 9204 §2.1.4).
    acknowledged: usize,
    /// An upper bound of the field sections that the client may still acknowledge.
    open_sections: u64,
}

#[derive(Debug)]
struct Entry {
    /// In lower case.
    name: Box<[u8]>,
    value: Box<[u8]>,
}

impl EncoderTable {
    /// The client's `SETTINGS_QPACK_MAX_TABLE_CAPACITY`.
    pub(crate) fn handle_max_capacity(&mut self, bytes: u64) {
        self.capacity = bytes.min(MAX_CAPACITY as u64) as usize;
    }

    /// An Insert Count Increment.
    pub(crate) fn handle_increment(&mut self, increment: usize) -> Result<(), Error> {
        if increment == 0 || self.acknowledged + increment > self.entries.len() {
            return Err(Code::QpackDecoderStream.into());
        }

        self.acknowledged += increment;
        Ok(())
    }

    /// A Section Acknowledgment.
    pub(crate) fn handle_section_ack(&mut self) -> Result<(), Error> {
        self.open_sections = self.open_sections.checked_sub(1).ok_or(Code::QpackDecoderStream)?;
        Ok(())
    }

    /// Records that a field section refers to the table.
    pub(crate) fn handle_section_sent(&mut self) {
        self.open_sections += 1;
    }

    /// How many entries a field section may refer to.
    pub(crate) fn acknowledged(&self) -> usize {
        self.acknowledged
    }

    /// The absolute index of this field, if a field section may refer to it.
    pub(crate) fn find(&self, name: &[u8], value: &[u8]) -> Option<usize> {
        let usable = &self.entries[..self.acknowledged];
        usable.iter().position(|entry| *entry.value == *value && entry.is_named(name))
    }

    /// Inserts a field for later heads, if there is room and its name is new.
    pub(crate) fn offer(&mut self, name: &[u8], value: &[u8]) {
        let size = self.size + name.len() + value.len() + ENTRY_OVERHEAD;
        if size > self.capacity
            || self.entries.len() == MAX_ENTRIES
            || self.entries.iter().any(|entry| entry.is_named(name))
            || NEVER_INSERTED.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(name))
        {
            return;
        }

        if self.entries.is_empty() {
            self.output.push(ENCODER_STREAM as u8);
            encode_integer(&mut self.output, 0b0010_0000, 5, self.capacity);
        }

        // Insert with Literal Name (RFC 9204 §4.3.3).
        let name = name.to_ascii_lowercase();
        encode_integer(&mut self.output, 0b0100_0000, 5, name.len());
        self.output.extend_from_slice(&name);
        encode_value(&mut self.output, value);

        self.entries.push(Entry { name: name.into(), value: value.into() });
        self.size = size;
    }
}

impl Entry {
    fn is_named(&self, name: &[u8]) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }
}
