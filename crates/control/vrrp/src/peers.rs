//! Compares this machine with the others by their reports, pool by pool. No I/O; `now` is the time
//! since an arbitrary start.
//!
//! The active machine hands the addresses over to a peer that regains more pools than it loses. A
//! backup does not preempt for its configured priority while that would lose a pool.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::election::MAX_MISSED_ADVERTISEMENTS;
use crate::standing::{PoolId, PoolRecords, PoolState, Standing};

/// Reports are sent every second.
const REPORT_TIMEOUT: Duration = Duration::from_millis(3500);
/// A group has one entry for each address of another machine.
const MAX_PEERS: usize = 64;
/// A machine in maintenance is not called back for a brief loss.
const DELAYS_AFTER_GIVE_UP: u32 = 3;

/// The state of a machine, apart from its pools.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct MachineState {
    /// The weight of its faults that affect all pools; 0 without any.
    pub(crate) faults: u8,
    /// It could take the addresses over.
    pub(crate) is_available: bool,
    pub(crate) has_given_up: bool,
}

/// What a machine tells the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PeerReport {
    pub(crate) machine: MachineState,
    /// The pools that fail on this machine or, by their reports, on others.
    pub(crate) pools: BTreeMap<PoolId, Standing>,
}

impl PeerReport {
    /// Whether the reports differ in nothing but the ages of their pools.
    pub(crate) fn has_same_states(&self, other: &Self) -> bool {
        let state = |(pool, standing): (&PoolId, &Standing)| (*pool, standing.state);
        self.machine == other.machine
            && self.pools.iter().map(state).eq(other.pools.iter().map(state))
    }
}

/// This machine's side of a comparison.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Own<'p> {
    pub(crate) machine: MachineState,
    pub(crate) pools: &'p PoolRecords,
    pub(crate) now: Duration,
}

/// A peer that should have the addresses instead of this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Successor {
    pub(crate) address: IpAddr,
    /// One of the pools that it regains.
    pub(crate) pool: PoolId,
}

/// The other machines of one group, by their addresses.
#[derive(Debug, Clone, Default)]
pub(crate) struct Peers(BTreeMap<IpAddr, Peer>);

#[derive(Debug, Clone, Default)]
struct Peer {
    report: Option<PeerReport>,
    reported_until: Duration,
    /// Until when its latest advertisement makes it count as active.
    active_until: Duration,
}

impl Peers {
    pub(crate) fn handle_report(&mut self, from: IpAddr, report: PeerReport, now: Duration) {
        if let Some(peer) = self.entry(from) {
            peer.report = Some(report);
            peer.reported_until = now + REPORT_TIMEOUT;
        }
    }

    pub(crate) fn handle_advertisement(&mut self, from: IpAddr, interval: Duration, now: Duration) {
        if let Some(peer) = self.entry(from) {
            peer.active_until = now + interval * MAX_MISSED_ADVERTISEMENTS;
        }
    }

    /// Forgets what has not been repeated.
    pub(crate) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, peer| {
            peer.report.take_if(|_| now >= peer.reported_until);
            peer.report.is_some() || now < peer.active_until
        });
    }

    /// Whether there are peers, and all of them send reports. A backup that sends none is unknown.
    pub(crate) fn do_all_report(&self) -> bool {
        !self.0.is_empty() && self.0.values().all(|peer| peer.report.is_some())
    }

    /// The pools that fail on other machines.
    pub(crate) fn failing_pools(&self) -> BTreeSet<PoolId> {
        let pools = self.reports().flat_map(|(_, _, report)| &report.pools);
        pools.filter(|(_, standing)| standing.state.is_failure()).map(|(pool, _)| *pool).collect()
    }

    /// The report for the other machines.
    pub(crate) fn own_report(&self, own: Own<'_>) -> PeerReport {
        let listed = own.failing_pools().chain(self.failing_pools());
        let pools = listed.map(|pool| (pool, own.standing(pool))).collect();
        PeerReport { machine: own.machine, pools }
    }

    /// The peer to which this machine, which has been active for `tenure`, should hand over.
    pub(crate) fn successor(&self, own: Own<'_>, tenure: Duration) -> Option<Successor> {
        // A peer with fewer faults takes over by its priority.
        let mut equals = self.reports().filter(|(_, _, report)| {
            report.machine.is_available && report.machine.faults == own.machine.faults
        });

        equals.find_map(|(address, _, report)| {
            let regained = if report.machine.has_given_up {
                // The operator has chosen this machine with the losses that it had then.
                let mut regained = own.regained_by(report, DELAYS_AFTER_GIVE_UP);
                regained.retain(|pool| own.standing(*pool).age < tenure);
                regained
            } else {
                own.regained_by(report, 1)
            };

            let pool = *regained.first()?;
            (regained.len() > own.lost_by(report)).then_some(Successor { address, pool })
        })
    }

    /// Whether a pool fails here that may work on an active machine without further faults.
    pub(crate) fn would_lose_pool(&self, own: Own<'_>) -> bool {
        self.reports().any(|(_, peer, report)| {
            let may_work = |pool| {
                let state = report.pools.get(&pool).map(|standing| standing.state);
                !matches!(state, Some(PoolState::Lost | PoolState::Untracked))
            };
            own.now < peer.active_until
                && report.machine.faults <= own.machine.faults
                && own.failing_pools().any(may_work)
        })
    }

    /// Whether another backup should succeed the active machine rather than this one.
    pub(crate) fn has_better_backup(&self, own: Own<'_>) -> bool {
        self.reports().any(|(_, peer, report)| {
            let machine = report.machine;
            let theirs = (own.regained_by(report, 1).len(), !machine.has_given_up);
            let ours = (own.lost_by(report), !own.machine.has_given_up);

            own.now >= peer.active_until
                && machine.is_available
                && machine.faults <= own.machine.faults
                && theirs > ours
        })
    }

    fn reports(&self) -> impl Iterator<Item = (IpAddr, &Peer, &PeerReport)> {
        self.0.iter().filter_map(|(address, peer)| Some((*address, peer, peer.report.as_ref()?)))
    }

    fn entry(&mut self, address: IpAddr) -> Option<&mut Peer> {
        let has_room = self.0.len() < MAX_PEERS || self.0.contains_key(&address);
        has_room.then(|| self.0.entry(address).or_default())
    }
}

impl Own<'_> {
    fn standing(&self, pool: PoolId) -> Standing {
        self.pools.get(&pool).map_or(Standing::UNTRACKED, |record| record.standing(self.now))
    }

    fn failing_pools(&self) -> impl Iterator<Item = PoolId> {
        self.pools.iter().filter(|(_, record)| record.state().is_failure()).map(|(pool, _)| *pool)
    }

    /// The pools that a move from this machine to the peer would regain.
    fn regained_by(&self, report: &PeerReport, min_delays: u32) -> Vec<PoolId> {
        let regained = report.pools.iter().filter(|(pool, theirs)| {
            self.pools.get(pool).is_some_and(|ours| {
                ours.standing(self.now).is_mended_by(**theirs, ours.delay, min_delays)
            })
        });
        regained.map(|(pool, _)| *pool).collect()
    }

    /// The number of pools that such a move would lose.
    fn lost_by(&self, report: &PeerReport) -> usize {
        let lost = report.pools.iter().filter(|(pool, theirs)| {
            self.pools
                .get(pool)
                .is_some_and(|ours| theirs.is_mended_by(ours.standing(self.now), ours.delay, 1))
        });
        lost.count()
    }
}
