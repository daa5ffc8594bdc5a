//! Graceful shutdown: connections finish, or are closed when the grace period expires.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use evenkeel_telemetry::humanize::plural;
use evenkeel_types::Reason;
use tracing::{info, warn};

use crate::balancer::Balancer;
use crate::lifecycle::Lifecycle;
use crate::process::signals::ShutdownSignal;
use crate::upgrade::supervisor::is_supervised;

/// How a balancer ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownOutcome {
    /// Every connection finished.
    Finished,
    /// The grace period expired first; the remaining connections were closed.
    GracePeriodExpired,
    /// A second stop request arrived; the remaining connections were closed.
    Forced,
}

/// Signals within this time count as one request: the terminal and a parent process may both pass
/// on the same Ctrl-C, and an impatient user presses it twice. Only a later one stops the balancer
/// at once.
const SIGNAL_DEBOUNCE_INTERVAL: Duration = Duration::from_millis(500);
const HISTORY_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Lets connections finish within `grace`, closes the rest, and returns the outcome.
pub(crate) async fn drain(
    balancer: &Arc<Balancer>,
    lifecycle: &Lifecycle,
    workers: Vec<JoinHandle<()>>,
    grace: Duration,
    shutdown: ShutdownSignal,
) -> ShutdownOutcome {
    let again = tokio::spawn(early_end(Arc::clone(balancer), shutdown));
    let again = async { again.await.unwrap_or(ShutdownOutcome::Forced) };
    let open = plural(open_connections(balancer), "connection");
    info!("stopping: {open} open");
    balancer.draining.store(true, Relaxed);
    lifecycle.drain().await;
    let joined = tokio::task::spawn_blocking(move || {
        for worker in workers {
            // A worker that panicked has ended, too.
            let _ = worker.join();
        }
    });
    let mut joined = std::pin::pin!(async {
        let _ = joined.await;
        balancer.old_processes.all_exited().await;
        // After an upgrade, only this process has the totals that wait for room on the disk.
        while balancer.new_process_id().is_some() && balancer.history.has_unwritten_totals() {
            tokio::time::sleep(HISTORY_POLL_INTERVAL).await;
        }
    });
    let outcome = first_of(&mut joined, grace, again).await;
    if outcome == ShutdownOutcome::Finished {
        return outcome;
    }
    let outcome = if outcome == ShutdownOutcome::GracePeriodExpired && !has_work(balancer) {
        ShutdownOutcome::Finished
    } else {
        outcome
    };
    if outcome != ShutdownOutcome::Finished {
        let left = plural(open_connections(balancer), "remaining connection");
        let why = if outcome == ShutdownOutcome::Forced {
            if balancer.new_process_id().is_some() { "stop signal" } else { "second stop signal" }
        } else {
            "the grace period has expired"
        };
        warn!("{why}: closing {left} ({})", Reason::Draining);
    }
    balancer.listeners.lock().await.close_connections();
    balancer.old_processes.request_exit().await;
    // All that workers still have to do is drop their tasks.
    let _ = tokio::time::timeout(Duration::from_secs(2), joined).await;
    outcome
}

/// Waits until the connections have finished, the grace period has expired, or a second stop
/// request arrives.
async fn first_of(
    finished: impl Future,
    grace: Duration,
    again: impl Future<Output = ShutdownOutcome>,
) -> ShutdownOutcome {
    tokio::select! {
        _ = finished => ShutdownOutcome::Finished,
        () = tokio::time::sleep(grace) => ShutdownOutcome::GracePeriodExpired,
        outcome = again => outcome,
    }
}

/// Waits for a reason not to use the whole grace period.
async fn early_end(balancer: Arc<Balancer>, mut shutdown: ShutdownSignal) -> ShutdownOutcome {
    let upgrade = &balancer.upgrade;
    if balancer.new_process_id().is_none() {
        second_stop_request(&balancer, &mut shutdown).await;
        return ShutdownOutcome::Forced;
    }
    // After a crash of the serving process, its restart waits for this one to exit.
    let crashed = async {
        upgrade.disconnected().await;
        is_supervised()
    };
    let signalled = async {
        // systemd signals all processes of a service, so the first signal must not cut anything.
        shutdown.wait(&balancer).await;
        let grace = balancer.registry.snapshot().config.grace;
        tokio::select! {
            () = second_stop_request(&balancer, &mut shutdown) => ShutdownOutcome::Forced,
            () = tokio::time::sleep(grace) => ShutdownOutcome::GracePeriodExpired,
            () = upgrade.disconnected() => ShutdownOutcome::Forced,
        }
    };
    tokio::select! {
        outcome = signalled => outcome,
        true = crashed => {
            warn!("the serving process has ended");
            ShutdownOutcome::GracePeriodExpired
        }
        () = upgrade.exit.notified() => ShutdownOutcome::GracePeriodExpired,
    }
}

fn open_connections(balancer: &Balancer) -> usize {
    let in_old: usize = balancer.old_processes.list().iter().map(|old| old.connections).sum();
    balancer.registry.connections().len() + in_old
}

/// Waits for a second request to stop; the first has just arrived.
async fn second_stop_request(balancer: &Balancer, shutdown: &mut ShutdownSignal) {
    let first = Instant::now();
    while {
        shutdown.wait(balancer).await;
        is_duplicate_request(first, Instant::now())
    } {}
}

/// Whether a request to stop only repeats the first one.
fn is_duplicate_request(first: Instant, now: Instant) -> bool {
    now.duration_since(first) < SIGNAL_DEBOUNCE_INTERVAL
}

/// Whether anything is in progress, not just idle clients.
fn has_work(balancer: &Balancer) -> bool {
    let snapshot = balancer.registry.snapshot();
    let mut pools = snapshot.listed_pools();
    // Connections may still use a pool that the configuration no longer has.
    balancer.registry.connections().list().iter().any(|connection| connection.target.is_some())
        || pools.any(|pool| {
            pool.live.waiting() > 0 || pool.targets.iter().any(|t| t.live.in_flight() > 0)
        })
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[test]
    fn signals_within_half_a_second_count_as_one_request() {
        let first = Instant::now();
        for (after_ms, is_same) in [(0, true), (499, true), (500, false), (60_000, false)] {
            assert_eq!(
                is_duplicate_request(first, first + Duration::from_millis(after_ms)),
                is_same,
                "{after_ms} ms"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn shutdown_takes_the_grace_period_unless_it_ends_sooner() {
        let secs = Duration::from_secs;
        for (finished, again, outcome, took) in [
            (0, 99, ShutdownOutcome::Finished, 0),
            (29, 99, ShutdownOutcome::Finished, 29),
            (99, 99, ShutdownOutcome::GracePeriodExpired, 30),
            (99, 1, ShutdownOutcome::Forced, 1),
        ] {
            let begun = tokio::time::Instant::now();
            let ended = first_of(sleep(secs(finished)), secs(30), async {
                sleep(secs(again)).await;
                ShutdownOutcome::Forced
            })
            .await;
            assert_eq!((ended, begun.elapsed()), (outcome, secs(took)));
        }
    }
}
