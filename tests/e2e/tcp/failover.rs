//! A target that cannot be reached is skipped; the client does not notice the failed attempt.

use std::io::Read;
use std::sync::RwLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_testkit::timing::{TimedStep, retry_if_late};
use evenkeel_testkit::{
    Addr, BlackHole, ClientJournal, Config, Load, LoadPlan, Origin, ReadErrorKind, RequestOutcome,
    ScriptedServer, Stream, TempDir, reserve_port, wait_until,
};

use crate::support::start;
use crate::tcp::helpers::{IO_TIMEOUT, connect, connect_and_read_to_end, line};

const NO_EJECTION: &str = "passive = false";

/// Makes this many connections; returns the durations of those that increased the count of
/// attempts.
fn durations_of_retried_connections(
    attempts: impl Fn() -> u64,
    connections: u32,
    connect: impl Fn(),
) -> Vec<Duration> {
    let one = |_| {
        let before = attempts();
        let started = Instant::now();
        connect();
        let took = started.elapsed();
        (attempts() > before).then_some(took)
    };
    (0..connections).filter_map(one).collect()
}

#[test]
fn f07_connection_refused_fails_over_to_the_next_target() {
    let dead = reserve_port();
    let live = ScriptedServer::echo("live");
    // A client that waited for any timeout would never be served here.
    let long_timeouts = Config::tcp().target(&dead).target(&live).pool("connect_timeout = '1h'");
    let proxy = start(long_timeouts.pool(NO_EJECTION));
    for _ in 0..100 {
        assert_eq!(line(&mut connect(proxy.web())), "live");
    }
    let attempts = proxy.admin.target("app", &dead).connect_errors;
    println!("failover: 100 connections, 0 failed, {attempts} tries at the dead target");
    assert!(attempts >= 50, "the dead one was tried {attempts} times");
    assert_eq!(proxy.admin.target("app", &dead).retries, attempts);
    wait_until("no place taken", IO_TIMEOUT, || proxy.admin.target("app", &dead).in_flight == 0);
}

/// How long exactly it is waited for is tested in `crates/proxy/tcp/src/tests.rs`.
#[test]
fn f06_connect_timeout_fails_over_to_the_next_target() {
    retry_if_late(|| {
        let black_hole = BlackHole::new();
        let live = ScriptedServer::echo("live");
        let config = Config::tcp().target(&black_hole).target(&live).pool(NO_EJECTION);
        let proxy = start(config.pool("connect_timeout = '150ms'"));
        let addr = proxy.web();
        let attempts = || proxy.admin.target("app", &black_hole).connect_errors;
        let served = || {
            // The live one is dialled under the same timeout. If that was too short, the client has
            // waited twice.
            let _hurry = TimedStep::within(Duration::from_millis(250));
            assert_eq!(line(&mut connect(addr)), "live");
        };
        let took = durations_of_retried_connections(attempts, 6, served);
        let tried = attempts();
        let quickest = *took.iter().min().unwrap();
        println!(
            "failover: 6 connections, 0 failed, {tried} tries at the deaf target, the quickest took {quickest:?}"
        );
        assert!(tried >= 3 && tried == took.len() as u64, "the deaf one was tried {tried} times");
        assert!(quickest >= Duration::from_millis(150), "{took:?}");
    });
}

#[test]
fn a_missing_unix_socket_goes_to_the_next_target() {
    let dir = TempDir::new();
    let live = ScriptedServer::echo("live");
    let missing = Addr::from(dir.path().join("nobody.sock"));
    let proxy = start(Config::tcp().target(&missing).target(&live).pool(NO_EJECTION));
    for _ in 0..10 {
        assert_eq!(line(&mut connect(proxy.web())), "live");
    }
    assert!(proxy.admin.target("app", &missing).connect_errors >= 5);
}

#[test]
fn a_thousand_connections_do_not_fail_while_a_target_dies_and_returns() {
    let a = Origin::start("a");
    let mut b = Origin::start("b");
    let config = Config::tcp().target(&a).target(&b).pool("connect_timeout = '1s'");
    let proxy = start(config.pool("passive = { eject_for = '20ms', max_eject_for = '20ms' }"));
    let addr = proxy.web();
    // We cannot save a connection that the kernel of a dying server has already accepted, so no
    // client connects at the moment of death; while the server is dead, and when it returns, they
    // may.
    let dying = RwLock::new(());
    let left = AtomicU64::new(1000);
    let deaths = AtomicU64::new(0);
    let one = || {
        let _no_kills = dying.read().unwrap();
        Load::run(addr, LoadPlan { requests: Some(1), keep_alive: false, ..LoadPlan::default() })
    };
    let journals: Vec<_> = thread::scope(|scope| {
        let client = || {
            let take_one =
                || left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
            std::iter::from_fn(|| take_one().ok().map(|_| one())).collect::<Vec<_>>()
        };
        let clients: Vec<_> = (0..8).map(|_| scope.spawn(client)).collect();
        while left.load(Ordering::SeqCst) > 0 {
            let all_quiet = dying.write().unwrap();
            b.stop_listening();
            drop(all_quiet);
            deaths.fetch_add(1, Ordering::SeqCst);
            let then = left.load(Ordering::SeqCst).saturating_sub(50);
            wait_until("connections without b", IO_TIMEOUT, || left.load(Ordering::SeqCst) <= then);
            let served = b.journal().len();
            b.restart();
            wait_until("b to be used again", IO_TIMEOUT, || {
                b.journal().len() > served || left.load(Ordering::SeqCst) == 0
            });
        }
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    let client = journals.into_iter().reduce(ClientJournal::merge).unwrap();
    let failed =
        client.count(|outcome| !matches!(outcome, RequestOutcome::Responded { status: 200, .. }));
    let deaths = deaths.load(Ordering::SeqCst);
    println!("failover: N = {}, {failed} failed over {deaths} deaths", client.records.len());
    assert_eq!((client.records.len(), failed), (1000, 0));
    assert!(deaths >= 3, "b died only {deaths} times");
    assert!(proxy.admin.target("app", &b).connect_errors > 0, "nobody met b while it was dead");
}

#[test]
fn client_is_reset_with_a_reason_when_all_targets_fail() {
    let one = reserve_port();
    let two = reserve_port();
    let three = reserve_port();
    let config = Config::tcp().targets([&one, &two, &three]).pool(NO_EJECTION);
    let proxy = start(config.pool("retry.attempts = 5"));
    let addr = proxy.web();
    for _ in 0..10 {
        assert_eq!(connect_and_read_to_end(addr), (vec![], ReadErrorKind::Reset));
    }
    wait_until("the reasons", IO_TIMEOUT, || {
        proxy.admin.connections_ended("connect-refused") == 10
    });
    for target in [&one, &two, &three] {
        assert_eq!(
            proxy.admin.target("app", &target).connect_errors,
            10,
            "each was tried each time"
        );
    }
}

#[test]
fn a_pool_without_targets_is_a_reset_with_its_reason() {
    let proxy = start(Config::tcp());
    for _ in 0..10 {
        assert_eq!(connect_and_read_to_end(proxy.web()), (vec![], ReadErrorKind::Reset));
    }
    wait_until("the reasons", IO_TIMEOUT, || proxy.admin.connections_ended("no-target") == 10);
}

#[test]
fn client_is_reset_when_the_only_target_times_out() {
    let black_hole = BlackHole::new();
    let proxy = start(
        Config::tcp().target(&black_hole).pool("connect_timeout = '100ms'").pool(NO_EJECTION),
    );
    let started = Instant::now();
    assert_eq!(connect_and_read_to_end(proxy.web()), (vec![], ReadErrorKind::Reset));
    assert!(started.elapsed() >= Duration::from_millis(100));
    wait_until("the reason", IO_TIMEOUT, || proxy.admin.connections_ended("connect-timeout") == 1);
}

#[test]
fn without_retries_the_first_failure_is_the_last() {
    let dead = reserve_port();
    let live = ScriptedServer::echo("live");
    let proxy = start(
        Config::tcp().target(&dead).target(&live).pool(NO_EJECTION).pool("retry.attempts = 0"),
    );
    let ends: Vec<bool> = (0..10)
        .map(|_| {
            let client = Stream::connect(&proxy.web().into(), IO_TIMEOUT);
            client.is_ok_and(|mut client| client.read(&mut [0; 1]).is_ok())
        })
        .collect();
    assert_eq!(ends, [false, true, false, true, false, true, false, true, false, true]);
}

#[test]
fn emergency_target_serves_only_when_all_others_fail() {
    let mut a = Origin::start("a");
    let emergency = Origin::start("emergency");
    let config = Config::tcp().target(&a).pool(NO_EJECTION);
    let proxy = start(config.pool(format!("emergency = '{emergency}'")));
    let by_whom = || {
        let plan = LoadPlan { requests: Some(20), keep_alive: false, ..LoadPlan::default() };
        let client = Load::run(proxy.web(), plan);
        (client.responses_from("a"), client.responses_from("emergency"))
    };
    assert_eq!(by_whom(), (20, 0));
    a.kill();
    assert_eq!(by_whom(), (0, 20));
    a.restart();
    assert_eq!(by_whom(), (20, 0));
}
