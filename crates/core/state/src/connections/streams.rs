//! The target of each stream of an HTTP/2 or HTTP/3 connection, so that closing by target ends
//! exactly the streams that it serves.
//!
//! A request records its target in its connection, whatever its version. One task polls all streams
//! of a connection, so a target that is new after a poll belongs to the polled stream. Entries are
//! reused with the handles of streams: only a new handle takes a lock or allocates.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::task::Waker;

use evenkeel_types::TargetId;

use super::{CLAIMED, ConnectionGuard, ConnectionState, Connections, IDLE, RELEASED, lock};

/// In place of a target: the handle has no request.
const FREE: u32 = 0;
/// Its request has no target.
const NO_TARGET: u32 = u32::MAX - 1;
/// Its request must end.
const CLOSED: u32 = u32::MAX;

/// The streams of one connection, by handle. They are listed until this is dropped.
#[derive(Debug)]
pub struct StreamList {
    all: Arc<Connections>,
    connection: Arc<ConnectionState>,
    targets: Vec<Arc<AtomicU32>>,
}

/// A handle, as other threads see it.
#[derive(Debug)]
pub(super) struct StreamEntry {
    target: Arc<AtomicU32>,
    waker: Waker,
}

impl ConnectionGuard {
    /// An empty list for its streams; `None` for the copy that a stream has.
    pub fn stream_list(&self) -> Option<StreamList> {
        Some(StreamList { all: self.all.clone()?, connection: self.state(), targets: Vec::new() })
    }
}

impl StreamList {
    /// Sets what wakes the requests with this handle. New handles must be added in order.
    pub fn set_waker(&mut self, handle: usize, waker: &Waker) {
        let mut table = lock(&self.all.streams[usize::from(self.connection.worker)]);
        let entries = table.entry(self.connection.count).or_default();

        if let Some(entry) = entries.get_mut(handle) {
            entry.waker.clone_from(waker);
        } else {
            let target = Arc::new(AtomicU32::new(FREE));
            self.targets.push(Arc::clone(&target));
            entries.push(StreamEntry { target, waker: waker.clone() });
        }
    }

    /// Must follow each poll that leaves a request pending. Returns whether it may continue.
    #[inline]
    pub fn handle_pending(&self, handle: usize) -> bool {
        let own = &self.targets[handle];
        let latest = self.connection.target.load(Relaxed);
        if latest != 0 && latest & (IDLE | CLAIMED) == 0 {
            self.connection.target.store(latest | CLAIMED, Relaxed);
            own.store(latest, Relaxed);
            return true;
        }

        if latest == RELEASED {
            self.connection.target.store(0, Relaxed);
            own.store(NO_TARGET, Relaxed);
            return true;
        }

        let target = own.load(Relaxed);
        if target == FREE {
            own.store(NO_TARGET, Relaxed);
        }
        target != CLOSED
    }

    /// The request has ended.
    #[inline]
    pub fn handle_end(&self, handle: usize) {
        self.targets[handle].store(FREE, Relaxed);
    }
}

impl Drop for StreamList {
    fn drop(&mut self) {
        lock(&self.all.streams[usize::from(self.connection.worker)]).remove(&self.connection.count);
    }
}

impl Connections {
    /// Closes the connections whose current or last request went to one of these targets. One that
    /// also has other requests in progress loses only the streams of these targets. Returns how
    /// many connections were affected.
    pub fn close_served(&self, targets: &HashSet<TargetId>) -> usize {
        let mut count = 0;
        for view in self.list() {
            let mut closed = Vec::new();
            let mut has_others = false;

            let table = lock(&self.streams[usize::from(view.id.worker)]);
            for StreamEntry { target, waker } in table.get(&view.id.count).into_iter().flatten() {
                let close = |id| targets.contains(&TargetId(id)).then_some(CLOSED);
                match target.try_update(Relaxed, Relaxed, close) {
                    Ok(_) => closed.push(waker.clone()),
                    Err(FREE | CLOSED) => {}
                    Err(_) => has_others = true,
                }
            }
            drop(table);

            let was_last = view.last_target.is_some_and(|id| targets.contains(&id));
            let is_closed = was_last && !has_others && self.close(view.id);
            count += usize::from(is_closed || !closed.is_empty());
            closed.into_iter().for_each(Waker::wake);
        }
        count
    }
}
