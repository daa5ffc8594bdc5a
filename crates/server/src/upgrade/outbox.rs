//! The messages that wait to be written to the new process.
//!
//! Workers add to them, and must not wait. A message can depend on the one before, so none may be
//! skipped either. A full queue therefore ends, as if the new process had stopped reading.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tokio::sync::mpsc;

use crate::upgrade::protocol::Message;

#[derive(Debug)]
pub(super) struct Outbox {
    /// `None` ends it.
    queue: mpsc::Sender<Option<Message>>,
    has_failed: AtomicBool,
}

impl Outbox {
    /// Memory is allocated only for the messages that wait.
    pub(super) fn new(capacity: usize) -> (Self, mpsc::Receiver<Option<Message>>) {
        let (queue, waiting) = mpsc::channel(capacity);
        (Self { queue, has_failed: AtomicBool::new(false) }, waiting)
    }

    /// Returns whether the message was queued.
    pub(super) fn send(&self, message: Message) -> bool {
        let is_queued = !self.is_closed() && self.queue.try_send(Some(message)).is_ok();
        if !is_queued {
            self.has_failed.store(true, Relaxed);
        }
        is_queued
    }

    /// Makes the writer end after the messages so far. If the queue is full, it ends when this is
    /// dropped.
    pub(super) fn close(&self) {
        if self.queue.try_send(None).is_err() {
            self.has_failed.store(true, Relaxed);
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.has_failed.load(Relaxed) || self.queue.is_closed()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.capacity() == self.queue.max_capacity()
    }

    /// Waits until the writer has ended.
    pub(super) async fn flushed(&self) {
        self.queue.closed().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_message_follows_a_lost_one() {
        let (outbox, mut waiting) = Outbox::new(1);
        assert!(outbox.send((vec![1], None)));
        assert!(!outbox.is_empty() && !outbox.is_closed());
        assert!(!outbox.send((vec![2], None)));

        assert_eq!(waiting.try_recv().unwrap().unwrap().0, [1]);
        assert!(!outbox.send((vec![3], None)));
        assert!(outbox.is_empty() && outbox.is_closed());
    }
}
