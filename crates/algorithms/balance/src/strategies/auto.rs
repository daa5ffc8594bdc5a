//! Least connections, corrected by what each target's responses have shown.
//!
//! As Prequal (NSDI 2024) found, requests in flight are the timely signal, and latency is the noisy
//! one. So latency counts only as far as two targets differ by more than their noise. Beyond that it
//! counts cubically, as queue length does in C3 (NSDI 2015): a server works on several
//! requests at once, so one more at a fast server costs less than its count suggests.
//!
//! All costs are logarithms, so the factors are added.

use evenkeel_types::SplitMix64;

use crate::candidate::TargetIndex;
use crate::history::{ResponseHistory, millis};
use crate::logarithm::log2;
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

#[derive(Clone, Copy)]
struct Best {
    slot: TargetIndex,
    cost: i32,
    latency: i32,
    tolerance: i32,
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
        if ticket.random.is_multiple_of(TEST_INTERVAL)
            && let Some(slot) = longest_unused(window, loads, now_ms)
        {
            return Some(slot);
        }
        let in_flight = loads.in_flight(drawn.slot);
        let is_measured = history.latency() > 0 || history.is_failing();
        if history.age_ms(now_ms) > MAX_AGE_MS && is_measured && history.is_untried(in_flight) {
            return Some(drawn.slot);
        }
        // The draw wins ties, and among idle targets it has applied the weights already.
        let weight = if in_flight == 0 { self.max_weight } else { log2(drawn.weight.into()) };
        let mut best = Best::of(drawn.slot, load_of(in_flight, weight), history, now_ms);
        let mut best_in_flight = in_flight;
        for batch in
            window.chunks(if self.members > MAX_EXACT_MEMBERS { BATCH } else { MAX_EXACT_MEMBERS })
        {
            let mut sum = 0_u32;
            for entry in batch {
                let Some(history) = loads.history(entry.slot) else { continue };
                let in_flight = loads.in_flight(entry.slot);
                sum = sum.wrapping_add(in_flight);
                let load = load_of(in_flight, entry.weight);
                let limit = best.cost.wrapping_sub(best.slowness_of(history.latency()));
                if load < limit {
                    let other = Best::of(entry.slot, load, history, now_ms);
                    if other.cost + best.slowness_of(other.latency) < best.cost
                        && loads.admits(entry.slot)
                    {
                        best = other;
                        best_in_flight = in_flight;
                    }
                }
            }
            if best_in_flight <= sum / (2 * BATCH as u32) {
                break;
            }
        }
        Some(best.slot)
    }
}

impl Best {
    #[inline]
    fn of(slot: TargetIndex, load: i32, history: &ResponseHistory, now_ms: u32) -> Self {
        let cost = load + history.failure_penalty() + history.stall_penalty(now_ms);
        // A failed gRPC call has a fast response head with status 200.
        let latency = if history.is_failing() { 0 } else { history.latency() };
        Self { slot, cost, latency, tolerance: history.tolerance() }
    }

    /// What another target's latency adds to its cost, compared with this one.
    #[inline]
    fn slowness_of(&self, latency: i32) -> i32 {
        let difference = latency.wrapping_sub(self.latency);
        if difference.wrapping_abs() <= self.tolerance || latency == 0 || self.latency == 0 {
            return 0;
        }
        3 * if difference > 0 { difference - self.tolerance } else { difference + self.tolerance }
    }
}

/// Logarithms have 18 bits, so sums of a few need no overflow checks.
#[inline]
fn load_of(in_flight: u32, weight: i32) -> i32 {
    log2(in_flight.wrapping_add(1).into()).wrapping_sub(weight)
}

#[cold]
fn longest_unused<L: Loads>(window: &[Entry], loads: &L, now_ms: u32) -> Option<TargetIndex> {
    let ages = window.iter().filter(|entry| loads.admits(entry.slot)).filter_map(|entry| {
        let history = loads.history(entry.slot)?;
        history
            .is_untried(loads.in_flight(entry.slot))
            .then(|| (history.age_ms(now_ms), entry.slot))
    });
    ages.max().map(|(_, slot)| slot)
}
