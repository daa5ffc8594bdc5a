//! Feeds the [diagnosis](Diagnosis) from the registry, and logs when problems begin and end.

mod advice;
mod settings;
mod sites;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use evenkeel_admin_api::{Problem, ProblemKind, Severity};
use evenkeel_diagnosis::{Causes, Diagnosis, Finding, Ledger, Moment};
use evenkeel_outcomes::{History, OutcomeClass};
use evenkeel_state::{Event, EventKind, Limit, Registry, Snapshot, uptime};
use evenkeel_types::{PoolName, Reason};
use tracing::{info, warn};

/// The most findings about traffic; those with the fewest requests are left out.
const MAX_SYMPTOMS: usize = 100;
/// The most starts and ends of problems that are logged at once.
const MAX_LOGGED: usize = 20;
/// How long the diagnosis of a quiet route looks back at the requests that have waited for a start.
const START_HISTORY: Duration = Duration::from_secs(120);

#[derive(Debug, Default)]
pub(crate) struct ProblemMonitor {
    pub(crate) diagnosis: Diagnosis,
    pub(crate) ledger: Ledger,
    /// The pools that have served most of their recent requests.
    pub(crate) serving_pools: Arc<HashSet<PoolName>>,
    causes: Causes,
    /// What the diagnosis has found last.
    symptoms: Vec<Finding>,
    /// The number of the last event that was read.
    last_event: u64,
}

impl ProblemMonitor {
    /// Looks at the traffic. Returns true if the list of problems may have changed.
    pub(crate) fn diagnose(&mut self, registry: &Registry, snapshot: &Snapshot) -> bool {
        let events = self.new_events(registry);
        let had_symptoms = !self.symptoms.is_empty();
        let now = uptime();

        let mut is_full = false;
        registry.outcomes().observe(&mut |history, seen| {
            for event in events.iter().filter(|event| event.reason == Reason::Deployed) {
                if let EventKind::Deployment { pool, what, previous } = &event.kind {
                    let at = now.saturating_sub(event.at.elapsed().unwrap_or_default());
                    self.diagnosis.changes.add_deployment(pool, what, previous, at, history);
                }
            }

            self.symptoms = self.diagnosis.run(history, seen, now.as_secs());
            self.serving_pools = Arc::new(serving_pools(history, now.as_secs()));
            is_full = history.is_full();
        });
        self.diagnosis.rate(&mut self.symptoms, &mut registry.outcomes().sites(), now.as_secs());
        registry.limits().set(Limit::TrafficHistory, "busy routes", is_full);

        self.symptoms.retain(|symptom| !is_wait_for_start(symptom, snapshot));
        self.symptoms.iter_mut().for_each(|symptom| sites::excuse_switched_off(symptom, snapshot));
        self.symptoms.sort_by_key(|symptom| (symptom.severity, u64::MAX - symptom.affected));
        self.symptoms.truncate(MAX_SYMPTOMS);
        for symptom in &mut self.symptoms {
            settings::add_setting(symptom, snapshot);
            if let Some(pool) = symptom.pool().and_then(|name| snapshot.pools.get(name)) {
                settings::add_target(symptom, pool);
                settings::add_details(symptom, pool);
                let failed = registry.recorder().of_pool(pool.name()).failed;
                settings::add_last_error(symptom, pool, &failed);
            }
            advice::adapt(symptom, snapshot);
        }

        had_symptoms || !self.symptoms.is_empty() || !events.is_empty()
    }

    /// Combines the `findings` about components with those about traffic, and updates the ledger.
    pub(crate) fn update(
        &mut self,
        mut findings: Vec<Finding>,
        registry: &Registry,
        snapshot: &Snapshot,
    ) {
        let now = Moment { second: uptime().as_secs(), time: SystemTime::now() };
        let mut sites = registry.outcomes().sites();
        self.diagnosis.rate_ejections(&mut findings, &self.symptoms, &mut sites, now.second);

        let needed_pools = |symptom| settings::needed_pools(symptom, snapshot);
        for site in self.causes.fold(&mut findings, &self.symptoms, &needed_pools, now.second) {
            sites.owner(&site).clear();
        }
        drop(sites);

        findings.iter_mut().for_each(advice::adapt_to_certificate);
        sites::add_sites(&mut findings, snapshot);
        let reports = self.ledger.update(findings, now);
        reports.iter().take(MAX_LOGGED).for_each(log);
        for Problem { kind, severity, subject, message, .. } in
            self.ledger.take_worsened().iter().take(MAX_LOGGED)
        {
            let subject = subject.as_deref().unwrap_or_default();
            warn!(problem = %kind, %severity, subject, "a problem has got worse: {message}");
        }
        if let more @ 1.. = reports.len().saturating_sub(MAX_LOGGED) {
            warn!("{more} further problems began or ended; see `evenkeel status`");
        }
    }

    fn new_events(&mut self, registry: &Registry) -> Vec<Event> {
        if registry.events().count() == self.last_event {
            return Vec::new();
        }

        let mut events = registry.events().recent();
        events.retain(|event| event.sequence > self.last_event);
        self.last_event = events.last().map_or(self.last_event, |event| event.sequence);
        events
    }
}

/// Whether requests are slow only because they have waited for an application that was asleep.
fn is_wait_for_start(symptom: &Finding, snapshot: &Snapshot) -> bool {
    let has_started = |name: &PoolName| {
        let sleep = snapshot.pools.get(name).and_then(|pool| pool.sleep.as_ref());
        sleep.is_some_and(|sleep| {
            sleep.awake_since.is_none_or(|since| uptime() < since + START_HISTORY)
        })
    };
    symptom.key.kind == ProblemKind::RequestsSlow
        && settings::needed_pools(symptom, snapshot).into_iter().any(has_started)
}

fn serving_pools(history: &History, now: u64) -> HashSet<PoolName> {
    const RECENT_SECONDS: u64 = 5;

    let mut counts = HashMap::<_, (u64, u64)>::new();
    for (scope, slots) in history.iter() {
        let Some(pool) = &scope.pool else { continue };
        for slot in slots.iter().rev().take_while(|slot| slot.last + RECENT_SECONDS >= now) {
            let (served, failed) = counts.entry(pool).or_default();
            *served += slot.outcomes.count(OutcomeClass::Succeeded);
            *failed += slot.outcomes.count(OutcomeClass::Failed);
        }
    }

    counts.retain(|_, (served, failed)| served > failed);
    counts.into_keys().cloned().collect()
}

/// Leaves out the evidence, which may have the path of a request.
fn log(problem: &Problem) {
    let Problem { kind, severity, message, .. } = problem;
    let subject = problem.subject.as_deref().unwrap_or_default();
    let fix = problem.fix.as_ref().map(|fix| format!(" {fix}")).unwrap_or_default();

    if problem.until.is_some() {
        info!(problem = %kind, %severity, subject, "a problem has ended: {message}");
    } else if *severity == Severity::Notice {
        info!(problem = %kind, %severity, subject, "a problem has begun: {message}{fix}");
    } else {
        warn!(problem = %kind, %severity, subject, "a problem has begun: {message}{fix}");
    }
}
