//! Pools whose targets are listed elsewhere.

mod consul;
mod docker;
mod host_names;
mod lists;
mod name_servers;

use std::fs;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Load, LoadPlan, Origin, WAIT_TIMEOUT, reconcile, wait_until,
};

use crate::support::start;
use crate::targets::helpers::{get, ms, over_http2};

/// Replaces the list `targets.toml` beside the configuration.
fn list(proxy: &Evenkeel, origins: &[Origin]) {
    let addresses: Vec<String> = origins.iter().map(Origin::to_string).collect();
    let fresh = proxy.dir().join("fresh");
    let file = proxy.dir().join("targets.toml");
    fs::write(&fresh, format!("targets = {addresses:?}")).unwrap();
    fs::rename(fresh, file).unwrap();
}

/// Waits until the pool has exactly these targets.
fn wait_listed(proxy: &Evenkeel, origins: &[Origin]) {
    let expected: Vec<String> = origins.iter().map(Origin::to_string).collect();
    let now =
        || proxy.admin.targets("app").into_iter().map(|target| target.address).collect::<Vec<_>>();
    wait_until(&format!("{expected:?}"), WAIT_TIMEOUT, || now() == expected);
}

/// Waits until a pool has exactly these targets, in any order; `expected` is sorted.
#[track_caller]
fn wait_addresses(proxy: &Evenkeel, pool: &str, expected: &[&str]) {
    wait_until(&format!("{expected:?} in {pool}"), WAIT_TIMEOUT, || {
        let targets = proxy.admin.targets(pool);
        let mut addresses: Vec<&str> = targets.iter().map(|target| &*target.address).collect();
        addresses.sort_unstable();
        addresses == expected
    });
}

fn file_discovery_config() -> Config {
    Config::http().pool("discover = { file = 'targets.toml', interval = '10ms' }")
}

#[test]
fn discovery_failure_at_startup_is_logged() {
    let proxy = start(file_discovery_config());
    assert!(proxy.wait_stderr("(discovery-failed)", WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
}

#[test]
fn ten_targets_are_replaced_one_by_one_and_no_request_fails() {
    let proxy = start(file_discovery_config());
    replace_ten(&proxy, &proxy);
}

#[test]
fn ten_targets_are_replaced_one_by_one_and_no_request_over_http2_fails() {
    let proxy = start(file_discovery_config().listener("http.h2c = true"));
    replace_ten(&proxy, &over_http2(&proxy));
}

/// Replaces all targets of `proxy`, while clients keep sending requests to `front`.
fn replace_ten(proxy: &Evenkeel, front: &Evenkeel) {
    let begin = |n: usize| {
        let origin = Origin::start(&format!("o{n}"));
        // Slow enough that each has requests in progress when it leaves.
        origin.set(|o| o.delay_head = ms(5));
        origin
    };
    let mut origins: Vec<Origin> = (0..10).map(begin).collect();
    list(proxy, &origins);
    wait_listed(proxy, &origins);
    let methods = vec!["GET", "POST"];
    let load = Load::start(
        front.web(),
        LoadPlan { connections: 8, methods, body_bytes: 800, ..LoadPlan::default() },
    );
    let mut gone = Vec::new();
    for n in 0..10 {
        load.wait_responses(20);
        let mut old = std::mem::replace(&mut origins[n], begin(10 + n));
        list(proxy, &origins);
        // A target stays listed until its last request has completed.
        wait_listed(proxy, &origins);
        old.kill();
        gone.push(old);
    }
    load.wait_responses(50);
    let client = load.stop();
    let journals: Vec<_> = gone.iter().chain(&origins).map(Origin::journal).collect();
    reconcile(&client, &journals).assert_all_succeeded("ten replaced targets");
    assert!(
        (0..20).all(|n| client.responses_from(&format!("o{n}")) > 0),
        "every one of them served"
    );
}

#[test]
fn a_cookie_binds_a_client_to_a_target_that_a_file_lists() {
    let origins = ["a", "b", "c"].map(Origin::start);
    let proxy = start(
        file_discovery_config().pool("algorithm = 'round-robin'\naffinity = { by = 'cookie' }"),
    );
    list(&proxy, &origins[..2]);
    wait_listed(&proxy, &origins[..2]);
    let mut client = Client::connect(proxy.web());
    let first = client.get("/");
    let cookie = first.header("set-cookie").unwrap().split(';').next().unwrap();
    list(&proxy, &origins);
    wait_listed(&proxy, &origins);
    for _ in 0..6 {
        client.send(format!("GET / HTTP/1.1\r\nhost: shop\r\ncookie: {cookie}\r\n\r\n"));
        assert_eq!(client.response("GET").origin(), first.origin());
    }
}

#[test]
fn failing_discovery_source_is_reported_and_its_targets_stay() {
    let proxy = start(file_discovery_config().top_level("state_dir = '{dir}/state'"));
    let source = || proxy.admin.pool("app").discovery.unwrap();
    assert_eq!((source().source.as_str(), source().targets), ("file targets.toml", 0));
    wait_until("the first look at the list", WAIT_TIMEOUT, || source().fault.is_some());
    assert!(source().fault.unwrap().contains("targets.toml: no such file"), "{:?}", source());
    assert_eq!(proxy.admin.metric("evenkeel_pool_discovery_up", &["pool=\"app\""]), 0.0);
    let origins = ["a", "b"].map(Origin::start);
    list(&proxy, &origins);
    wait_until("the list to be read", WAIT_TIMEOUT, || source().fault.is_none());
    wait_listed(&proxy, &origins);
    assert_eq!((source().targets, get(proxy.web()).status), (2, 200));
    assert!(source().adopted.is_some());
    assert_eq!(proxy.admin.metric("evenkeel_pool_discovery_up", &["pool=\"app\""]), 1.0);
    list(&proxy, &[]);
    let held = proxy.admin.wait_event("an empty list", |event| event.reason == "discovery-held");
    assert_eq!((held.pool.as_deref(), source().targets), (Some("app"), 2));
    assert_eq!(get(proxy.web()).status, 200);
    // A reload changes nothing about it.
    proxy.reload(
        file_discovery_config().top_level("state_dir = '{dir}/state'").pool("algorithm = 'first'"),
    );
    assert_eq!(source().targets, 2);
    let stored = fs::read_to_string(proxy.dir().join("state/app.targets.json")).unwrap();
    assert!(origins.iter().all(|origin| stored.contains(&origin.to_string())), "{stored}");
}

#[test]
fn a_state_dir_that_a_reload_adds_gets_the_targets_although_they_do_not_change() {
    let proxy = start(file_discovery_config());
    let origins = [Origin::start("a")];
    list(&proxy, &origins);
    wait_listed(&proxy, &origins);
    proxy.reload(file_discovery_config().top_level("state_dir = '{dir}/state'"));
    let stored =
        || fs::read_to_string(proxy.dir().join("state/app.targets.json")).unwrap_or_default();
    wait_until("the targets to be stored", WAIT_TIMEOUT, || {
        stored().contains(&origins[0].to_string())
    });
}
