//! The flows themselves, in blocks of memory that never move.

use crate::flows::FlowKey;
use crate::mappings::MappingId;
use crate::order::{Linked, Links};

/// One flow. With a payload of 64 bytes, it takes 176.
#[derive(Debug)]
pub(super) struct Record<T> {
    pub(super) key: FlowKey,
    pub(super) links: Links,
    pub(super) mapping: MappingId,
    /// How many more answers belong to the questions so far.
    pub(super) due: u32,
    pub(super) questions: u32,
    pub(super) began_ns: u64,
    /// When it was last used, in either direction.
    pub(super) seen_ns: u64,
    /// The first question since the last answer; 0: none.
    pub(super) asked_ns: u64,
    pub(super) bytes_in: u64,
    pub(super) bytes_out: u64,
    pub(super) last_len: u16,
    pub(super) is_proven: bool,
    pub(super) payload: T,
}

/// Records per block.
const BLOCK: usize = 1024;

/// All records, without gaps.
#[derive(Debug)]
pub(super) struct Records<T> {
    blocks: Vec<Vec<Record<T>>>,
    len: usize,
}

impl<T> Linked for Records<T> {
    fn links(&mut self, record: u32) -> &mut Links {
        &mut self.at_mut(record).links
    }
}

impl<T> Records<T> {
    pub(super) fn new() -> Self {
        Self { blocks: Vec::new(), len: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn at(&self, record: u32) -> &Record<T> {
        &self.blocks[record as usize / BLOCK][record as usize % BLOCK]
    }

    pub(super) fn at_mut(&mut self, record: u32) -> &mut Record<T> {
        &mut self.blocks[record as usize / BLOCK][record as usize % BLOCK]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Record<T>> {
        self.blocks.iter().flatten()
    }

    pub(super) fn push(&mut self, record: Record<T>) -> u32 {
        if self.len == self.blocks.len() * BLOCK {
            self.blocks.push(Vec::with_capacity(BLOCK));
        }
        self.blocks[self.len / BLOCK].push(record);
        self.len += 1;
        self.len as u32 - 1
    }

    /// Removes a record. The last one takes its number, and is returned with its old one, unless it was the
    /// last itself.
    pub(super) fn swap_remove(&mut self, record: u32) -> (Record<T>, Option<u32>) {
        let last = self.len as u32 - 1;
        let block = &mut self.blocks[last as usize / BLOCK];
        let taken = block.swap_remove(last as usize % BLOCK);
        // One block stays in reserve, so that a flow that comes and goes does not allocate each time.
        if block.is_empty() && self.blocks.len() > last as usize / BLOCK + 2 {
            self.blocks.pop();
        }
        self.len -= 1;
        if record == last {
            return (taken, None);
        }
        (std::mem::replace(self.at_mut(record), taken), Some(last))
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.blocks.iter().map(Vec::capacity).sum::<usize>() * size_of::<Record<T>>()
    }
}
