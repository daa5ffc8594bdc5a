//! Which transfer fetches which blocks of one body.
//!
//! A transfer claims consecutive blocks, and holds the first of them in memory until that is stored.
//! A reader takes its bytes from there or from the disk. If they are in neither place, it waits for a
//! transfer that is about to reach them, or else claims them itself.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use crate::memory::{Memory, Reservation};

/// A reader waits for a transfer that is at most so many blocks before its own.
const MAX_AWAITED_BLOCKS: u64 = 1;

/// So many transfers get their block even if other responses occupy all memory.
const GUARANTEED_TRANSFERS: u64 = 16;

/// A cache that can free memory.
pub(crate) trait Evict: Send + Sync {
    fn evict(&self, bytes: u64);
}

/// The transfers of one body.
#[derive(Debug)]
pub struct Transfers {
    memory: Arc<Memory>,
    /// Its responses make room for blocks.
    cache: Weak<dyn Evict>,
    length: u64,
    block_bytes: u64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    transfers: Vec<Transfer>,
    last_id: u64,
    waiting: Vec<Waker>,
    /// A further transfer would have to begin at the first byte, or cannot be made at all.
    is_sequential: bool,
}

#[derive(Debug)]
struct Transfer {
    id: u64,
    /// What it has yet to store. This begins with a block.
    range: Range<u64>,
    /// What has arrived of that block.
    bytes: Arc<Vec<u8>>,
    /// Each [`Follower`] has a reference.
    followers: Arc<()>,
}

/// Keeps a transfer going that another client has begun.
#[derive(Debug)]
pub struct Follower {
    /// Where the transfer ends.
    pub end: u64,
    _reference: Arc<()>,
}

/// Where the next bytes for a reader are.
#[derive(Debug)]
pub enum Location {
    /// [`Transfers::copy`] has them, unless they are stored first.
    Memory,
    /// Their block is on the disk.
    Stored,
    /// The reader must fetch them. It gets no claim if memory is short.
    Missing(Option<BlockClaim>),
}

impl Transfers {
    pub(crate) fn new(
        memory: &Arc<Memory>,
        cache: Weak<dyn Evict>,
        length: u64,
        block_bytes: u64,
    ) -> Self {
        Self { memory: Arc::clone(memory), cache, length, block_bytes, state: Mutex::default() }
    }

    /// Lets readers wait for a transfer however distant it is.
    pub fn set_sequential(&self) {
        self.state.lock().is_sequential = true;
    }

    /// Whether [`Transfers::set_sequential`] was called.
    pub fn is_sequential(&self) -> bool {
        self.state.lock().is_sequential
    }

    /// Claims the blocks of a response that has already arrived. `None` if it does not begin with a
    /// block, or if memory is short.
    pub fn claim(self: &Arc<Self>, range: Range<u64>) -> Option<BlockClaim> {
        self.add(&mut self.state.lock(), range)
    }

    /// Finds the first byte of `wanted`. `is_stored` tells whether the block with a number is on the
    /// disk.
    pub fn poll_locate(
        self: &Arc<Self>,
        cx: &Context<'_>,
        wanted: Range<u64>,
        is_stored: impl Fn(u64) -> bool,
    ) -> Poll<Location> {
        let mut state = self.state.lock();
        let block = wanted.start / self.block_bytes;
        if state.transfers.iter().any(|own| own.bytes_at(wanted.start).is_some()) {
            return Poll::Ready(Location::Memory);
        }
        if is_stored(block) {
            return Poll::Ready(Location::Stored);
        }

        if self.coming(&state, wanted.start).is_some() {
            if !state.waiting.iter().any(|waker| waker.will_wake(cx.waker())) {
                state.waiting.push(cx.waker().clone());
            }
            return Poll::Pending;
        }

        let last = wanted.end.div_ceil(self.block_bytes);
        let is_taken = |later: &u64| is_stored(*later) || state.is_at(later * self.block_bytes);
        let end = (block + 1..last).find(is_taken).unwrap_or(last) * self.block_bytes;

        let range = block * self.block_bytes..end.min(self.length);
        Poll::Ready(Location::Missing(self.add(&mut state, range)))
    }

    /// Relies on the transfer that is about to reach this position, if there is one.
    pub fn follow(&self, position: u64) -> Option<Follower> {
        let state = self.state.lock();
        let transfer = self.coming(&state, position)?;
        Some(Follower { end: transfer.range.end, _reference: Arc::clone(&transfer.followers) })
    }

    /// Copies the bytes at a position from the block of a transfer, and returns their number.
    pub fn copy(&self, position: u64, space: &mut [u8]) -> usize {
        let state = self.state.lock();
        let bytes = state.transfers.iter().find_map(|own| own.bytes_at(position));
        let bytes = bytes.unwrap_or_default();

        let length = bytes.len().min(space.len());
        space[..length].copy_from_slice(&bytes[..length]);
        length
    }

    /// Whether a transfer has this position in its present block, or is about to reach it.
    pub fn is_near(&self, position: u64) -> bool {
        self.state.lock().transfers.iter().any(|own| self.is_about_to_reach(own, position))
    }

    fn coming<'s>(&self, state: &'s State, position: u64) -> Option<&'s Transfer> {
        let mut covering = state.transfers.iter().filter(|own| own.range.contains(&position));
        covering.find(|own| state.is_sequential || self.is_about_to_reach(own, position))
    }

    fn is_about_to_reach(&self, transfer: &Transfer, position: u64) -> bool {
        let first_block = transfer.range.start / self.block_bytes;
        transfer.range.contains(&position)
            && position / self.block_bytes - first_block <= MAX_AWAITED_BLOCKS
    }

    /// Evicts responses from memory if need be, until the blocks of all transfers take half of it.
    fn reserve_block(&self, reservation: &Reservation, capacity: usize) -> bool {
        if reservation.try_resize(capacity) {
            return true;
        }

        let in_transfers = self.memory.transfers.load(Relaxed) * self.block_bytes;
        if in_transfers < self.memory.limit.load(Relaxed) / 2
            && let Some(cache) = self.cache.upgrade()
        {
            cache.evict(capacity as u64);
        }
        reservation.try_resize(capacity)
    }

    fn add(self: &Arc<Self>, state: &mut State, range: Range<u64>) -> Option<BlockClaim> {
        let reservation = Reservation::new(&self.memory, 0);
        let capacity = self.block_bytes.min(self.length) as usize;
        if !range.start.is_multiple_of(self.block_bytes) {
            return None;
        }

        if self.memory.transfers.load(Relaxed) < GUARANTEED_TRANSFERS {
            reservation.resize(capacity);
        } else if !self.reserve_block(&reservation, capacity) {
            return None;
        }
        self.memory.transfers.fetch_add(1, Relaxed);

        state.last_id += 1;
        let id = state.last_id;
        state.transfers.push(Transfer {
            id,
            range: range.clone(),
            bytes: Arc::default(),
            followers: Arc::default(),
        });
        Some(BlockClaim { transfers: Arc::clone(self), id, range, _reservation: reservation })
    }
}

impl State {
    fn is_at(&self, position: u64) -> bool {
        self.transfers.iter().any(|own| own.range.start == position && !own.range.is_empty())
    }
}

impl Transfer {
    fn bytes_at(&self, position: u64) -> Option<&[u8]> {
        let offset = position.checked_sub(self.range.start)?.try_into().ok()?;
        self.bytes.get(offset..).filter(|bytes: &&[u8]| !bytes.is_empty())
    }
}

/// The duty to fetch some blocks. If it is dropped, their readers look again.
#[derive(Debug)]
pub struct BlockClaim {
    transfers: Arc<Transfers>,
    id: u64,
    range: Range<u64>,
    _reservation: Reservation,
}

impl BlockClaim {
    /// What it has yet to store.
    pub fn range(&self) -> Range<u64> {
        self.range.clone()
    }

    /// Replaces the range by that of the response, before the first byte. Returns false if that does not
    /// begin with a block.
    pub fn set_range(&mut self, range: Range<u64>) -> bool {
        if !range.start.is_multiple_of(self.transfers.block_bytes) {
            return false;
        }

        self.range = range;
        self.change(|own| own.range = self.range());
        true
    }

    /// Adds to the present block, and returns how many bytes it has taken.
    pub fn append(&mut self, data: &[u8]) -> usize {
        let block_length = self.block_length();
        let mut taken = 0;
        self.change(|own| {
            let bytes = Arc::make_mut(&mut own.bytes);
            let room = block_length - bytes.len();
            taken = data.len().min(room);

            bytes.reserve_exact(room);
            bytes.extend_from_slice(&data[..taken]);
        });
        taken
    }

    /// The present block, if all of it has arrived.
    pub fn full_block(&self) -> Option<Arc<Vec<u8>>> {
        let state = self.transfers.state.lock();
        let own = state.transfers.iter().find(|own| own.id == self.id)?;
        (own.bytes.len() == self.block_length()).then(|| Arc::clone(&own.bytes))
    }

    /// Moves on to the next block, once the present one is stored. Returns false if another transfer
    /// is there.
    pub fn advance(&mut self) -> bool {
        self.range.start += self.block_length() as u64;
        let is_free = !self.transfers.state.lock().is_at(self.range.start);

        self.change(|own| {
            own.range = self.range();
            match Arc::get_mut(&mut own.bytes) {
                Some(bytes) => bytes.clear(),
                None => own.bytes = Arc::default(),
            }
        });
        is_free
    }

    /// Whether a [`Follower`] relies on it.
    pub fn has_followers(&self) -> bool {
        let state = self.transfers.state.lock();
        state.transfers.iter().any(|own| own.id == self.id && Arc::strong_count(&own.followers) > 1)
    }

    /// Ends the claim for all readers. Its memory stays reserved until it is dropped.
    pub fn withdraw(&mut self) {
        let mut state = self.transfers.state.lock();
        state.transfers.retain(|own| own.id != self.id);
        state.waiting.drain(..).for_each(Waker::wake);
    }

    fn block_length(&self) -> usize {
        self.transfers.block_bytes.min(self.transfers.length - self.range.start) as usize
    }

    fn change(&self, change: impl FnOnce(&mut Transfer)) {
        let mut state = self.transfers.state.lock();
        if let Some(own) = state.transfers.iter_mut().find(|own| own.id == self.id) {
            change(own);
        }
        state.waiting.drain(..).for_each(Waker::wake);
    }
}

impl Drop for BlockClaim {
    fn drop(&mut self) {
        self.withdraw();
        self.transfers.memory.transfers.fetch_sub(1, Relaxed);
    }
}
