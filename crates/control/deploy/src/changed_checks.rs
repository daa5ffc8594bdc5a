//! Tries the health checks of the pools that a change of the configuration has touched.
//!
//! A target that is up keeps its traffic until several scheduled probes have failed. Clients notice a
//! wrong check only then, which may be long after a trial has ended.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_health::HealthState;
use evenkeel_health_check::{ProbeFailure, probe_now};
use evenkeel_state::{Pool, Snapshot, TargetOrigin};
use evenkeel_types::{PoolName, TargetAddr};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::context::Context;

/// A wrong check fails on every target, so a few of them suffice.
const MAX_TARGETS: usize = 4;
const MAX_CONCURRENT_POOLS: usize = 16;
const ATTEMPTS: usize = 3;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A health check that would take working targets out of their pool.
#[derive(Debug, thiserror::Error)]
#[error(
    "pool {pool}: the health check fails on {target}: {} ({})",
    .failure.probe, .failure.response.first().map_or(.failure.reason.as_str(), String::as_str)
)]
pub struct FailingCheck {
    pool: PoolName,
    target: TargetAddr,
    failure: ProbeFailure,
}

pub(crate) async fn probe_all(
    context: &Arc<Context>,
    before: &Snapshot,
) -> Result<(), Box<FailingCheck>> {
    let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_POOLS));
    let mut tasks = JoinSet::new();

    for (name, new) in &context.registry.snapshot().pools {
        // The first probe alone decides about the targets of a new pool.
        let Some(old) = before.pools.get(name).cloned() else { continue };
        if new.config.health.is_none() || new.config == old.config || old.available() == 0 {
            continue;
        }

        let context = Arc::clone(context);
        let permits = Arc::clone(&permits);
        tasks.spawn(async move {
            let _permit = permits.acquire().await;
            probe_repeatedly(&context, &old).await
        });
    }

    while let Some(result) = tasks.join_next().await {
        result.unwrap_or(Ok(()))?;
    }
    Ok(())
}

async fn probe_repeatedly(context: &Context, old: &Pool) -> Result<(), Box<FailingCheck>> {
    for _ in 1..ATTEMPTS {
        if probe_pool(context, old).await.is_ok() {
            return Ok(());
        }
        sleep(RETRY_DELAY).await;
    }
    probe_pool(context, old).await
}

/// Fails if a target that has passed the old check fails the new one, or if all targets do.
async fn probe_pool(context: &Context, old: &Pool) -> Result<(), Box<FailingCheck>> {
    let Ok(pool) = context.pool(old.name().as_str()) else { return Ok(()) };
    let Some(health) = &pool.config.health else { return Ok(()) };
    let is_new_check = old.config.health.as_ref().is_some_and(|before| before != health);

    let mut targets = Vec::from_iter(pool.targets.iter());
    targets.retain(|target| target.listing != TargetOrigin::Delisted && !target.emergency);
    targets.sort_by_key(|target| target.health != HealthState::Up);

    let mut result = Ok(());
    let mut has_passed = false;
    for target in targets.into_iter().take(MAX_TARGETS) {
        let Err(failure) = probe_now(&pool, target, health, &context.dialer).await else {
            has_passed = true;
            continue;
        };
        result = Err(Box::new(FailingCheck {
            pool: pool.name().clone(),
            target: target.address.clone(),
            failure,
        }));

        let before = old.targets.iter().find(|before| before.address == target.address);
        if is_new_check && before.is_some_and(|before| before.health == HealthState::Up) {
            return result;
        }
    }

    if has_passed { Ok(()) } else { result }
}
