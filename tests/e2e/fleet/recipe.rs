//! The manual's recipe for three nodes, with etcd, Pebble and VRRP.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use evenkeel_admin_api::Certificate;
use evenkeel_testkit::Netns;

use super::lan::{self, GATEWAY, VIRTUAL_ADDRESS, has_virtual_address};
use super::node::SECRET;
use super::*;
use crate::acme::helpers::visit_at;
use crate::acme::pebble::{USUAL, World, with_pebble};

const PAGE: &str = include_str!("../../../docs/operations/several-machines.md");
/// Pebble's name server resolves this name to the virtual address.
const HOST: &str = "fleet.example.com";

/// A block of TOML from the page, in which each text must occur and is replaced.
fn block(index: usize, replacements: &[(&str, &str)]) -> String {
    let start = PAGE.split("```toml\n").nth(index + 1).unwrap();
    let mut block = start.split("```").next().unwrap().to_owned();
    for (from, to) in replacements {
        assert!(block.contains(from), "{from}");
        block = block.replace(from, to);
    }
    block
}

fn start_node(world: &World, etcd: &Etcd, machine: &Netns, name: &str) -> Node {
    let members = block(0, &[]).lines().nth(1).unwrap().to_owned();
    let tables = block(
        0,
        &[
            (&members, &etcd.keys().replace("127.0.0.1", GATEWAY)),
            // The namespaces have the same host name.
            (
                "ca = \"ca.pem\"",
                &world.dir.expand(&format!("node = '{name}'\nfiles = '{{dir}}/ca.pem'")),
            ),
            ("10.0.0.100", VIRTUAL_ADDRESS),
        ],
    );

    let mut node = Node::stopped(name, Some((machine, "")));
    node.dir.write("secret", SECRET);
    node.dir.write(
        "evenkeel.toml",
        &format!(
            "state_dir = '{{dir}}/state'\nworkers.count = 1\nadmin.bind = 'unix:{{dir}}/admin.sock'\n\
             resolver.nameservers = '{GATEWAY}:5353'\n{tables}"
        ),
    );
    node.restart();
    node
}

/// Waits for a valid certificate, and returns the name of the node that has ordered it.
fn certificate_owner(node: &Node) -> String {
    let owner = || {
        let all: Vec<Certificate> = node.admin.read("/api/v1/certificates");
        all.into_iter().filter_map(|one| one.automatic).find(|one| one.state == "valid")?.owner
    };
    wait_until("the certificate", LEASE_TIMEOUT * 2, || owner().is_some());
    owner().unwrap()
}

fn wait_active(machines: &[Netns], except: Option<usize>) -> usize {
    let is_active =
        |index: &usize| Some(*index) != except && has_virtual_address(&machines[*index]);
    let active = || (0..machines.len()).filter(is_active);
    wait_until("one active machine", LEASE_TIMEOUT, || active().count() == 1);
    active().next().unwrap()
}

#[test]
#[ignore = "needs etcd and pebble"]
fn three_nodes_have_one_address_one_configuration_and_one_certificate() {
    need!("etcd", "ip");
    with_pebble(&USUAL, |world| {
        let machines: [Netns; 3] = lan::machines();
        let etcd = Etcd::start_on_all_addresses();
        let at = |ip: &str, port| SocketAddr::new(ip.parse().unwrap(), port);
        let [old, new] = ["old", "new"].map(|name| Origin::start_on(name, at(GATEWAY, 0), 128));
        let visit = |ip: &str| visit_at(at(ip, 443), &world.client, HOST).unwrap();

        let mut nodes =
            [0, 1, 2].map(|own| start_node(world, &etcd, &machines[own], &format!("lb{own}")));
        wait_current(&nodes[0], 3);
        wait_active(&machines, None);

        let issuer = format!(
            "[issuer.pebble]\ndirectory = 'https://{GATEWAY}:14000/dir'\nca = '{{dir}}/ca.pem'"
        );
        let shared = block(
            1,
            &[
                ("[issuer.letsencrypt]", &world.dir.expand(&issuer)),
                ("shop.example.com", HOST),
                ("10.0.1.1:3000", &old.to_string()),
            ],
        );
        nodes[0].apply(&shared, &[]).expect_success();

        let owners = BTreeSet::from(nodes.each_ref().map(certificate_owner));
        assert!(
            owners.len() == 1 && owners.iter().all(|name| name.starts_with("lb")),
            "{owners:?}"
        );
        let active = wait_active(&machines, None);
        let certificate = visit(VIRTUAL_ADDRESS);
        assert!((0..3).all(|own| visit(&lan::address(own)) == certificate));

        let deployed = nodes[1].run(&["deploy", HOST, &new.to_string()]).expect_success();
        assert!(deployed.ends_with(&format!("{old} may be stopped\n")), "{deployed}");
        drop(old);

        nodes[active].kill();
        machines[active].ip(&["link", "set", "eth0", "down"]).unwrap();
        let next = wait_active(&machines, Some(active));
        assert_eq!(visit(VIRTUAL_ADDRESS), certificate);
        wait_problem(&nodes[next], &format!("Node lb{active} has crashed"));
    });
}
