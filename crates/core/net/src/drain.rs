//! Signals to a listener's connections on one worker that the listener is draining.

use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Deref;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};

use evenkeel_types::HandoverRecord;
use tokio::sync::{Notify, Semaphore, oneshot};

use crate::stream::byte_stream::Stream;

/// Starts the drain.
#[derive(Debug, Default)]
pub struct Drain(Rc<DrainState>);

/// Held by each connection; shows whether draining has started.
#[derive(Debug, Clone)]
pub struct DrainSignal(Rc<DrainState>);

#[derive(Debug, Default)]
struct DrainState {
    draining: Cell<bool>,
    started: Notify,
    watchers: RefCell<Watchers>,
    handover_target: OnceCell<Box<dyn HandoverTarget>>,
}

/// The new process that takes over a listener in an upgrade.
pub trait HandoverTarget: std::fmt::Debug {
    /// Offers a connection to the new process, and returns whether it was accepted.
    fn take(&self, connection: OwnedFd) -> bool;

    /// A relay holds one of these permits while it is offered, which bounds the descriptors and the
    /// memory in transit. `None` if the new process cannot resume relays.
    fn relay_permits(&self) -> Option<Arc<Semaphore>>;

    /// Offers a relay. The result is `true` if the new process accepts it; otherwise, that process
    /// never uses the sockets.
    fn offer_relay(&self, relay: PausedRelay) -> oneshot::Receiver<bool>;
}

/// A relay on its way to another process.
#[derive(Debug)]
pub struct PausedRelay {
    /// The connection from the client.
    pub client: OwnedFd,
    /// The connection to the target.
    pub target: OwnedFd,
    /// Everything else, including the bytes that were read but not yet written.
    pub record: HandoverRecord,
}

/// Tasks to wake when draining starts. A connection registers once, not per request.
#[derive(Debug, Default)]
struct Watchers {
    wakers: Vec<Option<Waker>>,
    free: Vec<u32>,
}

impl Watchers {
    fn register(&mut self, waker: Waker) -> u32 {
        if let Some(index) = self.free.pop() {
            self.wakers[index as usize] = Some(waker);
            return index;
        }
        self.wakers.push(Some(waker));
        (self.wakers.len() - 1) as u32
    }

    fn deregister(&mut self, index: u32) {
        self.wakers[index as usize] = None;
        self.free.push(index);
        // After a peak, release the memory.
        if self.free.len() == self.wakers.len() && self.wakers.len() > MAX_IDLE_WATCHER_SLOTS {
            *self = Self::default();
        }
    }
}

/// The list keeps its memory up to this length.
const MAX_IDLE_WATCHER_SLOTS: usize = 1024;

/// A signal that can also wake its holder's task.
#[derive(Debug)]
pub struct DrainWatch {
    signal: DrainSignal,
    index: Option<u32>,
}

impl Deref for DrainWatch {
    type Target = DrainSignal;
    fn deref(&self) -> &DrainSignal {
        &self.signal
    }
}

impl DrainWatch {
    /// Wakes this task when draining starts, whatever it is waiting for. May be called repeatedly,
    /// but only by one task.
    #[inline]
    pub fn register_waker(&mut self, cx: &Context<'_>) {
        if self.index.is_none() {
            self.index = Some(self.signal.0.watchers.borrow_mut().register(cx.waker().clone()));
        }
    }
}

impl Drop for DrainWatch {
    fn drop(&mut self) {
        if let Some(index) = self.index {
            self.signal.0.watchers.borrow_mut().deregister(index);
        }
    }
}

impl Drain {
    /// A signal for one connection or accept loop.
    pub fn signal(&self) -> DrainSignal {
        DrainSignal(Rc::clone(&self.0))
    }

    /// Starts draining because a new process takes over.
    pub fn start_with_handover(&self, handover_target: impl HandoverTarget + 'static) {
        let _ = self.0.handover_target.set(Box::new(handover_target));
        self.start();
    }

    /// Starts draining; this cannot be undone.
    pub fn start(&self) {
        self.0.draining.set(true);
        self.0.started.notify_waiters();
        // Waking only schedules the tasks, so the list does not change during this loop.
        self.0.watchers.borrow().wakers.iter().flatten().for_each(Waker::wake_by_ref);
    }
}

impl DrainSignal {
    /// Whether draining has started.
    #[inline]
    pub fn is_draining(&self) -> bool {
        self.0.draining.get()
    }

    /// Whether a new process takes over the listener.
    pub fn is_handing_over(&self) -> bool {
        self.0.handover_target.get().is_some()
    }

    pub(crate) fn handover_target(&self) -> Option<&dyn HandoverTarget> {
        self.0.handover_target.get().map(Box::as_ref)
    }

    /// Passes a connection to the new process, if there is one and the connection is a plain
    /// socket. On success, the caller must drop the stream without using it again.
    pub fn hand_over(&self, stream: &Stream) -> bool {
        let both = self.0.handover_target.get().zip(stream.socket());
        both.is_some_and(|(handover_target, socket)| {
            socket.share().is_ok_and(|copy| handover_target.take(copy))
        })
    }

    /// The same signal for a task that also waits for other things; see
    /// [`DrainWatch::register_waker`].
    pub fn watch(self) -> DrainWatch {
        DrainWatch { signal: self, index: None }
    }

    /// Waits until draining starts.
    pub async fn started(&self) {
        let started = self.0.started.notified();
        if !self.is_draining() {
            started.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    struct WakeCounter(AtomicUsize);

    impl std::task::Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    #[test]
    fn wakes_registered_watchers_once_and_skips_dropped_ones() {
        let drain = Drain::default();
        let woken = Arc::new(WakeCounter(AtomicUsize::new(0)));
        let waker = Waker::from(Arc::clone(&woken));
        let cx = Context::from_waker(&waker);
        let mut watches: Vec<_> =
            (0..2 * MAX_IDLE_WATCHER_SLOTS).map(|_| drain.signal().watch()).collect();
        for watch in &mut watches {
            watch.register_waker(&cx);
            watch.register_waker(&cx);
        }
        let silent = drain.signal().watch();
        watches.truncate(MAX_IDLE_WATCHER_SLOTS);
        let mut late = drain.signal().watch();
        late.register_waker(&cx);
        drain.start();
        assert_eq!(woken.0.load(Relaxed), MAX_IDLE_WATCHER_SLOTS + 1);
        assert!(watches[0].is_draining() && silent.is_draining());
        drop((watches, late));
        assert_eq!(drain.0.watchers.borrow().wakers.capacity(), 0, "everybody has gone");
    }
}
