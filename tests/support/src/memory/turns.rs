//! Counts how much a task moves before another one runs, without a clock.

use std::cell::{Cell, RefCell};
use std::io::{self, Cursor, IoSlice, Read};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use evenkeel_net::{Dial, DialFuture, Stream, VirtualStream, rt};
use evenkeel_types::Destination;

/// Yields until `moved` reaches `total`. Returns the most by which `moved` has grown in one turn.
pub async fn most_per_turn(total: usize, mut moved: impl FnMut() -> usize) -> usize {
    let mut most = 0;
    let mut before = moved();

    for _ in 0..10_000_000 {
        if before >= total {
            return most;
        }
        rt::yield_now().await;

        let after = moved();
        most = most.max(after - before);
        before = after;
    }
    panic!("only {before} of {total} have moved");
}

/// One end of a connection. It takes any amount at once, and has all that it sends ready.
#[derive(Debug, Clone, Default)]
pub struct ReadyPeer(Rc<PeerState>);

#[derive(Debug, Default)]
struct PeerState {
    output: RefCell<Cursor<Vec<u8>>>,
    /// The peer sends only after it has received this much.
    awaited: usize,
    received: Cell<usize>,
    reader: RefCell<Option<Waker>>,
}

impl ReadyPeer {
    /// A peer that sends `head` and `body` once it has received `awaited` bytes.
    pub fn new(head: impl AsRef<[u8]>, body: &[u8], awaited: usize) -> Self {
        let output = RefCell::new(Cursor::new([head.as_ref(), body].concat()));
        Self(Rc::new(PeerState { output, awaited, ..PeerState::default() }))
    }

    pub fn sent(&self) -> usize {
        self.0.output.borrow().position() as usize
    }

    pub fn received(&self) -> usize {
        self.0.received.get()
    }

    pub fn stream(&self) -> Stream {
        Stream::from_virtual(Box::new(self.clone()))
    }
}

impl VirtualStream for ReadyPeer {
    fn poll_read(&self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        if self.received() < self.0.awaited {
            self.0.reader.replace(Some(cx.waker().clone()));
            return Poll::Pending;
        }
        match self.0.output.borrow_mut().read(space) {
            Ok(0) => Poll::Pending,
            read => Poll::Ready(read),
        }
    }

    fn poll_write(&self, _: &mut Context<'_>, bytes: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let length = bytes.iter().map(|slice| slice.len()).sum();
        self.0.received.set(self.received() + length);
        if self.received() >= self.0.awaited
            && let Some(reader) = self.0.reader.take()
        {
            reader.wake();
        }
        Poll::Ready(Ok(length))
    }

    fn poll_flush(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_finish(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_broken(&self, _: &mut Context<'_>) -> Poll<()> {
        Poll::Pending
    }

    fn is_stale(&self) -> bool {
        false
    }

    fn reset_on_drop(&self, _: bool) {}

    fn delivered(&self) -> Option<u64> {
        None
    }
}

impl Dial for ReadyPeer {
    fn dial<'a>(&'a self, _: &'a Destination) -> DialFuture<'a> {
        Box::pin(async { Ok(self.stream()) })
    }
}
