//! The faults injected into a running Evenkeel; their schedule is fixed before the run.

use std::time::Duration;

/// Something that is done to the proxy or its targets during the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// Changes the configuration and reloads it.
    Reload,
    /// Replaces the process by a new one.
    Upgrade,
    /// Kills a target's process, and with it all its connections.
    Kill(usize),
    /// Starts that target again.
    Restart(usize),
    /// Changes a target's weight through the API.
    Weight(usize, u32),
    /// Adds another target through the API.
    Add,
    /// Removes it again.
    Remove,
}

/// How long before the end the last fault may happen, so that its effects are still measured.
const QUIET_END_MS: u64 = 2000;
/// From one kill to the next; the targets take turns.
const KILL_INTERVAL_S: u64 = 6;
const UPGRADE_INTERVAL_S: u64 = 10;
/// How long a killed target stays down.
const DOWNTIME_MS: u64 = 2000;

/// One reload per second, with the other faults in turn in between; sorted by time.
pub(super) fn schedule(length: Duration, targets: usize) -> Vec<(Duration, Fault)> {
    let last_ms = (length.as_millis() as u64).saturating_sub(QUIET_END_MS);
    let mut faults = Vec::new();
    for second in 1..=last_ms / 1000 {
        let turn = second as usize;
        let at = |ms: u64| second * 1000 + ms;
        faults.push((at(0), Fault::Reload));
        faults.push((at(300), Fault::Weight(turn % targets, 1 + (second % 5) as u32)));
        faults.push((at(500), if second % 2 == 1 { Fault::Add } else { Fault::Remove }));
        if second % UPGRADE_INTERVAL_S == 5 {
            faults.push((at(600), Fault::Upgrade));
        }
        if second % KILL_INTERVAL_S == 1 {
            let target = (second / KILL_INTERVAL_S) as usize % targets;
            let back = at(700 + DOWNTIME_MS).min(last_ms + QUIET_END_MS / 2);
            faults.extend([(at(700), Fault::Kill(target)), (back, Fault::Restart(target))]);
        }
    }
    faults.sort_by_key(|(at, _)| *at);
    faults.into_iter().map(|(at, fault)| (Duration::from_millis(at), fault)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_fault_is_in_even_a_short_run_and_every_kill_is_undone() {
        for length in [10, 11, 12, 17, 120] {
            let all = schedule(Duration::from_secs(length), 3);
            assert!(all.is_sorted_by_key(|(at, _)| *at));
            let count =
                |wanted: fn(&Fault) -> bool| all.iter().filter(|(_, fault)| wanted(fault)).count();
            assert_eq!(count(|f| *f == Fault::Reload), length as usize - 2);
            assert!(
                count(|f| matches!(f, Fault::Weight(..))) > 0 && count(|f| *f == Fault::Add) > 0
            );
            assert!(count(|f| matches!(f, Fault::Kill(_))) > 0);
            assert!(count(|f| *f == Fault::Upgrade) > 0);
            let mut dead = [false; 3];
            for (at, fault) in &all {
                match fault {
                    Fault::Kill(target) => assert!(!std::mem::replace(&mut dead[*target], true)),
                    Fault::Restart(target) => assert!(std::mem::replace(&mut dead[*target], false)),
                    Fault::Weight(target, weight) => assert!(*target < 3 && *weight > 0),
                    _ => {}
                }
                assert!(dead.iter().filter(|dead| **dead).count() <= 1, "one at a time");
                assert!(*at <= Duration::from_secs(length - 1));
            }
            assert_eq!(dead, [false; 3]);
        }
    }
}
