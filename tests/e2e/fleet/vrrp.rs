//! The nodes of a fleet share a virtual address.

use evenkeel_testkit::{Netns, skip};

use super::lan::{self, GATEWAY, VIRTUAL_ADDRESS, has_virtual_address};
use super::*;

#[test]
#[ignore = "needs etcd"]
fn a_node_without_a_configuration_leaves_the_address_to_another() {
    need!("etcd", "ip");
    let Ok(outside) = Netns::new() else { skip!("no network namespace can be created") };

    outside.enter(|| {
        let [first, second] = lan::machines();
        let etcd = Etcd::start_on_all_addresses();
        let port = etcd.port.addr().port();
        let keys = |port: u16, priority: u8| {
            format!(
                "etcd = 'http://{GATEWAY}:{port}'\n[vrrp.public]\ninterface = 'eth0'\nrouter_id = 1\n\
                 addresses = '{VIRTUAL_ADDRESS}/24'\npriority = {priority}\nadvertise_interval = '300ms'"
            )
        };

        // As the only machine, the preferred node takes the address although it cannot reach etcd.
        let preferred = Node::start_at("preferred", &keys(1, 200), Some((&first, "0.0.0.0:80")));
        wait_until("the address", LEASE_TIMEOUT, || has_virtual_address(&first));

        let other = Node::start_at("other", &keys(port, 100), Some((&second, "0.0.0.0:80")));
        wait_current(&other, 1);
        other.apply(&responding(201), &[]).expect_success();
        wait_until("the move", LEASE_TIMEOUT, || {
            has_virtual_address(&second) && !has_virtual_address(&first)
        });
        let public = std::net::SocketAddr::new(VIRTUAL_ADDRESS.parse().unwrap(), 80);
        assert_eq!(Client::connect(public).get("/").status, 201);

        preferred.write(&keys(port, 200));
        preferred.admin.reload();
        wait_until("the return", LEASE_TIMEOUT, || has_virtual_address(&first));
    });
}
