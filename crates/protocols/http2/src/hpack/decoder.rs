//! Decompresses the fields of the peer (RFC 7541 §6).

use evenkeel_types::Reason;

use super::field_list::FieldList;
use super::huffman;
use super::table::{DEFAULT_TABLE_SIZE, DynamicTable};
use crate::frame::{ConnectionError, ErrorCode};

/// The maximum number of fields that are decompressed per head, even just to reject the request:
/// four times what a listener can allow. Each may cost its sender a single byte.
pub const MAX_FIELDS: usize = 1024;

#[derive(Debug)]
pub(crate) struct Decoder {
    table: DynamicTable,
}

impl Default for Decoder {
    fn default() -> Self {
        Self { table: DynamicTable::new(DEFAULT_TABLE_SIZE) }
    }
}

impl Decoder {
    /// Replaces the fields of `list` with those of a complete block. Beyond a
    /// [size](FieldList::size) of `most` bytes, that is a flood. After an error, nothing more can
    /// be decompressed.
    pub(crate) fn decode(
        &mut self,
        mut block: &[u8],
        list: &mut FieldList,
        max: usize,
    ) -> Result<(), ConnectionError> {
        list.bytes.clear();
        list.offsets.clear();
        while !block.is_empty() {
            self.instruction(&mut block, list).ok_or(ErrorCode::Compression)?;
            if list.offsets.len() > MAX_FIELDS || list.size() > max {
                return Err(ConnectionError::flood(Reason::HeaderFlood));
            }
        }
        Ok(())
    }

    /// Like [`Self::decode`], but a block that exceeds a limit is still decompressed, so that the
    /// table stays valid. Returns whether `list` has all of its fields. It is a flood only beyond
    /// `max_total` bytes.
    pub(crate) fn decode_or_skip(
        &mut self,
        mut block: &[u8],
        list: &mut FieldList,
        max: usize,
        max_total: usize,
    ) -> Result<bool, ErrorCode> {
        list.bytes.clear();
        list.offsets.clear();
        let mut skipped = 0;
        while !block.is_empty() {
            self.instruction(&mut block, list).ok_or(ErrorCode::Compression)?;
            if list.offsets.len() > MAX_FIELDS || list.size() > max {
                skipped += list.size();
                list.bytes.clear();
                list.offsets.clear();
            }
            if skipped > max_total {
                return Err(ErrorCode::EnhanceYourCalm);
            }
        }
        Ok(skipped == 0)
    }

    /// Takes a field, or a new size of the table, from the front of `block`.
    fn instruction(&mut self, block: &mut &[u8], list: &mut FieldList) -> Option<()> {
        let FieldList { bytes, offsets } = list;
        let first = *block.first()?;
        if first >= 0x80 {
            let (name, value) = self.table.field(decode_integer(block, 7)?)?;
            bytes.extend_from_slice(name);
            bytes.extend_from_slice(value);
            offsets.push((bytes.len() - value.len(), bytes.len()));
            return Some(());
        }
        if (0x20..0x40).contains(&first) {
            // It must precede all fields (§4.2).
            let size = decode_integer(block, 5)
                .filter(|size| *size <= DEFAULT_TABLE_SIZE && offsets.is_empty())?;
            self.table.resize(size);
            return Some(());
        }
        let is_added = first >= 0x40;
        let name_at = bytes.len();
        match decode_integer(block, if is_added { 6 } else { 4 })? {
            0 => decode_string(block, bytes)?,
            index => bytes.extend_from_slice(self.table.field(index)?.0),
        }
        let value_at = bytes.len();
        decode_string(block, bytes)?;
        offsets.push((value_at, bytes.len()));
        if is_added {
            self.table.add(&bytes[name_at..value_at], &bytes[value_at..]);
        }
        Some(())
    }
}

/// Decodes an integer that begins in the last `bits` of the first byte (§5.1). We accept at most 28
/// bits after that prefix.
#[inline]
pub fn decode_integer(block: &mut &[u8], bits: u32) -> Option<usize> {
    let mask = (1 << bits) - 1;
    let mut number = usize::from(*block.split_off_first()?) & mask;
    if number < mask {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *block.split_off_first()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Takes a string (§5.2), and appends it to `out`.
fn decode_string(block: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
    let is_huffman = *block.first()? >= 0x80;
    let length = decode_integer(block, 7)?;
    let text = block.split_off(..length)?;
    if is_huffman {
        return huffman::decode(text, out);
    }
    out.extend_from_slice(text);
    Some(())
}
