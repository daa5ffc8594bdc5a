//! A body that one fetch writes while any number of clients read it, each at its own pace.
//!
//! ```text
//! growing ──ends──▶ complete: immutable, and read without a lock
//!    ├──exceeds its limit──▶ overflowed: a window that moves on with the slowest reader
//!    └──fails──▶ readers get what has arrived, and then the error
//! ```
//!
//! Only a body of unknown length can overflow. It is not kept then, but its readers have begun their
//! responses, and must get the rest. If one stops reading while another waits a whole window ahead, only
//! one of them can be served, and the writer may give up the slower one.
//!
//! A body *in blocks* has no bytes here. They are read from its [`StoredCopy`], or fetched by range.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use evenkeel_types::{ContentCoding, Reason};
use parking_lot::{Mutex, MutexGuard};

use crate::copy::StoredCopy;
use crate::memory::{Memory, Reservation};
use crate::status::CacheDetail;

/// The body of a stored response.
#[derive(Debug)]
pub struct Body {
    complete: OnceLock<Box<[u8]>>,
    declared_length: Option<u64>,
    progress: Mutex<Progress>,
    encoded: [OnceLock<Arc<Self>>; ContentCoding::ALL.len()],
    is_encoding: [AtomicBool; ContentCoding::ALL.len()],
    copy: OnceLock<Arc<dyn StoredCopy>>,
    is_in_blocks: bool,
    reservation: Reservation,
}

#[derive(Debug, Default)]
struct Progress {
    bytes: VecDeque<u8>,
    /// The position of the first of them, which is 0 until the body overflows.
    start: u64,
    end: Option<Result<(), Reason>>,
    readers: Vec<Option<ReaderState>>,
    writer: Option<Waker>,
}

#[derive(Debug)]
struct ReaderState {
    /// `u64::MAX` once it has been given up.
    position: u64,
    waker: Option<Waker>,
    /// False for the reader that only stores the body, for which no client must suffer.
    is_client: bool,
}

impl Body {
    fn new(declared_length: Option<u64>, progress: Progress, reservation: Reservation) -> Self {
        Self {
            complete: OnceLock::new(),
            declared_length,
            progress: Mutex::new(progress),
            encoded: Default::default(),
            is_encoding: Default::default(),
            copy: OnceLock::new(),
            is_in_blocks: false,
            reservation,
        }
    }

    pub(crate) fn in_blocks(length: u64, reservation: Reservation) -> Self {
        Self { is_in_blocks: true, ..Self::new(Some(length), Progress::default(), reservation) }
    }

    /// Whether its bytes are not in memory. A cursor then only counts as a reader, and must not be read.
    pub fn is_in_blocks(&self) -> bool {
        self.is_in_blocks
    }

    /// Whether it can be validated, and can replace an older one.
    pub fn is_settled(&self) -> bool {
        self.is_in_blocks || self.complete().is_some()
    }

    /// Its copy in the second level.
    pub fn copy(&self) -> Option<&Arc<dyn StoredCopy>> {
        self.copy.get()
    }

    /// Gives it a copy, unless it has one.
    pub fn set_copy(&self, copy: Arc<dyn StoredCopy>) {
        self.copy.get_or_init(|| copy);
    }

    pub(crate) fn discard_copy(&self) {
        if let Some(copy) = self.copy() {
            copy.discard();
        }
    }

    pub(crate) fn shares_copy(&self, other: &Self) -> bool {
        self.copy().zip(other.copy()).is_some_and(|(own, other)| Arc::ptr_eq(own, other))
    }

    /// All bytes, once they have arrived.
    pub fn complete(&self) -> Option<&[u8]> {
        self.complete.get().map(|bytes| &**bytes)
    }

    /// Its final length, if that is known.
    pub fn length(&self) -> Option<u64> {
        self.complete().map(|bytes| bytes.len() as u64).or(self.declared_length)
    }

    /// Begins to read it; `None` if it has failed, or its beginning is gone.
    pub fn cursor(self: &Arc<Self>) -> Option<BodyCursor> {
        let mut cursor = BodyCursor { body: Arc::clone(self), range: 0..u64::MAX, number: None };
        if self.complete().is_some() {
            return Some(cursor);
        }

        let mut progress = self.progress();
        if progress.start > 0 || matches!(progress.end, Some(Err(_))) {
            return None;
        }

        cursor.number = Some(progress.add_reader(true));
        Some(cursor)
    }

    /// Whether a client is reading it while it is incomplete.
    pub fn has_readers(&self) -> bool {
        self.progress().readers.iter().any(Option::is_some)
    }

    /// Its compressed form, if that has been made.
    pub fn encoded(&self, coding: ContentCoding) -> Option<&[u8]> {
        self.encoded[coding as usize].get()?.complete()
    }

    /// Returns `true` for the one caller that should make the compressed form.
    pub fn claim_encoding(&self, coding: ContentCoding) -> bool {
        self.complete().is_some() && !self.is_encoding[coding as usize].swap(true, Relaxed)
    }

    /// Keeps the compressed form.
    pub fn set_encoded(&self, coding: ContentCoding, form: Arc<Self>) {
        self.encoded[coding as usize].get_or_init(|| form);
    }

    pub(crate) fn weight(&self) -> u64 {
        let forms = self.encoded.iter().filter_map(OnceLock::get);
        let copy = self.copy().map_or(0, |copy| copy.memory_bytes() as u64);
        self.reservation.bytes() + copy + forms.map(|form| form.weight()).sum::<u64>()
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }
}

impl Progress {
    /// Returns the number of a new reader at the beginning.
    fn add_reader(&mut self, is_client: bool) -> usize {
        let number = self.readers.iter().position(Option::is_none).unwrap_or(self.readers.len());
        if number == self.readers.len() {
            self.readers.push(None);
        }

        self.readers[number] = Some(ReaderState { position: 0, waker: None, is_client });
        number
    }

    fn has_waiting_client(&self) -> bool {
        self.readers.iter().flatten().any(|reader| reader.is_client && reader.waker.is_some())
    }

    fn wake_readers(&mut self) {
        let wakers = self.readers.iter_mut().flatten().filter_map(|reader| reader.waker.take());
        wakers.for_each(Waker::wake);
    }

    fn move_reader(&mut self, number: Option<usize>, position: u64, waker: Option<Waker>) {
        if let Some(Some(reader)) = number.and_then(|number| self.readers.get_mut(number)) {
            reader.position = position;
            reader.waker = waker;
        }
        self.wake_writer();
    }

    fn remove_reader(&mut self, number: usize) {
        if let Some(reader) = self.readers.get_mut(number) {
            *reader = None;
        }
        self.wake_writer();
    }

    fn wake_writer(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }

    /// The contiguous bytes from this position on.
    fn bytes_at(&self, position: u64) -> &[u8] {
        let at = (position - self.start) as usize;
        let (first, second) = self.bytes.as_slices();
        match at.checked_sub(first.len()) {
            None => &first[at..],
            Some(at) => second.get(at..).unwrap_or_default(),
        }
    }
}

/// Writes a [`Body`]. If it is dropped before the end, the body fails.
#[derive(Debug)]
pub struct BodyWriter {
    body: Arc<Body>,
    max_bytes: usize,
    max_window_bytes: usize,
    overflow: Option<CacheDetail>,
    keeps_beginning: bool,
    /// See [`BodyWriter::keep_beginning`].
    beginning: Option<BodyCursor>,
}

impl BodyWriter {
    pub(crate) fn new(
        memory: &Arc<Memory>,
        length: Option<u64>,
        max_bytes: u64,
        max_window_bytes: u64,
    ) -> Result<Self, CacheDetail> {
        let max_bytes = max_bytes.min(max_window_bytes);
        if length.is_some_and(|length| length > max_bytes) {
            return Err(CacheDetail::TooLarge);
        }

        let capacity = length.unwrap_or(0) as usize;
        let reservation = Reservation::new(memory, 0);
        if !reservation.try_resize(capacity) {
            return Err(CacheDetail::Memory);
        }

        let progress = Progress { bytes: VecDeque::with_capacity(capacity), ..Progress::default() };
        let body = Arc::new(Body::new(length, progress, reservation));
        Ok(Self {
            body,
            max_bytes: max_bytes as usize,
            max_window_bytes: max_window_bytes as usize,
            overflow: None,
            keeps_beginning: false,
            beginning: None,
        })
    }

    /// What it writes.
    pub fn body(&self) -> &Arc<Body> {
        &self.body
    }

    /// Why the body cannot be kept, once it has overflowed.
    pub fn overflow(&self) -> Option<CacheDetail> {
        self.overflow
    }

    /// Has a further reader begin at the first byte if the body overflows.
    pub fn keep_beginning(&mut self) {
        self.keeps_beginning = true;
    }

    /// The cursor of that reader.
    pub fn take_beginning(&mut self) -> Option<BodyCursor> {
        self.beginning.take()
    }

    /// Appends all of `data` or nothing. Only an overflowed body makes it wait. `false`: nobody needs
    /// the rest.
    pub fn poll_write(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<bool> {
        let reservation = &self.body.reservation;
        let progress = &mut *self.body.progress();

        if self.overflow.is_none() {
            self.overflow =
                make_room(&mut progress.bytes, data.len(), self.max_bytes, reservation).err();

            if self.overflow.is_some() && self.keeps_beginning {
                let body = Arc::clone(&self.body);
                let number = Some(progress.add_reader(false));
                self.beginning = Some(BodyCursor { body, range: 0..u64::MAX, number });
            }
        }

        let is_awaited = self.overflow.is_some() && progress.has_waiting_client();
        let bytes = &mut progress.bytes;
        if self.overflow.is_some() {
            let positions = progress.readers.iter().flatten().map(|reader| reader.position);
            let Some(slowest) = positions.min().filter(|position| *position != u64::MAX) else {
                progress.end = Some(Err(Reason::BodyTooLarge));
                return Poll::Ready(false);
            };

            let consumed = bytes.len().min((slowest - progress.start) as usize);
            bytes.drain(..consumed);
            progress.start += consumed as u64;

            // The window grows only for a client that waits, not because the target is fast.
            let limit = if is_awaited { self.max_window_bytes } else { 0 };
            if make_room(bytes, data.len(), limit, reservation).is_err() && !bytes.is_empty() {
                // A slow disk must not set the pace of a client.
                let is_in_way = |reader: &&mut ReaderState| {
                    is_awaited && !reader.is_client && reader.position == slowest
                };
                if let Some(storing) = progress.readers.iter_mut().flatten().find(is_in_way) {
                    storing.position = u64::MAX;
                    cx.waker().wake_by_ref();
                }

                progress.writer = Some(cx.waker().clone());
                return Poll::Pending;
            }
        }

        bytes.extend(data);
        progress.wake_readers();
        Poll::Ready(true)
    }

    /// Gives up the readers that hold the window, if a client waits for more.
    pub fn abandon_slowest(&mut self) {
        let progress = &mut *self.body.progress();
        if !progress.has_waiting_client() {
            return;
        }

        let Progress { readers, start, .. } = progress;
        for reader in readers.iter_mut().flatten().filter(|reader| reader.position == *start) {
            reader.position = u64::MAX;
        }
    }

    /// Ends the body, unless it has ended.
    pub fn finish(&mut self, result: Result<(), Reason>) {
        let mut progress = self.body.progress();
        if progress.end.is_some() {
            return;
        }

        progress.end = Some(result);
        progress.wake_readers();
        if result.is_err() || self.overflow.is_some() {
            return;
        }

        // Shrinking in place might not return the spare capacity to the allocator.
        let bytes = Vec::from(std::mem::take(&mut progress.bytes));
        let bytes: Box<[u8]> =
            if bytes.len() < bytes.capacity() { bytes[..].into() } else { bytes.into() };
        self.body.reservation.resize(bytes.len());
        self.body.complete.get_or_init(|| bytes);
        progress.readers = Vec::new();
    }
}

impl Drop for BodyWriter {
    fn drop(&mut self) {
        self.finish(Err(Reason::Internal));
    }
}

/// One client's position in a [`Body`].
#[derive(Debug)]
pub struct BodyCursor {
    body: Arc<Body>,
    /// What is left to read.
    range: Range<u64>,
    /// Its place among the readers of an incomplete body.
    number: Option<usize>,
}

impl BodyCursor {
    /// Whether more of the body is to come, and no other cursor reads it.
    pub fn is_last_reader(&self) -> bool {
        let progress = self.body.progress();
        progress.end.is_none() && progress.readers.iter().flatten().count() == 1
    }

    /// Reads only this part. It must be called before the first read.
    pub fn select(&mut self, range: Range<u64>) {
        self.range = range;
    }

    /// Copies the next bytes to `space`, and returns their number; 0 at the end.
    pub fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        space: &mut [u8],
    ) -> Poll<Result<usize, Reason>> {
        let Self { body, range, number } = self;

        // It may become complete while this waits for the lock.
        if body.complete().is_none()
            && let mut progress = body.progress()
            && body.complete().is_none()
        {
            if range.start < progress.start {
                return Poll::Ready(Err(Reason::WriteTimeout));
            }

            let length = copy(progress.bytes_at(range.start), range, space);
            let polled = match progress.end {
                _ if length > 0 || range.is_empty() => Poll::Ready(Ok(length)),
                Some(end) => Poll::Ready(end.map(|()| 0)),
                None => Poll::Pending,
            };

            let waker = polled.is_pending().then(|| cx.waker().clone());
            progress.move_reader(*number, range.start, waker);
            return polled;
        }

        let rest = body.complete().and_then(|bytes| bytes.get(range.start as usize..));
        Poll::Ready(Ok(copy(rest.unwrap_or_default(), range, space)))
    }
}

impl Drop for BodyCursor {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.body.progress().remove_reader(number);
        }
    }
}

/// Lets `bytes` hold `more`, with a capacity of at most `limit`.
fn make_room(
    bytes: &mut VecDeque<u8>,
    more: usize,
    limit: usize,
    reservation: &Reservation,
) -> Result<(), CacheDetail> {
    let needed = bytes.len() + more;
    if needed <= bytes.capacity() {
        return Ok(());
    }
    if needed > limit {
        return Err(CacheDetail::TooLarge);
    }

    let capacity = needed.max(bytes.capacity() * 2).min(limit);
    if !reservation.try_resize(capacity) {
        return Err(CacheDetail::Memory);
    }
    bytes.reserve_exact(capacity - bytes.len());
    Ok(())
}

/// Copies as much as possible, and takes it from the front of `range`.
fn copy(bytes: &[u8], range: &mut Range<u64>, space: &mut [u8]) -> usize {
    let length = (range.end - range.start).min(bytes.len().min(space.len()) as u64) as usize;
    space[..length].copy_from_slice(&bytes[..length]);
    range.start += length as u64;
    length
}
