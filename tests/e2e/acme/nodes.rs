//! Several nodes get one certificate per name.

use std::collections::HashSet;

use evenkeel_testkit::{
    Client, Config, Evenkeel, ReservedPort, TempDir, reserve_port, signal, wait_until,
};

use super::helpers::{ORDER_TIMEOUT, certificates, site, visit, wait_renewed, wait_state};
use super::scripted_ca::{Reply, ScriptedCa};
use crate::support::launch;

/// How many orders a node has in progress at most.
const CONCURRENT_ORDERS: usize = 8;

/// Its storage is lost with it.
struct Node {
    process: Evenkeel,
    state: TempDir,
}

impl Node {
    fn start(names: &[String], ca: &ScriptedCa, adapt: impl Fn(Config) -> Config) -> Self {
        let state = TempDir::new();
        let config =
            adapt(site(&state, &format!("names = {names:?}")).workers(1).append(ca.issuer("ca")));
        Self { process: launch(config).env("SECRET", &"secret".repeat(8)).start(), state }
    }

    fn kill(&self) {
        self.process.signal(signal::SIGKILL);
        self.process.wait_exit(ORDER_TIMEOUT);
    }
}

pub(super) fn sync_table(ports: &[ReservedPort], own: usize) -> String {
    let peers: Vec<_> = ports.iter().map(ToString::to_string).collect();
    format!("[sync]\nbind = '{}'\npeers = {peers:?}\nsecret.env = 'SECRET'", ports[own])
}

#[test]
#[ignore = "takes long"]
fn five_nodes_get_fifty_certificates_although_an_owner_dies_at_each_step() {
    let ca = ScriptedCa::start();
    let mut names: Vec<_> = (0..50).map(|number| format!("n{number}.example.com")).collect();
    names.sort();
    let ports = [(); 5].map(|()| reserve_port());
    let start = |own: usize, seed: usize| {
        let join = if own == seed { String::new() } else { format!("join = '{}'", ports[seed]) };
        let cluster = format!(
            "[cluster]\nnode = 'n{own}'\nbind = '{}'\nkey.env = 'SECRET'\noverload = '100%'\n{join}",
            ports[own]
        );
        Node::start(&names, &ca, |config| config.append(&cluster))
    };
    let mut nodes = Vec::new();
    for (victim, step) in ["new-order", "authorization", "challenge", "finalize", "certificate"]
        .into_iter()
        .enumerate()
    {
        let before = ca.calls(step).len();
        ca.state().held_step = Some(step);
        match victim.checked_sub(1) {
            Some(dead) => nodes[dead] = start(dead, victim),
            None => nodes.extend((0..5).map(|own| start(own, 0))),
        }
        // More than four nodes can have, so the victim has some.
        ca.wait_calls(step, before + 4 * CONCURRENT_ORDERS + 1);
        nodes[victim].kill();
    }
    ca.state().held_step = None;
    nodes[4] = start(4, 0);
    for Node { process, .. } in &nodes {
        let is_done = || {
            certificates(process).iter().all(|one| one.automatic.as_ref().unwrap().state == "valid")
        };
        wait_until("all certificates", ORDER_TIMEOUT, is_done);
    }
    assert_eq!((ca.issued(), ca.calls("account").len()), (names.clone(), 1));
    for name in &names[..3] {
        let served: HashSet<_> =
            nodes.iter().map(|node| visit(&node.process, &ca.client(), name).unwrap()).collect();
        assert_eq!(served.len(), 1);
    }
    let owners: HashSet<_> = certificates(&nodes[4].process)
        .into_iter()
        .map(|one| one.automatic.unwrap().owner.unwrap())
        .collect();
    assert!(owners.len() > 1 && owners.iter().all(|owner| owner.starts_with('n')), "{owners:?}");
}

#[test]
fn a_denied_address_gets_a_pending_challenge_and_nothing_else() {
    let ca = ScriptedCa::start();
    ca.state().held_step = Some("challenge");
    let state = TempDir::new();
    let config = site(&state, "names = 'a.example.com', issuers = 'ca'")
        .add_listener("plain", "http", "app", "allow = ['192.0.2.0/24']")
        .append(format!("{}challenges = 'http-01'", ca.issuer("ca")));
    let proxy = launch(config).start();
    ca.wait_calls("challenge", 1);

    let get = |path: &str| Client::connect(proxy.listener_addr("plain")).get(path);
    assert!(get("/.well-known/acme-challenge/token-0").text().starts_with("token-0."));
    for path in ["/", "/.well-known/acme-challenge/other", "/.well-known/acme-challenge/token-0/.."]
    {
        assert_eq!(get(path).status_and_reason(), (403, "address-denied"));
    }
}

#[test]
fn each_node_answers_a_challenge_and_only_those_that_want_a_name_get_its_key() {
    let ca = ScriptedCa::start();
    let ports = [(); 3].map(|()| reserve_port());
    let start = |own: usize, name: &str, issuers: &str| {
        let state = TempDir::new();
        let config = site(&state, &format!("names = '{name}', issuers = '{issuers}'"))
            .add_listener("plain", "http", "app", "");
        let config = config.append(format!(
            "{}challenges = 'http-01'\n{}",
            ca.issuer("ca"),
            sync_table(&ports, own)
        ));
        Node { process: launch(config).env("SECRET", &"secret".repeat(8)).start(), state }
    };
    ca.state().held_step = Some("challenge");
    let nodes = [
        start(2, "b.test", "local"),
        start(0, "a.example.com", "ca"),
        start(1, "a.example.com", "ca"),
    ];
    ca.wait_calls("challenge", 1);
    let answer = |node: &Node| {
        Client::connect(node.process.listener_addr("plain"))
            .get("/.well-known/acme-challenge/token-0")
            .text()
    };
    wait_until("all nodes to answer", ORDER_TIMEOUT, || {
        nodes.iter().all(|node| answer(node).starts_with("token-0."))
    });
    ca.state().held_step = None;
    nodes[1..].iter().for_each(|node| drop(wait_state(&node.process, "a.example.com", "valid")));
    wait_until("the challenge to be withdrawn", ORDER_TIMEOUT, || {
        !nodes.iter().any(|node| answer(node).starts_with("token-0."))
    });
    assert_eq!(ca.issued(), ["a.example.com"]);
    let folders = std::fs::read_dir(nodes[0].state.path().join("certificates")).unwrap();
    assert!(
        folders
            .map(|entry| entry.unwrap().file_name())
            .all(|name| name == "local" || name == ".locks")
    );
}

#[test]
#[ignore = "takes long"]
fn a_pair_renews_once_and_a_lone_node_renews_late() {
    let ca = ScriptedCa::with_lifetime(12);
    let (ports, names) = ([(); 2].map(|()| reserve_port()), ["a.example.com".to_owned()]);
    let nodes =
        [0, 1].map(|own| Node::start(&names, &ca, |config| config.append(sync_table(&ports, own))));
    let served = |node: &Node| visit(&node.process, &ca.client(), &names[0]).unwrap();
    let first = served(&nodes[0]);
    ca.state().lifetime = std::time::Duration::from_secs(24);
    nodes.iter().for_each(|node| wait_renewed(&node.process, &ca.client(), &names[0], &first));
    let second = served(&nodes[0]);
    assert_eq!((served(&nodes[1]) == second, ca.issued().len()), (true, 2));
    nodes[1].kill();
    let waiting = wait_state(&nodes[0].process, &names[0], "failing");
    assert_eq!(waiting.fault.as_deref(), Some("the renewal waits for a majority of the nodes"));
    wait_renewed(&nodes[0].process, &ca.client(), &names[0], &second);
}

#[test]
fn a_node_in_back_off_or_with_a_new_peer_fetches_what_that_has() {
    let ca = ScriptedCa::start();
    let ports = [(); 2].map(|()| reserve_port());
    let names = ["a.example.com", "b.example.com"].map(str::to_owned);
    let first = Node::start(&names, &ca, |config| config.append(sync_table(&ports, 0)));
    names.iter().for_each(|name| drop(wait_state(&first.process, name, "valid")));
    let orders = ca.calls("new-order").len();
    ca.script(|call| {
        (call.step == "new-order")
            .then(|| Reply::error(429, "rateLimited").with("retry-after", 3_600))
    });
    let second = Node::start(&names[..1], &ca, |config| config);
    wait_state(&second.process, &names[0], "missing");
    // Another issuer table ends the pause for other names, but not this name's back-off.
    let issuer = format!("{}email = 'a@example.com'\n", ca.issuer("ca"));
    second.process.reload(
        site(&second.state, &format!("names = {names:?}"))
            .workers(1)
            .append(issuer + &sync_table(&ports, 1)),
    );
    names.iter().for_each(|name| drop(wait_state(&second.process, name, "valid")));
    assert_eq!(ca.calls("new-order").len(), orders + 1);
}
