//! Lets only the first request in the fair order wait for a target, while the others wait for their turn.

use std::task::{Context, Poll, Waker};

use evenkeel_flow::{ClientUsage, Consumer, FairOrder, Ticket};
use evenkeel_types::Reason;
use parking_lot::Mutex;

use crate::clock::uptime;

/// The state of a pool with `limits.fair`, for all workers. Only a request that waits takes the lock.
#[derive(Debug)]
pub(crate) struct FairQueue {
    pub(crate) usage: ClientUsage,
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    order: FairOrder<Waker>,
    /// The request that has last been told that it is the first.
    first: Option<Ticket>,
}

/// A place in the order, given up on drop.
#[derive(Debug)]
pub(crate) struct Turn<'q> {
    queue: &'q FairQueue,
    ticket: Ticket,
}

impl FairQueue {
    pub(crate) fn new(seed: u64) -> Self {
        Self { usage: ClientUsage::new(seed), waiting: Mutex::default() }
    }

    pub(crate) fn join(&self, consumer: Consumer) -> Turn<'_> {
        let waker = Waker::noop().clone();
        let ticket = self.waiting.lock().order.push(consumer, waker, &self.usage, uptime());
        Turn { queue: self, ticket }
    }

    /// Lets all requests notice that their pool has been rebuilt.
    pub(crate) fn wake_all(&self) {
        let wakers: Vec<_> = self.waiting.lock().order.values().cloned().collect();
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Rejects the last request if one of `consumer` would go before it. Returns whether it has.
    pub(crate) fn make_room_for(&self, consumer: Consumer) -> bool {
        let displaced = self.waiting.lock().order.displace(consumer, &self.usage, uptime());
        displaced.map(Waker::wake).is_some()
    }
}

impl Waiting {
    /// Returns the waker of the first request, if that is another one now.
    fn update_first(&mut self, usage: &ClientUsage) -> Option<Waker> {
        let first = self.order.first(usage, uptime());
        if std::mem::replace(&mut self.first, first) == first {
            return None;
        }
        self.order.get_mut(first?).cloned()
    }
}

impl Turn<'_> {
    /// Ready while this request is the first, or with an error if another has taken its place.
    pub(crate) fn poll_first(&self, cx: &Context<'_>) -> Poll<Result<(), Reason>> {
        let mut waiting = self.queue.waiting.lock();
        let Some(waker) = waiting.order.get_mut(self.ticket) else {
            return Poll::Ready(Err(Reason::QueueFull));
        };
        waker.clone_from(cx.waker());

        let new_first = waiting.update_first(&self.queue.usage);
        if waiting.first == Some(self.ticket) {
            return Poll::Ready(Ok(()));
        }

        drop(waiting);
        if let Some(waker) = new_first {
            waker.wake();
        }
        Poll::Pending
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut waiting = self.queue.waiting.lock();
        waiting.order.remove(self.ticket);
        let new_first = waiting.update_first(&self.queue.usage);

        drop(waiting);
        if let Some(waker) = new_first {
            waker.wake();
        }
    }
}
