//! Maglev's lookup table (Eisenbud et al., NSDI 2016, section 3.4), extended by weights.

use evenkeel_types::SplitMix64;

use crate::candidate::{Candidate, TargetIndex};
use crate::hash::mix;
use crate::member::{Member, Selector};
use crate::pick_context::{Loads, PickContext};
use crate::scan::{MAX_WALK, scan, sort_by_key};
use crate::virtual_time::{FirstTurn, WeightedScheduler, classes};

/// Table sizes. They are prime, so that every skip visits all entries. The paper recommends at
/// least 100 entries per target: then shares are even to within 1 %, and few keys move
/// unnecessarily. There are only a few sizes, because nearly all keys move when the size changes.
/// The largest has 100 entries for each of 10,485 targets, in 4 MiB; larger pools get fewer per
/// target.
const TABLE_SIZES: [u64; 3] = [2_039, 65_537, 1_048_573];

/// Entries per candidate.
const ENTRIES_PER_TARGET: u64 = 100;

const FREE: u32 = u32::MAX;

/// The number of entries of a [`maglev_table`]: a prime, with 100 entries for each of 163 targets.
/// It does not depend on the pool, since nearly all flows would move when that grows.
pub const MAGLEV_ENTRIES: usize = 16_381;

/// A lookup table for a forwarder that cannot call [`pick`](crate::pick): the keys of the
/// candidates that can get work, whatever their priorities and their order; empty if there are
/// none.
pub fn maglev_table(candidates: &[Candidate]) -> Vec<u64> {
    let working =
        (0..).map(TargetIndex).zip(candidates).filter(|(_, candidate)| candidate.is_eligible());
    let members =
        working.map(|(slot, one)| Member { slot, key: one.key, weight: one.bounded_weight() });
    let members = sort_by_key(members.collect());
    if members.is_empty() {
        return Vec::new();
    }
    let (table, _) = fill(&members, MAGLEV_ENTRIES as u64);
    let slots =
        table.iter().filter_map(|index| members.get(*index as usize)).map(|member| member.slot);
    slots
        .filter_map(|slot| candidates.get(slot.0 as usize))
        .map(|candidate| candidate.key)
        .collect()
}

pub(crate) struct Maglev {
    /// Indices into `members`.
    table: Box<[u32]>,
    members: Box<[Member]>,
}

impl Maglev {
    /// The size depends on the number of `candidates`, including those that get no work, so that a
    /// change of health does not change it.
    pub(crate) fn new(members: Vec<Member>, candidates: usize) -> Self {
        let members = sort_by_key(members);
        let (table, _) = fill(&members, size(candidates));
        Self { table, members }
    }

    #[cfg(test)]
    pub(crate) fn entries(&self) -> usize {
        self.table.len()
    }
}

impl Selector for Maglev {
    fn choose<L: Loads>(&self, loads: &L, ticket: PickContext) -> Option<TargetIndex> {
        let hash = mix(ticket.hash);
        let start = hash.checked_rem(self.table.len() as u64)? as usize;
        let (before, after) = self.table.split_at_checked(start)?;
        let admits = |member: &Member| loads.admits(member.slot);
        after
            .iter()
            .chain(before)
            .take(MAX_WALK)
            .filter_map(|&index| self.members.get(index as usize))
            .find(|member| admits(member))
            .or_else(|| scan(&self.members, hash, admits))
            .map(|member| member.slot)
    }
}

fn size(candidates: usize) -> u64 {
    let wanted = (candidates as u64).saturating_mul(ENTRIES_PER_TARGET);
    let [small, paper, large] = TABLE_SIZES;
    if wanted <= small {
        small
    } else if wanted <= paper {
        paper
    } else {
        large
    }
}

/// A member's preference list: all entries of the table, in an order specific to the member.
struct PreferenceList {
    next: u64,
    skip: u64,
    size: u64,
}

impl PreferenceList {
    fn new(member: &Member, size: u64) -> Self {
        let mut random = SplitMix64::new(member.key);
        Self { next: random.below(size), skip: 1 + random.below(size - 1), size }
    }

    /// Takes the next free entry on the list, and returns it with the number of entries examined.
    /// The search ends if any entry is free, because the list contains every entry.
    fn claim(&mut self, taken: &mut [u64]) -> (usize, u64) {
        let mut next = self.next;
        let mut examined = 0;
        loop {
            let place = next as usize;
            examined += 1;
            // Both terms are less than `size`, so a subtraction does the work of a division.
            next += self.skip;
            next = next.min(next.wrapping_sub(self.size));

            let bit = 1 << (place % 64);
            if let Some(word) = taken.get_mut(place / 64)
                && *word & bit == 0
            {
                *word |= bit;
                self.next = next;
                return (place, examined);
            }
        }
    }
}

/// Members take turns in proportion to their weights, and each claims the first free entry on its
/// preference list. Every member gets its first turn immediately, so even the lightest gets an
/// entry if there are enough. Also returns the number of preferences examined: about size × ln
/// size.
fn fill(members: &[Member], size: u64) -> (Box<[u32]>, u64) {
    let mut preferences: Vec<PreferenceList> =
        members.iter().map(|member| PreferenceList::new(member, size)).collect();
    let mut table = vec![FREE; size as usize];
    // One bit for each entry. Unlike the largest table, these fit the CPU's cache.
    let mut taken = vec![0; size.div_ceil(64) as usize];
    let mut free = size;
    let mut examined = 0;
    let classes = classes(members.iter().map(|member| u64::from(member.weight)));
    for class in WeightedScheduler::new(
        classes.iter().map(|class| class.weight).collect(),
        FirstTurn::AtOnce,
    ) {
        for &index in classes.get(class).map_or(&[][..], |class| &class.members) {
            if free == 0 {
                return (table.into_boxed_slice(), examined);
            }
            let Some(preferences) = preferences.get_mut(index as usize) else { continue };
            let (place, steps) = preferences.claim(&mut taken);
            if let Some(entry) = table.get_mut(place) {
                *entry = index;
            }
            examined += steps;
            free -= 1;
        }
    }
    (table.into_boxed_slice(), examined)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FakeLoads, members, ticket};

    fn counts(maglev: &Maglev) -> Vec<u64> {
        let mut counts = vec![0; maglev.members.len()];
        for &index in &maglev.table {
            counts[maglev.members[index as usize].slot.0 as usize] += 1;
        }
        counts
    }

    #[test]
    fn sizes_are_primes_with_a_hundred_entries_each() {
        for size in TABLE_SIZES.into_iter().chain([MAGLEV_ENTRIES as u64]) {
            assert!(
                (2..).take_while(|d| d * d <= size).all(|divisor| size % divisor != 0),
                "{size}"
            );
        }
        for candidates in [0, 1, 20, 21, 655, 656, 10_485] {
            assert!(size(candidates) >= 100 * candidates as u64);
        }
        assert_eq!(
            (size(20), size(21), size(655), size(usize::MAX)),
            (2_039, 65_537, 65_537, 1_048_573)
        );
    }

    #[test]
    fn equal_targets_differ_by_one_entry() {
        let counts = counts(&Maglev::new(members(&[3; 13]), 13));
        assert_eq!(counts.iter().max().unwrap() - counts.iter().min().unwrap(), 1);
    }

    #[test]
    fn entries_follow_weights_and_every_member_has_one() {
        let weights = [1000, 500, 250, 1, 1];
        let found = counts(&Maglev::new(members(&weights), 300));
        let total: f64 = weights.iter().map(|&weight| f64::from(weight)).sum();
        for (&count, &weight) in found.iter().zip(&weights) {
            let due = 65_537.0 * f64::from(weight) / total;
            assert!((count as f64 - due).abs() <= 2.0, "{count} for {due}");
        }
        let crowd: Vec<u16> = (0..20).map(|index| if index == 0 { 1 } else { 1000 }).collect();
        assert!(counts(&Maglev::new(members(&crowd), 20)).iter().all(|&count| count > 0));
    }

    #[test]
    fn finds_lightest_when_walk_meets_only_heavy_members() {
        let maglev = Maglev::new(members(&[1000, 1000, 1]), 3);
        let mut fake_loads = FakeLoads::idle(3);
        fake_loads.close(0);
        fake_loads.close(1);
        assert!((0..200).all(|n| maglev.choose(&fake_loads, ticket(n)) == Some(TargetIndex(2))));
    }

    #[test]
    fn fill_takes_about_n_log_n_steps() {
        for (weights, size) in
            [(vec![1; 600], 65_537), (vec![1000, 1], 65_537), (vec![7; 20], 2_039)]
        {
            let (_, examined) = fill(&sort_by_key(members(&weights)), size);
            let expected = size as f64 * (size as f64).ln();
            assert!((examined as f64) < 3.0 * expected, "{examined} looks for {size} entries");
        }
    }

    /// Nodes of different releases must send a client to the same target.
    #[test]
    fn the_table_is_that_of_the_pseudocode_in_the_paper() {
        let size = 2_039;
        let members = sort_by_key(members(&[1; 7]));
        let mut lists: Vec<_> = members.iter().map(|one| PreferenceList::new(one, size)).collect();

        let mut expected = vec![FREE; size as usize];
        for index in (0..7).cycle().take(size as usize) {
            let list = &mut lists[index as usize];
            while expected[list.next as usize] != FREE {
                list.next = (list.next + list.skip) % size;
            }
            expected[list.next as usize] = index;
        }
        assert_eq!(*fill(&members, size).0, *expected);
    }
}
