//! Compresses header fields (RFC 7541 §6).
//!
//! A field that repeats between messages takes one byte. The rest is sent as literals. Huffman
//! coding saves a quarter of those for several times the work, so only the long values of responses
//! get it.

use super::huffman;
use super::table::{
    DEFAULT_TABLE_SIZE, DynamicTable, ENTRY_OVERHEAD, STATIC_TABLE, find_static_name,
};

/// How many bytes of the peer's table we use at first, which are quick to search. We use all of it
/// once a head has large fields, such as a content security policy.
const TABLE_SIZE: usize = DEFAULT_TABLE_SIZE / 2;
const MIN_HUFFMAN_BYTES: usize = 256;
/// For how many fields of a block the index is remembered.
const REMEMBERED_FIELDS: usize = 24;
/// The index of the first `:status` in the static table, and the values there.
const FIRST_STATUS_INDEX: usize = 8;
const STATUSES: [u16; 7] = [200, 204, 206, 304, 400, 404, 500];

#[derive(Debug)]
pub(crate) struct Encoder {
    /// The latest fields of the peer's table. Names are as they were given.
    table: DynamicTable,
    /// The size of the peer's table.
    peer_table_size: usize,
    /// That size has changed, which the next block must say (§4.2).
    is_resized: bool,
    /// The size of the current block's fields that are new to the table.
    added_bytes: usize,
    /// The index that each field of the last block had, or 0. Most blocks of a connection have the same
    /// fields in the same order, so this saves the search.
    last_indexes: [u8; REMEMBERED_FIELDS],
}

impl Default for Encoder {
    fn default() -> Self {
        Self {
            table: DynamicTable::new(TABLE_SIZE),
            peer_table_size: DEFAULT_TABLE_SIZE,
            is_resized: false,
            added_bytes: 0,
            last_indexes: [0; REMEMBERED_FIELDS],
        }
    }
}

impl Encoder {
    /// The peer's table may have at most this many bytes. It never grows again.
    pub(crate) fn limit(&mut self, size: usize) {
        if size < self.peer_table_size {
            self.peer_table_size = size.min(TABLE_SIZE);
            self.table.resize(self.peer_table_size);
            self.is_resized = true;
        }
    }

    /// Appends a block: a response head if there is a status. Names may have capitals.
    pub(crate) fn encode<'f>(
        &mut self,
        status: Option<u16>,
        fields: impl Iterator<Item = (&'f [u8], &'f [u8])>,
        out: &mut Vec<u8>,
    ) {
        if std::mem::take(&mut self.is_resized) {
            encode_integer(out, 0x20, 5, self.peer_table_size);
        }
        if let Some(status) = status {
            match STATUSES.iter().position(|known| *known == status) {
                Some(place) => encode_integer(out, 0x80, 7, FIRST_STATUS_INDEX + place),
                None => {
                    let digit = |place: u16| b'0' + (status / place % 10) as u8;
                    out.extend_from_slice(&[
                        FIRST_STATUS_INDEX as u8,
                        3,
                        digit(100),
                        digit(10),
                        digit(1),
                    ]);
                }
            }
        }

        self.added_bytes = 0;
        fields.enumerate().for_each(|(place, (name, value))| {
            let guess = self.last_indexes.get(place).copied().map_or(0, usize::from);
            if self.table.has_at(guess, name, value) {
                return encode_integer(out, 0x80, 7, guess);
            }

            let index = self.field(name, value, status.is_some(), out);
            if let Some(last) = self.last_indexes.get_mut(place) {
                *last = index.and_then(|index| u8::try_from(index).ok()).unwrap_or(0);
            }
        });
    }

    /// Whether a new field of this size belongs into the table, which grows if necessary.
    fn admits(&mut self, size: usize) -> bool {
        self.added_bytes += size;
        if self.added_bytes > TABLE_SIZE / 2 {
            self.table.resize(self.peer_table_size);
        }
        size <= self.table.max_size() * 3 / 4
    }

    /// Appends a field, and returns its index if the table had it.
    fn field(
        &mut self,
        name: &[u8],
        value: &[u8],
        is_response: bool,
        out: &mut Vec<u8>,
    ) -> Option<usize> {
        let known = find_static_name(name);
        let index = known.map_or(0, |place| place + 1);
        match known.map(|place| STATIC_TABLE[place].0) {
            // Never index secrets: others who share the connection could guess them (§7.1.3).
            Some("authorization" | "proxy-authorization" | "cookie" | "set-cookie") => {
                encode_integer(out, 0x10, 4, index);
            }
            // These rarely repeat, and would evict what does.
            Some(
                ":path" | "age" | "content-length" | "content-range" | "etag" | "last-modified"
                | "location",
            ) => {
                encode_integer(out, 0, 4, index);
            }
            _ if let Some(found) = self.table.find(name, value) => {
                encode_integer(out, 0x80, 7, found);
                return Some(found);
            }
            _ if !self.admits(name.len() + value.len() + ENTRY_OVERHEAD) => {
                encode_integer(out, 0, 4, index);
            }
            _ => {
                encode_integer(out, 0x40, 6, index);
                self.table.add(name, value);
            }
        }
        if known.is_none() {
            encode_integer(out, 0, 7, name.len());
            out.extend(name.iter().map(u8::to_ascii_lowercase));
        }
        if is_response {
            encode_value(out, value);
        } else {
            encode_integer(out, 0, 7, value.len());
            out.extend_from_slice(value);
        }
        None
    }
}

/// Appends a string literal (§5.2), in the Huffman code if that is worthwhile.
#[inline]
pub fn encode_value(out: &mut Vec<u8>, value: &[u8]) {
    if value.len() >= MIN_HUFFMAN_BYTES {
        let length = huffman::encoded_len(value);
        if length < value.len() {
            encode_integer(out, 0x80, 7, length);
            return huffman::encode(value, out);
        }
    }

    encode_integer(out, 0, 7, value.len());
    out.extend_from_slice(value);
}

/// Appends an integer that begins in the last `bits` of a byte whose others are `first` (§5.1).
#[inline]
pub fn encode_integer(out: &mut Vec<u8>, first: u8, bits: u32, number: usize) {
    let mask = (1 << bits) - 1;
    out.push(first | number.min(mask) as u8);
    let Some(mut rest) = number.checked_sub(mask) else { return };
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}
