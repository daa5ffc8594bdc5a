//! The fetches that a worker runs for the cache. Clients of every worker read what they bring.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_cache::Body;
use evenkeel_net::rt;

/// How often a draining worker checks whether its fetches still have clients.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(crate) struct RunningFetches(RefCell<Vec<Weak<RunningFetch>>>);

/// Lives as long as the task of a fetch.
#[derive(Debug)]
pub(crate) struct RunningFetch(Arc<Body>);

impl RunningFetches {
    pub(crate) fn add(&self, body: &Arc<Body>) -> Rc<RunningFetch> {
        let mut fetches = self.0.borrow_mut();
        if fetches.len() == fetches.capacity() {
            fetches.retain(|fetch| fetch.strong_count() > 0);
        }

        let fetch = Rc::new(RunningFetch(Arc::clone(body)));
        fetches.push(Rc::downgrade(&fetch));
        fetch
    }

    /// Waits until no client depends on any of them.
    pub(crate) async fn unread(&self) {
        while self.has_readers() {
            rt::sleep(DRAIN_POLL_INTERVAL).await;
        }
    }

    fn has_readers(&self) -> bool {
        self.0.borrow().iter().filter_map(Weak::upgrade).any(|fetch| fetch.0.has_readers())
    }
}
