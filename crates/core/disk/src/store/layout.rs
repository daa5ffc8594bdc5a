//! The file of an object. Numbers have 64 bits, with the lowest byte first.
//!
//! ```text
//! "EKOBJ001", length of the content, room for metadata, length of the metadata, checksum
//! metadata, and the rest of its room
//! for each block: its offset in the file (0 if it is missing), its checksum
//! blocks, in the order of their arrival
//! ```
//!
//! A file has no holes, so its length is what it occupies. Each checksum (XXH3) also covers the name
//! of the object and the number of the block, so bytes from another file or place never pass.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::name::ObjectName;

/// The size of each block of an object but the last.
pub const BLOCK_BYTES: u64 = 1 << 20;

/// The table of an object of this length takes 4 MiB.
pub(super) const MAX_LENGTH: u64 = 256 << 30;
pub(super) const PREFIX_BYTES: usize = 40;

const MAGIC: u64 = u64::from_le_bytes(*b"EKOBJ001");
const MAX_METADATA_BYTES: u64 = 1 << 20;
/// Metadata can grow by this much when it is replaced.
const SPARE_METADATA_BYTES: u64 = 256;
const SLOT_BYTES: u64 = 16;

#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    pub(super) name: ObjectName,
    pub(super) length: u64,
    metadata_room: u64,
}

/// Where a block is.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Slot {
    pub(super) offset: u64,
    pub(super) checksum: u64,
}

impl Layout {
    /// `None` if the content or the metadata is too long.
    pub(super) fn new(name: ObjectName, length: u64, metadata: &[u8]) -> Option<Self> {
        let metadata_room = metadata.len() as u64 + SPARE_METADATA_BYTES;
        Self { name, length, metadata_room }.within_limits()
    }

    /// The result is not to be trusted before [`Layout::decode_metadata`] has succeeded.
    pub(super) fn decode(name: ObjectName, prefix: &[u8; PREFIX_BYTES]) -> Option<Self> {
        let layout = Self { name, length: number(prefix, 1)?, metadata_room: number(prefix, 2)? };
        layout.within_limits().filter(|_| number(prefix, 0) == Some(MAGIC))
    }

    /// The beginning of the file; `None` if the metadata does not fit.
    pub(super) fn encode_metadata(&self, metadata: &[u8]) -> Option<Vec<u8>> {
        let length = metadata.len() as u64;
        let checksum = self.metadata_checksum(metadata);
        let prefix = [MAGIC, self.length, self.metadata_room, length, checksum];

        let bytes = [prefix.map(u64::to_le_bytes).as_flattened(), metadata].concat();
        (length <= self.metadata_room).then_some(bytes)
    }

    pub(super) fn decode_metadata<'h>(&self, header: &'h [u8]) -> Option<&'h [u8]> {
        let length = number(header, 3)?.min(self.metadata_room) as usize;
        let metadata = header.get(PREFIX_BYTES..)?.get(..length)?;
        (number(header, 4)? == self.metadata_checksum(metadata)).then_some(metadata)
    }

    pub(super) fn decode_slots(&self, header: &[u8]) -> Option<Vec<Slot>> {
        let table = header.get(self.slot_offset(0) as usize..)?;
        let slot = |block: usize| {
            Some(Slot {
                offset: number(table, 2 * block)?,
                checksum: number(table, 2 * block + 1)?,
            })
        };
        (0..self.blocks() as usize).map(slot).collect()
    }

    /// Everything before the first block.
    pub(super) fn header_bytes(&self) -> u64 {
        self.slot_offset(self.blocks())
    }

    pub(super) fn slot_offset(&self, block: u64) -> u64 {
        PREFIX_BYTES as u64 + self.metadata_room + block * SLOT_BYTES
    }

    /// Empty content has one empty block.
    pub(super) fn blocks(&self) -> u64 {
        self.length.div_ceil(BLOCK_BYTES).max(1)
    }

    pub(super) fn block_bytes(&self, block: u64) -> u64 {
        self.length.saturating_sub(block * BLOCK_BYTES).min(BLOCK_BYTES)
    }

    pub(super) fn checksum(&self, block: u64, bytes: &[u8]) -> u64 {
        let ObjectName { group, variant, serial } = self.name;
        let place = [group, variant, serial, self.length, block].map(u64::to_le_bytes);
        xxh3_64_with_seed(bytes, xxh3_64_with_seed(place.as_flattened(), self.metadata_room))
    }

    fn metadata_checksum(&self, metadata: &[u8]) -> u64 {
        self.checksum(u64::MAX, metadata)
    }

    fn within_limits(self) -> Option<Self> {
        (self.length <= MAX_LENGTH && self.metadata_room <= MAX_METADATA_BYTES).then_some(self)
    }
}

impl Slot {
    pub(super) fn is_present(self) -> bool {
        self.offset != 0
    }

    pub(super) fn encode(self) -> Vec<u8> {
        [self.offset.to_le_bytes(), self.checksum.to_le_bytes()].concat()
    }
}

fn number(bytes: &[u8], position: usize) -> Option<u64> {
    bytes.as_chunks().0.get(position).copied().map(u64::from_le_bytes)
}
