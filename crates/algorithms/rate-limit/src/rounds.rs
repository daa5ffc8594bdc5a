//! What a node tells the others every 50 ms: how many requests of which client it has admitted.

use std::collections::HashMap;
use std::time::Duration;

use crate::key::RateLimitKey;

/// The most clients in a round.
const MAX_CHARGES: usize = 20_000;
/// An older round would count against requests that the client has every right to make now.
const MAX_AGE: Duration = Duration::from_secs(1);
/// The clocks of two nodes differ in speed by less than one part in this many.
const DRIFT: u32 = 1_000;

/// The requests of one client under one limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Charge {
    /// Identifies the limit.
    pub limit: u64,
    /// The client.
    pub client: RateLimitKey,
    /// How many requests.
    pub count: u32,
}

/// Sums up admitted requests.
#[derive(Debug, Default)]
pub struct Round(HashMap<(u64, RateLimitKey), u32>);

impl Round {
    /// Counts one request.
    pub fn add(&mut self, limit: u64, client: RateLimitKey) {
        *self.0.entry((limit, client)).or_default() += 1;
    }

    /// The heaviest clients, and the number of requests of all others.
    pub fn finish(self) -> (Vec<Charge>, u64) {
        let mut charges: Vec<_> = self
            .0
            .into_iter()
            .map(|((limit, client), count)| Charge { limit, client, count })
            .collect();
        if charges.len() > MAX_CHARGES {
            charges
                .select_nth_unstable_by_key(MAX_CHARGES, |charge| std::cmp::Reverse(charge.count));
        }
        let left_out = charges
            .drain(MAX_CHARGES.min(charges.len())..)
            .map(|charge| u64::from(charge.count))
            .sum();
        (charges, left_out)
    }
}

/// Recognises late rounds of one peer, whose clock has another origin, by comparing with the fastest.
#[derive(Debug, Clone, Copy)]
pub struct RoundAge {
    sent: Duration,
    arrived: Duration,
}

impl RoundAge {
    /// From a first message, with the peer's time and ours.
    pub fn new(sent: Duration, arrived: Duration) -> Self {
        Self { sent, arrived }
    }

    /// Whether a round may be charged.
    pub fn is_fresh(&mut self, sent: Duration, now: Duration) -> bool {
        let passed = sent.saturating_sub(self.sent);
        let earliest = self.arrived.saturating_add(passed).saturating_add(passed / DRIFT).min(now);
        *self = Self { sent, arrived: earliest };
        now.saturating_sub(earliest) <= MAX_AGE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_keeps_the_heaviest_clients() {
        let mut round = Round::default();
        (0..25_000).chain(24_000..25_000).for_each(|client| round.add(1, RateLimitKey(client)));
        let (charges, left_out) = round.finish();
        assert_eq!(
            (charges.len(), charges.iter().filter(|charge| charge.count == 2).count(), left_out),
            (20_000, 1_000, 5_000)
        );
    }

    #[test]
    fn late_rounds_are_recognised_despite_drift() {
        let ms = Duration::from_millis;
        let mut age = RoundAge::new(ms(70_000), ms(5));
        let fresh = [
            (70_050, 60),
            (70_100, 1_200),
            (70_150, 1_200),
            (71_000, 1_210),
            (86_470_000, 86_410_000),
            (86_470_050, 86_412_000),
        ];
        assert_eq!(
            fresh.map(|(sent, now)| age.is_fresh(ms(sent), ms(now))),
            [true, false, false, true, true, false]
        );
    }
}
