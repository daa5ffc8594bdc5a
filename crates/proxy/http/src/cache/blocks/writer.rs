//! Stores the blocks of a part, at the pace of its target.
//!
//! If the disk does not take a block, the client that has caused the fetch gets that block and the rest
//! of the part directly. Other clients then fetch for themselves.

use std::cell::RefCell;
use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use evenkeel_cache::{BlockClaim, Entry, ResponseCache, range_validator};
use evenkeel_disk::store::{BLOCK_BYTES, OpenObject};
use evenkeel_net::{budget, rt};
use evenkeel_types::Reason;

use super::part::PartStream;
use crate::cache::disk::copy::OpenCopy;

/// Where a writer leaves a part that it cannot store.
pub(crate) type UnstoredPart = Rc<RefCell<Option<Box<DirectPart>>>>;

pub(crate) struct BlockWriter {
    pub(crate) part: PartStream,
    pub(crate) claim: BlockClaim,
    pub(crate) open: OpenCopy,
    pub(crate) entry: Arc<Entry>,
    pub(crate) cache: Arc<ResponseCache>,
    pub(crate) unstored_part: UnstoredPart,
}

impl BlockWriter {
    pub(crate) fn spawn(self) {
        let running = self.part.worker().cache_fetches.add(&self.entry.body);
        drop(rt::spawn_local(async move {
            self.run().await;
            drop(running);
        }));
    }

    async fn run(mut self) {
        let unstored = self.store_blocks().await;
        self.open.copy.reveal();

        // Without a validator, the missing blocks can never be added.
        if !self.open.copy.object.is_complete() && range_validator(&self.entry.head).is_none() {
            self.cache.remove(&self.entry);
        }

        if let Some(bytes) = unstored {
            self.claim.withdraw();
            let held = Some(HeldBlock { bytes, claim: self.claim });
            self.unstored_part.replace(Some(Box::new(DirectPart { part: self.part, held })));
        }
    }

    /// Returns the block that the disk has not taken, if that is why it ends.
    async fn store_blocks(&mut self) -> Option<Arc<Vec<u8>>> {
        let copy = Arc::clone(&self.open.copy);
        loop {
            let number = self.claim.range().start / BLOCK_BYTES;
            let bytes = self.receive_block().await?;
            if !copy.object.has_block(number) && self.write(number, &bytes).await.is_none() {
                return Some(bytes);
            }

            drop(bytes);
            let is_free = self.claim.advance() && !copy.object.has_block(number + 1);
            if self.claim.range().is_empty() || !self.is_wanted(is_free) {
                return None;
            }
        }
    }

    /// A fetch that nobody reads would take the line from those that have clients. `is_free`: the next
    /// block is neither stored nor being fetched.
    fn is_wanted(&self, is_free: bool) -> bool {
        // Such a body could not be continued later.
        if self.open.copy.transfers.is_sequential() {
            return true;
        }

        let has_own_client = Rc::strong_count(&self.unstored_part) > 1;
        is_free && (has_own_client || self.claim.has_followers())
    }

    /// `None` if the part ends or fails first.
    async fn receive_block(&mut self) -> Option<Arc<Vec<u8>>> {
        loop {
            let taken = poll_fn(|cx| self.part.poll_take(cx, |data| self.claim.append(data))).await;
            taken.ok().filter(|length| *length > 0)?;

            if let Some(bytes) = self.claim.full_block() {
                return Some(bytes);
            }
            budget::proceed().await;
        }
    }

    async fn write(&self, number: u64, bytes: &Arc<Vec<u8>>) -> Option<()> {
        let bytes = Arc::clone(bytes);
        let is_only_source = range_validator(&self.entry.head).is_none();
        let write = move |file: &OpenObject| match file.write_block(number, &bytes) {
            // After an upgrade, the other clients of this fetch could get the rest nowhere else.
            Err(_) if is_only_source && file.object().store().is_closed() => {
                file.write_unlisted_block(number, &bytes)
            }
            result => result,
        };
        self.open.write(write).await
    }
}

/// A part that goes straight to one client, at the pace of that client.
pub(crate) struct DirectPart {
    part: PartStream,
    /// The bytes just before the rest of the part.
    held: Option<HeldBlock>,
}

struct HeldBlock {
    bytes: Arc<Vec<u8>>,
    claim: BlockClaim,
}

impl DirectPart {
    pub(crate) fn new(part: PartStream) -> Box<Self> {
        Box::new(Self { part, held: None })
    }

    /// The bytes that it can still deliver.
    pub(crate) fn range(&self) -> Range<u64> {
        let left = self.part.left();
        self.held.as_ref().map_or(left.start, |held| held.claim.range().start)..left.end
    }

    /// Reads from a position within its range, and drops what comes before that.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        position: u64,
        space: &mut [u8],
    ) -> Poll<Result<usize, Reason>> {
        let mut copy = |data: &[u8]| {
            let length = data.len().min(space.len());
            space[..length].copy_from_slice(&data[..length]);
            length
        };

        if let Some(held) = self.held.as_ref().filter(|_| position < self.part.left().start) {
            let offset = position - held.claim.range().start;
            return Poll::Ready(Ok(copy(&held.bytes[offset as usize..])));
        }
        self.held = None;

        while let skipped @ 1.. = position - self.part.left().start {
            ready!(budget::poll_proceed(cx));
            ready!(self.part.poll_take(cx, |data| skipped.min(data.len() as u64) as usize))?;
        }
        self.part.poll_take(cx, copy)
    }
}
