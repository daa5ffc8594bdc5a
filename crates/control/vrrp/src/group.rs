//! The virtual routers of this machine that move together. They have one election, which hears the
//! advertisements of all members, and whose actions all members carry out. A router without `group`
//! is a group of one. No I/O; `now` is the time since an arbitrary start.

pub(crate) mod membership;

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_types::{Reason, RouterName};

use crate::advertisement::PRIORITY_RESIGN;
use crate::election::{
    Availability, Election, ElectionAction, ElectionRole, MAX_MISSED_ADVERTISEMENTS,
    PeerAdvertisement, Preemption,
};
use crate::score::Tally;

/// What a member knows about itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Report {
    pub(crate) tally: Tally,
    pub(crate) preemption: Preemption,
    pub(crate) availability: Availability,
    /// How many routers the configuration has in the group.
    pub(crate) group_size: usize,
    /// Its connections are drained before a planned departure.
    pub(crate) drains: bool,
}

/// The members whose interfaces are usable, and their election.
#[derive(Debug)]
pub(crate) struct Group {
    election: Election,
    members: BTreeMap<RouterName, Member>,
    departure: Option<DeparturePhase>,
    is_stopping: bool,
}

#[derive(Debug)]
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
        Self { election, members: BTreeMap::new(), departure: None, is_stopping: false }
    }

    pub(crate) fn election(&self) -> &Election {
        &self.election
    }

    /// Whether a give-up or a stop is in progress.
    pub(crate) fn is_departing(&self) -> bool {
        self.departure.is_some()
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

    pub(crate) fn handle_advertisement(
        &mut self,
        name: &RouterName,
        advertisement: PeerAdvertisement,
        now: Duration,
    ) {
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

        let drains = self.members.values().any(|member| member.report.drains);
        if self.election.role() == ElectionRole::Backup || !drains {
            self.update(now, |election| election.give_up(now));
        } else if self.departure.is_none() {
            self.departure = Some(DeparturePhase::Draining);
            self.members.values_mut().for_each(|member| member.is_drained = false);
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

        if self.election.role() == ElectionRole::Backup {
            // Another cause may have ended the role before the drain did.
            if self.departure.take().is_some() {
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
            }
        }
    }

    /// What this member must do now.
    pub(crate) fn take_action(&mut self, name: &RouterName) -> ElectionAction {
        let member = self.members.get_mut(name);
        member.map(|member| std::mem::take(&mut member.pending)).unwrap_or_default()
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
        self.departure = Some(DeparturePhase::Resigned);
        self.update(now, |election| election.hand_over(is_stopping, now));
    }

    fn apply_reports(&mut self, now: Duration) {
        let mut tally = Tally::default();
        let mut preemption = Preemption::default();
        let mut size = self.members.len();
        let mut receiving = 0;
        let mut is_out_of_service = false;
        for Member { report, .. } in self.members.values() {
            tally.add(report.tally);
            preemption.is_blocked |= report.preemption.is_blocked;
            preemption.is_unproven |= report.preemption.is_unproven;
            preemption.delay = preemption.delay.max(report.preemption.delay);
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
        self.election.set_score(tally.score(), preemption, now);
    }
}

#[cfg(test)]
mod tests;
