//! Serves a new configuration on this node alone, and watches what the clients get.

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel_config::{Config, MAX_FLEET_TRIAL};
use evenkeel_outcomes::{Period, Scope, SiteKey};
use evenkeel_state::{OutcomeWatch, Snapshot, changed_parts, shown_label, uptime};
use evenkeel_types::{ListenerName, Reason};
use tokio::time::{sleep, timeout};

use super::{Node, describe};
use crate::protocol::baseline::{
    BASELINE_TIME, WITHDRAWAL_MEMORY, around_withdrawal, measuring_time,
};
use crate::protocol::trial::{Decision, Trial};

/// Workers report their outcomes at this interval.
const COMPARE_INTERVAL: Duration = Duration::from_millis(250);

/// The traffic around the last change that was withdrawn.
pub(super) struct Withdrawal {
    at: Duration,
    before: Period,
    after: OutcomeWatch,
}

impl Withdrawal {
    pub(super) fn has_expired(&self) -> bool {
        uptime() > self.at + WITHDRAWAL_MEMORY
    }
}

/// Why a configuration has failed its trial.
#[derive(Debug, thiserror::Error)]
pub(super) enum TrialFailure {
    #[error("it was rejected: {0}")]
    Rejected(String),
    #[error("{0}")]
    Worse(String),
    #[error("the node has stopped")]
    Stopping,
}

impl Node {
    /// Returns the figures of the trial. The configuration stays in use until [`Node::end_trial`].
    pub(super) async fn try_config(
        &self,
        text: &str,
        time: Duration,
    ) -> Result<String, TrialFailure> {
        // The first configuration cannot be worse than none.
        let time = if self.has_config() { time } else { Duration::ZERO };

        sleep(measuring_time(uptime().saturating_sub(self.started), time)).await;

        let baseline = self.baseline();
        let before = self.registry.snapshot();
        let watch = self.serve_in_trial(text).await?;
        if time.is_zero() {
            return Ok("it was accepted".to_owned());
        }
        self.state().trial_baseline = Some(baseline.clone());

        let after = self.registry.snapshot();
        let trial = plan_trial(&before.config, &after.config, time, baseline);
        let (figures, ()) = tokio::try_join!(self.observe(&trial, &watch), self.probe(&before))?;
        Ok(figures)
    }

    async fn probe(&self, before: &Snapshot) -> Result<(), TrialFailure> {
        match timeout(MAX_FLEET_TRIAL, self.deployer.probe_changed_pools(before)).await {
            Ok(result) => result.map_err(|check| TrialFailure::Worse(check.to_string())),
            Err(_) => {
                Err(TrialFailure::Worse("the health checks did not finish in time".to_owned()))
            }
        }
    }

    fn baseline(&self) -> Period {
        match &self.state().withdrawal {
            Some(last) => around_withdrawal(&last.before, last.after.period()),
            None => self.registry.outcomes().recent(BASELINE_TIME),
        }
    }

    /// Applies a configuration, and watches the requests from its first snapshot on. The very first
    /// requests may be the only ones, if their clients get no response.
    async fn serve_in_trial(&self, text: &str) -> Result<OutcomeWatch, TrialFailure> {
        let mut snapshots = self.registry.subscribe();
        let published = async {
            while snapshots.changed().await.is_ok() {
                if self.registry.snapshot().base.texts.shared.as_deref() == Some(text) {
                    break;
                }
            }
        };

        self.state().trial = Some(text.into());
        tokio::select! {
            () = published => {}
            () = self.reconciled() => {}
        }
        let watch = self.watch_outcomes();

        self.reconciled().await;
        let rejection = self.state().trial_rejection.take();
        rejection.map_or(Ok(watch), |rejection| Err(TrialFailure::Rejected(describe(&rejection))))
    }

    async fn observe(&self, trial: &Trial, watch: &OutcomeWatch) -> Result<String, TrialFailure> {
        loop {
            sleep(COMPARE_INTERVAL).await;
            if self.host.is_stopping() {
                return Err(TrialFailure::Stopping);
            }

            match trial.poll(&watch.period()) {
                Some(Decision::Pass(figures)) => return Ok(figures),
                Some(Decision::Withdraw(why)) => return Err(TrialFailure::Worse(why)),
                None => {}
            }
        }
    }

    fn watch_outcomes(&self) -> OutcomeWatch {
        self.registry.outcomes().watch(self.registry.snapshot().generation)
    }

    /// Returns to the configuration of the document, which may be the one that was tried.
    pub(super) async fn end_trial(&self, failure: Option<&str>) {
        self.state().trial = None;
        self.reconciled().await;

        let baseline = self.state().trial_baseline.take();
        if let Some(why) = failure {
            if let Some(before) = baseline {
                let after = self.watch_outcomes();
                self.state().withdrawal = Some(Withdrawal { at: uptime(), before, after });
            }

            let line = format!("a change of the shared configuration was withdrawn: {why}");
            self.registry.report_rejected(vec![line], Reason::ChangeWithdrawn);
        }
    }
}

/// The trial of the sites of either configuration whose listener, routes or pools differ.
fn plan_trial(old: &Config, new: &Config, time: Duration, baseline: Period) -> Trial {
    let changed = changed_parts(&evenkeel_config::diff(old, new));
    let scopes = [old, new].map(scopes_of);
    let touched = scopes.iter().flatten().filter(|scope| changed.touches(scope));
    let [old_sites, new_sites] = scopes
        .each_ref()
        .map(|all| all.iter().map(|scope| scope.site.clone()).collect::<BTreeSet<_>>());

    Trial {
        time,
        baseline,
        touched: touched.map(|scope| scope.site.clone()).collect(),
        removed: &old_sites - &new_sites,
        adds_site: !new_sites.is_subset(&old_sites),
        closed: closed_listeners(old, new),
    }
}

/// Each site with each of its routes, and with each pool that they depend on.
fn scopes_of(config: &Config) -> Vec<Scope> {
    let mut scopes = Vec::new();
    for listener in &config.listeners {
        let unrouted = SiteKey { listener: listener.name.clone(), name: None };
        if listener.pool().is_some() || (listener.http().is_none() && listener.routes().is_empty())
        {
            scopes.push(Scope {
                site: unrouted.clone(),
                route: None,
                pool: listener.pool().cloned(),
            });
        }

        for route in listener.routes() {
            let label = shown_label(route);
            let name =
                route.site.as_ref().map_or_else(|| label.clone(), |site| site.name.as_str().into());
            let site = SiteKey { name: Some(name), ..unrouted.clone() };

            // A site also depends on the pools of its authentication and its scripts.
            let mut pools = vec![None];
            pools.extend(route.action.pools().map(Some));
            for policies in
                listener.http().map(|http| &http.policies).into_iter().chain([&route.policies])
            {
                pools.extend(policies.subrequests.pools().map(Some));
                pools.extend(
                    policies.scripts.iter().flat_map(|script| script.all_pools()).map(Some),
                );
            }
            for pool in pools {
                scopes.push(Scope {
                    site: site.clone(),
                    route: Some(label.clone()),
                    pool: pool.cloned(),
                });
            }
        }
    }
    scopes
}

/// The listeners of `old` with an address that `new` does not serve in the same protocol.
fn closed_listeners(old: &Config, new: &Config) -> BTreeSet<ListenerName> {
    let mut closed = BTreeSet::new();
    for listener in &old.listeners {
        let successors =
            new.listeners.iter().filter(|other| other.protocol() == listener.protocol());
        let open: Vec<_> = successors.flat_map(|other| &other.bind).collect();

        if !listener.bind.iter().all(|address| open.contains(&address)) {
            closed.insert(listener.name.clone());
        }
    }
    closed
}
