//! A connection in memory.
//!
//! It behaves like TCP where that matters to the server: dropping an end with unread bytes resets
//! the other one, writing to a closed end causes a reset, and an error is reported once. It is
//! stricter where that reveals bugs: written bytes are only sent by a flush, unless the buffer is
//! full.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use evenkeel_net::{Stream, VirtualStream};

/// How many bytes may be in transit; as many again may wait to be read or flushed.
const WINDOW: usize = 64 * 1024;
/// No connection needs that many calls: more of them mean a busy loop.
const MAX_CALLS: u32 = 1_000_000;

/// The two ends of a connection.
pub fn pair() -> (MemoryStream, MemoryStream) {
    let line = Rc::new([RefCell::default(), RefCell::default()]);
    let end = |side| MemoryStream {
        line: Rc::clone(&line),
        side,
        resets: Cell::new(false),
        is_tunnelled: false,
    };
    (end(0), end(1))
}

/// One end of a connection.
#[derive(Debug)]
pub struct MemoryStream {
    line: Rc<[RefCell<HalfState>; 2]>,
    side: usize,
    resets: Cell<bool>,
    pub is_tunnelled: bool,
}

/// What one end has sent, and its state.
#[derive(Debug, Default)]
struct HalfState {
    /// Bytes that the other end has not read.
    bytes: VecDeque<u8>,
    /// How many of them have been flushed.
    flushed: usize,
    /// How many bytes the other end has read.
    taken: u64,
    has_ended: bool,
    is_gone: bool,
    /// It has closed, but the other end learns of that only when it reads.
    closed_silently: bool,
    is_broken: bool,
    /// The error that the next call returns.
    error: Option<ErrorKind>,
    waiting: [Option<Waker>; 3],
    calls: u32,
}

/// What a task may wait for at one end.
#[derive(Debug, Clone, Copy)]
enum WaitEvent {
    Bytes,
    Room,
    Break,
}

impl HalfState {
    /// How many bytes can be read now.
    fn visible(&self) -> usize {
        self.flushed.min(WINDOW)
    }

    fn wait<T>(&mut self, cx: &Context<'_>, event: WaitEvent) -> Poll<T> {
        self.waiting[event as usize] = Some(cx.waker().clone());
        Poll::Pending
    }

    fn wake(&mut self, event: WaitEvent) {
        if let Some(waker) = self.waiting[event as usize].take() {
            waker.wake();
        }
    }

    /// The other end or the network aborts the connection.
    fn abort(&mut self, error: ErrorKind) {
        self.is_broken = true;
        self.error = Some(error);
        for event in [WaitEvent::Bytes, WaitEvent::Room, WaitEvent::Break] {
            self.wake(event);
        }
    }

    /// The error of writing to a broken connection, if it is one.
    fn check(&mut self) -> io::Result<()> {
        match self.error.take() {
            Some(error) => Err(error.into()),
            None if self.is_broken => Err(ErrorKind::BrokenPipe.into()),
            None => Ok(()),
        }
    }
}

/// Sends the flushed bytes of `mine`. If the other end is closed, it responds with a reset.
fn deliver(mine: &mut HalfState, theirs: &mut HalfState) {
    mine.flushed = mine.bytes.len();
    if theirs.is_gone && mine.flushed > 0 {
        mine.bytes.clear();
        mine.flushed = 0;
        // As on Linux after the other end's FIN.
        mine.abort(if theirs.has_ended {
            ErrorKind::BrokenPipe
        } else {
            ErrorKind::ConnectionReset
        });
    } else {
        theirs.wake(WaitEvent::Bytes);
    }
}

impl MemoryStream {
    /// The two halves: of this end and of the other one.
    fn both(&self) -> (RefMut<'_, HalfState>, RefMut<'_, HalfState>) {
        let mut mine = self.line[self.side].borrow_mut();
        let theirs = self.line[1 - self.side].borrow_mut();
        mine.calls += 1;
        assert!(mine.calls != MAX_CALLS, "somebody asks again and again, and nothing moves");
        (mine, theirs)
    }

    /// This end as the product's type.
    pub fn stream(self) -> Stream {
        Stream::from_virtual(Box::new(self))
    }

    /// Sends as much as fits; returns how many bytes that was.
    pub fn put(&self, bytes: &[u8]) -> usize {
        let cx = &mut Context::from_waker(Waker::noop());
        let Poll::Ready(Ok(taken)) = self.poll_write(cx, &[IoSlice::new(bytes)]) else { return 0 };
        let _ = self.poll_flush(cx);
        taken
    }

    /// Takes everything that can be read now.
    pub fn take(&self) -> Vec<u8> {
        let (mut mine, mut theirs) = self.both();
        let visible = theirs.visible();
        read(&mut mine, &mut theirs, visible)
    }

    /// Sends all of these bytes.
    ///
    /// # Errors
    /// If the other end has closed.
    pub async fn write(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let written = poll_fn(|cx| self.poll_write(cx, &[IoSlice::new(bytes)])).await?;
            bytes = &bytes[written..];
        }
        poll_fn(|cx| self.poll_flush(cx)).await
    }

    /// Waits for the next bytes; empty at the end of the stream.
    ///
    /// # Errors
    /// If the other end reset the connection.
    pub async fn read(&self) -> io::Result<Vec<u8>> {
        let mut space = vec![0; WINDOW];
        let read = poll_fn(|cx| self.poll_read(cx, &mut space)).await?;
        space.truncate(read);
        Ok(space)
    }

    /// Half-closes the connection: the other direction stays open.
    pub fn half_close(&self) {
        let (mut mine, mut theirs) = self.both();
        end(&mut mine, &mut theirs);
    }

    /// Resets the connection.
    pub fn reset(self) {
        self.resets.set(true);
    }

    /// Closes it in a way that the other end learns of only when it reads.
    pub fn close_silently(self) {
        self.both().0.closed_silently = true;
    }
}

fn end(mine: &mut HalfState, theirs: &mut HalfState) {
    deliver(mine, theirs);
    mine.has_ended = true;
    theirs.wake(WaitEvent::Bytes);
}

fn read(mine: &mut HalfState, theirs: &mut HalfState, max: usize) -> Vec<u8> {
    theirs.flushed -= max;
    theirs.taken += max as u64;
    theirs.wake(WaitEvent::Room);
    mine.calls = 0;
    theirs.calls = 0;
    let mut bytes = vec![0; max];
    io::Read::read_exact(&mut theirs.bytes, &mut bytes).unwrap();
    bytes
}

impl VirtualStream for MemoryStream {
    fn poll_read(&self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        let (mut mine, mut theirs) = self.both();
        let max = theirs.visible().min(space.len());
        if max > 0 || space.is_empty() {
            space[..max].copy_from_slice(&read(&mut mine, &mut theirs, max));
            Poll::Ready(Ok(max))
        } else if theirs.has_ended && theirs.bytes.is_empty() {
            Poll::Ready(Ok(0))
        } else if let Some(error) = mine.error.take() {
            Poll::Ready(Err(error.into()))
        } else if mine.is_broken {
            Poll::Ready(Ok(0))
        } else {
            mine.wait(cx, WaitEvent::Bytes)
        }
    }

    fn poll_write(&self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let (mut mine, mut theirs) = self.both();
        mine.check()?;
        if mine.has_ended {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        let before = mine.bytes.len();
        for slice in slices {
            let room = 2 * WINDOW - mine.bytes.len();
            mine.bytes.extend(&slice[..slice.len().min(room)]);
        }
        let taken = mine.bytes.len() - before;
        if taken == 0 {
            deliver(&mut mine, &mut theirs);
            mine.check()?;
            return mine.wait(cx, WaitEvent::Room);
        }
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (mut mine, mut theirs) = self.both();
        mine.check()?;
        deliver(&mut mine, &mut theirs);
        if mine.bytes.len() <= WINDOW {
            Poll::Ready(Ok(()))
        } else {
            mine.wait(cx, WaitEvent::Room)
        }
    }

    fn poll_finish(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.half_close();
        Poll::Ready(Ok(()))
    }

    fn poll_broken(&self, cx: &mut Context<'_>) -> Poll<()> {
        let (mut mine, _) = self.both();
        if mine.is_broken { Poll::Ready(()) } else { mine.wait(cx, WaitEvent::Break) }
    }

    fn is_stale(&self) -> bool {
        let (mine, theirs) = self.both();
        mine.is_broken || theirs.visible() > 0 || (theirs.has_ended && !theirs.closed_silently)
    }

    fn reset_on_drop(&self, resets: bool) {
        self.resets.set(resets);
    }

    fn is_tunnelled(&self) -> bool {
        self.is_tunnelled
    }

    fn delivered(&self) -> Option<u64> {
        let (mine, _) = self.both();
        Some(mine.taken + mine.visible() as u64)
    }
}

impl Drop for MemoryStream {
    fn drop(&mut self) {
        let (mut mine, mut theirs) = self.both();
        mine.is_gone = true;
        let is_over = mine.has_ended && theirs.has_ended && theirs.bytes.is_empty();
        if !is_over && (self.resets.get() || theirs.visible() > 0) {
            // Bytes that were not flushed are lost.
            let left = mine.visible();
            mine.bytes.truncate(left);
            mine.flushed = left;
            theirs.abort(if mine.has_ended {
                ErrorKind::BrokenPipe
            } else {
                ErrorKind::ConnectionReset
            });
        } else {
            end(&mut mine, &mut theirs);
        }
    }
}
