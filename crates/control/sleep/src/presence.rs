//! Tests whether an application runs, and whether it is ready for clients.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_health::Outcome;
use evenkeel_health_check::probe_now;
use evenkeel_net::connect;
use evenkeel_net::task::spawn_in;
use evenkeel_state::{Pool, SleepPhase, Target, TargetStatus};
use evenkeel_types::{DialAddr, Reason, TargetAddr};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::application::Application;
use crate::context::Context;
use crate::machine::StopResult;
use crate::retired::current_containers;

/// A suspended machine does not refuse a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Docker's proxy accepts a connection, and closes it within this time if the container does not listen.
const CLOSE_DELAY: Duration = Duration::from_millis(20);
const TEST_INTERVAL: Duration = Duration::from_millis(20);
/// A container may get another address at each start.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(250);
/// How long an application may go on listening after `stop` has ended.
const END_TIMEOUT: Duration = Duration::from_secs(5);
/// The most targets of a pool that are tested.
const MAX_TESTED: usize = 16;

/// Why no target is ready.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Unready {
    #[error("its pool has no target")]
    NoTarget,
    #[error("{address} fails its probe ({reason})")]
    Probe { address: TargetAddr, reason: Reason },
    #[error("{0} accepts no connection")]
    Closed(TargetAddr),
}

#[derive(Debug, Clone, Copy)]
enum Test {
    /// Whether a target runs, while the application is in this phase.
    Running(SleepPhase),
    Ready,
}

/// Whether all containers that belong to the application run.
pub(crate) async fn are_all_running(context: &Context, application: &Application) -> bool {
    application.containers.iter().any(|container| container.is_running)
        && current_containers(context, application, &[]).await.iter().all(|one| one.is_running)
}

/// The daemon knows that for containers. Otherwise, one target must accept a connection.
pub(crate) async fn is_running(
    context: &Arc<Context>,
    application: &Application,
    phase: SleepPhase,
) -> bool {
    if !application.containers.is_empty() {
        return application.containers.iter().any(|container| container.is_running);
    }

    look_up(context, application).await;
    test_any(context, context.pools(application), Test::Running(phase)).await.is_ok()
}

/// Waits until an application has ended, so that its last moments do not pass for its next start.
pub(crate) async fn await_end(
    context: &Arc<Context>,
    changes: &watch::Receiver<Arc<Application>>,
) -> StopResult {
    let deadline = Instant::now() + END_TIMEOUT;
    let mut interval = TEST_INTERVAL;
    loop {
        let application = Arc::clone(&changes.borrow());
        if !is_running(context, &application, SleepPhase::Stopping).await {
            return StopResult::Closed;
        }
        if Instant::now() >= deadline {
            return StopResult::StillOpen;
        }

        sleep(interval).await;
        interval = (interval * 2).min(END_TIMEOUT / 10);
    }
}

/// Waits until a target passes its probes, or without any accepts a connection. `why` has the last failure.
pub(crate) async fn await_ready(
    context: &Arc<Context>,
    application: &Application,
    why: &mut Unready,
) {
    let mut next_lookup = Instant::now();
    loop {
        if Instant::now() >= next_lookup {
            look_up(context, application).await;
            next_lookup = Instant::now() + LOOKUP_INTERVAL;
        }

        // The ports of one application need not open together.
        let mut pools = context.pools(application);
        if pools.iter().any(|pool| pool.live.waiting() > 0) {
            pools.retain(|pool| pool.live.waiting() > 0);
        }

        match test_any(context, pools, Test::Ready).await {
            Ok(()) => return,
            Err(failure) => *why = failure,
        }
        sleep(TEST_INTERVAL).await;
    }
}

async fn look_up(context: &Context, application: &Application) {
    for pool in context.pools(application) {
        for target in tested_targets(&pool) {
            if let TargetAddr::Name { host, .. } = &target.address {
                let lookup = context.registry.discovery().lookups().execute(Arc::clone(host));
                // Without a result, the known addresses are tested.
                let _ = timeout(CONNECT_TIMEOUT, lookup).await;
            }
        }
    }
}

fn tested_targets(pool: &Pool) -> impl Iterator<Item = &Arc<Target>> {
    let is_member = |target: &&Arc<Target>| {
        !target.emergency && !target.is_staged() && target.status() != TargetStatus::Leaving
    };
    pool.targets.iter().filter(is_member).take(MAX_TESTED)
}

/// Tests all targets at once, until one passes.
async fn test_any(
    context: &Arc<Context>,
    pools: Vec<Arc<Pool>>,
    test: Test,
) -> Result<(), Unready> {
    let mut tests = JoinSet::new();
    for pool in &pools {
        for target in tested_targets(pool) {
            let (context, pool, target) =
                (Arc::clone(context), Arc::clone(pool), Arc::clone(target));
            spawn_in(&mut tests, async move {
                match test {
                    Test::Running(phase) => test_running(&context, &pool, &target, phase).await,
                    Test::Ready => test_ready(&context, &pool, &target).await,
                }
            });
        }
    }

    let mut why = Unready::NoTarget;
    while let Some(ended) = tests.join_next().await {
        match ended {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(failure)) => why = failure,
            Err(_) => {}
        }
    }
    Err(why)
}

/// A server that fails its probes with a response is running, and down.
async fn test_running(
    context: &Context,
    pool: &Pool,
    target: &Target,
    phase: SleepPhase,
) -> Result<(), Unready> {
    use Reason::{NotResolved, ProbeCommand, ProbeFailed, ProbeRefused, ProbeTimeout};

    let is_awake = phase == SleepPhase::Awake;
    if is_awake && let Some(health) = &pool.config.health {
        let failure = probe_now(pool, target, health, &context.dialer).await.err();
        let is_silent = failure.is_some_and(|failure| {
            matches!(
                failure.reason,
                NotResolved
                    | ProbeCommand
                    | ProbeFailed
                    | ProbeRefused
                    | ProbeTimeout
                    | Reason::TargetClosedEarly
            )
        });
        if !is_silent {
            return Ok(());
        }
    } else if is_awake && pool.is_for_udp {
        return Ok(());
    }

    // A UDP server has no connections, and a needless start is the lesser harm.
    if pool.is_for_udp {
        return Err(Unready::Closed(target.address.clone()));
    }
    test_connection(context, target).await
}

async fn test_ready(context: &Context, pool: &Pool, target: &Target) -> Result<(), Unready> {
    let Some(health) = &pool.config.health else {
        return if pool.is_for_udp { Ok(()) } else { test_connection(context, target).await };
    };

    let failure = |reason| Unready::Probe { address: target.address.clone(), reason };
    probe_now(pool, target, health, &context.dialer).await.map_err(|it| failure(it.reason))?;
    // The pool then prefers this target to those that are still starting.
    context.registry.health().handle(pool.name().as_str(), &[(target.id, Outcome::ProbeOk)]);
    Ok(())
}

async fn test_connection(context: &Context, target: &Target) -> Result<(), Unready> {
    let destination = target.destination.for_probe(None, CONNECT_TIMEOUT);
    let is_open = if matches!(destination.addr(), DialAddr::Agent(_)) {
        stays_open(context.dialer.dial(&destination).await.ok()).await
    } else {
        stays_open(connect(&destination).await.ok()).await
    };
    if is_open { Ok(()) } else { Err(Unready::Closed(target.address.clone())) }
}

async fn stays_open(connection: Option<impl AsyncRead + Unpin>) -> bool {
    let Some(mut connection) = connection else { return false };
    match timeout(CLOSE_DELAY, connection.read(&mut [0])).await {
        Ok(Ok(0) | Err(_)) => false,
        Ok(Ok(_)) | Err(_) => true,
    }
}
