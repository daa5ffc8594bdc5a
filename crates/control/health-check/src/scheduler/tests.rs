use super::*;
use std::net::IpAddr;

use evenkeel_config::{EmptySource, load};
use evenkeel_health::Outcome;
use evenkeel_state::{AdminState, Registry, TargetEdit};
use evenkeel_types::{AgentId, Weight};

const MS: Duration = Duration::from_millis(1);

/// A pool `p` that has not been probed yet.
fn registry(pool: &str) -> Registry {
    Registry::new(1, config(pool), 7)
}

fn config(pool: &str) -> evenkeel_config::Config {
    let text = format!(
        "[listener.l]\nbind = \"127.0.0.1:0\"\nprotocol = \"tcp\"\npool = \"p\"\n[pool.p]\n{pool}"
    );
    load(&text, "test", &EmptySource).unwrap_or_else(|problems| panic!("{problems:?}\n{text}"))
}

fn health(interval: &str) -> String {
    format!("[pool.p.health]\ninterval = \"{interval}\"\ntimeout = \"20ms\"\nfall = 1\nrise = 1")
}

fn scheduler(registry: &Registry, now: Instant) -> ProbeScheduler {
    let mut scheduler = ProbeScheduler::new(TargetKind::Others, SplitMix64::new(1));
    assert!(scheduler.update(&registry.snapshot(), now).is_empty());
    scheduler
}

/// The targets that are due by then.
fn due(scheduler: &mut ProbeScheduler, until: Instant) -> Vec<TargetId> {
    std::iter::from_fn(|| scheduler.start(until)).map(|spec| spec.target).collect()
}

fn id(registry: &Registry, address: &str) -> TargetId {
    let address = address.parse().unwrap();
    let snapshot = registry.snapshot();
    snapshot.pools["p"].targets.iter().find(|target| target.address == address).unwrap().id
}

#[test]
fn new_target_is_probed_soon_then_at_each_interval() {
    let registry = registry(&format!("targets = [\"10.0.0.1:1\"]\n{}", health("10s")));
    let begin = Instant::now();
    let mut roster = scheduler(&registry, begin);
    let first = roster.next_due().unwrap();
    assert!(first - begin < 100 * MS);
    assert!(roster.start(first - MS).is_none(), "not before its time");
    let probes = due(&mut roster, first);
    assert_eq!(probes.len(), 1);
    assert_eq!(roster.next_due(), None, "nobody is asked twice at once");
    roster.finish(probes[0], first + 15 * MS);
    let pause = roster.next_due().unwrap() - first;
    assert!((9000 * MS..=11000 * MS).contains(&pause), "{pause:?}");
}

#[test]
fn a_probe_longer_than_its_interval_is_followed_at_once() {
    let registry = registry(&format!("targets = [\"10.0.0.1:1\"]\n{}", health("50ms")));
    let mut roster = scheduler(&registry, Instant::now());
    let first = roster.next_due().unwrap();
    let probes = due(&mut roster, first);
    roster.finish(probes[0], first + 400 * MS);
    assert_eq!(roster.next_due(), Some(first + 400 * MS));
}

#[test]
fn skips_disabled_emergency_and_unresolved_targets() {
    let registry = registry(&format!(
        "targets = [\"10.0.0.1:1\", \"10.0.0.2:1\", \"db.test:1\"]\nemergency = \"10.0.0.9:1\"\n{}",
        health("1s")
    ));
    let disabled = TargetEdit { admin_state: Some(AdminState::Disabled), ..TargetEdit::default() };
    registry.targets().edit("p", &"10.0.0.2:1".parse().unwrap(), disabled).unwrap();
    let now = Instant::now();
    let mut roster = scheduler(&registry, now);
    assert_eq!(due(&mut roster, now + 200 * MS), [id(&registry, "10.0.0.1:1")]);
    // A draining target is probed, because its state must be right when it returns.
    let draining = TargetEdit { admin_state: Some(AdminState::Draining), ..TargetEdit::default() };
    registry.targets().edit("p", &"10.0.0.2:1".parse().unwrap(), draining).unwrap();
    registry.discovery().resolved("db.test", vec![IpAddr::from([10, 0, 0, 3])]);
    assert!(roster.update(&registry.snapshot(), now).is_empty());
    let mut probes = due(&mut roster, now + 200 * MS);
    probes.sort();
    assert_eq!(probes, [id(&registry, "10.0.0.2:1"), id(&registry, "db.test:1")]);
}

#[test]
fn unrelated_change_keeps_the_schedule() {
    let registry = registry(&format!("targets = [\"10.0.0.1:1\"]\n{}", health("10s")));
    let now = Instant::now();
    let mut roster = scheduler(&registry, now);
    let probes = due(&mut roster, now + 200 * MS);
    roster.finish(probes[0], now + 200 * MS);
    let turn = roster.next_due();
    let weight = TargetEdit { weight: evenkeel_types::Weight::new(5), ..TargetEdit::default() };
    registry.targets().edit("p", &"10.0.0.1:1".parse().unwrap(), weight).unwrap();
    assert!(roster.update(&registry.snapshot(), now + 300 * MS).is_empty());
    assert_eq!(roster.next_due(), turn);
}

#[test]
fn changed_check_cancels_running_probe_and_runs_soon() {
    let registry = registry(&format!("targets = [\"10.0.0.1:1\"]\n{}", health("10s")));
    let now = Instant::now();
    let mut roster = scheduler(&registry, now);
    let probes = due(&mut roster, now + 200 * MS);
    registry.apply(config(&format!("targets = [\"10.0.0.1:1\"]\n{}\nport = 99", health("10s"))));
    let later = now + 300 * MS;
    assert_eq!(roster.update(&registry.snapshot(), later), probes);
    let spec = roster.start(later + 100 * MS).unwrap();
    assert_eq!(spec.destinations[0].destination.addresses(), ["10.0.0.1:99".parse().unwrap()]);
}

#[test]
fn new_addresses_are_probed_soon_without_cancelling() {
    let registry = registry(&format!("targets = [\"db.test:1\"]\n{}", health("10s")));
    registry.discovery().resolved("db.test", vec![IpAddr::from([10, 0, 0, 1])]);
    let now = Instant::now();
    let mut roster = scheduler(&registry, now);
    let probes = due(&mut roster, now + 200 * MS);
    registry.discovery().resolved("db.test", vec![IpAddr::from([10, 0, 0, 2])]);
    assert!(roster.update(&registry.snapshot(), now + 200 * MS).is_empty());
    assert!(roster.start(now + 400 * MS).is_none());
    roster.finish(probes[0], now + 400 * MS);
    registry.discovery().resolved("db.test", vec![IpAddr::from([10, 0, 0, 3])]);
    assert!(roster.update(&registry.snapshot(), now + 500 * MS).is_empty());
    let spec = roster.start(now + 600 * MS).unwrap();
    assert_eq!(spec.destinations[0].destination.addresses(), ["10.0.0.3:1".parse().unwrap()]);
}

#[test]
fn removed_targets_and_pools_leave_nothing_behind() {
    let registry =
        registry(&format!("targets = [\"10.0.0.1:1\", \"10.0.0.2:1\"]\n{}", health("10s")));
    let now = Instant::now();
    let mut roster = scheduler(&registry, now);
    let first = roster.start(now + 200 * MS).unwrap().target;
    let one = id(&registry, "10.0.0.1:1");
    let two = id(&registry, "10.0.0.2:1");
    registry.targets().remove("p", &"10.0.0.1:1".parse().unwrap()).unwrap();
    assert_eq!(roster.update(&registry.snapshot(), now), [one]);
    registry.apply(config("targets = [\"10.0.0.2:1\"]"));
    assert_eq!(roster.update(&registry.snapshot(), now), [two]);
    roster.finish(first, now);
    assert!(roster.targets.is_empty() && roster.due.is_empty());
    assert!(roster.similar.is_empty() && roster.admission.is_empty());
}

#[test]
fn down_targets_of_an_empty_pool_are_probed_four_times_a_second() {
    let registry =
        registry(&format!("targets = [\"10.0.0.1:1\", \"10.0.0.2:1\"]\n{}", health("30s")));
    let now = Instant::now();
    let mut roster = scheduler(&registry, now);
    for id in due(&mut roster, now + 100 * MS) {
        roster.finish(id, now + 100 * MS);
    }
    let one = id(&registry, "10.0.0.1:1");
    let two = id(&registry, "10.0.0.2:1");
    let down = Outcome::ProbeFailed(evenkeel_types::Reason::ProbeRefused);
    registry.health().handle("p", &[(one, down)]);
    roster.update(&registry.snapshot(), now + 100 * MS);
    assert!(roster.start(now + 20_000 * MS).is_none(), "one is left to serve");
    registry.health().handle("p", &[(two, down)]);
    roster.update(&registry.snapshot(), now + 100 * MS);
    let mut probes = due(&mut roster, now + 200 * MS);
    assert_eq!(probes.len(), 2, "at once, whatever their turn was");
    for id in probes.drain(..) {
        roster.finish(id, now + 201 * MS);
    }
    assert_eq!(due(&mut roster, now + 200 * MS + RECOVERY_INTERVAL * 11 / 10).len(), 2);
    registry.health().handle("p", &[(one, Outcome::ProbeOk)]);
    roster.update(&registry.snapshot(), now + 500 * MS);
    roster.finish(one, now + 500 * MS);
    roster.finish(two, now + 500 * MS);
    assert!(
        roster.start(now + 20_000 * MS).is_none(),
        "one is back, and the interval is the pool's again"
    );
}

#[test]
fn agents_are_scheduled_separately_and_retried_soon_when_unreachable() {
    let registry = registry(&format!(
        "targets = [\"10.0.0.1:1\"]\ndiscover.agents = \"shop\"\n{}",
        health("1m")
    ));
    let address = TargetAddr::Agent(AgentId(1));
    let agent = evenkeel_config::Target {
        health_port: None,
        labels: evenkeel_types::Labels::default(),
        has_ports: false,
        agent_kind: evenkeel_types::AgentKind::Unknown,
        address,
        weight: Weight::ONE,
        name: None,
        priority: 0,
        max_connections: None,
    };
    registry.agents().registered(vec![(PoolName::new("shop").unwrap(), vec![agent])]);
    let begin = Instant::now();
    let now = begin + 100 * MS;
    for (whom, is_agent, pause) in
        [(TargetKind::Others, false, 54_000..=66_000), (TargetKind::Agents, true, 250..=250)]
    {
        let mut scheduler = ProbeScheduler::new(whom, SplitMix64::new(1));
        scheduler.update(&registry.snapshot(), begin);
        let probes = scheduler.start(now).unwrap();
        assert_eq!((probes.is_agent(), scheduler.next_due()), (is_agent, None));
        scheduler.finish_without_outcome(probes.target, now);
        assert!(pause.contains(&(scheduler.next_due().unwrap() - now).as_millis()), "{whom:?}");
    }
}

#[test]
fn only_target_is_up_half_a_second_after_recovery() {
    let registry = registry("targets = [\"10.0.0.1:1\"]\nhealth = { interval = \"1h\" }");
    let mut roster = scheduler(&registry, Instant::now());
    let one = id(&registry, "10.0.0.1:1");
    let mut probe = |outcome: Outcome| {
        let at = roster.next_due().unwrap();
        assert_eq!(due(&mut roster, at), [one]);
        roster.finish(one, at);
        registry.health().handle("p", &[(one, outcome)]);
        registry.flush();
        roster.update(&registry.snapshot(), at);
        (at, registry.snapshot().pools["p"].available())
    };
    let down = Outcome::ProbeFailed(evenkeel_types::Reason::ProbeRefused);
    probe(down);
    // At the worst moment: just after a probe.
    let (back, _) = probe(down);
    assert_eq!(probe(Outcome::ProbeOk).1, 0, "it takes two");
    let (found, available) = probe(Outcome::ProbeOk);
    assert_eq!(available, 1);
    // Each pause varies by a tenth.
    assert!((450 * MS..=550 * MS).contains(&(found - back)), "{:?}", found - back);
}

#[test]
fn the_interval_depends_on_whether_a_target_is_up_changing_or_down() {
    let registry = registry(
        "targets = ['10.0.0.1:1', '10.0.0.2:1']\n\
         health = { interval = '10s', fast_interval = '1s', down_interval = '100s', fall = 2 }",
    );
    let target = id(&registry, "10.0.0.1:1");
    let mut now = Instant::now();
    let mut scheduler = scheduler(&registry, now);
    now += 200 * MS;
    // The probe of the other target never ends.
    let results = [true, false, true, false, false, false, true, false, true, true];
    for (has_passed, seconds) in results.into_iter().zip([10, 1, 10, 1, 100, 100, 1, 100, 1, 10]) {
        assert!(due(&mut scheduler, now).contains(&target));
        scheduler.record(target, has_passed);
        scheduler.finish(target, now);
        let failure = Outcome::ProbeFailed(evenkeel_types::Reason::ProbeRefused);
        registry
            .health()
            .handle("p", &[(target, if has_passed { Outcome::ProbeOk } else { failure })]);
        scheduler.update(&registry.snapshot(), now);
        let pause = scheduler.next_due().unwrap() - now;
        assert!(
            (seconds * 900 * MS..=seconds * 1100 * MS).contains(&pause),
            "{seconds}: {pause:?}"
        );
        now += pause;
    }
}

#[test]
fn two_names_of_one_address_share_a_probe_only_if_it_does_not_use_the_name() {
    for (keys, expected) in [
        ("check = 'tcp'", 1),
        ("check = 'http', host = 'site.test'", 1),
        ("check = 'http'", 2),
        ("check = 'tls', verify = false", 2),
        ("check = 'redis', tls = true, verify = false", 2),
        ("check = 'postgres', user = 'a'", 2),
    ] {
        let registry =
            registry(&format!("targets = ['a.test:1', 'b.test:1']\nhealth = {{ {keys} }}"));
        for name in ["a.test", "b.test"] {
            registry.discovery().resolved(name, vec![IpAddr::from([10, 0, 0, 1])]);
        }
        let begin = Instant::now();
        let mut scheduler = scheduler(&registry, begin);

        let mut probes = 0;
        while let Some(spec) = scheduler.start(begin + 200 * MS) {
            scheduler.finish(spec.target, begin + 200 * MS);
            probes += 1;
        }
        assert_eq!(probes, expected, "{keys}");
    }
}
