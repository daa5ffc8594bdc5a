//! Changes while names are being resolved.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::Target;
use evenkeel_state::TargetStatus;
use evenkeel_types::{Reason, Weight};

use super::harness::{Harness, config, registry, target_status, wait_for};
use evenkeel_testkit::dns::{NameServer, a};

use crate::DnsWatcher;

fn target(address: &str) -> Target {
    Target {
        address: address.parse().unwrap(),
        weight: Weight::ONE,
        name: None,
        priority: 0,
        max_connections: None,
        health_port: None,
        labels: evenkeel_types::Labels::default(),
        has_ports: false,
        agent_kind: evenkeel_types::AgentKind::Unknown,
    }
}

#[tokio::test]
async fn names_come_and_go_with_the_configuration() {
    let server = NameServer::with_records(|| vec![a(60, "10.0.0.1")]);
    let harness = Harness::new(server.addr, "", &["one.test"]);
    harness.until("one.test", &["10.0.0.1"]).await;
    harness.registry.targets().add("one.test", target("two.test:99")).unwrap();
    let two = || harness.registry.snapshot().pools["one.test"].targets[1].resolved().to_vec();
    wait_for("the new name is resolved", || two() == ["10.0.0.1:99".parse().unwrap()]).await;
    harness.registry.targets().remove("one.test", &target("two.test:99").address).unwrap();
    // The remaining name shows how much time has passed.
    let some_turns = async |times| {
        let before = server.count("one.test");
        wait_for("the other name is asked for", || server.count("one.test") >= before + times)
            .await;
    };
    some_turns(4).await;
    let before = server.count("two.test");
    some_turns(8).await;
    assert_eq!(server.count("two.test"), before);
}

#[tokio::test]
async fn new_name_server_is_queried_at_once() {
    let first = NameServer::with_records(|| vec![a(60, "10.0.0.1")]);
    let second = NameServer::with_records(|| vec![a(60, "10.0.0.2")]);
    let settings = "min_ttl = \"1h\"\nmax_ttl = \"1h\"";
    let harness = Harness::new(first.addr, settings, &["app.test"]);
    harness.until("app.test", &["10.0.0.1"]).await;
    harness.registry.apply(config(second.addr, settings, &["app.test"]));
    harness.until("app.test", &["10.0.0.2"]).await;
}

#[tokio::test]
async fn a_new_name_server_need_not_wait_for_the_old_one() {
    let silent = NameServer::new(|_| vec![]);
    let good = NameServer::with_records(|| vec![a(60, "10.0.0.1")]);
    let harness = Harness::new(silent.addr, "timeout = \"60s\"", &["app.test"]);
    wait_for("the silent one is asked", || silent.count("app.test") > 0).await;
    harness.registry.apply(config(good.addr, "", &["app.test"]));
    harness.until("app.test", &["10.0.0.1"]).await;
}

#[tokio::test]
async fn localhost_needs_no_name_server() {
    let server = NameServer::new(|_| vec![]);
    let harness = Harness::new(server.addr, "", &["localhost"]);
    wait_for("localhost", || harness.addresses("localhost").contains(&"127.0.0.1".to_owned()))
        .await;
    assert_eq!(server.queries(), []);
}

#[tokio::test]
async fn emergency_targets_have_names_too() {
    let server = NameServer::with_records(|| vec![a(60, "10.0.0.1")]);
    let mut written = config(server.addr, "", &["app.test"]);
    let pool = Arc::make_mut(&mut written.pools[0]);
    pool.emergency = Some("last.test:80".parse().unwrap());
    let registry = Arc::new(evenkeel_state::Registry::new(1, written, 7));
    let names = crate::target_names(&registry.snapshot());
    assert_eq!(names.iter().map(|name| &**name).collect::<Vec<_>>(), ["app.test", "last.test"]);
    DnsWatcher::new(Arc::clone(&registry)).resolve_once(Duration::from_secs(20)).await;
    let last = &registry.snapshot().pools["app.test"].targets[1];
    assert_eq!((last.status(), last.resolved().len()), (TargetStatus::Unknown, 1));
}

#[tokio::test]
async fn dropping_the_watcher_stops_lookups() {
    let server = NameServer::new(|query| {
        vec![if query.over_tcp { query.response(&[a(0, "10.0.0.1")]) } else { query.truncated() }]
    });
    let harness = Harness::new(server.addr, "", &["one.test", "two.test"]);
    harness.until("one.test", &["10.0.0.1"]).await;
    harness.discovery.abort();
    let metrics = tokio::runtime::Handle::current().metrics();
    wait_for("no task is left", || metrics.num_alive_tasks() == 0).await;
}

#[tokio::test]
async fn concurrent_lookups_are_bounded() {
    let server = NameServer::new(|_| vec![]);
    let hosts: Vec<String> = (0..200).map(|n| format!("n{n}.test")).collect();
    let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
    let harness = Harness::new(server.addr, "timeout = \"20s\"", &hosts);
    let names = || {
        server
            .queries()
            .into_iter()
            .map(|query| query.name)
            .collect::<std::collections::HashSet<_>>()
            .len()
    };
    wait_for("as many as may be", || names() >= crate::MAX_LOOKUPS).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(names(), crate::MAX_LOOKUPS);
    drop(harness);
}

#[tokio::test]
#[ignore = "takes long"]
async fn missing_name_is_reported_and_dropped_if_configured() {
    for (settings, is_dropped) in [
        ("on_nxdomain = 'keep'", false),
        ("", true),
        ("on_nxdomain = 'keep'\nmax_stale = '100ms'", true),
    ] {
        let server = NameServer::with_records(|| vec![a(0, "10.0.0.1")]);
        let harness = Harness::new(server.addr, settings, &["app.test"]);
        harness.until("app.test", &["10.0.0.1"]).await;
        let stale = || {
            harness.registry.snapshot().pools["app.test"].targets[0].stale.map(|stale| stale.reason)
        };
        assert_eq!(stale(), None);
        server.set_responder(|query| vec![query.empty_response(3)]);
        if is_dropped {
            wait_for("it has no address", || {
                target_status(&harness.registry, "app.test") == TargetStatus::Unresolved
            })
            .await;
        } else {
            wait_for("that is told", || stale() == Some(Reason::NameGone)).await;
            assert_eq!(harness.addresses("app.test"), ["10.0.0.1"]);
        }
        server.set_responder(|query| vec![query.response(&[a(0, "10.0.0.1")])]);
        wait_for("it is back", || {
            harness.addresses("app.test") == ["10.0.0.1"] && stale().is_none()
        })
        .await;
    }
}

#[tokio::test]
async fn unresolved_name_shows_in_target_status() {
    let server = NameServer::new(|query| vec![query.empty_response(3)]);
    let registry = registry(server.addr, "", &["app.test"]);
    DnsWatcher::new(Arc::clone(&registry)).resolve_once(Duration::from_secs(20)).await;
    assert_eq!(target_status(&registry, "app.test"), TargetStatus::Unresolved);
    assert_eq!(registry.discovery().addresses("app.test").as_deref(), Some(&[][..]));
}
