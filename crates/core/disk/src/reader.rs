//! Reads or sends part of an open file.
//!
//! A worker reads only with `RWF_NOWAIT`, which fails instead of waiting for the disk; a disk
//! thread then reads for it. `sendfile` has no such flag, so a worker uses it only for a range that
//! a disk thread has just brought into the page cache.
//!
//! ```text
//!        not cached, or 1 MiB read               a chunk arrives
//! Inline ─────────────────────────▶ OnDiskThread ───────────────▶ Buffered
//!    ▲                                                               │
//!    └───────────────────── the chunk is used up ────────────────────┘
//! ```
//!
//! Sending is possible only in the state `Inline`, where no bytes have been read ahead. After any
//! failure to send, the rest is read, so errors are reported in one place.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Cursor, Read as _};
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use evenkeel_net::{Stream, files};
use rustix::io::Errno;

use crate::threads::{DiskTask, spawn};

/// How much a disk thread reads at a time.
const CHUNK_BYTES: u64 = 128 << 10;
/// How much is brought into the page cache at a time, and how long it is assumed to stay there.
const PREFETCH_BYTES: u64 = 2 << 20;
const PREFETCH_TTL: Duration = Duration::from_secs(1);

/// An open file that the requests of one worker share.
#[derive(Debug)]
pub struct SharedFile {
    /// `None` only while it is dropped.
    file: Option<Arc<File>>,
    last_prefetched: RefCell<Option<Prefetched>>,
    closes_quickly: bool,
}

impl From<File> for SharedFile {
    fn from(file: File) -> Self {
        Arc::new(file).into()
    }
}

impl From<Arc<File>> for SharedFile {
    fn from(file: Arc<File>) -> Self {
        Self { file: Some(file), last_prefetched: RefCell::default(), closes_quickly: false }
    }
}

impl SharedFile {
    pub(crate) fn small_and_local(file: File) -> Self {
        let mut shared = Self::from(file);
        shared.closes_quickly = true;
        shared
    }

    /// Its first `length` bytes, if they are all in the page cache.
    pub fn read_cached(&self, length: usize) -> Option<Vec<u8>> {
        let mut bytes = vec![0; length];
        (files::read_cached(self.file().ok()?, &mut bytes, 0) == Ok(length)).then_some(bytes)
    }

    fn file(&self) -> io::Result<&Arc<File>> {
        self.file.as_ref().ok_or(io::ErrorKind::NotFound.into())
    }
}

impl Drop for SharedFile {
    /// Closing a deleted file, or one on a network file system, can block.
    fn drop(&mut self) {
        // Only the last owner closes the file.
        let file = self.file.take().and_then(Arc::into_inner);
        if file.is_some() && !self.closes_quickly {
            drop(spawn(move || Ok(file.is_some())));
        }
    }
}

/// The result of [`FileReader::send_to`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendFile {
    /// This many bytes were sent.
    Sent(usize),
    /// The task is woken when the disk has delivered.
    WaitsForDisk,
    /// The task is woken when the socket has room.
    WaitsForSocket,
    /// The next bytes must be read and written instead, which also reports any error.
    Unavailable,
}

/// A range of a file, read from front to back.
#[derive(Debug)]
pub struct FileReader {
    shared: Rc<SharedFile>,
    left: Range<u64>,
    state: ReadState,
    prefetching: Option<DiskTask<Prefetched>>,
    prefetched: Option<Prefetched>,
    /// The file system supports `RWF_NOWAIT`, and so serves from the page cache. `None`: not known
    /// before the first read.
    may_send: Option<bool>,
}

/// Where the next bytes come from.
#[derive(Debug)]
enum ReadState {
    Inline,
    OnDiskThread(DiskTask<Vec<u8>>),
    Buffered(Cursor<Vec<u8>>),
}

/// A range that was in the page cache at some time.
#[derive(Debug, Clone)]
struct Prefetched {
    range: Range<u64>,
    at: Instant,
}

impl FileReader {
    /// Reads nothing yet.
    pub fn new(shared: Rc<SharedFile>, range: Range<u64>) -> Self {
        let prefetched = shared.last_prefetched.borrow().clone();
        Self {
            shared,
            left: range,
            state: ReadState::Inline,
            prefetching: None,
            prefetched,
            may_send: None,
        }
    }

    /// Reads the next bytes into `space`, which is not empty; none at the end of the range.
    ///
    /// # Errors
    /// Also if the file ends before the range.
    pub fn poll_read(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        let wanted = (self.left.end - self.left.start).min(space.len() as u64) as usize;
        if wanted == 0 {
            return Poll::Ready(Ok(0));
        }

        let read = ready!(self.poll_fill(cx, &mut space[..wanted]))?;
        self.left.start += read as u64;
        Poll::Ready(if read == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(read) })
    }

    /// Whether [`FileReader::send_to`] needs neither a read nor a disk thread first, because another
    /// request has just sent the same bytes.
    pub fn prepare_sending(&mut self) -> bool {
        self.cached_end().is_some() && *self.may_send.get_or_insert(true)
    }

    /// Sends at most `max_bytes` without copying them, if `to` is a socket without TLS.
    pub fn send_to(&mut self, cx: &mut Context<'_>, to: &Stream, max_bytes: u64) -> SendFile {
        if self.may_send != Some(true) || !matches!(self.state, ReadState::Inline) {
            return SendFile::Unavailable;
        }
        let Some(socket) = to.socket() else { return SendFile::Unavailable };

        // A wait for the disk would restart the write timeout of a client that does not read.
        if socket.poll_has_room(cx).is_pending() {
            return SendFile::WaitsForSocket;
        }

        let cached = match self.poll_prefetch(cx) {
            Poll::Pending => return SendFile::WaitsForDisk,
            Poll::Ready(Ok(end)) => {
                self.left.start
                    ..end.min(self.left.end).min(self.left.start.saturating_add(max_bytes))
            }
            Poll::Ready(Err(_)) => return self.stop_sending(),
        };

        let Ok(file) = self.shared.file() else { return self.stop_sending() };
        match socket.poll_send_file(cx, file, cached) {
            Poll::Pending => SendFile::WaitsForSocket,
            Poll::Ready(Ok(0) | Err(_)) => self.stop_sending(),
            Poll::Ready(Ok(sent)) => {
                self.left.start += sent as u64;
                to.add_bypassed(0, sent);
                SendFile::Sent(sent)
            }
        }
    }

    fn stop_sending(&mut self) -> SendFile {
        self.may_send = Some(false);
        SendFile::Unavailable
    }

    fn poll_fill(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        loop {
            match &mut self.state {
                ReadState::Inline => match self.read_inline(space) {
                    Some(read) => return Poll::Ready(Ok(read)),
                    None => self.start_disk_read()?,
                },
                ReadState::OnDiskThread(task) => match ready!(Pin::new(task).poll(cx)) {
                    Ok(chunk) => self.state = ReadState::Buffered(Cursor::new(chunk)),
                    Err(error) => {
                        self.state = ReadState::Inline;
                        return Poll::Ready(Err(error));
                    }
                },
                ReadState::Buffered(chunk) => {
                    let read = chunk.read(space);
                    if chunk.position() == chunk.get_ref().len() as u64 {
                        self.state = ReadState::Inline;
                    }
                    return Poll::Ready(read);
                }
            }
        }
    }

    /// Reads from the page cache; `None` if a disk thread must read.
    fn read_inline(&mut self, space: &mut [u8]) -> Option<usize> {
        let result = files::read_cached(self.shared.file().ok()?, space, self.left.start);
        self.may_send.get_or_insert(matches!(result, Ok(_) | Err(Errno::AGAIN)));

        // Linux 5.9 and 5.10 may also return 0 before the end of the file.
        let Ok(read @ 1..) = result else { return None };
        Some(read)
    }

    fn start_disk_read(&mut self) -> io::Result<()> {
        let file = Arc::clone(self.shared.file()?);
        let Range { start, end } = self.left;
        let task = spawn(move || {
            let mut chunk = vec![0; CHUNK_BYTES.min(end - start) as usize];
            file.read_exact_at(&mut chunk, start)?;
            Ok(chunk)
        });

        self.state = ReadState::OnDiskThread(task);
        Ok(())
    }

    /// The offset up to which the next bytes are known to be in the page cache.
    fn cached_end(&self) -> Option<u64> {
        let known = self.prefetched.as_ref()?;
        let is_cached = known.range.contains(&self.left.start) && known.at.elapsed() < PREFETCH_TTL;
        is_cached.then_some(known.range.end)
    }

    /// Brings the next bytes into the page cache, and returns the offset of their end.
    fn poll_prefetch(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
        if let Some(end) = self.cached_end() {
            return Poll::Ready(Ok(end));
        }

        // The range includes the part that was read first, which further requests can then send too.
        let Range { start, end } = self.left;
        let file = Arc::clone(self.shared.file()?);
        let range = if start <= CHUNK_BYTES { 0 } else { start }..end.min(start + PREFETCH_BYTES);
        let task = self.prefetching.get_or_insert_with(|| spawn(move || prefetch(&file, range)));
        let done = ready!(Pin::new(task).poll(cx));
        self.prefetching = None;

        // Further requests for this file can then send at once.
        let done = self.prefetched.insert(done?);
        self.shared.last_prefetched.replace(Some(done.clone()));

        // A file that has shrunk can end before the next bytes.
        Poll::Ready(Ok(done.range.end.max(start)))
    }
}

/// Unlike `readahead`, sending to `/dev/null` returns only when the data has arrived. It copies
/// nothing.
fn prefetch(file: &File, range: Range<u64>) -> io::Result<Prefetched> {
    let sink = File::options().write(true).open("/dev/null")?;
    let sent = files::send(sink.as_fd(), file, range.start, (range.end - range.start) as usize)?;
    let end = range.start + sent as u64;
    Ok(Prefetched { range: range.start..end, at: Instant::now() })
}
