//! Checks a requested deployment against its pool.

use std::time::Duration;

use evenkeel_admin_api::{NewCanary, NewDeployment};
use evenkeel_config::{Config, Pool, ReplicationRole, Target};
use evenkeel_types::{Labels, TargetAddr};

use crate::checks::Checks;
use crate::error::DeployError;

pub(crate) const DEFAULT_TIMEOUT_MS: u32 = 30_000;
/// All of them are probed at once.
const MAX_TARGETS: usize = evenkeel_health_check::MAX_PROBES;
/// Enough to notice, 99 times in 100, that every tenth request fails.
pub const DEFAULT_MIN_REQUESTS: u32 = 100;
/// The old targets are the standard of comparison, so they need at least as many requests.
const MAX_CANARY_PERCENT: u8 = 50;

/// A valid deployment.
pub(crate) struct Request {
    pub(crate) targets: Vec<Target>,
    /// All of these must pass.
    pub(crate) checks: Checks,
    pub(crate) timeout: Duration,
    pub(crate) canary: Option<Canary>,
    pub(crate) holds: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct Canary {
    pub(crate) percent: u8,
    pub(crate) duration: Duration,
    pub(crate) min_requests: u64,
    pub(crate) allows_redirects: bool,
    pub(crate) drain_timeout: Duration,
}

impl Request {
    pub(crate) fn new(
        new: &NewDeployment,
        pool: &Pool,
        config: &Config,
    ) -> Result<Self, DeployError> {
        if pool.discover.is_some() || pool.origin.is_some() {
            let message = format!(
                "the targets of pool {} are discovered; change them at their source",
                pool.name
            );
            return Err(DeployError::invalid("pool", message));
        }

        let targets = targets(&new.targets, pool)?;
        let canary = new.canary.as_ref().map(|new| canary(new, &targets, pool)).transpose()?;

        let is_path =
            |path: &str| path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic());
        if !new.health.as_deref().is_none_or(is_path) {
            return Err(DeployError::invalid("health", "write a path such as /healthz"));
        }
        let checks = Checks::new(pool, config, new.health.as_deref());
        if checks.needs_health() {
            let message =
                format!("pool {} needs `health`, since no check suits every UDP server", pool.name);
            return Err(DeployError::invalid("pool", message));
        }

        let timeout = Duration::from_millis(new.timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS).into());
        Ok(Self { targets, checks, timeout, canary, holds: new.hold })
    }

    /// Gives a target that returns to the pool the name that it has in the configuration.
    pub(crate) fn restore_names(&mut self, configured: &Pool) {
        for named in configured.targets.iter().filter(|target| target.name.is_some()) {
            let is_taken = self.targets.iter().any(|target| target.name == named.name);
            let returning = self.targets.iter_mut().find(|target| target.address == named.address);

            if let Some(target) = returning.filter(|target| !is_taken && target.name.is_none()) {
                target.name.clone_from(&named.name);
            }
        }
    }
}

pub(crate) fn has_address(targets: &[Target], address: &TargetAddr) -> bool {
    targets.iter().any(|target| target.address == *address)
}

fn targets(addresses: &[String], pool: &Pool) -> Result<Vec<Target>, DeployError> {
    let invalid = |message: String| DeployError::invalid("targets", message);
    if !(1..=MAX_TARGETS).contains(&addresses.len()) {
        return Err(invalid(format!("a deployment needs 1 to {MAX_TARGETS} targets")));
    }

    let mut targets = Vec::new();
    for text in addresses {
        let address: TargetAddr =
            text.parse().map_err(|error| invalid(format!("{text:?}: {error}")))?;
        if matches!(address, TargetAddr::Agent(_)) {
            return Err(invalid("agents join a pool by connecting".to_owned()));
        }
        if pool.emergency.as_ref() == Some(&address) {
            return Err(invalid(format!("{address} is the pool's emergency target")));
        }
        if has_address(&targets, &address) {
            return Err(invalid(format!("{address} is listed twice")));
        }
        let Some(labels) = labels_for(&address, &pool.targets) else {
            return Err(invalid(format!(
                "the pool's targets have different labels, so those of {address} are unknown; \
                 change `targets` in the configuration instead"
            )));
        };
        targets.push(Target { labels, ..with_settings(address, &pool.targets) });
    }
    Ok(targets)
}

/// A target that stays keeps its labels, and a new one gets those of the old ones. `None` if they differ,
/// since a guess could send one subset's requests to another's server.
fn labels_for(address: &TargetAddr, old: &[Target]) -> Option<Labels> {
    if let Some(same) = old.iter().find(|one| one.address == *address) {
        return Some(same.labels.clone());
    }

    let labels = old.first().map(|first| first.labels.clone()).unwrap_or_default();
    old.iter().all(|one| one.labels == labels).then_some(labels)
}

/// A target that stays keeps its settings, unless they drain it. A new one gets the limit that
/// protected the old ones.
fn with_settings(address: TargetAddr, old: &[Target]) -> Target {
    if let Some(same) = old.iter().find(|one| one.address == address && one.weight.as_u16() > 0) {
        return same.clone();
    }

    // Beside another port for traffic, the old port for probes would be that of the old version.
    let port = |address: &TargetAddr| match address {
        TargetAddr::Ip(address) => Some(address.port()),
        TargetAddr::Name { port, .. } => Some(*port),
        _ => None,
    };
    let same_port = old.iter().find(|one| port(&one.address) == port(&address));
    Target {
        max_connections: old.iter().filter_map(|one| one.max_connections).min(),
        health_port: same_port.and_then(|one| one.health_port),
        ..Target::new(address)
    }
}

fn canary(new: &NewCanary, targets: &[Target], pool: &Pool) -> Result<Canary, DeployError> {
    let invalid = |message: &str| Err(DeployError::invalid("canary", message));
    if !(1..=MAX_CANARY_PERCENT).contains(&new.percent) {
        return invalid(&format!(
            "the share of a canary must be 1 to {MAX_CANARY_PERCENT} percent"
        ));
    }
    if new.duration_ms == 0 {
        return invalid("the duration of a canary must not be 0");
    }
    if pool.targets.is_empty() || targets.iter().all(|new| has_address(&pool.targets, &new.address))
    {
        return invalid("a canary needs both old and new targets to compare");
    }
    if pool.health.as_ref().is_some_and(|health| health.role() == ReplicationRole::Primary) {
        return invalid("a canary would send writes to two primaries");
    }

    Ok(Canary {
        percent: new.percent,
        duration: Duration::from_millis(new.duration_ms.into()),
        allows_redirects: new.allow_redirects,
        min_requests: new.min_requests.unwrap_or(DEFAULT_MIN_REQUESTS).into(),
        drain_timeout: Duration::from_millis(
            new.drain_timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS).into(),
        ),
    })
}
