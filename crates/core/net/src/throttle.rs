//! Makes one transfer wait for its bandwidth limits.

use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_rate_limit::{BandwidthLimit, Direction, Ticket, URGENT_BYTES};

use crate::rt::{Deadline, Instant};

/// The state of one transfer. Call [`Throttle::poll_allowance`] before each write, and
/// [`Throttle::consume`] after it.
#[derive(Debug)]
pub struct Throttle {
    limits: Arc<[Arc<BandwidthLimit>]>,
    direction: Direction,
    client: IpAddr,
    /// The bytes that have passed all limits, and have not been written yet.
    allowance: usize,
    granted: u64,
    pending: Option<PendingPiece>,
    timer: Option<Deadline>,
    waited: Duration,
}

#[derive(Debug)]
struct PendingPiece {
    ticket: Ticket,
    /// The index of the limit that it is at.
    limit: usize,
    /// When that limit last made it wait.
    delayed_at: Option<Instant>,
}

impl Throttle {
    /// A transfer of `client` that must pass all these limits.
    pub fn new(
        limits: &Arc<[Arc<BandwidthLimit>]>,
        direction: Direction,
        client: IpAddr,
    ) -> Box<Self> {
        Box::new(Self {
            limits: Arc::clone(limits),
            direction,
            client,
            allowance: 0,
            granted: 0,
            pending: None,
            timer: None,
            waited: Duration::ZERO,
        })
    }

    /// How many of the `wanted` bytes may be written now; at least one, if any is wanted.
    pub fn poll_allowance(&mut self, cx: &mut Context<'_>, wanted: usize) -> Poll<usize> {
        if self.allowance == 0 && wanted > 0 {
            self.allowance = ready!(self.poll_piece(cx, wanted));
            self.granted += self.allowance as u64;
        }
        Poll::Ready(self.allowance.min(wanted))
    }

    /// Records that so many of the allowed bytes have been written.
    pub fn consume(&mut self, bytes: usize) {
        self.allowance = self.allowance.saturating_sub(bytes);
    }

    /// Waits until the limits cover bytes that have been transferred already.
    pub async fn pay(&mut self, mut bytes: usize) {
        while bytes > 0 {
            let paid = std::future::poll_fn(|cx| self.poll_allowance(cx, bytes)).await;
            self.consume(paid);
            bytes -= paid;
        }
    }

    /// Whether the transfer waits for a limit.
    pub fn is_waiting(&self) -> bool {
        self.pending.is_some()
    }

    /// How long the transfer has waited for its limits.
    pub fn waited(&self) -> Duration {
        self.waited
    }

    fn poll_piece(&mut self, cx: &mut Context<'_>, wanted: usize) -> Poll<usize> {
        let Self { limits, direction, client, granted, pending, timer, waited, .. } = self;
        let piece = pending.get_or_insert_with(|| {
            let sizes = limits.iter().map(|limit| limit.piece_bytes(*direction));
            let bytes = sizes.fold(wanted, usize::min);
            let ticket = Ticket::new(*client, bytes, *granted < URGENT_BYTES);
            PendingPiece { ticket, limit: 0, delayed_at: None }
        });

        while let Some(limit) = limits.get(piece.limit) {
            if let (Some(timer), Some(_)) = (timer.as_mut(), piece.delayed_at) {
                ready!(timer.poll_expired(cx));
            }

            let now = Instant::now();
            if let Some(since) = piece.delayed_at.take() {
                limit.add_waited(*direction, now - since);
                *waited += now - since;
            }

            match limit.poll(*direction, &mut piece.ticket, now.into_std()) {
                Ok(()) => piece.limit += 1,
                Err(wait) => {
                    piece.delayed_at = Some(now);
                    timer.get_or_insert_with(|| Deadline::after(wait)).set_from(now, wait);
                }
            }
        }

        let bytes = piece.ticket.bytes();
        *pending = None;
        Poll::Ready(bytes)
    }
}
