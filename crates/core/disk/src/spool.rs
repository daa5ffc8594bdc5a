//! A queue of bytes that spills from memory to a file.
//!
//! ```text
//! push ──▶ newest ──when full──▶ unstored ──disk thread──▶ file ──disk thread──▶ oldest ──▶ read
//! ```
//!
//! Each of the three parts in memory has about one block. A reader that keeps up takes its bytes from
//! `newest`, and no file is made. Bytes that cannot be stored stay in `unstored`, so a full disk stops
//! the writer but loses nothing.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Cursor, ErrorKind, Read as _};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use crate::threads::{DiskTask, spawn};

const BLOCK_BYTES: usize = 64 << 10;

/// The length of all files of this process.
static TOTAL_BYTES: AtomicU64 = AtomicU64::new(0);

/// Where a [`Spool`] may store how much.
#[derive(Debug, Clone)]
pub struct SpoolLimits {
    /// `None`: the system's folder for temporary files.
    pub folder: Option<PathBuf>,
    /// For its own file.
    pub max_bytes: u64,
    /// For the files of all spools.
    pub max_total_bytes: u64,
}

/// A queue of bytes, written and read by one task.
#[derive(Debug)]
pub struct Spool {
    limits: SpoolLimits,
    newest: Vec<u8>,
    unstored: Option<Arc<Vec<u8>>>,
    oldest: Cursor<Vec<u8>>,
    file: Option<Arc<File>>,
    /// The part of the file that is still to be read.
    stored: std::ops::Range<u64>,
    /// Its part of [`TOTAL_BYTES`].
    reserved: u64,
    writing: Option<DiskTask<Arc<File>>>,
    reading: Option<DiskTask<Vec<u8>>>,
    /// Why nothing more is stored.
    error: Option<ErrorKind>,
}

impl Spool {
    /// An empty one, which holds no memory yet.
    pub fn new(limits: SpoolLimits) -> Self {
        Self {
            limits,
            newest: Vec::new(),
            unstored: None,
            oldest: Cursor::default(),
            file: None,
            stored: 0..0,
            reserved: 0,
            writing: None,
            reading: None,
            error: None,
        }
    }

    /// Ready when [`Self::push`] may be called.
    ///
    /// # Errors
    /// There is no room until more has been read: [`FileTooLarge`](ErrorKind::FileTooLarge) and
    /// [`QuotaExceeded`](ErrorKind::QuotaExceeded) for the limits, or the error of the disk.
    pub fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ErrorKind>> {
        if self.newest.len() < BLOCK_BYTES {
            return Poll::Ready(Ok(()));
        }

        ready!(self.poll_written(cx));
        if self.error.is_none() {
            self.error = self.begin_write().err();
        }
        Poll::Ready(self.error.map_or(Ok(()), Err))
    }

    /// Adds bytes at the end.
    pub fn push(&mut self, bytes: &[u8]) {
        self.newest.extend_from_slice(bytes);
    }

    /// All that was pushed, if it has never left memory, and nothing was read.
    pub fn as_slice(&self) -> Option<&[u8]> {
        (self.reserved == 0).then_some(&self.newest)
    }

    /// Takes bytes from the front; 0 if it is empty.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn poll_read(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        if self.oldest.position() == self.oldest.get_ref().len() as u64 {
            ready!(self.poll_next_block(cx))?;
            self.oldest.set_position(0);
        }
        Poll::Ready(self.oldest.read(space))
    }

    fn poll_next_block(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.stored.is_empty() {
            ready!(self.poll_written(cx));
        }

        let oldest = self.oldest.get_mut();
        if let Some(file) = &self.file
            && !self.stored.is_empty()
        {
            let task =
                self.reading.get_or_insert_with(|| read_block(Arc::clone(file), &self.stored));
            let block = ready!(Pin::new(task).poll(cx));
            self.reading = None;
            *oldest = block?;
            self.stored.start += oldest.len() as u64;
        } else if let Some(block) = self.unstored.take() {
            *oldest = Arc::unwrap_or_clone(block);
        } else {
            oldest.clear();
            std::mem::swap(oldest, &mut self.newest);
        }
        Poll::Ready(Ok(()))
    }

    fn begin_write(&mut self) -> Result<(), ErrorKind> {
        let length = self.newest.len() as u64;
        if self.reserved + length > self.limits.max_bytes {
            return Err(ErrorKind::FileTooLarge);
        }
        let add =
            |total: u64| (total + length <= self.limits.max_total_bytes).then_some(total + length);
        TOTAL_BYTES.try_update(Relaxed, Relaxed, add).map_err(|_| ErrorKind::QuotaExceeded)?;
        self.reserved += length;

        let block = Arc::new(std::mem::take(&mut self.newest));
        self.unstored = Some(Arc::clone(&block));

        let file = self.file.clone();
        let folder = self.limits.folder.take();
        let offset = self.stored.end;
        self.writing = Some(spawn(move || {
            let file = match file {
                Some(file) => file,
                None => Arc::new(create_unnamed(&folder.unwrap_or_else(std::env::temp_dir))?),
            };
            file.write_all_at(&block, offset)?;
            Ok(file)
        }));
        Ok(())
    }

    /// Ready when no write is in progress.
    fn poll_written(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(task) = &mut self.writing else { return Poll::Ready(()) };
        match ready!(Pin::new(task).poll(cx)) {
            Ok(file) => {
                self.file = Some(file);
                self.stored.end += self.unstored.take().map_or(0, |block| block.len() as u64);
            }
            Err(error) => self.error = Some(error.kind()),
        }
        self.writing = None;
        Poll::Ready(())
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        if self.reserved > 0 {
            TOTAL_BYTES.fetch_sub(self.reserved, Relaxed);
        }

        // Closing frees the file's blocks, which takes a while. A disk thread drops even cancelled work.
        if let Some(file) = self.file.take() {
            drop(spawn(move || {
                drop(file);
                Ok(())
            }));
        }
    }
}

fn read_block(file: Arc<File>, stored: &std::ops::Range<u64>) -> DiskTask<Vec<u8>> {
    let offset = stored.start;
    let length = (stored.end - offset).min(BLOCK_BYTES as u64) as usize;
    spawn(move || {
        let mut block = vec![0; length];
        file.read_exact_at(&mut block, offset)?;
        Ok(block)
    })
}

/// Without a name, the file is gone when it is closed, even by a crash.
fn create_unnamed(folder: &Path) -> io::Result<File> {
    let path = folder.join(format!(".evenkeel-{:016x}", RandomState::new().hash_one(())));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(path)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::hash::DefaultHasher;
    use std::hash::Hasher;
    use std::task::Waker;

    use super::*;

    #[test]
    fn bytes_keep_their_order_however_little_can_be_stored() {
        let bytes: Vec<u8> = (0..1_500_000_u32).map(|n| (n % 251) as u8).collect();
        let cx = &mut Context::from_waker(Waker::noop());
        let mut hasher = DefaultHasher::new();
        let mut below = |bound: u64| {
            hasher.write_u8(0);
            (hasher.finish() % bound) as usize
        };

        for (folder, max_bytes, max_total_bytes, expected) in [
            (None, u64::MAX, u64::MAX, None),
            (None, 200_000, u64::MAX, Some(ErrorKind::FileTooLarge)),
            (None, u64::MAX, 200_000, Some(ErrorKind::QuotaExceeded)),
            (Some("/no/such/folder".into()), u64::MAX, u64::MAX, Some(ErrorKind::NotFound)),
        ] {
            let mut spool = Spool::new(SpoolLimits { folder, max_bytes, max_total_bytes });
            let mut unsent = &bytes[..];
            let mut received = Vec::new();
            while received.len() < bytes.len() {
                if spool.poll_room(cx) == Poll::Ready(Ok(())) {
                    spool.push(unsent.split_off(..below(40_000).min(unsent.len())).unwrap());
                }

                let mut space = vec![0; 1 + below(10_000)];
                if let Poll::Ready(length) = spool.poll_read(cx, &mut space) {
                    received.extend_from_slice(&space[..length.unwrap()]);
                }
            }
            assert!(received == bytes && spool.error == expected, "{:?}", spool.error);
        }
        assert_eq!(TOTAL_BYTES.load(Relaxed), 0);
    }
}
