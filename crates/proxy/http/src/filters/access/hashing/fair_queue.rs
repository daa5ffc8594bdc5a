//! A bounded queue in which clients take turns, so that one with many jobs delays only itself.

use std::collections::{HashMap, VecDeque};

use evenkeel_rate_limit::RateLimitKey;

/// After a start, all requests wait for the first check of their password, and then cost nothing.
const MAX_JOBS: usize = 8_192;
const MAX_JOBS_PER_CLIENT: usize = 1_024;

pub(super) struct FairQueue<T> {
    jobs: HashMap<RateLimitKey, VecDeque<T>>,
    /// The clients with jobs, the next one first.
    turns: VecDeque<RateLimitKey>,
    length: usize,
}

impl<T> FairQueue<T> {
    pub(super) fn new() -> Self {
        Self { jobs: HashMap::new(), turns: VecDeque::new(), length: 0 }
    }

    /// Returns `false` if there is no room.
    pub(super) fn push(&mut self, client: RateLimitKey, job: T) -> bool {
        let queued = self.jobs.get(&client).map_or(0, VecDeque::len);
        if self.length >= MAX_JOBS || queued >= MAX_JOBS_PER_CLIENT {
            return false;
        }

        if queued == 0 {
            self.turns.push_back(client);
        }
        self.jobs.entry(client).or_default().push_back(job);
        self.length += 1;
        true
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let client = self.turns.pop_front()?;
        let jobs = self.jobs.get_mut(&client)?;
        let job = jobs.pop_front()?;
        self.length -= 1;

        if jobs.is_empty() {
            self.jobs.remove(&client);
        } else {
            self.turns.push_back(client);
        }
        Some(job)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_neither_excludes_nor_delays_another_client() {
        let mut queue = FairQueue::new();
        let accepted = (0..MAX_JOBS).filter(|_| queue.push(RateLimitKey(1), "flood")).count();
        assert!(queue.push(RateLimitKey(2), "other"));

        let order: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!((accepted, order.len(), order[1]), (MAX_JOBS_PER_CLIENT, accepted + 1, "other"));
        assert!(queue.jobs.is_empty());
    }
}
