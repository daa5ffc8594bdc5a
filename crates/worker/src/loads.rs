//! How many connections each worker has, and which worker should take a new one.
//!
//! The kernel assigns connections by a hash. That is even enough for many connections, but of eight
//! long ones, four may land on one worker while others have none.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use evenkeel_types::{BindAddr, ClientAddr};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// A worker keeps a connection unless its load exceeds the lowest by more than this part of it.
const TOLERANCE_DIVISOR: usize = 8;

/// The loads of all workers.
#[derive(Debug)]
pub struct WorkerLoads(Box<[WorkerLoad]>);

/// Aligned, so that workers do not share a cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct WorkerLoad {
    /// Including those that it has been offered.
    connections: AtomicUsize,
    offers: Mutex<Vec<Offer>>,
    has_offers: Notify,
}

/// A new connection that one worker offers to another. Whichever takes the socket first serves it.
#[derive(Debug, Clone)]
pub(crate) struct Offer {
    /// The address of the listening socket.
    pub(crate) address: BindAddr,
    pub(crate) client: ClientAddr,
    socket: Arc<Mutex<Option<OwnedFd>>>,
}

impl Offer {
    pub(crate) fn new(address: BindAddr, client: ClientAddr, socket: OwnedFd) -> Self {
        Self { address, client, socket: Arc::new(Mutex::new(Some(socket))) }
    }

    pub(crate) fn take_socket(&self) -> Option<OwnedFd> {
        lock(&self.socket).take()
    }
}

impl WorkerLoads {
    /// For this many workers.
    pub fn new(workers: usize) -> Self {
        Self((0..workers).map(|_| WorkerLoad::default()).collect())
    }

    pub(crate) fn add(&self, worker: usize) {
        self.0[worker].connections.fetch_add(1, Relaxed);
    }

    pub(crate) fn remove(&self, worker: usize) {
        self.0[worker].connections.fetch_sub(1, Relaxed);
    }

    /// Chooses a worker that should take a connection instead of `own`, and adds to its load.
    pub(crate) fn reserve_other(&self, own: usize) -> Option<usize> {
        let load = |worker: usize| self.0[worker].connections.load(Relaxed);

        // Another worker may choose the same one at the same moment.
        for _ in 0..self.0.len() {
            let (lowest, other) = (0..self.0.len()).map(|worker| (load(worker), worker)).min()?;
            if load(own) <= lowest + lowest / TOLERANCE_DIVISOR {
                return None;
            }

            let connections = &self.0[other].connections;
            if connections.compare_exchange(lowest, lowest + 1, Relaxed, Relaxed).is_ok() {
                return Some(other);
            }
        }
        None
    }

    /// Sends an offer to the worker that [`WorkerLoads::reserve_other`] has chosen.
    pub(crate) fn send(&self, worker: usize, offer: Offer) {
        lock(&self.0[worker].offers).push(offer);
        self.0[worker].has_offers.notify_one();
    }

    /// Waits for offers. The caller removes each of them from its load.
    pub(crate) async fn receive(&self, worker: usize) -> Vec<Offer> {
        self.0[worker].has_offers.notified().await;
        std::mem::take(&mut lock(&self.0[worker].offers))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

#[cfg(test)]
mod tests {
    use evenkeel_types::SplitMix64;

    use super::*;

    /// The loads after the kernel has assigned this many long connections at random.
    fn distribute(workers: usize, connections: usize, seed: u64) -> (Vec<usize>, usize) {
        let loads = WorkerLoads::new(workers);
        let mut random = SplitMix64::new(seed);
        let mut moved = 0;
        for _ in 0..connections {
            let own = usize::try_from(random.next_u64() % workers as u64).unwrap();
            match loads.reserve_other(own) {
                Some(_) => moved += 1,
                None => loads.add(own),
            }
        }
        (loads.0.iter().map(|load| load.connections.load(Relaxed)).collect(), moved)
    }

    #[test]
    fn eight_connections_use_eight_workers() {
        for seed in 0..100 {
            assert_eq!(distribute(8, 8, seed).0, [1; 8], "seed {seed}");
        }
    }

    #[test]
    fn of_many_connections_few_are_moved() {
        let (loads, moved) = distribute(8, 10_000, 1);
        assert!(moved < 500, "{moved}");
        assert!(loads.iter().all(|load| (1100..1400).contains(load)), "{loads:?}");
    }
}
