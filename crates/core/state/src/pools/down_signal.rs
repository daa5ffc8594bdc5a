//! Tells a target's connections that it has gone down, or is no longer needed as a backup.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::task::{Poll, Waker};

use evenkeel_types::Reason;
use tokio::sync::Notify;

/// Counts how often a target has gone down. A connection compares that with the count in the
/// snapshot that it began with, so one that `fail_open` sends to a target that is down stays open.
#[derive(Debug, Default)]
pub(crate) struct DownSignal {
    counted: AtomicU64,
    /// Follows `counted` once the snapshot is published, so that clients that reconnect at once get
    /// another target.
    published: AtomicU64,
    /// Follows `published` once `changed` has been notified.
    settled: AtomicU64,
    changed: Notify,
    /// The cause of the latest count.
    is_failback: AtomicBool,
    /// The last probe found the target full. Its present clients are being served.
    is_full: AtomicBool,
    /// The target went down while it was full, so nothing has been closed yet.
    is_deferred: AtomicBool,
}

/// Whether probes find a target down now.
#[derive(Debug, Default)]
pub(crate) struct ProbeSignal {
    is_down: AtomicBool,
    falls: DownSignal,
}

impl ProbeSignal {
    pub(crate) fn set_down(&self, is_down: bool) {
        if self.is_down.swap(is_down, SeqCst) != is_down && is_down {
            self.falls.count(Reason::TargetDown);
            self.falls.publish(self.falls.counted());
        }
    }

    pub(crate) fn is_down(&self) -> bool {
        self.is_down.load(SeqCst)
    }

    pub(crate) async fn until_down(&self) {
        let falls = self.falls.counted();
        if !self.is_down() {
            self.falls.exceeds(falls).await;
        }
    }
}

impl DownSignal {
    pub(crate) fn count(&self, reason: Reason) {
        self.is_failback.store(reason == Reason::Failback, SeqCst);
        self.counted.fetch_add(1, SeqCst);
    }

    pub(crate) fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, SeqCst);
    }

    /// Counts that probes have marked the target as down, or defers that while it is full.
    pub(crate) fn count_down(&self) {
        let is_full = self.is_full();
        self.is_deferred.store(is_full, SeqCst);
        if !is_full {
            self.count(Reason::TargetDown);
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(SeqCst)
    }

    /// Makes up for a deferred count. Returns true if there was one.
    pub(crate) fn count_deferred(&self) -> bool {
        let is_due = self.is_deferred.swap(false, SeqCst);
        if is_due {
            self.count(Reason::TargetDown);
        }
        is_due
    }

    pub(crate) fn cancel_deferred(&self) {
        self.is_deferred.store(false, SeqCst);
    }

    pub(crate) fn counted(&self) -> u64 {
        self.counted.load(SeqCst)
    }

    /// Announces the count of a snapshot that has just been published.
    pub(crate) fn publish(&self, count: u64) {
        if self.published.swap(count, SeqCst) != count {
            self.changed.notify_waiters();
            self.settled.store(count, SeqCst);
        }
    }

    /// Waits until the published count is above this one.
    pub(crate) async fn exceeds(&self, count: u64) -> Reason {
        loop {
            let settled = self.settled.load(SeqCst);
            let mut changed = pin!(self.changed.notified());
            // Polling `changed` takes a lock that all workers share, and a relay is polled for
            // every read. So it is skipped while no notification can have consumed the waker.
            let mut registered: Option<Waker> = None;
            let is_exceeded = poll_fn(|cx| {
                let published = self.published.load(SeqCst);
                if published > count {
                    return Poll::Ready(true);
                }
                if published == settled
                    && registered.as_ref().is_some_and(|waker| waker.will_wake(cx.waker()))
                {
                    return Poll::Pending;
                }
                registered = Some(cx.waker().clone());
                changed.as_mut().poll(cx).map(|()| false)
            });
            if is_exceeded.await {
                return if self.is_failback.load(SeqCst) {
                    Reason::Failback
                } else {
                    Reason::TargetDown
                };
            }
        }
    }
}
