//! Bans on one machine, and bans and rate limits on three.

use std::time::{Duration, Instant};

use evenkeel_admin_api::{Ban, Event, EventKind};
use evenkeel_testkit::{Client, Config, Evenkeel, Origin, WAIT_TIMEOUT, wait_until};

use super::helpers::{client_address, upgrade};
use super::machines::{Machines, wait_peers};
use crate::process::helpers::run_cli_on;
use crate::stalls::retry_if_stalled;
use crate::support::start;

fn site(listener: &str) -> Config {
    Config::http()
        .listener(listener)
        .route("path = '/'", "respond = { status = 200 }")
        .route("path = '/secret'", "pool = 'app'\nallow = []")
}

/// The status, or `None` if the connection is closed.
fn get(node: &Evenkeel, client: u32, path: &str) -> Option<u16> {
    let mut connection = Client::connect_from(client_address(client), node.web());
    connection.send(evenkeel_testkit::get(path));
    connection.try_response("GET").ok().map(|response| response.status)
}

fn bans(node: &Evenkeel) -> Vec<Ban> {
    node.admin.read("/api/v1/bans")
}

#[track_caller]
fn wait_banned(nodes: &[Evenkeel], client: u32, is_banned: bool) {
    wait_until("the ban", WAIT_TIMEOUT, || {
        nodes.iter().all(|node| (get(node, client, "/") != Some(200)) == is_banned)
    });
}

/// How many requests a client has left, without taking any.
#[track_caller]
fn wait_left(node: &Evenkeel, client: u32, text: &str) {
    let from = client_address(client).to_string();
    let url = format!("http://{}/", node.web());
    let explain = || run_cli_on(node, &["explain", "--live", "--from", &from, &url]).stdout;
    wait_until(text, WAIT_TIMEOUT, || explain().contains(&format!(": {text}")));
}

#[test]
fn offences_lead_to_a_ban_and_a_reload_applies_each_key() {
    let rule = |keys: &str| site(&format!("ban = {{ {keys} }}"));
    let proxy = [start(rule("after = '3/h'"))];
    let [node] = &proxy;
    let offend = |client, times| {
        (0..times).for_each(|_| assert_eq!(get(node, client, "/secret"), Some(403)));
    };
    offend(1, 5);
    let excepted =
        format!("after = '1/h', on = 'address-denied', except = '{}'", client_address(4));
    for (key, keys, client, offences) in [
        ("listener.NAME.ban.on", "after = '3/h', on = 'address-denied'", 1, 3),
        ("listener.NAME.ban.after", "after = '1/h', on = 'address-denied'", 2, 1),
        ("listener.NAME.ban.except", &excepted, 3, 1),
    ] {
        node.reload(rule(keys));
        offend(4, if key.ends_with("except") { 3 } else { 0 });
        let mut open = Client::connect_from(client_address(client), node.web());
        assert_eq!(open.get("/").status, 200, "{key}");
        offend(client, offences);
        wait_banned(&proxy, client, true);
        assert_eq!(open.get("/").status_and_reason(), (403, "client-banned"));
        // The last attempt of `wait_banned` may have connected just before the ban began.
        assert_eq!(get(node, client, "/"), Some(403), "{key}");
    }
    assert_eq!((get(node, 4, "/"), bans(node).len()), (Some(200), 3));
    let table = run_cli_on(node, &["status", "bans"]).expect_success();
    assert!(
        table.contains(&client_address(1).to_string()) && table.contains("address-denied"),
        "{table}"
    );
    assert_eq!(
        [
            node.admin.metric("evenkeel_bans", &[]),
            node.admin.metric("evenkeel_bans_automatic_total", &[])
        ],
        [3.0; 2]
    );
    assert!(node.admin.connections_ended("client-banned") >= 3);

    let key = "listener.NAME.ban.duration";
    node.reload(rule("after = '1/h', on = 'address-denied', duration = '1s'"));
    offend(5, 1);
    wait_until(key, WAIT_TIMEOUT, || {
        node.admin.metric("evenkeel_bans_automatic_total", &[]) == 4.0
    });
    wait_banned(&proxy, 5, false);
    let _new = upgrade(node);
    assert_eq!((get(node, 1, "/") == Some(200), bans(node).len()), (false, 3));
}

#[test]
fn behind_a_trusted_proxy_its_client_is_banned() {
    let proxy = start(site(
        "http.trust_forwarded = true\nban = { after = '1/h', on = ['address-denied', 'bad-method'] }",
    ));
    let request = |line: &str, field: &str| {
        let mut client = Client::connect(proxy.web());
        client.send(format!("{line} HTTP/1.1\r\nhost: a\r\n{field}\r\n"));
        client.response("GET").status
    };
    let field = |client: &str| format!("x-forwarded-for: {client}\r\n");
    assert_eq!(
        [
            request("GET /secret", ""),
            request("G(T /", ""),
            request("GET /secret", &field("2001:db8::1"))
        ],
        [403, 400, 403]
    );
    wait_until("the ban", WAIT_TIMEOUT, || request("GET /", &field("2001:db8::2")) == 403);
    assert_eq!((request("GET /", &field("2001:db8:0:1::1")), bans(&proxy).len()), (200, 1));
    let error = run_cli_on(&proxy, &["ban", "remove", "2001:db8::1"]).expect_failure(1);
    assert!(error.contains("there is one of 2001:db8::/64 on web"), "{error}");
}

#[test]
fn an_operator_bans_a_network_on_one_listener() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).add_listener("raw", "tcp", "app", ""));
    let ban = |line: &str| run_cli_on(&proxy, &line.split(' ').collect::<Vec<_>>());
    assert_eq!(
        ban("ban add 127.0.0.0/8 --for 2h --listener raw").expect_success(),
        "127.0.0.0/8 is banned for 2h on raw\n"
    );
    Client::connect(proxy.listener_addr("raw")).assert_closed();
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
    for (line, message) in [
        ("ban add 127.0.0.1/8", "write 127.0.0.0/8"),
        ("ban add a.test", "neither an address nor a network"),
        ("ban add ::1 --listener db", "there is no listener"),
        ("ban remove 127.0.0.0/8 --listener web", "there is no such ban"),
    ] {
        let error = ban(line).stderr;
        assert!(error.contains(message), "{line}: {error}");
    }
    assert_eq!(
        ban("ban remove 127.0.0.0/8").expect_success(),
        "127.0.0.0/8 is no longer banned on raw\n"
    );
    assert_eq!(Client::connect(proxy.listener_addr("raw")).get("/").status, 200);
}

#[test]
fn bans_reach_all_machines_and_survive_a_partition() {
    let machines = Machines::new();
    let rule = |shared| {
        site(&format!("ban = {{ after = '3/h', on = 'address-denied', shared = {shared} }}"))
    };
    let nodes = machines.start(&rule(false));
    (0..3).for_each(|_| assert_eq!(get(&nodes[0], 1, "/secret"), Some(403)));
    wait_banned(&nodes[..1], 1, true);
    let key = "listener.NAME.ban.shared";
    (0..3).for_each(|own| drop(nodes[own].reload(machines.config(&rule(true), own))));
    // Until the nodes know of each other's offences, each admits two.
    for node in nodes.iter().cycle().take(6) {
        get(node, 2, "/secret");
        std::thread::sleep(Duration::from_millis(300));
    }
    wait_banned(&nodes, 2, true);
    assert_eq!(get(&nodes[1], 1, "/"), Some(200), "{key}");

    machines.set_partitioned(&nodes, true);
    run_cli_on(&nodes[1], &["ban", "remove", &client_address(2).to_string()]).expect_success();
    run_cli_on(&nodes[2], &["ban", "add", &client_address(3).to_string()]).expect_success();
    assert_eq!([get(&nodes[1], 2, "/"), get(&nodes[1], 3, "/")], [Some(200); 2]);
    machines.set_partitioned(&nodes, false);
    wait_banned(&nodes, 2, false);
    wait_banned(&nodes, 3, true);
    // Its earlier offences are forgotten.
    assert_eq!(get(&nodes[0], 2, "/secret"), Some(403));
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(get(&nodes[0], 2, "/"), Some(200));
}

#[test]
fn every_machine_has_an_event_for_a_ban_and_for_its_lifting() {
    let machines = Machines::new();
    let nodes = machines.start(&site(""));
    let client = client_address(1).to_string();
    let wait_for_reasons = |expected: &[&str]| {
        for node in &nodes {
            wait_until("the events of the ban", WAIT_TIMEOUT, || {
                let mut events: Vec<Event> = node.admin.read("/api/v1/events?follow=0");
                events.retain(|event| event.kind == EventKind::Ban);
                assert!(events.iter().all(|event| event.network.as_ref() == Some(&client)));
                events.iter().map(|event| &event.reason).eq(expected)
            });
        }
    };

    run_cli_on(&nodes[0], &["ban", "add", &client]).expect_success();
    wait_for_reasons(&["client-banned"]);
    run_cli_on(&nodes[1], &["ban", "remove", &client]).expect_success();
    wait_for_reasons(&["client-banned", "ban-lifted"]);
}

#[test]
fn a_shared_budget_survives_a_reload_an_upgrade_a_restart_and_a_partition() {
    let machines = Machines::new();
    let limit =
        |shared| site(&format!("rate_limit = {{ rate = '1/d', burst = 9, shared = {shared} }}"));
    let mut nodes = machines.start(&limit(false));
    let take =
        |node: &Evenkeel, count| (0..count).for_each(|_| assert_eq!(get(node, 1, "/"), Some(200)));
    let of_route =
        "respond = { status = 200 }\nrate_limit = { rate = '1/d', burst = 1, shared = true }";
    let (shared, keys) = (
        limit(true).route("path = '/once'", of_route),
        ["listener.NAME.rate_limit.shared", "listener.NAME.route.rate_limit.shared"],
    );
    (0..3).for_each(|own| drop(nodes[own].reload(machines.config(&shared, own))));
    take(&nodes[0], 2);
    assert_eq!(get(&nodes[0], 1, "/once"), Some(200));
    nodes.iter().for_each(|node| wait_left(node, 1, "6 left"));
    assert_eq!(get(&nodes[1], 1, "/once"), Some(429), "{keys:?}");

    nodes[1].reload(machines.config(&shared.clone().pool("connect_timeout = '9s'"), 1));
    nodes.iter().for_each(|node| wait_left(node, 1, "5 left"));
    let _new = upgrade(&nodes[2]);
    nodes[2].wait_exit(WAIT_TIMEOUT);
    // Its seed must be the newer one.
    std::thread::sleep(Duration::from_secs(1));
    nodes[0].signal(evenkeel_testkit::signal::SIGKILL);
    nodes[0].wait_exit(WAIT_TIMEOUT);
    nodes[0] = machines.start_one(&shared, 0);
    wait_peers(&nodes, 2.0);
    wait_left(&nodes[0], 1, "5 left");
    take(&nodes[2], 1);
    nodes.iter().for_each(|node| wait_left(node, 1, "4 left"));

    machines.set_partitioned(&nodes, true);
    take(&nodes[0], 4);
    take(&nodes[1], 1);
    assert_eq!((get(&nodes[0], 1, "/"), get(&nodes[0], 2, "/")), (Some(429), Some(200)));
    machines.set_partitioned(&nodes, false);
    take(&nodes[1], 3);
    wait_left(&nodes[2], 1, "1 left");
}

#[test]
fn a_flood_on_three_machines_stays_within_the_bound_and_others_are_served() {
    const RATE: f64 = 20.0;
    const BURST: f64 = 10.0;
    const DELAY: Duration = Duration::from_millis(100);
    let machines = Machines::new();
    let nodes = machines.start(&site("rate_limit = { rate = '20/s', burst = 10, shared = true }"));
    let attempt = std::cell::Cell::new(0);
    retry_if_stalled(2 * DELAY, || {
        let first = attempt.replace(attempt.get() + 2);
        let connect = |client| {
            nodes.each_ref().map(|node| Client::connect_from(client_address(client), node.web()))
        };
        let (mut flooding, mut steady) = (connect(first), connect(first + 1));
        let (begun, mut admitted) = (Instant::now(), 0);
        for round in 0..900 {
            admitted += u32::from(flooding[round % 3].get("/").status == 200);
            if round % 10 == 0 {
                assert_eq!(steady[round % 3].get("/").status, 200);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        let exact = RATE * begun.elapsed().as_secs_f64();
        let bound = exact + 3.0 * (BURST + 2.0 * RATE * DELAY.as_secs_f64());
        assert!((0.8 * exact..=bound).contains(&admitted.into()), "{admitted} of {exact}");
    });
}

#[test]
fn only_the_bans_of_an_operator_outlast_a_restart() {
    let state = evenkeel_testkit::TempDir::new();
    let config = site("ban = { after = '1/h', on = 'address-denied' }")
        .top_level(state.expand("state_dir = '{dir}'"));
    let [kept, lifted] = [1, 2].map(|client| client_address(client).to_string());

    let first = start(&config);
    for address in [&kept, &lifted] {
        run_cli_on(&first, &["ban", "add", address, "--for", "1h"]).expect_success();
    }
    run_cli_on(&first, &["ban", "remove", &lifted]).expect_success();
    wait_until("the automatic ban", WAIT_TIMEOUT, || {
        get(&first, 3, "/secret");
        bans(&first).len() == 2
    });
    first.signal(evenkeel_testkit::signal::SIGTERM);
    first.wait_exit(WAIT_TIMEOUT);

    let second = start(&config);
    let is_served = [1, 2, 3].map(|client| get(&second, client, "/") == Some(200));
    assert_eq!(is_served, [false, true, true]);
    assert!((1..=3_600).contains(&bans(&second)[0].expires_in_s));
}

#[test]
fn without_store_bans_a_ban_creates_no_folder() {
    let state = evenkeel_testkit::TempDir::new();
    let proxy = start(site("").top_level(state.expand("state_dir = '{dir}'\nstore_bans = false")));

    run_cli_on(&proxy, &["ban", "add", "192.0.2.7", "--for", "1h"]).expect_success();
    proxy.signal(evenkeel_testkit::signal::SIGTERM);
    proxy.wait_exit(WAIT_TIMEOUT);

    assert_eq!(state.path().read_dir().unwrap().count(), 0);
}
