//! Bandwidth limits, which all workers share.
//!
//! A transfer takes a [`Ticket`] for each piece that it wants to write, and polls that until the
//! piece may go. `queue` has the rules.

mod queue;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use self::queue::{Queue, Turn};

/// So many bytes at the start of a transfer go before those of longer transfers.
pub const URGENT_BYTES: u64 = 64 * 1024;

/// Which way bytes flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// To the client.
    Download = 0,
    /// From the client.
    Upload = 1,
}

/// The limits of one direction, in bytes per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ByteRates {
    /// For all clients together.
    pub total: Option<NonZeroU64>,
    /// For each client.
    pub per_client: Option<NonZeroU64>,
    /// How many bytes a client may transfer beyond `per_client` after a pause.
    pub client_burst: u64,
}

/// One limit, with a budget for each direction.
#[derive(Debug, Default)]
pub struct BandwidthLimit([Budget; 2]);

#[derive(Debug, Default)]
struct Budget {
    queue: Mutex<Queue>,
    waited_us: AtomicU64,
}

/// A piece of a transfer on its way through a limit.
#[derive(Debug, Clone, Copy)]
pub struct Ticket {
    client: IpAddr,
    bytes: usize,
    is_urgent: bool,
    turn: Option<Turn>,
}

impl Ticket {
    /// A ticket for so many `bytes`. `is_urgent`: they are among the first [`URGENT_BYTES`].
    pub fn new(client: IpAddr, bytes: usize, is_urgent: bool) -> Self {
        Self { client, bytes, is_urgent, turn: None }
    }

    /// How many bytes it is for.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl BandwidthLimit {
    /// Changes the rates of one direction, also for the tickets that wait.
    pub fn set_rates(&self, direction: Direction, rates: ByteRates) {
        self.queue(direction).lock().rates = rates;
    }

    /// The most bytes that one ticket should be for.
    pub fn piece_bytes(&self, direction: Direction) -> usize {
        self.queue(direction).lock().piece_bytes()
    }

    /// Returns `Ok` once the ticket's bytes may go. It can then pass a further limit.
    ///
    /// # Errors
    /// How long to wait before the next call.
    pub fn poll(
        &self,
        direction: Direction,
        ticket: &mut Ticket,
        now: Instant,
    ) -> Result<(), Duration> {
        self.queue(direction).lock().poll(ticket, now)
    }

    /// Adds to the time that transfers have waited for this limit.
    pub fn add_waited(&self, direction: Direction, time: Duration) {
        self.0[direction as usize].waited_us.fetch_add(time.as_micros() as u64, Relaxed);
    }

    /// The sum of the times that transfers have waited for this limit.
    pub fn waited(&self, direction: Direction) -> Duration {
        Duration::from_micros(self.0[direction as usize].waited_us.load(Relaxed))
    }

    fn queue(&self, direction: Direction) -> &Mutex<Queue> {
        &self.0[direction as usize].queue
    }
}
