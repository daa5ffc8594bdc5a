//! Gives waiting requests their turns in the fair order.
//!
//! **Each freed permit gives the first waiting request a turn, in which it tries to take a permit.** A
//! request that gets none returns to its place, and one that leaves passes its turn on. Many requests can
//! have a turn at once, so none waits for a busy worker to run the request before it.

use std::collections::HashMap;
use std::task::{Context, Poll, Waker, ready};

use evenkeel_flow::{ClientUsage, Consumer, FairOrder, Ticket};
use evenkeel_types::Reason;
use parking_lot::Mutex;

use crate::clock::uptime;

/// Not all room is announced, for example if the first request could not use it. So one in this many
/// served requests gives an extra turn, and so does the last one that has had a turn.
const EXTRA_TURN_INTERVAL: u64 = 8;

/// A queue for all workers. Its lock is only taken while requests wait.
#[derive(Debug)]
pub(crate) struct FairQueue {
    pub(crate) usage: ClientUsage,
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    /// The requests without a turn.
    order: FairOrder<Waker>,
    /// The requests with a turn, and the value of `spare_turns` before their last try.
    turns: HashMap<Ticket, u64>,
    /// How often a turn has found no request without one.
    spare_turns: u64,
    served: u64,
}

/// A place in the order, given up on drop.
#[derive(Debug)]
pub(crate) struct Place<'q> {
    queue: &'q FairQueue,
    consumer: Consumer,
    ticket: Ticket,
    is_served: bool,
}

impl FairQueue {
    pub(crate) fn new(seed: u64) -> Self {
        Self { usage: ClientUsage::new(seed), waiting: Mutex::default() }
    }

    /// Adds a request. It has a turn at once if it goes before all that have none.
    pub(crate) fn join(&self, consumer: Consumer) -> Place<'_> {
        let now = uptime();
        let mut waiting = self.waiting.lock();

        let ticket = waiting.order.push(consumer, Waker::noop().clone(), &self.usage, now);
        if waiting.order.first(&self.usage, now) == Some(ticket) {
            waiting.begin_turn(ticket);
        }
        Place { queue: self, consumer, ticket, is_served: false }
    }

    /// Gives a turn to this many of the first requests.
    pub(crate) fn give_turns(&self, count: u32) {
        let now = uptime();
        let mut wakers = Vec::new();

        let mut waiting = self.waiting.lock();
        for _ in 0..count {
            let Some(ticket) = waiting.order.first(&self.usage, now) else {
                waiting.spare_turns += 1;
                break;
            };
            wakers.extend(waiting.begin_turn(ticket));
        }

        drop(waiting);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Rejects the last request if one of `consumer` would go before it. Returns whether it has.
    pub(crate) fn make_room_for(&self, consumer: Consumer) -> bool {
        let displaced = self.waiting.lock().order.displace(consumer, &self.usage, uptime());
        displaced.map(Waker::wake).is_some()
    }
}

impl Waiting {
    fn begin_turn(&mut self, ticket: Ticket) -> Option<Waker> {
        self.turns.insert(ticket, self.spare_turns);
        self.order.remove(ticket)
    }
}

impl Place<'_> {
    /// Calls `take` in each turn, until it returns a permit. Fails if another request has taken the place.
    pub(crate) fn poll_take<T>(
        &mut self,
        cx: &Context<'_>,
        mut take: impl FnMut() -> Option<T>,
    ) -> Poll<Result<T, Reason>> {
        ready!(self.poll_turn(cx))?;
        loop {
            if let Some(permit) = take() {
                self.is_served = true;
                return Poll::Ready(Ok(permit));
            }
            if self.end_turn(cx) {
                return Poll::Pending;
            }
        }
    }

    fn poll_turn(&self, cx: &Context<'_>) -> Poll<Result<(), Reason>> {
        let mut waiting = self.queue.waiting.lock();
        if waiting.turns.contains_key(&self.ticket) {
            return Poll::Ready(Ok(()));
        }

        let Some(waker) = waiting.order.get_mut(self.ticket) else {
            return Poll::Ready(Err(Reason::QueueFull));
        };
        waker.clone_from(cx.waker());
        Poll::Pending
    }

    /// Returns to the order. Returns false instead if a permit may have been freed since the last try,
    /// without another request getting its turn.
    fn end_turn(&self, cx: &Context<'_>) -> bool {
        let mut waiting = self.queue.waiting.lock();
        let spare_turns = waiting.spare_turns;
        if waiting.turns.insert(self.ticket, spare_turns) != Some(spare_turns) {
            return false;
        }

        waiting.turns.remove(&self.ticket);
        let waker = cx.waker().clone();
        waiting.order.put_back(self.ticket, self.consumer, waker, &self.queue.usage, uptime());
        true
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut waiting = self.queue.waiting.lock();
        waiting.order.remove(self.ticket);
        let had_turn = waiting.turns.remove(&self.ticket).is_some();

        let gives_turn = if self.is_served {
            waiting.served += 1;
            waiting.turns.is_empty() || waiting.served.is_multiple_of(EXTRA_TURN_INTERVAL)
        } else {
            // The next request may be able to use a target that this one could not.
            had_turn || waiting.turns.is_empty()
        };

        drop(waiting);
        if gives_turn {
            self.queue.give_turns(1);
        }
    }
}

#[cfg(test)]
mod tests;
