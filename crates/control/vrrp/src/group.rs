//! The virtual routers of this machine that move together. They have one election, which hears the
//! advertisements of all members, and whose actions all members carry out. A router without `group`
//! is a group of one. No I/O; `now` is the time since an arbitrary start.

pub(crate) mod membership;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::{Reason, RouterName};

use crate::advertisement::PRIORITY_RESIGN;
use crate::election::{
    Availability, Election, ElectionAction, ElectionRole, MAX_MISSED_ADVERTISEMENTS,
    PeerAdvertisement, Preemption,
};
use crate::peers::{MachineState, Own, PeerReport, Peers, Successor};
use crate::score::Tally;
use crate::standing::{PoolId, PoolRecords};

/// A drain disturbs clients, so a handover that no peer has accepted is repeated only after this time.
const HANDOVER_RETRY_DELAY: Duration = Duration::from_secs(30);

/// What a member knows about itself.
#[derive(Debug, Clone)]
pub(crate) struct Report {
    pub(crate) tally: Tally,
    pub(crate) pools: Arc<PoolRecords>,
    /// See [`Preemption::is_blocked`].
    pub(crate) is_testing: bool,
    /// See [`Preemption::delay`].
    pub(crate) delay: Duration,
    /// Its firewall has dropped clients or its `on_change` has failed, and neither has worked since. Only an
    /// active machine can show that they work, so this does not keep it from succeeding a worse one.
    pub(crate) may_drop_clients: bool,
    pub(crate) availability: Availability,
    /// How many routers the configuration has in the group.
    pub(crate) group_size: usize,
    /// Its connections are drained before a planned departure.
    pub(crate) drains: bool,
}

/// The members whose interfaces are usable, and their election.
#[derive(Debug, Clone)]
pub(crate) struct Group {
    election: Election,
    members: BTreeMap<RouterName, Member>,
    /// The state and the pools of all members together.
    machine: MachineState,
    pools: Arc<PoolRecords>,
    peers: Peers,
    departure: Option<DeparturePhase>,
    /// The peer for which the latest departure began; `None` if an operator has ordered it.
    successor: Option<Successor>,
    next_handover: Duration,
    is_stopping: bool,
}

#[derive(Debug, Clone)]
struct Member {
    report: Report,
    /// What it has yet to carry out.
    pending: ElectionAction,
    is_drained: bool,
    /// Since when it has heard another machine.
    heard_since: Duration,
    /// When that machine counts as silent.
    heard_until: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DeparturePhase {
    Draining,
    Resigned,
}

impl Group {
    pub(crate) fn new(election: Election) -> Self {
        Self {
            election,
            members: BTreeMap::new(),
            machine: MachineState::default(),
            pools: Arc::default(),
            peers: Peers::default(),
            departure: None,
            successor: None,
            next_handover: Duration::ZERO,
            is_stopping: false,
        }
    }

    pub(crate) fn election(&self) -> &Election {
        &self.election
    }

    /// Whether a give-up, a stop or a handover to a better peer is in progress.
    pub(crate) fn is_departing(&self) -> bool {
        self.departure.is_some()
    }

    /// Whether an operator has ordered the addresses away, and they have not returned since.
    pub(crate) fn has_given_up(&self) -> bool {
        self.election.has_given_up() || self.is_departing() && self.successor.is_none()
    }

    /// The better peer to which the addresses move or have moved.
    pub(crate) fn successor(&self) -> Option<Successor> {
        self.successor
    }

    /// The report for the other machines; `None` if no pool is tracked.
    pub(crate) fn own_report(&self, now: Duration) -> Option<PeerReport> {
        (!self.pools.is_empty()).then(|| self.peers.own_report(self.own(now)))
    }

    /// The pools that fail on other machines, which this one must test.
    pub(crate) fn pools_failing_elsewhere(&self) -> BTreeSet<PoolId> {
        self.peers.failing_pools()
    }

    /// Adds a member that has this role so far. It adopts the role of the group.
    pub(crate) fn join(
        &mut self,
        name: RouterName,
        role: ElectionRole,
        report: Report,
        now: Duration,
    ) {
        let pending = match self.election.role() {
            same if same == role => ElectionAction::default(),
            ElectionRole::Active => ElectionAction {
                advertise: None,
                change: Some((ElectionRole::Active, Reason::PeerSilent)),
            },
            ElectionRole::Backup => ElectionAction {
                advertise: Some(PRIORITY_RESIGN),
                change: Some((ElectionRole::Backup, Reason::PeerPreferred)),
            },
        };

        let member = Member {
            report,
            pending,
            is_drained: false,
            heard_since: Duration::ZERO,
            heard_until: Duration::ZERO,
        };
        self.members.insert(name, member);
        self.apply_reports(now);
    }

    pub(crate) fn leave(&mut self, name: &RouterName, now: Duration) {
        self.members.remove(name);
        self.apply_reports(now);
        self.resign_if_drained(now);

        // The member has sent priority 0, but the others have not resigned.
        if self.election.role() == ElectionRole::Active && !self.election.is_handing_over() {
            self.election.expire_timer(now);
        }
    }

    pub(crate) fn handle_report(&mut self, name: &RouterName, report: Report, now: Duration) {
        if let Some(member) = self.members.get_mut(name) {
            member.report = report;
        }
        self.apply_reports(now);
    }

    pub(crate) fn handle_peer_report(&mut self, from: IpAddr, report: PeerReport, now: Duration) {
        self.peers.handle_report(from, report, now);
        self.apply_reports(now);
    }

    pub(crate) fn handle_advertisement(
        &mut self,
        name: &RouterName,
        from: IpAddr,
        advertisement: PeerAdvertisement,
        now: Duration,
    ) {
        self.peers.handle_advertisement(from, advertisement.interval, now);
        self.apply_reports(now);

        let Some(member) = self.members.get_mut(name) else { return };
        if now >= member.heard_until {
            member.heard_since = now;
        }
        member.heard_until = now + advertisement.interval * MAX_MISSED_ADVERTISEMENTS;
        let is_established = now >= member.heard_since + advertisement.interval / 2;

        // The order of two machines' addresses may differ between networks. So only the first member
        // that hears the other machine breaks a tie, and later ones give it time to hear.
        let mut earlier = self.members.range::<RouterName, _>(..name).peekable();
        let breaks_ties = earlier.peek().is_none()
            || is_established && earlier.all(|(_, member)| now >= member.heard_until);
        let is_tie = self.election.role() == ElectionRole::Active
            && !self.election.is_handing_over()
            && advertisement.priority == self.election.priority();

        if breaks_ties || !is_tie {
            self.update(now, |election| election.handle_advertisement(advertisement, now));
        }
    }

    /// Begins a planned departure of all members.
    pub(crate) fn handle_give_up(&mut self, is_stopping: bool, now: Duration) {
        self.is_stopping |= is_stopping;
        self.successor = None;

        let drains = self.members.values().any(|member| member.report.drains);
        if self.election.role() == ElectionRole::Backup || !drains {
            self.update(now, |election| election.give_up(now));
        } else if self.departure.is_none() {
            self.begin_departure();
        }
    }

    pub(crate) fn handle_drained(&mut self, name: &RouterName, now: Duration) {
        if let Some(member) = self.members.get_mut(name) {
            member.is_drained = true;
        }
        self.resign_if_drained(now);
    }

    /// Calls the election, and passes its action to all members.
    pub(crate) fn update(
        &mut self,
        now: Duration,
        call: impl FnOnce(&mut Election) -> ElectionAction,
    ) {
        let action = call(&mut self.election);
        for Member { pending, .. } in self.members.values_mut() {
            if action.change.is_some() {
                *pending = action;
            } else {
                pending.advertise = action.advertise.or(pending.advertise);
            }
        }

        if let Some((ElectionRole::Active, _)) = action.change {
            self.successor = None;
        }

        if self.election.role() == ElectionRole::Backup {
            // Another cause may have ended the role before the drain did.
            if self.departure.take().is_some() && self.successor.is_none() {
                self.election.give_up(now);
            }
        } else if self.departure == Some(DeparturePhase::Resigned)
            && !self.election.is_handing_over()
        {
            // No backup has taken over.
            if self.is_stopping {
                self.resign(now);
            } else {
                self.departure = None;
                self.successor = None;
                self.next_handover = now + HANDOVER_RETRY_DELAY;
            }
        }
    }

    /// What this member must do now.
    pub(crate) fn take_action(&mut self, name: &RouterName) -> ElectionAction {
        let member = self.members.get_mut(name);
        member.map(|member| std::mem::take(&mut member.pending)).unwrap_or_default()
    }

    fn own(&self, now: Duration) -> Own<'_> {
        let machine = MachineState { has_given_up: self.has_given_up(), ..self.machine };
        Own { machine, pools: &self.pools, now }
    }

    fn begin_departure(&mut self) {
        self.departure = Some(DeparturePhase::Draining);
        self.members.values_mut().for_each(|member| member.is_drained = false);
    }

    /// Begins to leave the addresses to a peer that serves more pools, if there is one.
    fn seek_successor(&mut self, now: Duration) {
        let is_serving = self.election.role() == ElectionRole::Active
            && !self.election.is_handing_over()
            && !self.is_departing();
        if !is_serving || now < self.next_handover {
            return;
        }

        self.successor = self.peers.successor(self.own(now), self.election.tenure(now));
        if self.successor.is_some() {
            self.begin_departure();
            self.resign_if_drained(now);
        }
    }

    fn resign_if_drained(&mut self, now: Duration) {
        let is_drained = |member: &Member| member.is_drained || !member.report.drains;
        if self.departure == Some(DeparturePhase::Draining) && self.members.values().all(is_drained)
        {
            self.resign(now);
        }
    }

    fn resign(&mut self, now: Duration) {
        let is_stopping = self.is_stopping;
        let reason = if self.successor.is_some() { Reason::Unfit } else { Reason::GivenUp };
        self.departure = Some(DeparturePhase::Resigned);
        self.update(now, |election| election.hand_over(reason, is_stopping, now));
    }

    fn apply_reports(&mut self, now: Duration) {
        let mut tally = Tally::default();
        let mut preemption = Preemption::default();
        let mut size = self.members.len();
        let mut receiving = 0;
        let mut is_out_of_service = false;
        let mut may_drop_clients = false;
        for Member { report, .. } in self.members.values() {
            tally.add(report.tally);
            preemption.is_blocked |= report.is_testing;
            preemption.delay = preemption.delay.max(report.delay);
            may_drop_clients |= report.may_drop_clients;
            size = size.max(report.group_size);
            receiving += usize::from(report.availability != Availability::Deaf);
            is_out_of_service |= report.availability == Availability::OutOfService;
        }

        for index in 0..size {
            tally.routers.count(index < receiving);
        }

        let availability = if is_out_of_service {
            Availability::OutOfService
        } else if receiving == 0 {
            Availability::Deaf
        } else {
            Availability::Available
        };
        self.update(now, |election| election.set_availability(availability, now));

        self.peers.expire(now);
        self.pools = self.merged_pools();
        self.machine.faults = tally.of_machine().score().faults();
        self.machine.is_available = availability == Availability::Available && !self.is_stopping;

        let own = self.own(now);
        preemption.may_serve_less = may_drop_clients || self.peers.would_lose_pool(own);
        preemption.has_better_backup = self.peers.has_better_backup(own);
        // A peer that sends no reports learns of lost pools only from the priority.
        let advertised = if self.peers.do_all_report() { tally.of_machine() } else { tally };
        self.election.set_score(advertised.score(), preemption, now);
        self.seek_successor(now);
    }

    fn merged_pools(&self) -> Arc<PoolRecords> {
        let mut tracking = self.members.values().map(|member| &member.report.pools);
        let mut merged = tracking.next().cloned().unwrap_or_default();
        for pools in tracking.filter(|pools| !pools.is_empty()) {
            Arc::make_mut(&mut merged).extend(pools.iter());
        }
        merged
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
