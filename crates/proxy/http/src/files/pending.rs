//! The look-ups that a worker's disk threads have not finished yet.
//!
//! Clients often request the same new file at the same time, as after a deployment. The others wait for
//! the first look-up, and then usually find the file [known](super::known). They never take its result,
//! which may be older than their request.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use evenkeel_net::rt::Notify;

/// Its keys are those of the [cache](super::cache). Each entry belongs to a request in progress.
#[derive(Debug, Default)]
pub(super) struct PendingLookups {
    ends: RefCell<HashMap<Box<[u8]>, Rc<Notify>>>,
}

/// A look-up that others may wait for. Dropping it wakes them.
#[derive(Debug)]
pub(super) struct PendingLookup<'p> {
    all: &'p PendingLookups,
    key: &'p [u8],
}

impl PendingLookups {
    /// Registers a look-up. If there is one for this key, waits for its end instead and returns `None`.
    pub(super) async fn begin_or_wait<'p>(&'p self, key: &'p [u8]) -> Option<PendingLookup<'p>> {
        let other = self.ends.borrow().get(key).cloned();
        if let Some(end) = other {
            end.notified().await;
            return None;
        }

        self.ends.borrow_mut().insert(key.into(), Rc::default());
        Some(PendingLookup { all: self, key })
    }

    /// Frees the memory of a peak.
    pub(super) fn shrink(&self) {
        self.ends.borrow_mut().shrink_to_fit();
    }
}

impl Drop for PendingLookup<'_> {
    fn drop(&mut self) {
        let end = self.all.ends.borrow_mut().remove(self.key);
        if let Some(end) = end {
            end.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn requests_wait_only_for_their_own_path_and_only_until_its_lookup_is_dropped() {
        let pending = PendingLookups::default();
        let cx = &mut Context::from_waker(Waker::noop());

        let first = pin!(pending.begin_or_wait(b"/a")).poll(cx);
        assert!(matches!(first, Poll::Ready(Some(_))));
        assert!(matches!(pin!(pending.begin_or_wait(b"/b")).poll(cx), Poll::Ready(Some(_))));

        let mut second = pin!(pending.begin_or_wait(b"/a"));
        let mut third = pin!(pending.begin_or_wait(b"/a"));
        assert!(second.as_mut().poll(cx).is_pending() && third.as_mut().poll(cx).is_pending());

        drop(first);
        assert!(matches!(second.poll(cx), Poll::Ready(None)));
        assert!(matches!(third.poll(cx), Poll::Ready(None)));
        assert!(pending.ends.borrow().is_empty());
    }
}
