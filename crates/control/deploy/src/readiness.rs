//! Probes targets until they can take traffic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_admin_api::FailedProbe;
use evenkeel_health::{HealthState, Outcome};
use evenkeel_health_check::{ProbeFailure, probe_now, probe_traffic_port};
use evenkeel_net::task::spawn_in;
use evenkeel_state::{Pool, Target};
use evenkeel_types::{PoolName, Reason, TargetAddr};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::checks::Checks;
use crate::context::Context;

const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Once a target is ready, probes only have to notice that this changes.
const READY_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How often the name of a target that fails its probes is looked up.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The targets that are not ready, each with its last failure.
type Unready = BTreeMap<TargetAddr, ProbeFailure>;

/// Probes some targets of a pool until dropped.
pub(crate) struct Readiness {
    unready: watch::Receiver<Unready>,
    _probes: JoinSet<()>,
}

impl Readiness {
    pub(crate) fn start(
        context: &Arc<Context>,
        pool: &PoolName,
        addresses: Vec<TargetAddr>,
        checks: &Checks,
    ) -> Self {
        let unfinished = ProbeFailure {
            probe: "the first one, which has no response yet".to_owned(),
            reason: Reason::ProbeTimeout,
            response: Vec::new(),
        };
        let all = addresses.iter().map(|address| (address.clone(), unfinished.clone()));
        let (results, unready) = watch::channel(all.collect());

        let mut probes = JoinSet::new();
        for address in addresses {
            let prober = Prober {
                context: Arc::clone(context),
                pool: pool.clone(),
                address,
                checks: checks.clone(),
            };
            spawn_in(&mut probes, prober.run(results.clone()));
        }
        Self { unready, _probes: probes }
    }

    /// One for each target that is not ready.
    pub(crate) fn failures(&self) -> Vec<FailedProbe> {
        self.unready.borrow().iter().map(|(address, failure)| view(address, failure)).collect()
    }
}

/// Runs the checks once against one target. Returns the first that fails, if the pool has the target.
pub(crate) async fn probe_once(
    context: &Arc<Context>,
    pool: &PoolName,
    address: &TargetAddr,
    checks: Checks,
) -> Option<FailedProbe> {
    let context = Arc::clone(context);
    let prober = Prober { context, pool: pool.clone(), address: address.clone(), checks };
    prober.look_up().await;

    let (pool, target) = prober.find()?;
    let failure = prober.probe(&pool, &target).await.err()?;
    Some(view(address, &failure))
}

fn view(address: &TargetAddr, failure: &ProbeFailure) -> FailedProbe {
    FailedProbe {
        target: address.to_string(),
        probe: failure.probe.clone(),
        reason: failure.reason.to_string(),
        response: failure.response.clone(),
    }
}

struct Prober {
    context: Arc<Context>,
    pool: PoolName,
    address: TargetAddr,
    checks: Checks,
}

impl Prober {
    async fn run(self, results: watch::Sender<Unready>) {
        self.look_up().await;
        let mut looked_up = Instant::now();

        while let Some((pool, target)) = self.find() {
            let mut interval = PROBE_INTERVAL;
            match self.probe(&pool, &target).await {
                Err(failure) => {
                    results.send_modify(|all| _ = all.insert(self.address.clone(), failure));
                    if looked_up.elapsed() >= LOOKUP_INTERVAL {
                        self.look_up().await;
                        looked_up = Instant::now();
                    }
                }
                Ok(()) if self.report_success(&pool, &target) => {
                    results.send_modify(|all| _ = all.remove(&self.address));
                    interval = READY_PROBE_INTERVAL;
                }
                Ok(()) => {}
            }
            sleep(interval).await;
        }
    }

    /// A container that was recreated under its name has another address, long before the TTL ends.
    async fn look_up(&self) {
        if let TargetAddr::Name { host, .. } = &self.address {
            let lookups = self.context.registry.discovery().lookups();
            // Without a result, the known addresses are probed.
            let _ = timeout(LOOKUP_TIMEOUT, lookups.execute(Arc::clone(host))).await;
        }
    }

    async fn probe(&self, pool: &Pool, target: &Target) -> Result<(), ProbeFailure> {
        for health in &self.checks.configured {
            probe_now(pool, target, health, &self.context.dialer).await?;
        }
        for health in self.checks.of_traffic_port(target) {
            probe_traffic_port(pool, target, &health, &self.context.dialer).await?;
        }
        Ok(())
    }

    /// Counts the probe towards `rise`, and ends an ejection, which was for the server that had the
    /// address before. Returns whether the pool now takes the target to be healthy too.
    fn report_success(&self, pool: &Pool, target: &Target) -> bool {
        let mut outcomes = Vec::new();
        if pool.config.health.is_some() {
            outcomes.push((target.id, Outcome::ProbeOk));
        }
        if matches!(target.health, HealthState::Ejected { .. }) {
            outcomes.push((target.id, Outcome::Reconnected));
        }
        self.context.registry.health().handle(self.pool.as_str(), &outcomes);

        self.find().is_some_and(|(_, target)| {
            !matches!(target.health, HealthState::Down { .. } | HealthState::Open { .. })
        })
    }

    fn find(&self) -> Option<(Arc<Pool>, Arc<Target>)> {
        let pool = self.context.pool(self.pool.as_str()).ok()?;
        let target = Arc::clone(pool.targets.iter().find(|one| one.address == self.address)?);
        Some((pool, target))
    }
}
