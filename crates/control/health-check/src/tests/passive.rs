//! Passive health checks and maintenance, through the registry.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_state::{
    EventKind, Lease, LeaseGrant, PoolRef, SelectionContext, TargetStatus, TriedTargets, uptime,
};
use evenkeel_types::{ClientAddr, Reason, WorkerId};

use super::harness::{Harness, wait_for};

/// Takes a lease as a proxy would, and uses it.
fn leased(harness: &Harness, pool: &str, use_it: impl FnOnce(&Lease)) {
    let client = ClientAddr::from_socket("192.0.2.1:1".parse().unwrap());
    let caller = SelectionContext {
        worker: WorkerId(0),
        client,
        random: 1,
        now: uptime(),
        bound_target: None,
        is_upgrade: false,
        page: None,
        affinity_addr: client.ip(),
    };
    let snapshot = harness.registry.snapshot();
    match PoolRef::from(Arc::clone(&snapshot.pools[pool]))
        .lease(&caller, &TriedTargets::default())
        .unwrap()
    {
        LeaseGrant::Now(lease) => use_it(&lease),
        LeaseGrant::Wait(_) => panic!("there is no limit"),
    }
}

/// Two targets, of which the first serves alone while it is available.
fn pool(passive: &str) -> String {
    format!(
        "algorithm = \"first\"\ntargets = [\"10.0.0.1:1\", \"10.0.0.2:1\"]\n[pool.POOL.passive]\n\
         eject_for = \"300ms\"\n{passive}"
    )
}

#[tokio::test]
async fn failures_in_a_row_eject_and_time_ends_it() {
    let mut harness = Harness::new(&[("p", pool("connect_errors = 3"))]);
    for _ in 0..3 {
        leased(&harness, "p", |lease| lease.failed(Reason::ConnectRefused));
    }
    assert_eq!(
        harness.until("p", "ejected").await,
        ("10.0.0.1:1".to_owned(), Reason::ConnectErrors)
    );
    let over = ("10.0.0.1:1".to_owned(), Reason::EjectionOver);
    assert_eq!(harness.until("p", "unknown").await, over, "it has served nobody yet");
}

#[tokio::test]
async fn truncated_response_bodies_eject() {
    let mut harness = Harness::new(&[("p", pool("connect_errors = 3"))]);
    for is_whole in [false, false, true, false, false, false] {
        leased(&harness, "p", |lease| {
            lease.record_response(200, 1);
            if is_whole { lease.finished() } else { lease.body_failed(Reason::TargetClosedEarly) }
        });
    }
    assert_eq!(
        harness.until("p", "ejected").await,
        ("10.0.0.1:1".to_owned(), Reason::BrokenAnswers)
    );
}

#[tokio::test]
async fn a_share_of_server_errors_ejects() {
    let mut harness = Harness::new(&[("p", pool("min_requests = 10\nhttp_5xx_percent = 50"))]);
    let fail_half = |harness: &Harness| {
        for status in [200, 503].repeat(3) {
            leased(harness, "p", |lease| lease.record_response(status, 1));
        }
    };

    // Six requests are fewer than `min_requests`.
    fail_half(&harness);
    tokio::time::sleep(crate::SAMPLE_INTERVAL * 2).await;
    while let Ok(event) = harness.events.try_recv() {
        assert!(!matches!(event.kind, EventKind::Target { to: Some("ejected"), .. }), "{event:?}");
    }

    fail_half(&harness);
    assert_eq!(harness.until("p", "ejected").await, ("10.0.0.1:1".to_owned(), Reason::ErrorShare));
}

#[tokio::test]
async fn a_few_missing_udp_replies_eject_even_a_target_that_has_never_replied() {
    let mut harness = Harness::new(&[("p", pool(""))]);
    let [silent, working] = [0, 1].map(|index| Arc::clone(&harness.target("p", index).live));
    silent.counters(WorkerId(0)).replies_expected.add(5);

    wait_for("its ejection", || {
        working.counters(WorkerId(0)).replies_expected.add(1);
        working.counters(WorkerId(0)).replies.add(1);
        matches!(harness.target("p", 0).status(), TargetStatus::Ejected(_))
    })
    .await;
    assert_eq!(harness.until("p", "ejected").await.0, "10.0.0.1:1");
}

#[tokio::test]
async fn every_one_of_thousands_of_targets_is_sampled() {
    let address = |n: usize| format!("10.0.{}.{}:1", n / 250, n % 250 + 1);
    let all: Vec<_> = (0..6_000).map(|n| format!("\"{}\"", address(n))).collect();
    let passive = "[pool.POOL.passive]\nmin_requests = 10\nhttp_5xx_percent = 50";
    let mut harness = Harness::new(&[("p", format!("targets = [{}]\n{passive}", all.join(", ")))]);
    for bad in [0, 2_501, 5_999] {
        // It fails again and again, since what happens before its first sample does not count.
        wait_for("its ejection", || {
            let target = harness.target("p", bad);
            target.live.counters(WorkerId(0)).responses[4].add(20);
            matches!(target.status(), TargetStatus::Ejected(_))
        })
        .await;
        assert_eq!(harness.until("p", "ejected").await, (address(bad), Reason::ErrorShare));
    }
}

#[tokio::test]
async fn f05_response_timeouts_count_as_server_errors() {
    let mut harness = Harness::new(&[(
        "p",
        pool("min_requests = 10\nhttp_5xx_percent = 50\nconnect_errors = 0"),
    )]);
    leased(&harness, "p", |lease| lease.record_response(200, 1));
    tokio::time::sleep(crate::SAMPLE_INTERVAL * 2).await;
    for _ in 0..12 {
        leased(&harness, "p", |lease| lease.failed(Reason::RequestTimeout));
    }
    assert_eq!(harness.until("p", "ejected").await, ("10.0.0.1:1".to_owned(), Reason::ErrorShare));
}

#[tokio::test]
async fn idle_affinity_entries_expire() {
    let pool = "targets = [\"10.0.0.1:1\"]\n[pool.POOL.affinity]\nttl = \"1s\"".to_owned();
    let harness = Harness::new(&[("p", pool)]);
    leased(&harness, "p", |_| ());
    let snapshot = harness.registry.snapshot();
    let clients = snapshot.pools["p"].clients.as_ref().unwrap();
    assert_eq!(clients.len(), 1);
    wait_for("the client is forgotten", || clients.is_empty()).await;
    assert!(uptime() > Duration::from_secs(1));
}
