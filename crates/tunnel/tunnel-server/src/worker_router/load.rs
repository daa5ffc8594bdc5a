//! How many streams a tunnel has, as all workers see it.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::Poll;

use evenkeel_tunnel_io::Tunnel;

/// The load of one tunnel. Clones share the same counts.
#[derive(Debug, Clone, Default)]
pub(crate) struct TunnelLoad(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    open: AtomicUsize,
    reserved: AtomicUsize,
}

/// A stream that is about to be opened.
#[derive(Debug)]
pub(crate) struct Reservation(TunnelLoad);

impl TunnelLoad {
    pub(crate) fn streams(&self) -> usize {
        self.0.open.load(Relaxed) + self.0.reserved.load(Relaxed)
    }

    pub(crate) fn reserve(&self) -> Reservation {
        self.0.reserved.fetch_add(1, Relaxed);
        Reservation(self.clone())
    }

    /// Copies the number of streams whenever it is polled, so it must run in the task of
    /// [`Tunnel::drive`]. It never returns.
    pub(crate) async fn follow(load: Option<&Self>, tunnel: &Tunnel) {
        poll_fn(|_| {
            if let Some(load) = load {
                load.0.open.store(tunnel.streams(), Relaxed);
            }
            Poll::<()>::Pending
        })
        .await;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        // The stream counts as open until the tunnel's task stores the true number.
        let TunnelLoad(counts) = &self.0;
        counts.open.fetch_add(1, Relaxed);
        counts.reserved.fetch_sub(1, Relaxed);
    }
}
