//! Carries out the steps of the state machines, as the tasks of a real node do.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_outcomes::{History, Period};
use evenkeel_types::SplitMix64;

use super::TICK;
use super::clients::{Clients, SITE, fault_of, scope};
use super::etcd::Etcd;
use crate::document::Document;
use crate::protocol::baseline::{
    BASELINE_TIME, WITHDRAWAL_MEMORY, around_withdrawal, measuring_time,
};
use crate::protocol::proposal::{ProposalState, ProposalStep, check_storable};
use crate::protocol::trial::{Decision, Trial};
use crate::records::Proposal;

pub(super) struct Node {
    pub(super) name: String,
    /// The local copy, which survives a kill.
    pub(super) document: Arc<Document>,
    pub(super) cut_off_until: Duration,
    clock_offset_ms: u64,
    process: Process,
}

#[derive(Default)]
struct Process {
    started: Duration,
    lease: Option<String>,
    state: ProposalState,
    /// A proposal whose trial waits for a baseline.
    pending: Option<Proposal>,
    running: Option<RunningTrial>,
    history: History,
    /// The traffic before and after the last withdrawal.
    withdrawal: Option<(Period, Period)>,
}

struct RunningTrial {
    proposal: Proposal,
    trial: Trial,
    served: Period,
}

impl Node {
    pub(super) fn new(index: u64, etcd: &Etcd, random: &mut SplitMix64) -> Self {
        Self {
            name: format!("n{index}"),
            document: etcd.document.clone().unwrap(),
            cut_off_until: Duration::ZERO,
            clock_offset_ms: random.below(30_000),
            process: Process::default(),
        }
    }

    pub(super) fn kill(&mut self, restart_at: Duration) {
        self.process = Process { started: restart_at, ..Process::default() };
    }

    pub(super) fn is_connected(&self, now: Duration) -> bool {
        now >= self.process.started.max(self.cut_off_until)
    }

    pub(super) fn served(&self) -> &str {
        match &self.process.running {
            Some(running) => &running.proposal.config,
            None => &self.document.config,
        }
    }

    pub(super) fn sync(&mut self, etcd: &mut Etcd) {
        if self.document.is_newer_than(etcd.document.as_deref()) {
            etcd.document = Some(Arc::clone(&self.document));
        } else if let Some(stored) = &etcd.document
            && stored.replaces(Some(&self.document))
        {
            self.document = Arc::clone(stored);
        }
    }

    /// Returns the configuration whose trial has ended, if any, with the decision.
    pub(super) fn tick(
        &mut self,
        etcd: &mut Etcd,
        clients: &Clients,
        random: &mut SplitMix64,
        now: Duration,
    ) -> Option<(String, Decision)> {
        if now < self.process.started {
            return None;
        }
        let requests = clients.draw(fault_of(self.served()), random);
        self.process.record(&requests, now);

        // Events arrive with a delay.
        if self.is_connected(now) && random.below(2) == 0 {
            self.renew_lease(etcd, clients.rate, now);
            self.sync(etcd);
            match self.process.state.handle_read(&etcd.read(), self.process.lease.as_deref()) {
                Some(ProposalStep::Try(proposal)) => self.process.pending = Some(proposal),
                Some(ProposalStep::WriteResult(result)) => etcd.proposal = Some(result),
                None => {}
            }
        }

        let Some(running) = &self.process.running else {
            self.process.begin_trial(now);
            return None;
        };
        let decision = running.trial.poll(&running.served)?;
        let RunningTrial { proposal, trial, .. } = self.process.running.take()?;

        let may_store = matches!(decision, Decision::Pass(_)) && self.is_connected(now);
        let revision = if may_store { self.store(&proposal, etcd, now) } else { None };
        if revision.is_none() {
            self.process.withdrawal = Some((trial.baseline, Period::default()));
        }

        let config = proposal.config.clone();
        self.process.state.handle_result(proposal, revision, String::new());
        Some((config, decision))
    }

    fn renew_lease(&mut self, etcd: &mut Etcd, rate: u64, now: Duration) {
        self.process.lease.take_if(|lease| !etcd.leases.contains_key(lease));
        let lease = self.process.lease.get_or_insert_with(|| format!("{} {now:?}", self.name));
        etcd.leases.insert(lease.clone(), now);

        let member = etcd.members.entry(self.name.clone()).or_default();
        member.lease = Some(lease.clone());
        member.report.traffic.requests = rate;
    }

    fn store(&mut self, proposal: &Proposal, etcd: &mut Etcd, now: Duration) -> Option<u64> {
        self.sync(etcd);
        check_storable(proposal, &etcd.read()).ok()?;

        let next = self
            .document
            .successor(proposal.id.clone(), now.as_millis() as u64 + self.clock_offset_ms);
        self.document = Arc::new(Document {
            config: proposal.config.clone(),
            config_id: proposal.id.clone(),
            ..next
        });
        etcd.document = Some(Arc::clone(&self.document));
        Some(self.document.revision)
    }
}

impl Process {
    fn record(&mut self, requests: &Period, now: Duration) {
        for (scope, outcomes) in &requests.scopes {
            self.history.record_mut(scope.clone(), now.as_secs()).add(outcomes);
        }

        self.withdrawal.take_if(|(_, after)| after.length > WITHDRAWAL_MEMORY);
        let served = self.running.iter_mut().map(|running| &mut running.served);
        for period in served.chain(self.withdrawal.iter_mut().map(|(_, after)| after)) {
            period.length += TICK;
            requests.scopes.iter().for_each(|(scope, outcomes)| period.add(scope, outcomes));
        }
    }

    fn begin_trial(&mut self, now: Duration) {
        let Some(proposal) = &self.pending else { return };
        let time = Duration::from_millis(proposal.trial_ms);
        if !measuring_time(now.saturating_sub(self.started), time).is_zero() {
            return;
        }

        self.history.expire(now.as_secs());
        let baseline = match &self.withdrawal {
            Some((before, after)) => around_withdrawal(before, after.clone()),
            None => {
                self.history.period(now.saturating_sub(BASELINE_TIME).as_secs()..now.as_secs() + 1)
            }
        };

        let mut trial =
            Trial { time, baseline, touched: [scope(SITE).site].into(), ..Trial::default() };
        if fault_of(&proposal.config) == "closed port" {
            trial.closed.insert(scope(SITE).site.listener);
        }
        self.running = self.pending.take().map(|proposal| RunningTrial {
            proposal,
            trial,
            served: Period::default(),
        });
    }
}
