//! Decides when each piece may go. A piece waits in three stages, each with a position that advances
//! with time, as in the virtual clock of weighted fair queueing:
//!
//! 1. The client's own limit advances at the rate for each client.
//! 2. The client's share advances at the total rate, divided by the number of clients that have a
//!    backlog. So what one client leaves goes to the others.
//! 3. The line advances at the total rate, and keeps the pieces of different clients from bunching.
//!
//! An urgent piece skips these waits, and delays the waiting pieces by its size. In the long run,
//! such pieces get at most half of a stage's rate, and further ones wait like any other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use super::{ByteRates, Ticket, URGENT_BYTES};

/// Bytes times 10⁹, so that a rate times nanoseconds is exact.
type Amount = i128;

const BYTE: Amount = 1_000_000_000;
/// A piece occupies a full line for this long, which is what other traffic may wait behind it.
const LINE_PIECE_TIME: Duration = Duration::from_millis(5);
const CLIENT_PIECE_TIME: Duration = Duration::from_millis(50);
/// Smaller pieces waste packets, and are used only if one would take over a tenth of a second.
const MIN_PIECE_BYTES: Amount = 4096;
const MAX_PIECE_TIME: Duration = Duration::from_millis(100);
const MAX_PIECE_BYTES: Amount = 256 * 1024;
/// Unused capacity is kept for this long, so that a late timer loses nothing.
const SLACK_TIME: Duration = Duration::from_millis(10);
const CLIENT_URGENT_LEAD: Amount = 2 * URGENT_BYTES as Amount * BYTE;
const LINE_URGENT_LEAD: Amount = 4 * URGENT_BYTES as Amount * BYTE;
/// A longer wait is divided, since clients may leave and the rates may change meanwhile.
const EXACT_WAIT: Duration = Duration::from_millis(50);
const MAX_WAIT: Duration = Duration::from_millis(500);
const MIN_CLIENTS_TO_SWEEP: usize = 64;

/// The state of one direction of a limit.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) rates: ByteRates,
    updated: Option<Instant>,
    own_position: Amount,
    share_position: Amount,
    line_position: Amount,
    /// The capacity that no client has used lately.
    spare: Amount,
    line: Lane,
    standing_queue: StandingQueue,
    clients: BTreeMap<IpAddr, Client>,
    /// The clients whose share is used beyond the position, by where that ends.
    backlog: BTreeSet<(Amount, IpAddr)>,
    /// Idle clients are removed when there are so many.
    sweep_at: usize,
}

/// The place of a piece in one stage.
#[derive(Debug, Clone, Copy)]
pub(super) struct Turn {
    stage: Stage,
    /// The piece passes the stage at this position, plus the lane's `skipped`.
    start: Amount,
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    Own,
    Share,
    Line,
}

#[derive(Debug, Default)]
struct Client {
    own: Lane,
    share: Lane,
}

/// The positions up to which pieces have been charged.
#[derive(Debug)]
struct Lane {
    end: Amount,
    /// The same for the pieces that have skipped the queue, which count twice here.
    urgent_end: Amount,
    /// The sum of those pieces.
    skipped: Amount,
}

impl Default for Lane {
    fn default() -> Self {
        Self { end: Amount::MIN, urgent_end: Amount::MIN, skipped: 0 }
    }
}

impl Lane {
    /// Charges a piece that cannot begin before `floor`, and returns [`Turn::start`]. It skips the
    /// queue unless the urgent pieces are then more than `lead` ahead of their rate.
    fn charge(&mut self, amount: Amount, floor: Amount, lead: Option<Amount>) -> Amount {
        let start = self.end.max(floor);
        self.end = start + amount;

        let urgent_end = self.urgent_end.max(floor) + 2 * amount;
        if lead.is_none_or(|lead| urgent_end > floor + 2 * lead) {
            return start - self.skipped;
        }
        self.urgent_end = urgent_end;
        self.skipped += amount;
        Amount::MIN
    }
}

/// Finds the part of the line's queue that never drains, as after a stall. The shares fill the line
/// as fast as it empties, and a client whose only piece waits there leaves its share to others.
#[derive(Debug, Default)]
struct StandingQueue {
    /// The line's position at which the present observation ends.
    observed_until: Amount,
    least_excess: Amount,
    /// The capacity that the shares go without, so that the queue drains.
    debt: Amount,
}

impl StandingQueue {
    /// Notes by how much the line's queue exceeds one piece for each client.
    fn observe(&mut self, excess: Amount, line_position: Amount) {
        self.least_excess = self.least_excess.min(excess);
        if line_position >= self.observed_until {
            self.debt = self.least_excess;
            self.least_excess = excess;
            // The observation outlasts the present queue and a burst of urgent pieces.
            self.observed_until = line_position + excess + 2 * LINE_URGENT_LEAD;
        }
    }

    /// Returns what the debt leaves of `capacity`.
    fn deduct(&mut self, capacity: Amount) -> Amount {
        let paid = self.debt.min(capacity);
        self.debt -= paid;
        capacity - paid
    }
}

impl Queue {
    pub(super) fn piece_bytes(&self) -> usize {
        let piece = |rate: Option<NonZeroU64>, time: Duration| {
            let bytes = |time| amount_in(rate, time) / BYTE;
            let least = MIN_PIECE_BYTES.min(bytes(MAX_PIECE_TIME)).max(1);
            if rate.is_some() { bytes(time).max(least) } else { MAX_PIECE_BYTES }
        };

        let of_line = piece(self.rates.total, LINE_PIECE_TIME);
        let of_client = piece(self.rates.per_client, CLIENT_PIECE_TIME);
        of_line.min(of_client).min(MAX_PIECE_BYTES) as usize
    }

    pub(super) fn poll(&mut self, ticket: &mut Ticket, now: Instant) -> Result<(), Duration> {
        self.advance(now);
        loop {
            let stage = match ticket.turn {
                None => Stage::Own,
                Some(turn) => {
                    self.check(turn, ticket.client)?;
                    match turn.stage {
                        Stage::Own => Stage::Share,
                        Stage::Share => Stage::Line,
                        Stage::Line => break,
                    }
                }
            };
            ticket.turn = Some(Turn { stage, start: self.charge(stage, ticket) });
        }

        ticket.turn = None;
        Ok(())
    }

    /// Fails with the time to wait if the turn has not come.
    fn check(&self, turn: Turn, client: IpAddr) -> Result<(), Duration> {
        let ByteRates { total, per_client, .. } = self.rates;
        // A client is forgotten only after all of its turns have come.
        let client = self.clients.get(&client);
        let missing = |lane: Option<&Lane>, position: Amount| {
            lane.map_or(0, |lane| (turn.start + lane.skipped).saturating_sub(position))
        };

        let (rate, missing) = match turn.stage {
            Stage::Own => (per_client, missing(client.map(|one| &one.own), self.own_position)),
            Stage::Share => {
                let missing = missing(client.map(|one| &one.share), self.share_position);
                (total, missing.saturating_mul(self.backlog.len() as Amount))
            }
            Stage::Line => (total, missing(Some(&self.line), self.line_position)),
        };
        let Some(rate) = rate else { return Ok(()) };
        if missing <= 0 {
            return Ok(());
        }

        let nanos = u64::try_from(missing / Amount::from(rate.get())).unwrap_or(u64::MAX);
        let wait = Duration::from_nanos(nanos.saturating_add(1));
        Err(wait.min((wait / 2).clamp(EXACT_WAIT, MAX_WAIT)))
    }

    /// Returns [`Turn::start`] for this stage.
    fn charge(&mut self, stage: Stage, ticket: &Ticket) -> Amount {
        let amount = ticket.bytes as Amount * BYTE;
        let lead = |lead: Amount| ticket.is_urgent.then_some(lead);
        let ByteRates { total, per_client, .. } = self.rates;

        match stage {
            Stage::Own if per_client.is_some() => {
                let floor = self.own_floor();
                self.client(ticket.client).own.charge(amount, floor, lead(CLIENT_URGENT_LEAD))
            }
            Stage::Share if total.is_some() => {
                let floor = self.share_position;
                let lane = &mut self.client(ticket.client).share;
                let old_end = lane.end;
                let start = lane.charge(amount, floor, lead(CLIENT_URGENT_LEAD));
                let new_end = lane.end;

                self.backlog.remove(&(old_end, ticket.client));
                self.backlog.insert((new_end, ticket.client));
                self.share_out(0);
                start
            }
            Stage::Line if total.is_some() => {
                let floor = self.line_position - amount_in(total, SLACK_TIME);
                self.line.charge(amount, floor, lead(LINE_URGENT_LEAD))
            }
            _ => Amount::MIN,
        }
    }

    /// Where a client begins that has not used its own limit lately.
    fn own_floor(&self) -> Amount {
        let slack = amount_in(self.rates.per_client, SLACK_TIME);
        self.own_position - slack.max(Amount::from(self.rates.client_burst) * BYTE)
    }

    fn client(&mut self, address: IpAddr) -> &mut Client {
        if self.clients.len() >= self.sweep_at {
            let own_floor =
                if self.rates.per_client.is_some() { self.own_floor() } else { Amount::MAX };
            let share_floor =
                if self.rates.total.is_some() { self.share_position } else { Amount::MAX };
            self.clients.retain(|_, one| one.own.end > own_floor || one.share.end > share_floor);
            self.sweep_at = MIN_CLIENTS_TO_SWEEP.max(self.clients.len() * 2);
        }
        self.clients.entry(address).or_default()
    }

    /// Workers read the clock before they take the lock, so `now` may be earlier than the last one.
    fn advance(&mut self, now: Instant) {
        let before = *self.updated.get_or_insert(now);
        let elapsed = now.saturating_duration_since(before);
        self.updated = Some(before.max(now));

        let capacity = amount_in(self.rates.total, elapsed);
        self.own_position += amount_in(self.rates.per_client, elapsed);
        self.line_position += capacity;
        let for_shares = self.standing_queue.deduct(capacity);
        self.share_out(for_shares);

        let queued = self.line.end.max(self.line_position) - self.line_position;
        let usual = self.piece_bytes() as Amount * BYTE * self.backlog.len().max(1) as Amount;
        self.standing_queue.observe((queued - usual).max(0), self.line_position);
    }

    /// Divides this capacity and the spare one among the clients that have a backlog.
    fn share_out(&mut self, capacity: Amount) {
        let mut left = capacity + self.spare;
        while let Some(&(end, _)) = self.backlog.first() {
            let clients = self.backlog.len() as Amount;
            let needed = (end - self.share_position) * clients;
            if needed > left {
                self.share_position += left / clients;
                left %= clients;
                break;
            }

            self.share_position = end;
            self.backlog.pop_first();
            left -= needed;
        }
        self.spare = left.min(amount_in(self.rates.total, SLACK_TIME));
    }

    #[cfg(test)]
    pub(super) fn known_clients(&self) -> usize {
        self.clients.len()
    }
}

fn amount_in(rate: Option<NonZeroU64>, time: Duration) -> Amount {
    rate.map_or(0, |rate| Amount::from(rate.get()) * time.as_nanos() as Amount)
}
