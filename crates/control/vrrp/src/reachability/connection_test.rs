//! Tests whether the servers of a pool without probes accept a connection.
//!
//! Failed requests cannot decide that: a backup has none, and a machine that has lost the addresses
//! would never see a recovery. So they only start a test, which any machine can run. It also runs
//! while it fails here or on another machine.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_net::{begin_handshake, connect};
use evenkeel_state::{Target, TargetStatus};
use evenkeel_types::{Destination, Reason};
use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::standing::PoolState;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A port forwarder without its server accepts a connection, and closes it within this time.
const MIN_OPEN_TIME: Duration = Duration::from_millis(100);
/// How long the first target is tried alone, so that a test usually needs one connection.
const HEDGE_DELAY: Duration = Duration::from_millis(200);
const MAX_TESTED_TARGETS: usize = 64;
/// After this many failed tests in a row, the targets are unreachable.
const MAX_FAILED_TESTS: u32 = 2;

/// How far a test goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TestKind {
    /// For web servers: a connection must stay open, or get a greeting.
    Connection,
    /// For unknown servers, which may punish a connection without a login: their machine must respond
    /// to a SYN. The handshake is not completed, so the server sees nothing.
    Handshake,
}

/// The latest tests of one pool.
#[derive(Clone, Copy, Default)]
pub(super) struct TestHistory {
    /// The sum of its targets' failures. A change starts a test.
    failures: u64,
    failed_tests: u32,
    has_just_passed: bool,
}

impl TestHistory {
    pub(super) fn state(self) -> PoolState {
        match self.failed_tests {
            0 if self.has_just_passed => PoolState::Reached,
            0 => PoolState::Untested,
            MAX_FAILED_TESTS.. => PoolState::Lost,
            _ => PoolState::Failing,
        }
    }

    /// Runs a test if there is a reason for one.
    pub(super) async fn update(
        self,
        targets: Vec<Arc<Target>>,
        kind: TestKind,
        must_test: bool,
    ) -> Self {
        let failures = targets.iter().map(|target| failures(target)).sum::<u64>();
        let has_new_failures = failures > 0 && failures != self.failures;
        if !must_test && !has_new_failures && self.failed_tests == 0 {
            return Self { failures, ..Self::default() };
        }

        let has_just_passed = any_accepts(targets, kind).await;
        let failed_tests = if has_just_passed { 0 } else { self.failed_tests.saturating_add(1) };
        Self { failures, failed_tests, has_just_passed }
    }
}

/// Whether any target accepts a connection. The most promising ones are tried.
async fn any_accepts(mut targets: Vec<Arc<Target>>, kind: TestKind) -> bool {
    targets.sort_by_cached_key(|target| {
        (failures(target), target.status() != TargetStatus::Available)
    });

    let mut attempts = JoinSet::new();
    let mut addresses = HashSet::new();
    for target in &targets {
        if attempts.len() < MAX_TESTED_TARGETS && addresses.insert(&target.address) {
            let delay = if attempts.is_empty() { Duration::ZERO } else { HEDGE_DELAY };
            let destination = target.destination.for_probe(None, CONNECT_TIMEOUT);
            attempts.spawn(accepts(destination, kind, delay));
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

/// Whether a test that begins after `delay` passes.
async fn accepts(destination: Destination, kind: TestKind, delay: Duration) -> bool {
    sleep(delay).await;
    if kind == TestKind::Handshake {
        // A refusal shows that the server is stopped for all machines.
        let failure = begin_handshake(&destination).await.err();
        return failure.is_none_or(|error| error.reason == Reason::ConnectRefused);
    }

    let Ok(mut socket) = connect(&destination).await else { return false };
    !matches!(timeout(MIN_OPEN_TIME, socket.read_u8()).await, Ok(Err(_)))
}
