//! Least connections, corrected by what each target's responses have shown.
//!
//! As Prequal (NSDI 2024) found, requests in flight are the timely signal, and latency is the noisy
//! one. So a target is preferred to a less loaded one only on evidence:
//!
//! * Latencies and failure rates count only as far as they differ by more than chance explains.
//! * A lead in latency holds only near the load at which it was measured, and not for a target that
//!   is silent or fails more often.
//! * Each correction has a bound.
//!
//! Without evidence, this is least connections. `search` compares the two in random scenarios.
//!
//! A pick has three steps. A weighted draw yields a first target. Its best rival in a random window of
//! the pool replaces it. Rarely, an avoided target gets the request instead, because only a response
//! can show that it has recovered.
//!
//! All costs are logarithms, so the factors are added.

use evenkeel_types::SplitMix64;

use crate::candidate::TargetIndex;
use crate::history::{ResponseHistory, millis};
use crate::logarithm::{DOUBLING, log2};
use crate::member::{Member, Selector};
use crate::pick_context::{Loads, PickContext};
use crate::scan::sort_by_key;
use crate::strategies::random::AliasTable;

/// A pool up to this size is compared completely.
const MAX_EXACT_MEMBERS: usize = 16;
/// A larger one is compared in batches, until a target has at most half of their mean load.
const BATCH: usize = 8;
const MAX_COMPARED: usize = 4 * BATCH;
/// One in this many requests tests an avoided target: too few to matter for the 99th percentile.
const TEST_INTERVAL: u64 = 512;
/// With little traffic, a target that has been avoided for this long gets a request.
const MAX_AGE_MS: u32 = 10_000;

pub(crate) struct Auto {
    alias_table: AliasTable,
    /// In hash order, since neighbours in a configuration tend to be alike. The beginning is
    /// repeated at the end, so that every window is one slice.
    ring: Box<[Entry]>,
    members: usize,
    max_weight: i32,
}

#[derive(Clone, Copy)]
struct Entry {
    slot: TargetIndex,
    weight: i32,
}

/// A target in a comparison.
#[derive(Clone, Copy)]
struct Contender<'h> {
    slot: TargetIndex,
    in_flight: u32,
    /// The logarithm of its requests per weight, including this one.
    load: i32,
    /// Its penalty for having stopped responding.
    stall: i32,
    history: &'h ResponseHistory,
}

impl Auto {
    pub(crate) fn new(members: Vec<Member>) -> Self {
        let entry =
            |member: &Member| Entry { slot: member.slot, weight: log2(member.weight.into()) };
        let sorted = sort_by_key(members.clone());
        let ring: Box<[Entry]> =
            sorted.iter().chain(sorted.iter().take(MAX_COMPARED)).map(entry).collect();
        let max_weight = ring.iter().map(|entry| entry.weight).max().unwrap_or(0);
        Self { ring, members: members.len(), max_weight, alias_table: AliasTable::new(members) }
    }

    /// The best of `best` and the targets in `window`.
    #[inline]
    fn best_of<'l, L: Loads>(
        &self,
        mut best: Contender<'l>,
        window: &[Entry],
        loads: &'l L,
        now_ms: u32,
    ) -> Contender<'l> {
        let size = if self.members > MAX_EXACT_MEMBERS { BATCH } else { MAX_EXACT_MEMBERS };
        for batch in window.chunks(size) {
            let mut sum = 0_u32;
            for entry in batch {
                let Some(history) = loads.history(entry.slot) else { continue };
                let other = Contender::new(*entry, loads.in_flight(entry.slot), history, now_ms);
                sum = sum.wrapping_add(other.in_flight);

                if other.is_better_than(&best) && loads.admits(entry.slot) {
                    best = other;
                }
            }

            // A target far below the mean load is good enough to stop searching.
            if best.in_flight <= sum / (2 * BATCH as u32) {
                break;
            }
        }
        best
    }

    /// Up to [`MAX_COMPARED`] neighbours in the ring, from a random start.
    fn window(&self, random: u32) -> &[Entry] {
        let start = ((u64::from(random) * self.members as u64) >> 32) as usize;
        self.ring.get(start..start + self.ring.len() - self.members).unwrap_or_default()
    }
}

impl Selector for Auto {
    fn choose<L: Loads>(&self, loads: &L, ticket: PickContext) -> Option<TargetIndex> {
        let mut random = SplitMix64::new(ticket.random);
        let drawn = self.alias_table.draw(&mut random, |member| loads.admits(member.slot))?;
        let Some(history) = loads.history(drawn.slot) else { return Some(drawn.slot) };
        let now_ms = millis(loads.history_time());
        let window = self.window((ticket.random >> 32) as u32);

        // The draw wins ties, and among idle targets it has applied the weights already.
        let in_flight = loads.in_flight(drawn.slot);
        let weight = if in_flight == 0 { self.max_weight } else { log2(drawn.weight.into()) };
        let first = Contender::new(Entry { slot: drawn.slot, weight }, in_flight, history, now_ms);
        let best = self.best_of(first, window, loads, now_ms);

        // An avoided target is tested only with a request that least connections might give it.
        if ticket.random.is_multiple_of(TEST_INTERVAL) {
            return longest_unused(window, best.in_flight, loads, now_ms).or(Some(best.slot));
        }

        // With little traffic, that interval would be too long.
        let is_due = history.age_ms(now_ms) > MAX_AGE_MS && history.is_untried(in_flight);
        Some(if is_due && first.load <= best.load { first.slot } else { best.slot })
    }
}

impl<'h> Contender<'h> {
    #[inline]
    fn new(entry: Entry, in_flight: u32, history: &'h ResponseHistory, now_ms: u32) -> Self {
        let load = load_of(in_flight, entry.weight);
        Self { slot: entry.slot, in_flight, load, stall: history.stall_penalty(now_ms), history }
    }

    #[inline]
    fn is_better_than(&self, other: &Self) -> bool {
        let failures = self.history.failure_penalty(other.history);
        let own_cost = self.load + failures - self.lead_over(other);
        let other_cost = other.load - other.lead_over(self);

        own_cost < other_cost
    }

    /// How much more loaded `other` counts for being slower or silent.
    #[inline]
    fn lead_over(&self, other: &Self) -> i32 {
        // Speed never justifies more failures.
        if self.history.fails_more_than(other.history) {
            return 0;
        }

        let silence = (other.stall - self.stall).max(0);
        if self.stall > DOUBLING || !self.history.seems_faster_than(other.history) {
            return silence;
        }
        silence + self.history.lead_over(other.history, self.in_flight)
    }
}

/// Logarithms have 18 bits, so sums of a few need no overflow checks.
#[inline]
fn load_of(in_flight: u32, weight: i32) -> i32 {
    log2(in_flight.wrapping_add(1).into()).wrapping_sub(weight)
}

/// The target to test: the one with the oldest history, among those with at most this load.
#[cold]
fn longest_unused<L: Loads>(
    window: &[Entry],
    max_in_flight: u32,
    loads: &L,
    now_ms: u32,
) -> Option<TargetIndex> {
    let ages = window.iter().filter(|entry| loads.admits(entry.slot)).filter_map(|entry| {
        let history = loads.history(entry.slot)?;
        let in_flight = loads.in_flight(entry.slot);
        (in_flight <= max_in_flight && history.is_untried(in_flight))
            .then(|| (history.age_ms(now_ms), entry.slot))
    });
    ages.max().map(|(_, slot)| slot)
}
