//! Tests whether the web servers of a pool without probes accept a connection.
//!
//! Failed requests cannot decide that: a backup has none, and a machine that has lost the addresses
//! would never see a recovery. So they only start a test, which any machine can run. It also runs
//! while it fails, and before a backup preempts the active machine.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_net::connect;
use evenkeel_state::{Target, TargetStatus};
use evenkeel_types::Destination;
use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A port forwarder without its server accepts a connection, and closes it within this time.
const MIN_OPEN_TIME: Duration = Duration::from_millis(100);
/// How long the first target is tried alone, so that a test usually needs one connection.
const HEDGE_DELAY: Duration = Duration::from_millis(200);
const MAX_TESTED_TARGETS: usize = 64;
/// After this many failed tests in a row, the targets are unreachable.
const MAX_FAILED_TESTS: u32 = 2;

/// The latest tests of one pool.
#[derive(Clone, Copy, Default)]
pub(super) struct TestHistory {
    /// The sum of its targets' failures. A change starts a test.
    failures: u64,
    failed_tests: u32,
    has_just_passed: bool,
}

impl TestHistory {
    pub(super) fn is_lost(self) -> bool {
        self.failed_tests >= MAX_FAILED_TESTS
    }

    pub(super) fn has_just_passed(self) -> bool {
        self.has_just_passed
    }

    /// Runs a test if there is a reason for one.
    pub(super) async fn update(self, targets: Vec<Arc<Target>>, must_test: bool) -> Self {
        let failures = targets.iter().map(|target| failures(target)).sum::<u64>();
        let has_new_failures = failures > 0 && failures != self.failures;
        if !must_test && !has_new_failures && self.failed_tests == 0 {
            return Self { failures, ..Self::default() };
        }

        let has_just_passed = any_accepts(targets).await;
        let failed_tests = if has_just_passed { 0 } else { self.failed_tests.saturating_add(1) };
        Self { failures, failed_tests, has_just_passed }
    }
}

/// Whether any target accepts a connection. The most promising ones are tried.
async fn any_accepts(mut targets: Vec<Arc<Target>>) -> bool {
    targets.sort_by_cached_key(|target| {
        (failures(target), target.status() != TargetStatus::Available)
    });

    let mut attempts = JoinSet::new();
    let mut addresses = HashSet::new();
    for target in &targets {
        if attempts.len() < MAX_TESTED_TARGETS && addresses.insert(&target.address) {
            let delay = if attempts.is_empty() { Duration::ZERO } else { HEDGE_DELAY };
            attempts.spawn(accepts(target.destination.for_probe(None, CONNECT_TIMEOUT), delay));
        }
    }

    while let Some(attempt) = attempts.join_next().await {
        if matches!(attempt, Ok(true)) {
            return true;
        }
    }
    false
}

fn failures(target: &Target) -> u64 {
    let is_unresolved = target.status() == TargetStatus::Unresolved;
    u64::from(target.live.failures_in_a_row()) + u64::from(is_unresolved)
}

/// Whether a connection that is opened after `delay` stays open, or gets a greeting.
async fn accepts(destination: Destination, delay: Duration) -> bool {
    sleep(delay).await;
    let Ok(mut socket) = connect(&destination).await else { return false };

    !matches!(timeout(MIN_OPEN_TIME, socket.read_u8()).await, Ok(Err(_)))
}
