//! Affinity: a client returns to its previous target.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Command;

use evenkeel_admin_api::{Duty, TargetState};
use evenkeel_testkit::{Client, Config, Evenkeel, Origin, WAIT_TIMEOUT, wait_until};

use crate::support::{binary, start};
use crate::targets::helpers::{set_admin_state, wait_state};

/// A configuration with these keys of the pool's affinity.
fn sticky(keys: &str) -> Config {
    Config::http().pool("passive = false").pool(format!("affinity = {{ by = 'client-ip'{keys} }}"))
}

fn clients(n: u8) -> Vec<IpAddr> {
    (1..=n).map(|last| IpAddr::V4(Ipv4Addr::new(127, 0, 7, last))).collect()
}

/// The target of a new connection from this client.
fn target_of(web: SocketAddr, client: IpAddr) -> String {
    Client::connect_from(client, web).get("/").origin().to_owned()
}

fn targets_of(proxy: &Evenkeel, clients: &[IpAddr]) -> BTreeMap<IpAddr, String> {
    let web = proxy.web();
    clients.iter().map(|client| (*client, target_of(web, *client))).collect()
}

fn count(homes: &BTreeMap<IpAddr, String>, name: &str) -> usize {
    homes.values().filter(|home| *home == name).count()
}

#[test]
fn every_client_sticks_to_its_target() {
    let tcp = Config::tcp().pool("affinity.by = 'client-ip'");
    for (kind, config) in [("http", sticky("")), ("tcp", tcp)] {
        let a = Origin::start("a");
        let b = Origin::start("b");
        let proxy = start(config.target(&a).target(&b));
        let clients = clients(24);
        let first = targets_of(&proxy, &clients);
        assert_eq!([count(&first, "a"), count(&first, "b")], [12, 12], "new clients take turns");
        for _ in 0..4 {
            assert_eq!(targets_of(&proxy, &clients), first, "{kind}");
        }
        // The same for one connection with many requests.
        let mut client = Client::connect_from(clients[3], proxy.web());
        for _ in 0..5 {
            assert_eq!(client.get("/").origin(), first[&clients[3]]);
        }
        assert_eq!(proxy.admin.pool("app").clients, Some(24));
    }
}

#[test]
fn a_client_whose_target_dies_moves_once() {
    for fail_back in [false, true] {
        let mut a = Origin::start("a");
        let b = Origin::start("b");
        let c = Origin::start("c");
        let proxy = start(sticky(&format!(", fail_back = {fail_back}")).targets([&a, &b, &c]));
        let clients = clients(18);
        let first = targets_of(&proxy, &clients);
        a.kill();
        let second = targets_of(&proxy, &clients);
        assert_eq!(count(&second, "a"), 0);
        for client in clients.iter().filter(|client| first[*client] != "a") {
            assert_eq!(second[client], first[client], "only those of the dead target move");
        }
        assert_eq!(targets_of(&proxy, &clients), second, "where they went is remembered");
        a.restart();
        let third = targets_of(&proxy, &clients);
        assert_eq!(third, if fail_back { first } else { second }, "fail_back = {fail_back}");
    }
}

#[test]
fn a_draining_target_keeps_its_clients_and_a_disabled_one_does_not() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(sticky("").target(&a).target(&b));
    let old = clients(10);
    let new = clients(20).split_off(10);
    let first = targets_of(&proxy, &old);
    set_admin_state(&proxy, &a, Duty::Draining);
    assert_eq!(targets_of(&proxy, &old), first);
    assert_eq!(count(&targets_of(&proxy, &new), "a"), 0, "new clients go elsewhere");
    set_admin_state(&proxy, &a, Duty::Disabled);
    assert_eq!(count(&targets_of(&proxy, &old), "a"), 0);
}

#[test]
fn affinity_table_survives_a_reload() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let c = Origin::start("c");
    let proxy = start(sticky("").target(&a).target(&b));
    let clients = clients(20);
    let first = targets_of(&proxy, &clients);
    // With another algorithm, another target and other limits, the clients stay where they are.
    let other = sticky(", ttl = '2h', table_size = 5000").pool("algorithm = 'random'");
    proxy.reload(other.targets([&c, &a, &b]));
    assert_eq!(targets_of(&proxy, &clients), first);
    // A target that is removed loses its clients.
    proxy.admin.remove_target("app", &a);
    let second = targets_of(&proxy, &clients);
    assert_eq!(count(&second, "a"), 0);
    assert_eq!(targets_of(&proxy, &clients), second);
    for client in clients.iter().filter(|client| first[*client] == "b") {
        assert_eq!(second[client], "b");
    }
}

#[test]
fn clients_are_listed_by_api_and_command_line() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(sticky("").target(&a).target(&b));
    let clients = clients(6);
    let homes = targets_of(&proxy, &clients);
    let address_of = |name: &str| if name == "a" { a.to_string() } else { b.to_string() };
    let listed = proxy.admin.clients();
    assert_eq!(listed.len(), 6);
    for client in &listed {
        let ip: IpAddr = client.address.parse().unwrap();
        assert_eq!(
            (client.pool.as_str(), &client.target),
            ("app", &address_of(&homes[&ip])),
            "{client:?}"
        );
        assert_eq!(client.uses, 1);
    }
    let api = proxy.admin.addr().to_string();
    let output = Command::new(binary())
        .args(["status", "clients", "--json", "--api", &api])
        .output()
        .unwrap();
    let shown: Vec<evenkeel_admin_api::Client> = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {output:?}"));
    assert_eq!(shown.len(), 6);
    let output =
        Command::new(binary()).args(["status", "clients", "--api", &api]).output().unwrap();
    let table = String::from_utf8(output.stdout).unwrap();
    assert!(clients.iter().all(|client| table.contains(&client.to_string())), "{table}");
}

#[test]
fn affinity_entry_expires_after_its_ttl() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    // Longer than a busy machine stalls, since all of them must be seen before.
    let proxy = start(sticky(", ttl = '4s'").target(&a).target(&b));
    targets_of(&proxy, &clients(9));
    assert_eq!(proxy.admin.pool("app").clients, Some(9));
    wait_until("them to be forgotten", 2 * WAIT_TIMEOUT, || {
        proxy.admin.pool("app").clients == Some(0)
    });
}

/// Clients never become attached to the emergency target.
#[test]
fn clients_of_the_emergency_target_go_back() {
    let mut a = Origin::start("a");
    let e = Origin::start("e");
    let config = sticky("").target(&a).pool(format!("emergency = '{e}'"));
    let proxy = start(config.pool("health = { interval = '1s', timeout = '1s', fall = 2 }"));
    let clients = clients(5);
    a.kill();
    wait_state(&proxy, &a, TargetState::Down);
    assert_eq!(count(&targets_of(&proxy, &clients), "e"), 5);
    a.restart();
    wait_state(&proxy, &a, TargetState::Up);
    assert_eq!(count(&targets_of(&proxy, &clients), "a"), 5);
}

#[test]
fn cookie_has_the_configured_attributes() {
    let origin = Origin::start("a");
    let base = Config::http().target(&origin);
    let proxy = start(&base);
    for (keys, expected) in [
        ("same_site = 'strict'", "Path=/; HttpOnly; SameSite=Strict"),
        ("same_site = 'none'", "Path=/; HttpOnly; SameSite=None; Secure"),
        ("domain = '.A.test'", "Domain=a.test; Path=/; HttpOnly; SameSite=Lax"),
    ] {
        proxy.reload(base.clone().pool(format!("affinity = {{ by = 'cookie', {keys} }}")));
        let response = Client::connect(proxy.web()).get("/");
        assert_eq!(response.header("set-cookie").unwrap().split_once("; ").unwrap().1, expected);
    }
}
