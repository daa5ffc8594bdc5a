//! Gets a range of a body for one client: from the disk, from a writer's block, or from a target.

use std::cell::RefCell;
use std::fmt;
use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use evenkeel_cache::{BlockClaim, Entry, Follower, Location, ResponseCache};
use evenkeel_disk::store::{BLOCK_BYTES, StoreError};
use evenkeel_disk::{FileReader, SendFile};
use evenkeel_http1::Head;
use evenkeel_net::Stream;
use evenkeel_net::rt::{self, Deadline};
use evenkeel_types::Reason;

use super::part::{FetchedPart, LocalFuture, PartStream};
use super::writer::{BlockWriter, DirectPart, UnstoredPart};
use crate::body::endpoints::FrameSource;
use crate::body::filter::Frame;
use crate::cache::disk::copy::OpenCopy;
use crate::cache::disk::job::{DISK_TIMEOUT, run_on_disk};

/// Requests a range of the same version of the body.
pub(crate) type FetchRange = Box<dyn Fn(Range<u64>) -> LocalFuture<Result<FetchedPart, Reason>>>;

/// What a client has of a body before it reads.
#[derive(Default)]
pub(crate) struct BlockAccess {
    /// `None` if the body is not on the disk.
    pub(crate) open: Option<OpenCopy>,
    pub(crate) unstored_part: UnstoredPart,
}

/// The body of one response to a client.
pub(crate) struct BlockReader(RefCell<Reader>);

struct Reader {
    entry: Arc<Entry>,
    cache: Arc<ResponseCache>,
    access: BlockAccess,
    /// `None` without a strong validator.
    fetch: Option<FetchRange>,
    left: Range<u64>,
    source: Source,
    /// The client has the head, so nothing else can be sent instead.
    is_committed: bool,
    /// The block with which its last claim has begun.
    last_claimed: Option<u64>,
    /// The transfers of other clients that it relies on.
    followed: Vec<Follower>,
    /// Set while a read of the file is pending.
    disk_deadline: Option<Deadline>,
}

/// Where the next bytes come from.
enum Source {
    /// This is decided for each read. It stays so while the bytes are in a writer's block.
    Undecided,
    Preparing(LocalFuture<Result<Source, Reason>>),
    /// The disk has failed, and is not asked again.
    Unreadable,
    /// `end` is a position in the body.
    File {
        reader: FileReader,
        end: u64,
    },
    Direct(Box<DirectPart>),
}

impl BlockReader {
    pub(crate) fn new(
        entry: Arc<Entry>,
        cache: Arc<ResponseCache>,
        access: BlockAccess,
        fetch: Option<FetchRange>,
        range: Range<u64>,
    ) -> Self {
        Self(RefCell::new(Reader {
            entry,
            cache,
            access,
            fetch,
            left: range,
            source: Source::Undecided,
            is_committed: false,
            last_claimed: None,
            followed: Vec::new(),
            disk_deadline: None,
        }))
    }

    /// Waits until the first bytes are checked, and the first missing ones are on their way, so that a
    /// failure can still be replaced by another response.
    pub(crate) async fn prepare(&self) -> Result<(), Reason> {
        if self.0.borrow().is_far_ahead() {
            return Err(Reason::CacheFailed);
        }

        self.0.borrow_mut().follow_to_first_gap();
        poll_fn(|cx| self.0.borrow_mut().poll_source(cx)).await?;

        let fetching = self.0.borrow_mut().fetch_first_gap()?;
        if let Some(Source::Preparing(fetching)) = fetching {
            fetching.await?;
        }
        Ok(())
    }
}

impl FrameSource for BlockReader {
    fn poll_frame<'f>(
        &self,
        cx: &mut Context<'_>,
        space: &'f mut [u8],
        _: &'f mut Head,
    ) -> Poll<Result<Frame<'f>, Reason>> {
        let length = ready!(self.0.borrow_mut().poll_read(cx, space))?;
        Poll::Ready(Ok(if length == 0 { Frame::End } else { Frame::Data(&space[..length]) }))
    }

    fn send_to(&self, cx: &mut Context<'_>, to: &Stream, max_bytes: u64) -> SendFile {
        self.0.borrow_mut().send_to(cx, to, max_bytes)
    }
}

impl Reader {
    fn poll_read(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<Result<usize, Reason>> {
        self.is_committed = true;
        let wanted = (self.left.end - self.left.start).min(space.len() as u64) as usize;
        let space = &mut space[..wanted];

        while !self.left.is_empty() {
            ready!(self.poll_source(cx))?;
            let position = self.left.start;
            let length = match (&mut self.source, &self.access.open) {
                (Source::File { .. }, _) => ready!(self.poll_file(cx, space)),
                (Source::Direct(part), _) => ready!(part.poll_read(cx, position, space))?,
                (_, Some(open)) => open.copy.transfers.copy(position, space),
                (_, None) => 0,
            };

            if length > 0 {
                self.advance(length);
                return Poll::Ready(Ok(length));
            }
        }
        Poll::Ready(Ok(0))
    }

    fn send_to(&mut self, cx: &mut Context<'_>, to: &Stream, max_bytes: u64) -> SendFile {
        let Source::File { reader, .. } = &mut self.source else { return SendFile::Unavailable };

        let sent = reader.send_to(cx, to, max_bytes);
        match sent {
            SendFile::Sent(length) => self.advance(length),
            SendFile::WaitsForSocket => self.disk_deadline = None,
            SendFile::WaitsForDisk if self.poll_disk_timeout(cx).is_ready() => {
                return SendFile::Unavailable;
            }
            SendFile::WaitsForDisk | SendFile::Unavailable => {}
        }
        sent
    }

    fn advance(&mut self, length: usize) {
        self.left.start += length as u64;
        self.disk_deadline = None;

        let end = match &self.source {
            Source::File { end, .. } => *end,
            Source::Direct(part) => part.range().end,
            _ => return,
        };
        if self.left.start >= end {
            self.source = Source::Undecided;
        }
    }

    /// Returns 0 if the disk has failed.
    fn poll_file(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<usize> {
        let Source::File { reader, .. } = &mut self.source else { return Poll::Ready(0) };

        match reader.poll_read(cx, space) {
            Poll::Ready(Ok(length)) => Poll::Ready(length),
            Poll::Ready(Err(error)) => {
                self.cache.remove(&self.entry);
                self.leave_disk(StoreError::Read(error));
                Poll::Ready(0)
            }
            Poll::Pending => self.poll_disk_timeout(cx).map(|()| 0),
        }
    }

    /// A reader that has no other source waits for the disk until its client's timeout.
    fn poll_disk_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.fetch.is_none() {
            return Poll::Pending;
        }

        let deadline = self.disk_deadline.get_or_insert_with(|| Deadline::after(DISK_TIMEOUT));
        ready!(deadline.poll_expired(cx));
        self.leave_disk(StoreError::Slow);
        Poll::Ready(())
    }

    fn leave_disk(&mut self, error: StoreError) {
        self.source = Source::Unreadable;
        if let Some(open) = &self.access.open {
            open.store().report(error);
        }
    }

    /// Ready when the next byte is in a file, a direct part or a writer's block.
    fn poll_source(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Reason>> {
        while !self.left.is_empty() {
            self.source = match &mut self.source {
                Source::File { .. } | Source::Direct(_) => break,
                Source::Preparing(future) => {
                    let prepared = ready!(future.as_mut().poll(cx));
                    self.source = Source::Unreadable;
                    prepared?
                }
                Source::Unreadable => {
                    self.access.open = None;
                    Source::Undecided
                }
                Source::Undecided => match ready!(self.poll_choice(cx))? {
                    Some(source) => source,
                    None => break,
                },
            };
        }
        Poll::Ready(Ok(()))
    }

    /// `None` stands for a writer's block.
    fn poll_choice(&mut self, cx: &Context<'_>) -> Poll<Result<Option<Source>, Reason>> {
        let position = self.left.start;
        let handed =
            self.access.unstored_part.borrow_mut().take_if(|own| own.range().start <= position);
        if let Some(part) = handed.filter(|part| part.range().contains(&position)) {
            return Poll::Ready(Ok(Some(Source::Direct(part))));
        }

        let Some(open) = self.access.open.clone() else {
            return Poll::Ready(self.fetch_directly().map(Some));
        };

        let is_stored = |block| open.copy.object.has_block(block);
        let location = ready!(open.copy.transfers.poll_locate(cx, self.left.clone(), is_stored));

        // A claim that has not produced its block is not repeated.
        let block = Some(position / BLOCK_BYTES);
        let may_claim = || self.last_claimed != block && open.store().is_writable();
        Poll::Ready(match location {
            Location::Memory => Ok(None),
            Location::Stored => Ok(Some(self.check_blocks(open))),
            Location::Missing(Some(claim)) if may_claim() => {
                self.last_claimed = block;
                self.fetch_blocks(open, claim).map(Some)
            }
            Location::Missing(_) => self.fetch_directly().map(Some),
        })
    }

    /// Whether it cannot fetch its first block, and would have to wait for many others before it.
    fn is_far_ahead(&self) -> bool {
        let (None, Some(open)) = (&self.fetch, &self.access.open) else { return false };
        let position = self.left.start;

        // A transfer stores a block before it moves on, so the disk is asked last.
        !self.left.is_empty()
            && !open.copy.transfers.is_near(position)
            && !open.copy.object.has_block(position / BLOCK_BYTES)
    }

    /// Returns the first block that is neither stored nor about to arrive, and follows the transfers of
    /// those before it.
    fn follow_to_first_gap(&mut self) -> Option<u64> {
        let copy = &self.access.open.as_ref()?.copy;
        if copy.object.is_complete() {
            return None;
        }

        let mut followed = Vec::new();
        let mut blocks = self.left.start / BLOCK_BYTES..self.left.end.div_ceil(BLOCK_BYTES);
        let gap = loop {
            let Some(missing) = blocks.find(|block| !copy.object.has_block(*block)) else {
                break None;
            };
            match copy.transfers.follow(missing * BLOCK_BYTES) {
                Some(follower) => {
                    blocks.start = follower.end.div_ceil(BLOCK_BYTES);
                    followed.push(follower);
                }
                // Its transfer may just have stored it.
                None if copy.object.has_block(missing) => {}
                None => break Some(missing),
            }
        };

        self.followed = followed;
        gap
    }

    /// Fetches the first missing blocks, unless the client has a fetch already.
    fn fetch_first_gap(&mut self) -> Result<Option<Source>, Reason> {
        if self.last_claimed.is_some() || matches!(self.source, Source::Direct(_)) {
            return Ok(None);
        }
        let (Some(missing), Some(open)) = (self.follow_to_first_gap(), &self.access.open) else {
            return Ok(None);
        };
        if self.fetch.is_some() && !open.store().is_writable() {
            return Ok(None);
        }

        let is_stored = |block| open.copy.object.has_block(block);
        let wanted = missing * BLOCK_BYTES..self.left.end;
        let cx = Context::from_waker(Waker::noop());
        match open.copy.transfers.poll_locate(&cx, wanted, is_stored) {
            Poll::Ready(Location::Missing(Some(claim))) => {
                self.fetch_blocks(open.clone(), claim).map(Some)
            }
            _ => Ok(None),
        }
    }

    fn check_blocks(&self, open: OpenCopy) -> Source {
        let wanted = self.left.clone();
        let must_wait = self.is_committed && self.fetch.is_none();

        Source::Preparing(Box::pin(async move {
            let store = Arc::clone(open.store());
            let position = wanted.start;
            let locate = move || open.file.locate(wanted.clone());

            let mut extent = run_on_disk(&store, locate.clone()).await;
            while extent.is_none() && must_wait && store.is_stalled() {
                rt::sleep(DISK_TIMEOUT).await;
                extent = run_on_disk(&store, locate.clone()).await;
            }

            Ok(extent.map_or(Source::Unreadable, |extent| Source::File {
                end: position + (extent.range.end - extent.range.start),
                reader: FileReader::new(Rc::new(extent.file.into()), extent.range),
            }))
        }))
    }

    fn fetch_blocks(&self, open: OpenCopy, mut claim: BlockClaim) -> Result<Source, Reason> {
        let fetching = self.fetch.as_ref().ok_or(Reason::CacheFailed)?(claim.range());
        let position = self.left.start;
        let is_committed = self.is_committed;
        let entry = Arc::clone(&self.entry);
        let cache = Arc::clone(&self.cache);
        let unstored_part = Rc::clone(&self.access.unstored_part);

        Ok(Source::Preparing(Box::pin(async move {
            let part = match fetching.await? {
                FetchedPart::Shared(part) => part,
                FetchedPart::Private(part) => return private_source(part, position, is_committed),
            };
            if claim.set_range(part.left()) {
                BlockWriter { part, claim, open, entry, cache, unstored_part }.spawn();
            }
            Ok(Source::Undecided)
        })))
    }

    fn fetch_directly(&self) -> Result<Source, Reason> {
        let position = self.left.start;
        let fetching = self.fetch.as_ref().ok_or(Reason::CacheFailed)?(self.left.clone());
        let is_committed = self.is_committed;

        Ok(Source::Preparing(Box::pin(async move {
            match fetching.await? {
                FetchedPart::Shared(part) => direct_source(part, position),
                FetchedPart::Private(part) => private_source(part, position, is_committed),
            }
        })))
    }
}

fn direct_source(part: PartStream, position: u64) -> Result<Source, Reason> {
    if !part.left().contains(&position) {
        return Err(Reason::CacheFailed);
    }
    Ok(Source::Direct(DirectPart::new(part)))
}

/// The stored head would let other caches share a private part. So a client that has no head yet gets
/// the target's own response instead.
fn private_source(part: PartStream, position: u64, is_committed: bool) -> Result<Source, Reason> {
    if !is_committed {
        return Err(Reason::CacheFailed);
    }
    direct_source(part, position)
}

impl fmt::Debug for BlockReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlockReader").finish_non_exhaustive()
    }
}

impl fmt::Debug for BlockAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlockAccess").field("open", &self.open).finish_non_exhaustive()
    }
}
