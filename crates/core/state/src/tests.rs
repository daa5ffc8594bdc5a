//! The registry together with target selection, as the proxies use them.

mod outages;

use std::collections::HashSet;
use std::future::Future;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use evenkeel_config::{Config, EmptySource, load};
use evenkeel_health::Outcome;
use evenkeel_telemetry::access_log::LogBatch;
use evenkeel_types::{ClientAddr, ListenerName, Reason, TargetAddr, Weight, WorkerId};

use crate::{
    AdminState, Availability, EventKind, Lease, LeaseGrant, MEMORY_FULL_PERCENT, PoolRef, Registry,
    RegistryError, SelectionContext, Snapshot, TargetEdit, TargetSelector, TargetStatus,
    TriedTargets, Worker,
};

fn config(pool: &str) -> Config {
    let text = format!(
        "[listener.web]\nbind = \"127.0.0.1:0\"\nprotocol = \"tcp\"\npool = \"app\"\n[pool.app]\n{pool}\n"
    );
    load(&text, "test", &EmptySource)
        .unwrap_or_else(|problems| panic!("{}", problems.render(false)))
}

fn registry(pool: &str) -> Registry {
    Registry::new(2, config(pool), 1)
}

fn selection_context(worker: u16, client: &str) -> SelectionContext {
    let client = ClientAddr::Ip(client.parse().unwrap());
    SelectionContext {
        worker: WorkerId(worker),
        client,
        random: 7,
        now: crate::uptime(),
        bound_target: None,
        is_upgrade: false,
        page: None,
        affinity_addr: client.ip(),
    }
}

fn pool(snapshot: &Snapshot) -> PoolRef {
    PoolRef::from(Arc::clone(&snapshot.pools["app"]))
}

fn lease(pool: &PoolRef, client: &str) -> Result<Lease, Reason> {
    lease_with(pool, &selection_context(0, client), &TriedTargets::default())
}

fn lease_with(
    pool: &PoolRef,
    context: &SelectionContext,
    tried: &TriedTargets,
) -> Result<Lease, Reason> {
    match pool.lease(context, tried)? {
        LeaseGrant::Now(lease) => Ok(lease),
        LeaseGrant::Wait(_) => Err(Reason::QueueTimeout),
    }
}

fn port(lease: &Lease) -> u16 {
    match &lease.target().address {
        TargetAddr::Ip(addr) => addr.port(),
        other => panic!("{other}"),
    }
}

fn addr(text: &str) -> TargetAddr {
    text.parse().unwrap()
}

fn id(snapshot: &Snapshot, port: u16) -> evenkeel_types::TargetId {
    let wanted = addr(&format!("10.0.0.1:{port}"));
    pool(snapshot).targets.iter().find(|t| t.address == wanted).unwrap().id
}

const THREE: &str = "targets = [\"10.0.0.1:1\", \"10.0.0.1:2\", \"10.0.0.1:3\"]";

/// With any algorithm, the previewed target gets the next lease, however often it is previewed.
#[test]
fn previewing_the_next_lease_does_not_take_it() {
    let limited = "targets = [{ address = \"10.0.0.1:1\", max_connections = 4 }, \"10.0.0.1:2\"]";
    for algorithm in evenkeel_balance::Algorithm::ALL {
        for affinity in [
            "",
            "affinity = { by = \"client-ip\", wait = false }\n",
            "limits = { connections = 9, pending = 1 }\n",
        ] {
            let snapshot =
                registry(&format!("algorithm = \"{algorithm}\"\n{affinity}{limited}")).snapshot();
            let pool = pool(&snapshot);
            let mut held = Vec::new();
            for client in 0..20 {
                let context = selection_context(0, &format!("10.0.0.{}:7", client % 7));
                let previews = [0; 3].map(|_| match pool.preview(&context) {
                    Availability::Target(target, _) => Some(target.id),
                    _ => None,
                });
                let lease = lease_with(&pool, &context, &TriedTargets::default()).ok();
                assert_eq!(
                    previews,
                    [lease.as_ref().map(Lease::id); 3],
                    "{algorithm} {affinity}, {client}"
                );
                held.extend(lease);
            }
            assert_eq!(held.len(), if affinity.starts_with("limits") { 9 } else { 20 });
        }
    }
}

#[test]
fn equal_weights_alternate_exactly_over_all_workers() {
    let registry = registry(THREE);
    let snapshot = registry.snapshot();
    let picks: Vec<u16> = (0..300)
        .map(|n| {
            port(
                &lease_with(
                    &pool(&snapshot),
                    &selection_context(n % 2, "9.9.9.9:1"),
                    &TriedTargets::default(),
                )
                .unwrap(),
            )
        })
        .collect();
    for window in picks.chunks(3) {
        let mut window = window.to_vec();
        window.sort_unstable();
        assert_eq!(window, [1, 2, 3]);
    }
}

#[test]
fn a_retry_does_not_advance_the_rotation_or_overload_a_neighbour() {
    let registry = registry(THREE);
    let snapshot = registry.snapshot();
    let mut random = evenkeel_types::SplitMix64::new(1);
    let mut first = [0; 4];
    let mut served = [0; 4];
    for _ in 0..3_000 {
        let context =
            SelectionContext { random: random.next_u64(), ..selection_context(0, "9.9.9.9:1") };
        let mut tried = TriedTargets::default();
        let mut lease = lease_with(&pool(&snapshot), &context, &tried).unwrap();
        first[usize::from(port(&lease))] += 1;
        if port(&lease) == 1 {
            tried.add(lease.slot());
            lease = lease_with(&pool(&snapshot), &context, &tried).unwrap();
        }
        served[usize::from(port(&lease))] += 1;
    }
    assert_eq!(first, [0, 1_000, 1_000, 1_000]);
    assert!(served[1] == 0 && served[2] > 1_250 && served[3] > 1_250, "{served:?}");
}

#[test]
fn a_tried_target_is_not_selected_again_and_exhaustion_is_reported() {
    let registry = registry(THREE);
    let snapshot = registry.snapshot();
    let mut tried = TriedTargets::default();
    let mut seen = Vec::new();
    while let Ok(lease) = lease_with(&pool(&snapshot), &selection_context(0, "9.9.9.9:1"), &tried) {
        tried.add(lease.slot());
        seen.push(port(&lease));
    }
    seen.sort_unstable();
    assert_eq!(seen, [1, 2, 3]);
    assert_eq!(
        lease_with(&pool(&snapshot), &selection_context(0, "9.9.9.9:1"), &tried).unwrap_err(),
        Reason::NoTarget
    );
}

#[test]
fn leases_are_counted_while_they_are_held() {
    let registry = registry(THREE);
    let snapshot = registry.snapshot();
    let held: Vec<_> = (0..6).map(|_| lease(&pool(&snapshot), "9.9.9.9:1").unwrap()).collect();
    assert!(pool(&snapshot).targets.iter().all(|target| target.live.in_flight() == 2));
    drop(held);
    assert!(pool(&snapshot).targets.iter().all(|target| target.live.in_flight() == 0));
}

#[test]
fn limits_hold_and_a_waiter_gets_the_freed_permit() {
    let registry = registry(
        "targets = [{ address = \"10.0.0.1:1\", max_connections = 1 }]\nlimits = { pending = 1 }",
    );
    let snapshot = registry.snapshot();
    let pool = pool(&snapshot);
    let held = lease(&pool, "9.9.9.9:1").unwrap();
    let context = selection_context(1, "9.9.9.9:2");
    let tried = TriedTargets::default();
    let Ok(LeaseGrant::Wait(place)) = pool.lease(&context, &tried) else {
        panic!("the target has one place")
    };
    assert_eq!(pool.lease(&context, &tried).err(), Some(Reason::QueueFull));
    {
        let mut next = std::pin::pin!(place.next(&context, &tried));
        let mut cx = Context::from_waker(Waker::noop());
        assert!(next.as_mut().poll(&mut cx).is_pending());
        drop(held);
        assert!(
            matches!(next.as_mut().poll(&mut cx), Poll::Ready(Ok(Some(_)))),
            "the place was freed"
        );
    }
    drop(place);
    assert_eq!(pool.live.waiting(), 0);
}

#[test]
fn a_pool_limit_counts_over_all_targets() {
    let registry = registry(&format!("{THREE}\nlimits = {{ connections = 2, pending = 5 }}"));
    let snapshot = registry.snapshot();
    let _held = [
        lease(&pool(&snapshot), "9.9.9.9:1").unwrap(),
        lease(&pool(&snapshot), "9.9.9.9:1").unwrap(),
    ];
    assert_eq!(lease(&pool(&snapshot), "9.9.9.9:1").unwrap_err(), Reason::QueueTimeout);
}

#[test]
fn emergency_then_ejected_then_nothing() {
    let registry = registry(
        "targets = [\"10.0.0.1:1\"]\nemergency = \"10.0.0.1:9\"\nhealth = { check = \"tcp\", fall = 1 }",
    );
    let snapshot = registry.snapshot();
    assert_eq!(port(&lease(&pool(&snapshot), "9.9.9.9:1").unwrap()), 1);
    registry
        .health()
        .handle("app", &[(id(&snapshot, 1), Outcome::ProbeFailed(Reason::ProbeRefused))]);
    let snapshot = registry.snapshot();
    assert_eq!(pool(&snapshot).targets[0].status(), TargetStatus::Down(Reason::ProbeRefused));
    assert_eq!(port(&lease(&pool(&snapshot), "9.9.9.9:1").unwrap()), 9);
    let mut tried = TriedTargets::default();
    tried.add(lease(&pool(&snapshot), "9.9.9.9:1").unwrap().slot());
    assert_eq!(
        lease_with(&pool(&snapshot), &selection_context(0, "9.9.9.9:1"), &tried).unwrap_err(),
        Reason::NoTarget
    );
}

#[test]
fn fail_open_uses_targets_that_only_probes_marked_down() {
    let registry = registry(
        "targets = [\"10.0.0.1:1\"]\nfail_open = true\nhealth = { check = \"tcp\", fall = 1 }",
    );
    registry.health().handle(
        "app",
        &[(id(&registry.snapshot(), 1), Outcome::ProbeFailed(Reason::ProbeTimeout))],
    );
    assert_eq!(port(&lease(&pool(&registry.snapshot()), "9.9.9.9:1").unwrap()), 1);
}

#[test]
fn below_the_threshold_targets_that_are_down_share_the_work_of_their_priority() {
    let targets = "['10.0.0.1:1', '10.0.0.1:2', '10.0.0.1:3', '10.0.0.1:4', { address = '10.0.0.1:5', priority = 1 }]";
    let registry = registry(&format!(
        "targets = {targets}\nfail_open = true\nfail_open_below_percent = 50\nhealth = true"
    ));
    for (down, expected) in [(1, &[2, 3, 4][..]), (2, &[3, 4]), (3, &[1, 2, 3, 4]), (4, &[5])] {
        registry.health().handle(
            "app",
            &[(id(&registry.snapshot(), down), Outcome::ProbeFailed(Reason::ProbeTimeout))],
        );
        registry.flush();
        let mut used: Vec<_> = (0..12)
            .map(|_| port(&lease(&pool(&registry.snapshot()), "9.9.9.9:1").unwrap()))
            .collect();
        used.sort_unstable();
        used.dedup();
        assert_eq!(used, expected, "{down} down");
    }
}

#[test]
fn ejected_targets_count_as_missing_for_the_threshold() {
    let registry = registry(&format!(
        "{THREE}\nfail_open = true\nfail_open_below_percent = 50\nhealth = true"
    ));
    for (target, outcome) in [
        (1, Outcome::ProbeOk),
        (1, Outcome::ConnectErrors(3)),
        (2, Outcome::ProbeFailed(Reason::ProbeTimeout)),
    ] {
        registry.health().handle("app", &[(id(&registry.snapshot(), target), outcome)]);
        registry.flush();
    }
    let mut used =
        [(); 4].map(|()| port(&lease(&pool(&registry.snapshot()), "9.9.9.9:1").unwrap()));
    used.sort_unstable();
    assert_eq!(used, [2, 2, 3, 3]);
}

#[test]
fn below_the_threshold_clients_stay_with_targets_that_are_down() {
    let keys =
        "fail_open = true\nfail_open_below_percent = 100\nhealth = true\naffinity.by = 'client-ip'";
    let registry = registry(&format!("{THREE}\n{keys}"));
    let select = || port(&lease(&pool(&registry.snapshot()), "9.9.9.9:1").unwrap());
    let first = select();
    registry.health().handle(
        "app",
        &[(id(&registry.snapshot(), first), Outcome::ProbeFailed(Reason::ProbeTimeout))],
    );
    registry.flush();
    assert_eq!([select(), select(), select()], [first; 3]);
}

#[test]
fn a_client_returns_to_its_target_fails_over_and_is_remembered_there() {
    let registry = registry(&format!("{THREE}\naffinity = {{ by = \"client-ip\" }}"));
    let snapshot = registry.snapshot();
    let first = port(&lease(&pool(&snapshot), "9.9.9.9:1").unwrap());
    for n in 2..9 {
        assert_eq!(port(&lease(&pool(&snapshot), &format!("9.9.9.9:{n}")).unwrap()), first);
    }
    let address = addr(&format!("10.0.0.1:{first}"));
    let disable = TargetEdit { admin_state: Some(AdminState::Disabled), ..TargetEdit::default() };
    registry.targets().edit("app", &address, disable).unwrap();
    let second = port(&lease(&pool(&registry.snapshot()), "9.9.9.9:1").unwrap());
    assert_ne!(first, second);
    let enable = TargetEdit { admin_state: Some(AdminState::Enabled), ..TargetEdit::default() };
    registry.targets().edit("app", &address, enable).unwrap();
    assert_eq!(
        port(&lease(&pool(&registry.snapshot()), "9.9.9.9:1").unwrap()),
        second,
        "no fail-back"
    );
}

#[test]
fn a_client_failing_back_keeps_its_entry_until_the_first_target_responds() {
    let registry =
        registry(&format!("{THREE}\naffinity = {{ by = \"client-ip\", fail_back = true }}"));
    let snapshot = registry.snapshot();
    let pool = pool(&snapshot);
    let me = selection_context(0, "9.9.9.9:1");
    let first = lease_with(&pool, &me, &TriedTargets::default()).unwrap();
    let mut tried = TriedTargets::default();
    tried.add(first.slot());
    let second = port(&lease_with(&pool, &me, &tried).unwrap());
    // The first target is dead but not yet marked down: each request tries it, and then always the
    // same other one.
    for random in 0..20 {
        let me = SelectionContext { random, ..me };
        let back = lease_with(&pool, &me, &TriedTargets::default()).unwrap();
        assert_eq!(back.id(), first.id());
        back.failed(Reason::ConnectRefused);
        assert_eq!(port(&lease_with(&pool, &me, &tried).unwrap()), second);
    }
    let back = lease_with(&pool, &me, &TriedTargets::default()).unwrap();
    back.record_response(200, 1);
    let remembered = pool.clients.as_ref().unwrap().recent(1);
    assert_eq!(remembered[0].entry.target, first.id(), "it works again");
}

#[test]
fn fail_back_returns_to_the_first_target() {
    let registry =
        registry(&format!("{THREE}\naffinity = {{ by = \"client-ip\", fail_back = true }}"));
    let first = port(&lease(&pool(&registry.snapshot()), "9.9.9.9:1").unwrap());
    let address = addr(&format!("10.0.0.1:{first}"));
    let edit = |admin_state| TargetEdit { admin_state: Some(admin_state), ..TargetEdit::default() };
    registry.targets().edit("app", &address, edit(AdminState::Disabled)).unwrap();
    assert_ne!(port(&lease(&pool(&registry.snapshot()), "9.9.9.9:1").unwrap()), first);
    registry.targets().edit("app", &address, edit(AdminState::Enabled)).unwrap();
    assert_eq!(port(&lease(&pool(&registry.snapshot()), "9.9.9.9:1").unwrap()), first);
}

#[test]
fn draining_keeps_remembered_clients_and_takes_no_others() {
    let registry = registry(&format!("{THREE}\naffinity = {{ by = \"client-ip\" }}"));
    let home = port(&lease(&pool(&registry.snapshot()), "9.9.9.9:1").unwrap());
    let edit = TargetEdit { admin_state: Some(AdminState::Draining), ..TargetEdit::default() };
    registry.targets().edit("app", &addr(&format!("10.0.0.1:{home}")), edit).unwrap();
    let snapshot = registry.snapshot();
    assert_eq!(port(&lease(&pool(&snapshot), "9.9.9.9:1").unwrap()), home);
    for n in 1..50 {
        assert_ne!(port(&lease(&pool(&snapshot), &format!("8.8.8.{n}:1")).unwrap()), home);
    }
}

#[test]
fn weight_zero_drains_and_an_empty_pool_rejects_without_panic() {
    let registry = registry(THREE);
    for n in 1..=3 {
        let edit = TargetEdit { weight: Some(Weight::ZERO), ..TargetEdit::default() };
        registry.targets().edit("app", &addr(&format!("10.0.0.1:{n}")), edit).unwrap();
    }
    assert_eq!(lease(&pool(&registry.snapshot()), "9.9.9.9:1").unwrap_err(), Reason::NoTarget);
    for n in 1..=3 {
        registry.targets().remove("app", &addr(&format!("10.0.0.1:{n}"))).unwrap();
    }
    assert_eq!(lease(&pool(&registry.snapshot()), "9.9.9.9:1").unwrap_err(), Reason::NoTarget);
}

#[test]
fn runtime_changes_are_rejected_with_the_cause() {
    let registry = registry(THREE);
    let generation = registry.snapshot().generation;
    let missing = registry.targets().remove("app", &addr("10.0.0.1:4"));
    assert_eq!(missing, Err(RegistryError::NoTarget(addr("10.0.0.1:4"))));
    assert_eq!(
        registry.targets().remove("nope", &addr("10.0.0.1:1")),
        Err(RegistryError::NoPool("nope".into()))
    );
    let twice = pool(&registry.snapshot()).config.targets[0].clone();
    assert_eq!(
        registry.targets().add("app", twice),
        Err(RegistryError::TargetExists(addr("10.0.0.1:1")))
    );
    assert_eq!(registry.snapshot().generation, generation, "nothing was swapped");
}

#[test]
fn a_reload_keeps_counters_health_admin_states_and_ids() {
    let registry = registry(&format!("{THREE}\nhealth = {{ check = \"tcp\", fall = 1 }}"));
    let before = registry.snapshot();
    drop(lease(&pool(&before), "9.9.9.9:1").unwrap());
    registry
        .health()
        .handle("app", &[(id(&before, 2), Outcome::ProbeFailed(Reason::ProbeRefused))]);
    let edit = TargetEdit { admin_state: Some(AdminState::Disabled), ..TargetEdit::default() };
    registry.targets().edit("app", &addr("10.0.0.1:3"), edit).unwrap();
    let changes = registry.apply(config(&format!(
        "{}\nalgorithm = \"maglev\"\nhealth = {{ check = \"tcp\", fall = 1 }}",
        THREE.replace(']', ", \"10.0.0.1:4\"]")
    )));
    assert!(changes.len() >= 2, "{changes:?}");
    let after = registry.snapshot();
    assert_eq!(id(&before, 1), id(&after, 1));
    assert_eq!(pool(&after).targets[1].status(), TargetStatus::Down(Reason::ProbeRefused));
    assert_eq!(pool(&after).targets[2].status(), TargetStatus::Disabled);
    let started: u64 = pool(&after).targets.iter().map(|target| target.live.totals().started).sum();
    assert_eq!(started, 1);
}

#[test]
fn many_health_changes_are_published_in_batches_and_each_reported_once() {
    const TARGETS: usize = 800;
    let all: Vec<_> = (0..TARGETS).map(|n| format!("\"10.0.{}.{}:1\"", n / 250, n % 250)).collect();
    let text = format!("targets = [{}]\nhealth = {{ check = \"tcp\", fall = 1 }}", all.join(", "));
    let registry = registry(&text);
    let before = registry.snapshot();
    let outcome = Outcome::ProbeFailed(Reason::ProbeRefused);
    pool(&before)
        .targets
        .iter()
        .for_each(|target| registry.health().handle("app", &[(target.id, outcome)]));
    // Whether the last ones had to wait depends on how fast this machine is.
    while let Some(due) = registry.poll() {
        std::thread::sleep(due.saturating_sub(crate::uptime()));
    }
    assert_eq!(pool(&registry.snapshot()).available(), 0);
    let published = registry.snapshot().generation - before.generation;
    assert!(published < TARGETS as u64 / 2, "{published} snapshots");
    let reported: std::collections::HashSet<_> = registry
        .events()
        .recent()
        .into_iter()
        .map(|e| e.kind)
        .map(|kind| match kind {
            crate::EventKind::Target {
                target, from: Some("unknown"), to: Some("down"), ..
            } => target,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!((reported.len(), registry.events().count()), (TARGETS, TARGETS as u64));
}

#[test]
fn an_operator_change_publishes_and_reports_pending_changes_first() {
    let registry = registry(&format!("{THREE}\nhealth = {{ check = \"tcp\", fall = 1 }}"));
    // Publishing has taken so much time that it has to pause for a while.
    registry.spend(std::time::Duration::from_secs(60));
    let before = registry.snapshot();
    registry
        .health()
        .handle("app", &[(id(&before, 2), Outcome::ProbeFailed(Reason::ProbeRefused))]);
    assert_eq!(registry.snapshot().generation, before.generation);
    assert!(registry.poll().is_some_and(|due| due > crate::uptime()));
    registry.targets().remove("app", &addr("10.0.0.1:3")).unwrap();
    assert_eq!(
        pool(&registry.snapshot()).targets[1].status(),
        TargetStatus::Down(Reason::ProbeRefused)
    );
    let reported: Vec<_> =
        registry.events().recent().into_iter().map(|event| event.reason).collect();
    assert_eq!(reported, [Reason::ProbeRefused, Reason::Removed]);
}

#[test]
fn a_streak_of_failures_signals_and_ejects_and_success_resets_it() {
    let registry = registry(THREE);
    let mut signals = registry.health().take_reports().unwrap();
    let snapshot = registry.snapshot();
    let victim = id(&snapshot, 1);
    let fail = || loop {
        let lease = lease(&pool(&snapshot), "9.9.9.9:1").unwrap();
        if lease.target().id == victim {
            lease.failed(Reason::ConnectRefused);
            return;
        }
    };
    fail();
    fail();
    assert!(signals.try_recv().is_err(), "two failures are below the threshold of three");
    fail();
    registry.health().handle_report(&signals.try_recv().unwrap());
    let ejected = registry.snapshot();
    assert_eq!(pool(&ejected).targets[0].status(), TargetStatus::Ejected(Reason::ConnectErrors));
    let events = registry.events().recent();
    assert_eq!(events.last().unwrap().reason, Reason::ConnectErrors);
}

#[test]
fn name_is_unresolved_until_it_has_an_address_and_emits_events() {
    let registry = registry("targets = [\"db.internal:5432\"]");
    assert_eq!(lease(&pool(&registry.snapshot()), "9.9.9.9:1").unwrap_err(), Reason::NoTarget);
    registry.discovery().resolved("db.internal", Vec::new());
    let address: IpAddr = "10.0.0.7".parse().unwrap();
    registry.discovery().resolved("db.internal", vec![address]);
    let snapshot = registry.snapshot();
    let lease = lease(&pool(&snapshot), "9.9.9.9:1").unwrap();
    assert_eq!(*lease.target().resolved(), ["10.0.0.7:5432".parse().unwrap()]);
    let event = registry.events().recent().pop().unwrap();
    assert_eq!(event.reason, Reason::Resolved);
}

#[test]
fn a_dropped_queue_entry_is_no_longer_counted() {
    let registry = registry("targets = [{ address = \"10.0.0.1:1\", max_connections = 1 }]");
    let snapshot = registry.snapshot();
    let pool = pool(&snapshot);
    let _held = lease(&pool, "9.9.9.9:1").unwrap();
    for _ in 0..3 {
        let Ok(LeaseGrant::Wait(place)) =
            pool.lease(&selection_context(0, "9.9.9.9:1"), &TriedTargets::default())
        else {
            panic!()
        };
        drop(place);
    }
    assert_eq!(pool.live.waiting(), 0);
}

#[test]
fn low_memory_rejects_new_connections_and_keeps_open_ones() {
    let registry = registry("targets = [\"10.0.0.1:1\"]");
    let worker = Rc::new(Worker::new(WorkerId(0), &registry, 1, LogBatch::new(None)));
    let name = ListenerName::new("web").unwrap();
    let enter = || worker.accept(&name)?.identify(ClientAddr::Unix);
    registry.published().set_memory_percent(MEMORY_FULL_PERCENT - 1);
    let first = enter().unwrap();
    assert!(worker.is_memory_scarce() && !worker.is_short_of_memory());
    registry.published().set_memory_percent(MEMORY_FULL_PERCENT);
    assert!(matches!(enter(), Err(Reason::Overloaded)));
    assert_eq!(
        (first.counters().connection_ends.get(Reason::Overloaded), first.view.live.open()),
        (1, 1)
    );
    registry.published().set_memory_percent(0);
    assert!(enter().is_ok() && !worker.is_memory_scarce());
}

/// Polls a selector once; the test itself triggers whatever the selector waits for.
fn poll<F: Future>(future: std::pin::Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn a_waiter_leaves_the_queue_on_disconnect_or_timeout() {
    let registry = registry(
        "targets = [{ address = \"10.0.0.1:1\", max_connections = 1 }]\nlimits = { pending = 2 }",
    );
    let worker = Worker::new(WorkerId(0), &registry, 1, LogBatch::new(None));
    let pool = worker.pool(&evenkeel_types::PoolName::new("app").unwrap()).unwrap();
    let _held = lease(&pool, "9.9.9.9:1").unwrap();
    for (is_gone, is_late) in [(true, false), (false, true)] {
        let mut search = TargetSelector::new(pool.clone(), ClientAddr::Unix);
        let gone = std::cell::Cell::new(false);
        let late = std::cell::Cell::new(false);
        let sleep =
            |_| std::future::poll_fn(|_| if late.get() { Poll::Ready(()) } else { Poll::Pending });
        let client = |_: &mut Context<'_>| if gone.get() { Poll::Ready(()) } else { Poll::Pending };
        let mut next =
            std::pin::pin!(search.next(&worker, std::time::Instant::now(), sleep, client));
        assert!(poll(next.as_mut()).is_pending());
        assert_eq!(pool.live.waiting(), 1);
        gone.set(is_gone);
        late.set(is_late);
        match poll(next.as_mut()) {
            Poll::Ready(Ok(None)) => assert!(is_gone),
            Poll::Ready(Err(Reason::QueueTimeout)) => assert!(is_late),
            other => panic!("{other:?}"),
        }
        assert_eq!(pool.live.waiting(), 0);
    }
}

#[test]
fn the_wait_for_a_first_lookup_ends_on_disconnect_or_timeout() {
    let registry = registry("targets = [\"app.invalid:1\"]");
    let worker = Worker::new(WorkerId(0), &registry, 1, LogBatch::new(None));
    let pool = worker.pool(&evenkeel_types::PoolName::new("app").unwrap()).unwrap();
    let now = std::time::Instant::now();

    let mut selector = TargetSelector::new(pool.clone(), ClientAddr::Unix);
    let never = |_| std::future::pending();
    let result = poll(std::pin::pin!(selector.next(&worker, now, never, |_| Poll::Ready(()))));
    assert!(matches!(result, Poll::Ready(Ok(None))), "{result:?}");

    let mut selector = TargetSelector::new(pool, ClientAddr::Unix);
    let at_once = |_| std::future::ready(());
    let result = poll(std::pin::pin!(selector.next(&worker, now, at_once, |_| Poll::Pending)));
    assert!(matches!(result, Poll::Ready(Err(Reason::NoTarget))), "{result:?}");
    assert_eq!(selector.queued(), std::time::Duration::from_secs(1));
}

#[test]
fn selection_continues_in_the_current_version_of_the_pool() {
    let one = "targets = [{ address = \"10.0.0.1:1\", max_connections = 1 }]";
    let registry = registry(one);
    let worker = Worker::new(WorkerId(0), &registry, 1, LogBatch::new(None));
    let pool = worker.pool(&evenkeel_types::PoolName::new("app").unwrap()).unwrap();
    let _held = lease(&pool, "9.9.9.9:1").unwrap();
    let mut search = TargetSelector::new(pool, ClientAddr::Unix);
    let never = |_| std::future::pending::<()>();
    let mut next =
        std::pin::pin!(search.next(&worker, std::time::Instant::now(), never, |_| Poll::Pending));
    assert!(poll(next.as_mut()).is_pending());
    registry
        .targets()
        .add("app", config("targets = [\"10.0.0.1:2\"]").pools[0].targets[0].clone())
        .unwrap();
    match poll(next.as_mut()) {
        Poll::Ready(Ok(Some(lease))) => assert_eq!(port(&lease), 2),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_target_joining_a_serving_pool_must_pass_a_probe_first() {
    let registry = registry(&format!("{THREE}\nhealth = {{ check = \"tcp\" }}"));
    let served = |expected: &[u16]| {
        let snapshot = registry.snapshot();
        let mut seen: Vec<u16> =
            (0..12).map(|_| port(&lease(&pool(&snapshot), "9.9.9.9:1").unwrap())).collect();
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen, expected);
    };
    let report = |port: u16, outcome: Outcome| {
        registry.health().handle("app", &[(id(&registry.snapshot(), port), outcome)]);
    };
    served(&[1, 2, 3]);
    // The target that is probed first does not get all requests: it has to wait until the others
    // have been probed, too.
    report(1, Outcome::ProbeOk);
    served(&[1, 2, 3]);
    report(2, Outcome::ProbeFailed(Reason::ProbeRefused));
    served(&[1, 3]);
    let new = config("targets = [\"10.0.0.1:4\"]").pools[0].targets[0].clone();
    registry.targets().add("app", new).unwrap();
    assert_eq!(pool(&registry.snapshot()).targets[3].status(), TargetStatus::Unknown);
    served(&[1, 3]);
    report(4, Outcome::ProbeOk);
    served(&[1, 3, 4]);
}

#[test]
fn without_probes_a_target_is_unknown_until_it_has_served_a_client() {
    let registry =
        registry("targets = [\"10.0.0.1:1\", \"10.0.0.1:2\"]\nemergency = \"10.0.0.1:9\"");
    let mut signals = registry.health().take_reports().unwrap();
    let statuses = || -> Vec<&str> {
        pool(&registry.snapshot()).targets.iter().map(|target| target.status().as_str()).collect()
    };
    assert_eq!(statuses(), ["unknown"; 3]);
    let snapshot = registry.snapshot();
    assert_eq!(pool(&snapshot).available(), 2, "they get work all the same");
    let held: Vec<_> = (0..2).map(|_| lease(&pool(&snapshot), "9.9.9.9:1").unwrap()).collect();
    held[0].failed(Reason::ConnectRefused);
    assert!(signals.try_recv().is_err(), "that proves nothing");
    let served = held.iter().find(|lease| port(lease) == 1).unwrap();
    (0..3).for_each(|_| served.record_response(200, 1));
    let version = pool(&registry.snapshot()).version;
    registry.health().handle_report(&signals.try_recv().unwrap());
    assert!(signals.try_recv().is_err(), "it is told once");
    assert_eq!(
        pool(&registry.snapshot()).version,
        version,
        "who waits in the queue keeps his turn"
    );
    assert_eq!(statuses(), ["up", "unknown", "unknown"]);
    let event = registry.events().recent().pop().unwrap();
    assert_eq!(event.reason, Reason::Served);
    assert!(
        matches!(event.kind, EventKind::Target { from: Some("unknown"), to: Some("up"), .. }),
        "{event:?}"
    );
    // One that comes later shares the work, too: no probe will ever prove it.
    let new = config("targets = [\"10.0.0.1:4\"]").pools[0].targets[0].clone();
    registry.targets().add("app", new).unwrap();
    let snapshot = registry.snapshot();
    let ports: HashSet<u16> =
        (0..3).map(|_| port(&lease(&pool(&snapshot), "9.9.9.9:1").unwrap())).collect();
    assert_eq!(ports, HashSet::from([1, 2, 4]));
}

#[test]
fn a_worker_does_not_free_a_large_listener_of_an_earlier_snapshot() {
    let with_status = |status| {
        let route = |n| format!("{{ when.path = '/{n}', respond.status = {status} }}");
        let routes = (0..200).map(route).collect::<Vec<_>>().join(",");
        let text =
            format!("[listener.l]\nbind = '127.0.0.1:0'\nprotocol = 'http'\nroute = [{routes}]");
        evenkeel_config::load(&text, "test", &evenkeel_config::EmptySource).unwrap()
    };
    let registry = Registry::new(1, with_status(200), 1);
    let of_worker = Arc::clone(&registry.snapshot().listeners["l"]);
    let old = Arc::downgrade(&of_worker);

    registry.apply(with_status(201));
    assert!(registry.published().free_retired());
    drop(of_worker);
    assert_eq!(old.strong_count(), 1);

    assert!(!registry.published().free_retired());
    assert_eq!(old.strong_count(), 0);
}
