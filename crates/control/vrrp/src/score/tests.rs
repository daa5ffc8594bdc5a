//! The order of the priorities.

use super::*;

const KINDS: [Kind; 4] = [Kind::Router, Kind::Check, Kind::NamedPool, Kind::ImpliedPool];

fn tally(totals: [u32; 4], lost: [u32; 4]) -> Tally {
    let mut tally = Tally::default();
    for (index, kind) in KINDS.into_iter().enumerate() {
        for number in 0..totals[index] {
            let grade = if number < lost[index] { Grade::Lost } else { Grade::Working };
            tally.share(kind).count(grade);
        }
    }
    tally
}

/// All arrays up to these numbers, in ascending order.
fn up_to(max: [u32; 4]) -> Vec<[u32; 4]> {
    let mut all = vec![[0; 4]];
    for (index, max) in max.into_iter().enumerate() {
        let with = |mut array: [u32; 4], value| {
            array[index] = value;
            array
        };
        all = all.iter().flat_map(|array| (0..=max).map(|value| with(*array, value))).collect();
    }
    all
}

#[test]
fn the_loss_of_all_that_is_tracked_gives_priority_1() {
    for totals in up_to([0, 2, 3, 3]).into_iter().skip(1) {
        assert_eq!(tally(totals, totals).priority(100), 1, "{totals:?}");
    }
    assert_eq!(Tally::default().priority(100), 100);
    assert_eq!(Tally { serves_nothing: true, ..Tally::default() }.priority(100), 1);
}

#[test]
fn each_loss_shows_as_a_fault_and_none_raises_the_priority() {
    for totals in up_to([3, 3, 4, 6]) {
        let healthy = tally(totals, [0; 4]);
        for lost in up_to(totals).into_iter().skip(1) {
            let priority = tally(totals, lost).priority(100);
            assert!(healthy.shows_fault(priority, 100), "{lost:?} of {totals:?}");

            for kind in (0..4).filter(|kind| lost[*kind] > 0) {
                let mut fewer = lost;
                fewer[kind] -= 1;
                let better = tally(totals, fewer).priority(100);
                let has_no_pool = lost[2..] == totals[2..] && lost[2..] != [0, 0];
                let must_differ = lost[kind] == 1 && !has_no_pool;
                assert!(better > priority || better == priority && !must_differ, "{lost:?}");
            }
        }
    }
}

#[test]
fn one_loss_outweighs_all_losses_of_the_later_kinds() {
    let totals = [1, 1, 3, 30];
    let ascending = [[1, 0, 0, 0], [0, 1, 1, 30], [0, 1, 0, 0], [0, 0, 1, 30], [0, 0, 1, 0]];
    assert!(ascending.map(|lost| tally(totals, lost).priority(100)).is_sorted_by(|a, b| a < b));
    assert!(tally(totals, [0, 0, 1, 0]).priority(100) < tally(totals, [0, 0, 0, 30]).priority(100));
}

#[test]
fn a_machine_without_pools_is_worse_than_one_whose_check_fails() {
    let ascending = [[0, 1, 0, 3], [0, 0, 0, 3], [0, 1, 0, 2]];
    assert_eq!(ascending.map(|lost| tally([0, 1, 0, 3], lost).priority(100)), [1, 2, 18]);
}

#[test]
fn the_number_of_working_pools_does_not_change_the_priority() {
    for total in 2..100 {
        assert_eq!(tally([0, 0, 0, total], [0, 0, 0, 1]).priority(100), 39);
        assert_eq!(tally([0, 1, total, 0], [0, 0, 1, 0]).priority(100), 39);
    }
}

#[test]
fn a_low_priority_that_no_loss_can_cause_is_no_fault() {
    for theirs in [10, 20, 30, 40] {
        assert!(!Tally::default().shows_fault(theirs, 100));
        assert!(!tally([0, 0, 3, 0], [0; 4]).shows_fault(theirs, 100));
    }
}

#[test]
fn with_a_low_configured_priority_a_fault_goes_below_that_of_the_other_machines() {
    assert_eq!(tally([0, 0, 3, 0], [0, 0, 1, 0]).priority(20), 1);
    assert_eq!(tally([0, 0, 0, 3], [0, 0, 0, 1]).priority(20), 2);
    assert_eq!(tally([0, 0, 0, 3], [0, 0, 0, 3]).priority(20), 1);
}
