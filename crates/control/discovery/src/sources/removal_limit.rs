//! Limits removals: a new list may always add targets, but not remove too many at once.

use std::collections::HashSet;

use evenkeel_config::Target;
use evenkeel_config::limits::MAX_TARGETS;

/// Limits on how many targets a new list may remove.
#[derive(Debug, Clone, Copy)]
pub(super) struct RemovalLimit {
    pub(super) min_targets: u32,
    /// By how much the number of targets may shrink. Replaced targets do not count, so that a new
    /// release can take over at once.
    pub(super) max_removed_percent: u8,
}

/// The result of applying the limit to a new list.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LimitedUpdate {
    /// The targets to use now: the new list, followed by those that are kept.
    pub(super) targets: Vec<Target>,
    /// Why none was removed, although some are no longer listed.
    pub(super) held: Option<String>,
}

/// Compares a new list with the targets in use, and holds back removals that exceed the limit.
pub(super) fn limit_removals(
    running: &[Target],
    wanted: Vec<Target>,
    limit: RemovalLimit,
) -> LimitedUpdate {
    let before = running.len();
    let now = wanted.len();
    let is_few = now < usize::try_from(limit.min_targets).unwrap_or(usize::MAX);
    let removed = before.saturating_sub(now);
    let is_shrunken = removed * 100 > before * usize::from(limit.max_removed_percent);
    if !is_few && !is_shrunken {
        return LimitedUpdate { targets: wanted, held: None };
    }
    let listed: HashSet<_> = wanted.iter().map(|target| &target.address).collect();
    let missed = running.iter().filter(|target| !listed.contains(&target.address));
    let missed: Vec<Target> = missed.take(MAX_TARGETS.saturating_sub(now)).cloned().collect();
    let why = match is_few {
        true => format!("min_targets is {}", limit.min_targets),
        false => format!("max_removed_percent is {}", limit.max_removed_percent),
    };
    let than = if before > now { format!(" instead of {before}") } else { String::new() };
    let targets = if now == 1 { "target" } else { "targets" };
    let held = format!("it lists {now} {targets}{than}, so no target was removed ({why})");
    LimitedUpdate { targets: [wanted, missed].concat(), held: Some(held) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn targets(ports: impl IntoIterator<Item = u16>) -> Vec<Target> {
        let json: Vec<String> =
            ports.into_iter().map(|port| format!("\"10.0.0.1:{port}\"")).collect();
        evenkeel_config::targets_of_json(format!("[{}]", json.join(",")).as_bytes()).unwrap()
    }

    fn ports(targets: &[Target]) -> Vec<u16> {
        let port = |target: &Target| {
            target.address.to_string().rsplit_once(':').unwrap().1.parse().unwrap()
        };
        targets.iter().map(port).collect()
    }

    #[test]
    fn update_may_add_and_replace_but_not_empty_a_pool() {
        const USUAL: RemovalLimit = RemovalLimit { min_targets: 1, max_removed_percent: 50 };
        const ANY: RemovalLimit = RemovalLimit { min_targets: 0, max_removed_percent: 100 };
        for (running, wanted, limit, expected, is_held) in [
            (&[][..], &[][..], USUAL, &[][..], true),
            (&[], &[], ANY, &[], false),
            (&[], &[1], USUAL, &[1], false),
            (&[1], &[1, 2], USUAL, &[1, 2], false),
            // A whole release replaced by another.
            (&[1, 2, 3], &[4, 5, 6], USUAL, &[4, 5, 6], false),
            (&[1, 2, 3, 4], &[2, 4], USUAL, &[2, 4], false),
            (&[1, 2, 3, 4], &[4], USUAL, &[4, 1, 2, 3], true),
            // New targets are added even so.
            (&[1, 2, 3, 4], &[5], USUAL, &[5, 1, 2, 3, 4], true),
            (&[1, 2, 3, 4], &[], USUAL, &[1, 2, 3, 4], true),
            (&[1, 2, 3, 4], &[], ANY, &[], false),
            (&[1, 2, 3], &[1, 2], RemovalLimit { min_targets: 3, ..ANY }, &[1, 2, 3], true),
            (&[1], &[], RemovalLimit { max_removed_percent: 0, ..ANY }, &[1], true),
        ] {
            let weighed =
                limit_removals(&targets(running.to_vec()), targets(wanted.to_vec()), limit);
            assert_eq!(
                (ports(&weighed.targets), weighed.held.is_some()),
                (expected.to_vec(), is_held),
                "{running:?} {wanted:?} {limit:?}"
            );
        }
    }

    proptest! {
        #[test]
        fn listed_targets_are_used_and_removals_stay_within_the_limit(
            running in proptest::collection::btree_set(1u16..40, 0..30),
            wanted in proptest::collection::btree_set(1u16..40, 0..30),
            min_targets in 0u32..30,
            max_removed_percent in 0u8..=100,
        ) {
            let limit = RemovalLimit { min_targets, max_removed_percent };
            let weighed = limit_removals(&targets(running.clone()), targets(wanted.clone()), limit);
            let used = ports(&weighed.targets);
            prop_assert!(wanted.iter().all(|port| used.contains(port)));
            prop_assert!(used.iter().all(|port| wanted.contains(port) || running.contains(port)));
            let lost = running.len().saturating_sub(used.len());
            prop_assert!(lost * 100 <= running.len() * usize::from(max_removed_percent));
            prop_assert!(used.len() >= running.len().min(min_targets as usize));
            prop_assert_eq!(used.len(), used.iter().collect::<std::collections::HashSet<_>>().len());
        }
    }
}
