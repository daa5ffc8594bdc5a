//! Writes log lines. Each destination has its own thread behind a bounded channel, so a full disk
//! or a stalled reader never blocks the caller; lines are dropped and counted instead.
//!
//! Existing crates also drop lines, but they count only those that met a full channel, and after a
//! partial write on a full disk they corrupt the next line.

use std::fmt;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use parking_lot::Mutex;

/// How long stopping waits for pending lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A batch of lines, with a callback that reports how many of them were lost.
pub(crate) trait LineBatch: fmt::Debug + Default + Send + 'static {
    /// Whole lines, each with its newline; none by default.
    fn bytes(&self) -> &[u8];

    /// Called when the batch is done. The last `lines` lines were not written; usually 0.
    fn lost(&self, lines: u64);
}

/// Where the bytes go: a file, a terminal, or nowhere.
pub(crate) type Sink = Box<dyn Write + Send>;

/// A log's writer. After it is dropped, it still writes what was sent, as long as the process
/// lives.
#[derive(Debug)]
pub(crate) struct BackgroundWriter<L> {
    sender: SyncSender<L>,
    next: Arc<NextSink>,
    written: WriterHandle,
}

impl<L: LineBatch> BackgroundWriter<L> {
    /// Starts a thread that writes what is sent to `out`; up to `waiting` batches may be pending.
    /// It ends with the last sender. Senders that must not wait use `try_send`, and count what they
    /// cannot send.
    ///
    /// # Errors
    /// If the thread cannot start.
    pub(crate) fn start(name: &str, out: Sink, waiting: usize) -> io::Result<Self> {
        let (sender, received) = sync_channel::<L>(waiting);
        let (writing, written) = sync_channel::<()>(0);
        let next = Arc::<NextSink>::default();
        let next_sink = Arc::clone(&next);
        std::thread::Builder::new().name(name.into()).spawn(move || {
            let mut out = LineSink { out, is_torn: false };
            for lines in received {
                if let Some(next) = next_sink.take() {
                    out.switch_to(next);
                }
                lines.lost(out.write(lines.bytes()));
            }
            drop(writing);
        })?;
        Ok(Self { sender, next, written: WriterHandle(written) })
    }

    /// Where lines are sent.
    pub(crate) fn sender(&self) -> SyncSender<L> {
        self.sender.clone()
    }

    /// Writes to `out` from the next batch on.
    pub(crate) fn switch_to(&self, out: Sink) {
        self.next.put(out);
        // Wakes the thread, so that it releases the old destination. If the channel is full, it is
        // awake anyway.
        let _ = self.sender.try_send(L::default());
    }

    /// Returns a handle to wait for the thread, which exits once all senders are dropped.
    pub(crate) fn into_handle(self) -> WriterHandle {
        self.written
    }
}

/// The destination that a writer should change to.
#[derive(Default)]
struct NextSink(Mutex<Option<Sink>>);

impl NextSink {
    fn put(&self, out: Sink) {
        *self.0.lock() = Some(out);
    }

    fn take(&self) -> Option<Sink> {
        self.0.lock().take()
    }
}

impl fmt::Debug for NextSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NextSink")
    }
}

/// A handle to wait for a writer's thread to exit.
#[derive(Debug)]
pub(crate) struct WriterHandle(Receiver<()>);

impl WriterHandle {
    /// Gives the writer a moment to finish, once the last sender is dropped.
    pub(crate) fn wait(&self) {
        // Nothing is ever sent; this waits for the other side to be dropped.
        let _ = self.0.recv_timeout(FLUSH_TIMEOUT);
    }
}

/// A destination that may be full now and have room later, such as a disk.
struct LineSink<W> {
    out: W,
    /// The last line was written only in part.
    is_torn: bool,
}

impl<W: Write> LineSink<W> {
    /// Writes to `to` from now on.
    fn switch_to(&mut self, to: W) {
        // It may be the same file again.
        self.is_torn = self.is_torn && self.out.write_all(b"\n").is_err();
        self.out = to;
    }

    /// Writes as much as possible, and returns how many lines were lost.
    fn write(&mut self, bytes: &[u8]) -> u64 {
        // End a partial line first, so that it does not corrupt the next one.
        let rest = if self.is_torn && self.out.write_all(b"\n").is_err() {
            bytes
        } else {
            self.write_some(bytes)
        };
        rest.iter().filter(|byte| **byte == b'\n').count() as u64
    }

    /// Returns what could not be written.
    fn write_some<'b>(&mut self, bytes: &'b [u8]) -> &'b [u8] {
        let mut rest = bytes;
        while !rest.is_empty() {
            match self.out.write(rest) {
                Ok(written @ 1..) => rest = &rest[written.min(rest.len())..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => break,
            }
        }
        let written = &bytes[..bytes.len() - rest.len()];
        self.is_torn = written.last().is_some_and(|byte| *byte != b'\n');
        rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk with `room` bytes left.
    struct Disk {
        room: usize,
        text: Vec<u8>,
    }

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let taken = bytes.len().min(self.room);
            if taken == 0 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.room -= taken;
            self.text.extend_from_slice(&bytes[..taken]);
            Ok(taken)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_partial_line_is_counted_and_terminated_before_the_next_one() {
        let mut file = LineSink { out: Disk { room: 5, text: Vec::new() }, is_torn: false };
        assert_eq!(file.write(b"one\ntwo\nthree\n"), 2);
        assert_eq!(file.write(b"four\n"), 1);
        file.out.room = 3;
        assert_eq!(file.write(b"six\n"), 1);
        file.out.room = 100;
        assert_eq!(file.write(b"seven\n"), 0);
        assert_eq!(String::from_utf8(file.out.text).unwrap(), "one\nt\nsi\nseven\n");
    }

    #[test]
    fn a_partial_line_is_terminated_before_switching_files() {
        let disk = |room| Disk { room, text: Vec::new() };
        let mut file = LineSink { out: disk(2), is_torn: false };
        assert_eq!(file.write(b"one\n"), 1);
        file.switch_to(disk(100));
        assert_eq!(file.write(b"two\n"), 0);
        assert_eq!(file.out.text, b"\ntwo\n", "it may be the same file, which is full");
        file.switch_to(disk(100));
        assert_eq!(file.write(b"three\n"), 0);
        assert_eq!(file.out.text, b"three\n");
    }

    /// Reports how many lines of each batch were lost, in the order of sending.
    #[derive(Debug, Default)]
    struct CountingBatch(&'static str, Option<SyncSender<u64>>);

    impl LineBatch for CountingBatch {
        fn bytes(&self) -> &[u8] {
            self.0.as_bytes()
        }

        fn lost(&self, lines: u64) {
            if let Some(logger) = &self.1 {
                logger.send(lines).unwrap();
            }
        }
    }

    #[test]
    fn a_writer_exits_with_its_last_sender_and_reports_all_losses() {
        let (loss_sender, losses) = sync_channel(3);
        let writer =
            BackgroundWriter::start("test", Box::new(Disk { room: 4, text: Vec::new() }), 3)
                .unwrap();
        let sender = writer.sender();
        let other = writer.sender();
        sender.send(CountingBatch("one\n", Some(loss_sender.clone()))).unwrap();
        other.send(CountingBatch("two\nthree\n", Some(loss_sender))).unwrap();
        drop((sender, other));
        writer.into_handle().wait();
        assert_eq!(losses.try_iter().collect::<Vec<_>>(), [0, 2]);
    }
}
