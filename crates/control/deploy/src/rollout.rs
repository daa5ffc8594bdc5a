//! The steps of one deployment.
//!
//! ```text
//! waiting ◀─▶ ready ──▶ canary ──▶ passed ──▶ switch ──▶ draining
//!    └──────────┴─────────┴──────────┴──────────┴──────▶ failed
//! ```
//!
//! Until the switch, the new targets are only staged, so a failure, a cancellation or the end of the
//! process leaves the pool as it was. The switch writes the result before it applies it: after a crash
//! in between, the new targets serve, and they were healthy.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_admin_api::{Deployment, DeploymentState};
use evenkeel_config::duration_text;
use evenkeel_health::HealthState;
use evenkeel_state::{DeployedTargets, LoopWatch, Pool, PoolIdentity};
use evenkeel_types::{Reason, TargetId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::comparison::{Comparison, Measurement, Traffic};
use crate::context::Context;
use crate::loops::OwnListeners;
use crate::readiness::Readiness;
use crate::request::{Canary, Request, has_address};
use crate::rollback;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);
const COMPARE_INTERVAL: Duration = Duration::from_millis(250);
/// How long a deployment with `hold` outlives the last request of its client.
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(15);
/// A new server fills its caches first. Its latency counts after this time, or half of a shorter canary.
const WARM_UP: Duration = Duration::from_secs(30);

/// What a deployment and its client tell each other.
pub(crate) struct Progress {
    pub(crate) view: Deployment,
    /// The last state that the client has allowed it to leave.
    pub(crate) released: DeploymentState,
    pub(crate) last_contact: Instant,
    pub(crate) is_cancelled: bool,
    /// The fleet has switched, so this deployment only reports that.
    pub(crate) is_switched: bool,
    pub(crate) canary: Option<Comparison>,
}

/// Why a deployment does not switch.
struct Failure {
    reason: Reason,
    why: String,
}

impl Failure {
    fn cancelled(why: &str) -> Self {
        Self { reason: Reason::DeploymentCancelled, why: why.to_owned() }
    }
}

pub(crate) struct Rollout {
    pub(crate) context: Arc<Context>,
    /// As it was at the beginning.
    pub(crate) pool: Arc<evenkeel_config::Pool>,
    pub(crate) identity: PoolIdentity,
    pub(crate) request: Request,
    pub(crate) progress: watch::Sender<Progress>,
}

impl Rollout {
    pub(crate) async fn run(self) {
        let targets = self.progress.borrow().view.targets.join(", ");
        self.stage(0);
        let staged = self.staged_targets();

        let result = match self.steps().await {
            Err(_) if self.progress.borrow().is_switched => Ok(None),
            result => result,
        };
        let (state, reason, message) = match result {
            Ok(figures) => {
                let figures = figures.map(|text| format!(" ({text})")).unwrap_or_default();
                (
                    DeploymentState::Draining,
                    Reason::Deployed,
                    format!("switched to {targets}{figures}"),
                )
            }
            Err(Failure { reason, why }) => {
                self.context.registry.deployments().stage(self.pool.name.as_str(), Vec::new(), 0);
                let had_traffic = self.progress.borrow().view.state >= DeploymentState::Canary;
                let what = if had_traffic { "rolled back" } else { "did not deploy" };
                (DeploymentState::Failed, reason, format!("{what} {targets}: {why}"))
            }
        };

        let replaced = if state == DeploymentState::Failed { &[][..] } else { &self.pool.targets };
        let previous = replaced.iter().map(|target| target.address.clone()).collect();
        self.context.report(&self.pool.name, reason, &message, previous);
        self.progress.send_modify(|progress| progress.view.reason = Some(reason.to_string()));
        self.show(state, message);

        if let Some(canary) = self.request.canary
            && state == DeploymentState::Failed
        {
            let pool = self.pool.name.as_str();
            rollback::drain(&self.context.registry, pool, staged, canary.drain_timeout).await;
        }
    }

    fn staged_targets(&self) -> HashSet<TargetId> {
        let pool = self.context.pool(self.pool.name.as_str());
        let members = pool.iter().flat_map(|pool| &pool.targets);
        members.filter(|target| target.is_staged()).map(|target| target.id).collect()
    }

    /// Returns the figures of the canary, if there was one.
    async fn steps(&self) -> Result<Option<String>, Failure> {
        self.wait_until_healthy().await?;

        let mut figures = None;
        if let Some(canary) = self.request.canary {
            figures = Some(self.compare(canary).await?);
        }

        self.switch().await?;
        Ok(figures)
    }

    async fn wait_until_healthy(&self) -> Result<(), Failure> {
        let Request { targets, checks, timeout, .. } = &self.request;
        let deadline = Instant::now() + *timeout;
        let addresses = targets.iter().map(|target| target.address.clone()).collect();
        let readiness = Readiness::start(&self.context, &self.pool.name, addresses, checks);
        let mut checked = None;

        loop {
            sleep(POLL_INTERVAL).await;
            self.current_pool()?;

            let failures = readiness.failures();
            checked = Some(self.check_loops(checked)?);

            let is_ready = failures.is_empty();
            let healthy =
                format!("{} of {} healthy", targets.len() - failures.len(), targets.len());
            self.progress.send_modify(|progress| progress.view.probes = failures);

            if !is_ready && Instant::now() >= deadline {
                let why = format!("{healthy} after {}", duration_text(*timeout));
                return Err(Failure { reason: Reason::DeploymentUnhealthy, why });
            }
            if is_ready && self.may_leave(DeploymentState::Ready) {
                return Ok(());
            }
            self.show(
                if is_ready { DeploymentState::Ready } else { DeploymentState::Waiting },
                healthy,
            );
        }
    }

    async fn compare(&self, canary: Canary) -> Result<String, Failure> {
        let members = self.current_pool()?.targets.clone();
        let at_start: Vec<_> =
            members.iter().map(|target| target.live.begin_measurement()).collect();
        let [new_loops, old_loops] = [true, false].map(|is_staged| {
            let side = members.iter().filter(|target| target.is_staged() == is_staged);
            self.context.registry.outcomes().watch_loops(side.map(|target| target.id).collect())
        });

        let begun = Instant::now();
        let mut checked = self.check_route(None)?;
        self.stage(canary.percent);

        loop {
            checked = self.check_route(Some(checked))?;

            let mut new = Measurement::default();
            let mut old = Measurement::default();
            for (target, before) in members.iter().zip(&at_start) {
                let side = if target.is_staged() { &mut new } else { &mut old };
                side.add(before, &target.live.totals());
            }

            let is_warming_up = begun.elapsed() < WARM_UP.min(canary.duration / 2);
            let traffic = |side: &Measurement, loops: &LoopWatch| Traffic {
                looping: loops.looping(),
                diverted: if canary.allows_redirects { 0 } else { loops.diverted() },
                ..side.traffic()
            };
            let comparison = Comparison {
                new: traffic(&new, &new_loops),
                old: traffic(&old, &old_loops),
                is_warming_up,
            };
            if let Some((reason, why)) = comparison.regression() {
                return Err(Failure { reason, why });
            }
            let figures = format!("new: {}; old: {}", new.summary(), old.summary());
            check_health(&*self.current_pool()?)?;

            let requests = comparison.new.requests;
            self.progress.send_modify(|progress| progress.canary = Some(comparison));
            if begun.elapsed() < canary.duration {
                let left = canary.duration.saturating_sub(begun.elapsed()).as_secs() + 1;
                let left = duration_text(Duration::from_secs(left));
                let share = format!("{} % of new clients, {left} left", canary.percent);
                self.show(DeploymentState::Canary, format!("{share}; {figures}"));
            } else if requests < canary.min_requests {
                let why = format!(
                    "too few requests to compare: {requests} in {}, and {} are needed; raise the share or the time, or lower --min-requests",
                    duration_text(canary.duration),
                    canary.min_requests
                );
                return Err(Failure { reason: Reason::CanaryTooFewRequests, why });
            } else if self.may_leave(DeploymentState::Passed) {
                return Ok(figures);
            } else {
                self.show(DeploymentState::Passed, figures);
            }
            sleep(COMPARE_INTERVAL).await;
        }
    }

    async fn switch(&self) -> Result<(), Failure> {
        let registry = &self.context.registry;
        let _alone = registry.lock_changes().await;
        check_health(&*self.current_pool()?)?;
        self.check_route(None)?;
        self.check_loops(None)?;

        // A pool that was added through the API is not in the file.
        let snapshot = registry.snapshot();
        let saved = self.context.host.saved_config();
        let name = self.pool.name.as_str();
        let config = if saved.pool(name).is_some() { &saved } else { &snapshot.base };
        let configured = config.pool(name).unwrap_or(&self.pool);
        let deployed = DeployedTargets {
            identity: PoolIdentity::of(config, configured),
            configured: configured.targets.clone(),
            targets: self.request.targets.clone(),
        };

        let mut all = Arc::clone(&snapshot.deployed);
        Arc::make_mut(&mut all).insert(self.pool.name.clone(), deployed.clone());
        if let Err(error) = self.context.store(all).await {
            return Err(Failure { reason: error.reason(), why: error.to_string() });
        }

        registry.deployments().switch(&self.pool.name, deployed);
        Ok(())
    }

    /// Fails if the pool's name has passed to another route of its site. Returns the generation of
    /// the snapshot, which need not be checked again.
    fn check_route(&self, checked: Option<u64>) -> Result<u64, Failure> {
        let snapshot = self.context.registry.snapshot();
        if checked != Some(snapshot.generation) {
            let pool = self.current_pool()?;
            if !PoolIdentity::of(&snapshot.config, &pool.config).is_same(&self.identity) {
                return Err(Failure::cancelled("the pool's route was changed meanwhile"));
            }
        }
        Ok(snapshot.generation)
    }

    /// Fails if a new target leads back to the pool. That may change with each lookup or reload.
    /// Returns the generation of the snapshot, which need not be checked again.
    fn check_loops(&self, checked: Option<u64>) -> Result<u64, Failure> {
        let snapshot = self.context.registry.snapshot();
        if checked == Some(snapshot.generation) {
            return Ok(snapshot.generation);
        }

        let bound = self.context.host.listener_addresses();
        let listeners = OwnListeners { snapshot: &snapshot, bound };
        for target in &self.current_pool()?.targets {
            if let Some(listener) = listeners.find_loop(&self.pool.name, target)
                && has_address(&self.request.targets, &target.address)
            {
                let why = format!(
                    "{} is the listener {listener}, which leads back to this pool; name the server's own address",
                    target.address
                );
                return Err(Failure { reason: Reason::Loop, why });
            }
        }
        Ok(snapshot.generation)
    }

    fn stage(&self, canary_percent: u8) {
        let mut new = self.request.targets.clone();
        new.retain(|target| !has_address(&self.pool.targets, &target.address));
        self.context.registry.deployments().stage(self.pool.name.as_str(), new, canary_percent);
    }

    /// The pool, if the deployment is still wanted.
    fn current_pool(&self) -> Result<Arc<Pool>, Failure> {
        let progress = self.progress.borrow();
        if progress.is_cancelled || progress.is_switched {
            return Err(Failure::cancelled("it was cancelled"));
        }
        if self.request.holds && progress.last_contact.elapsed() > CLIENT_TIMEOUT {
            return Err(Failure::cancelled("the command that started it has gone"));
        }

        match self.context.pool(self.pool.name.as_str()) {
            Ok(pool)
                if pool.config.targets == self.pool.targets && pool.config.discover.is_none() =>
            {
                Ok(pool)
            }
            _ => Err(Failure::cancelled("the pool's targets or name were changed meanwhile")),
        }
    }

    fn may_leave(&self, state: DeploymentState) -> bool {
        !self.request.holds || self.progress.borrow().released >= state
    }

    fn show(&self, state: DeploymentState, message: String) {
        self.progress.send_modify(|progress| {
            progress.view.state = state;
            progress.view.message = message;
        });
    }
}

/// A staged target that probes or errors have taken out gets no requests, and would look flawless.
fn check_health(pool: &Pool) -> Result<(), Failure> {
    for target in pool.targets.iter().filter(|target| target.is_staged()) {
        if let HealthState::Down { reason }
        | HealthState::Ejected { reason, .. }
        | HealthState::Open { reason, .. } = target.health
        {
            let why = format!("{} is {} ({reason})", target.address, target.status().as_str());
            return Err(Failure { reason: Reason::DeploymentUnhealthy, why });
        }
    }
    Ok(())
}
