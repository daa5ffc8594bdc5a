//! The waiting requests, in the order in which they are served.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use super::Consumer;
use super::usage::{ClientUsage, Rank};

/// How many requests one call moves back, which bounds its cost. The next call continues.
const MAX_MOVES: usize = 128;

/// Identifies a waiting request. Among requests of equal rank, the earlier one goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(u64);

/// The waiting requests, each with a value of its caller.
#[derive(Debug)]
pub struct FairOrder<T> {
    waiting: BTreeMap<(Rank, Ticket), (Consumer, T)>,
    ranks: HashMap<Ticket, Rank>,
    issued: u64,
}

impl<T> Default for FairOrder<T> {
    fn default() -> Self {
        Self { waiting: BTreeMap::new(), ranks: HashMap::new(), issued: 0 }
    }
}

impl<T> FairOrder<T> {
    /// Adds a request.
    pub fn push(
        &mut self,
        consumer: Consumer,
        value: T,
        usage: &ClientUsage,
        now: Duration,
    ) -> Ticket {
        self.issued += 1;
        let ticket = Ticket(self.issued);

        self.put_back(ticket, consumer, value, usage, now);
        ticket
    }

    /// Adds a request that has been removed. It still goes before later ones of its rank.
    pub fn put_back(
        &mut self,
        ticket: Ticket,
        consumer: Consumer,
        value: T,
        usage: &ClientUsage,
        now: Duration,
    ) {
        self.insert(usage.rank(consumer, now), ticket, (consumer, value));
    }

    /// Removes the last request in favour of one of `consumer`, if that one would go before it.
    pub fn displace(
        &mut self,
        consumer: Consumer,
        usage: &ClientUsage,
        now: Duration,
    ) -> Option<T> {
        let ((_, ticket), (last, _)) = self.waiting.last_key_value()?;

        if usage.rank(consumer, now) < usage.rank(*last, now) { self.remove(*ticket) } else { None }
    }

    /// Removes a request, if it is still there.
    pub fn remove(&mut self, ticket: Ticket) -> Option<T> {
        let rank = self.ranks.remove(&ticket)?;
        self.waiting.remove(&(rank, ticket)).map(|(_, value)| value)
    }

    /// The value of a request, if it is still there.
    pub fn get_mut(&mut self, ticket: Ticket) -> Option<&mut T> {
        let rank = self.ranks.get(&ticket)?;
        self.waiting.get_mut(&(*rank, ticket)).map(|(_, value)| value)
    }

    /// The request that goes next. Those whose clients have used more time while they waited move back first.
    pub fn first(&mut self, usage: &ClientUsage, now: Duration) -> Option<Ticket> {
        for _ in 0..MAX_MOVES {
            let entry = self.waiting.first_entry()?;
            let (rank, ticket) = *entry.key();

            let current = usage.rank(entry.get().0, now);
            if current <= rank {
                return Some(ticket);
            }

            let request = entry.remove();
            self.insert(current, ticket, request);
        }
        self.waiting.first_key_value().map(|((_, ticket), _)| *ticket)
    }

    fn insert(&mut self, rank: Rank, ticket: Ticket, request: (Consumer, T)) {
        self.ranks.insert(ticket, rank);
        self.waiting.insert((rank, ticket), request);
    }
}
