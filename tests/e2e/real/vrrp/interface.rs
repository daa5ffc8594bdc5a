//! Changes of the interface: its link, its Ethernet address and its own addresses.

use std::thread::sleep;
use std::time::Duration;

use super::oracle::*;
use super::*;

fn a_backup_that_loses_its_carrier_does_not_take_the_address_on_return(product: Product) {
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let _a = product.start(&lan, 0, SLOW);
    lan.wait_address(0, true);
    let b = product.start(&lan, 1, Settings { priority: 200, preempt: false, ..SLOW });
    lan.wait_adverts(1, 1);
    lan.plug(1, "down");
    // Longer than its timeout.
    sleep(Duration::from_millis(3500));
    assert!(!lan.has_address(1));
    b.evenkeel().inspect(|b| wait_role(b, "faulty", "interface-down"));
    lan.plug(1, "up");
    lan.wait_adverts(1, 4);
    assert_eq!((lan.has_address(0), lan.has_address(1)), (true, false));
}
with_both!(a_backup_that_loses_its_carrier_does_not_take_the_address_on_return);

fn the_address_is_held_only_while_the_interface_is_usable(product: Product) {
    let Ok(lan) = Lan::new(1) else { skip!("no network namespaces") };
    let a = product.start(&lan, 0, FAST);
    let released = |fault| {
        lan.wait_address(0, false);
        a.evenkeel().inspect(|a| wait_fault(a, fault));
    };
    lan.wait_address(0, true);
    lan.plug(0, "down");
    released("interface eth0 has no carrier");
    lan.plug(0, "up");
    lan.wait_address(0, true);

    lan.ip(0, "link set eth0 down");
    released("interface eth0 is down");
    lan.ip(0, "link set eth0 up");
    lan.wait_address(0, true);

    if product == Product::Keepalived {
        // Version 2.2.7 stays a backup on the new interface.
        return;
    }
    lan.ip(0, "link delete eth0");
    released("interface eth0: no such device");
    replace_interface(&lan);
    lan.wait_address(0, true);
}
with_both!(the_address_is_held_only_while_the_interface_is_usable);

/// Gives the first host a new `eth0` on the switch.
fn replace_interface(lan: &Lan) {
    let switch = lan.switch.name();
    lan.ip(0, &format!("link add eth0 type veth peer name new0 netns {switch}"));
    lan.switch.ip(&["link", "set", "new0", "master", "br0", "up"]).unwrap();
    lan.ip(0, "address add 10.9.0.1/24 dev eth0");
    lan.ip(0, "link set eth0 up");
}

#[test]
#[ignore = "needs curl"]
fn the_address_moves_to_the_interface_that_gets_the_name() {
    need!("curl");
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let a = start(&lan, 0, FAST, "");
    lan.wait_responder("0");
    // The process sees only the result: a usable interface with another index.
    a.signal(signal::SIGSTOP);
    lan.ip(0, "link set eth0 down");
    lan.ip(0, "link set eth0 name old0");
    replace_interface(&lan);
    a.signal(signal::SIGCONT);
    lan.wait_responder("0");
    assert!(!lan.ip(0, "address show dev old0").contains(VIRTUAL_IP));
    // It hears other machines there.
    let _b = start(&lan, 1, Settings { priority: 200, ..FAST }, "");
    wait_role(&a, "backup", "peer-preferred");
}

#[test]
fn an_interface_that_appears_after_the_start_is_used() {
    let Ok(lan) = Lan::new(1) else { skip!("no network namespaces") };
    lan.ip(0, "link delete eth0");
    let a = start(&lan, 0, FAST, "");
    wait_fault(&a, "no such device");
    replace_interface(&lan);
    lan.wait_address(0, true);
}

#[test]
fn a_new_ethernet_address_is_announced() {
    const MAC: &str = "02:00:00:00:00:42";
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let a = start(&lan, 0, FAST, "");
    lan.wait_address(0, true);
    // The client is silent, so only announcements change what it knows.
    lan.ip(1, &format!("neighbour add {VIRTUAL_IP} lladdr 02:00:00:00:00:01 nud stale dev eth0"));
    lan.ip(0, &format!("link set eth0 address {MAC}"));
    wait_until("the announcement", WAIT_TIMEOUT, || lan.ip(1, "neighbour").contains(MAC));
    assert_eq!(router(&a).takeovers, 1);
}

#[test]
fn a_new_own_address_is_the_source_of_advertisements_and_breaks_ties() {
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    sysctl(&lan.hosts[0], "ipv4/conf/eth0/promote_secondaries", "1");
    let a = lan.start_first(0, "a", "");
    let b = lan.start_advertising(SLOW_INTERVAL, 1, "b", "");
    lan.ip(0, "address add 10.9.0.9/24 dev eth0");
    lan.ip(0, "address delete 10.9.0.1/24 dev eth0");
    wait_until("the new source", WAIT_TIMEOUT, || router(&b).peer.as_deref() == Some("10.9.0.9"));
    // The kernel has promoted the virtual address, which was next in line.
    wait_until("the own address to be primary", WAIT_TIMEOUT, || {
        lan.ip(0, "route get 10.9.0.2").contains("src 10.9.0.9 ")
    });
    lan.partition(true);
    wait_role(&b, "active", "peer-silent");
    lan.partition(false);
    wait_role(&b, "backup", "peer-preferred");
    assert_eq!((router(&a).role.as_str(), router(&a).takeovers), ("active", 1));
}

#[test]
fn a_machine_that_loses_its_own_address_resigns() {
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    // The address of a second virtual router is no substitute.
    let second =
        "[vrrp.x]\ninterface = 'eth0'\nrouter_id = 8\naddresses = '10.8.0.1'\npriority = 255";
    let a = start(&lan, 0, Settings { priority: 255, ..SLOW }, second);
    let b = start(&lan, 1, SLOW, "");
    wait_heard(&b, 255);
    lan.ip(0, "address delete 10.9.0.1/24 dev eth0");
    wait_fault(&a, "no IPv4 address of its own");
    wait_heard(&b, 0);
    wait_until("both to be released", WAIT_TIMEOUT, || {
        lan.ip(0, "-4 address show eth0").is_empty()
    });
}

#[test]
fn ipv6_waits_for_a_usable_link_local_address() {
    let Ok(lan) = Lan::new(1) else { skip!("no network namespaces") };
    sysctl(&lan.hosts[0], "ipv6/conf/eth0/dad_transmits", "1000");
    lan.ip(0, "link set eth0 down");
    let a = start(&lan, 0, Settings { address: "fd09::100/64", ..FAST }, "");
    wait_fault(&a, "is down");
    lan.ip(0, "link set eth0 up");
    wait_fault(&a, "duplicate address detection");
    lan.ip(0, "address add fe80::1/64 dev eth0 nodad");
    wait_role(&a, "active", "peer-silent");
    lan.ip(0, "-6 address flush dev eth0 scope link");
    wait_fault(&a, "no link-local IPv6 address");
    assert!(!lan.ip(0, "address").contains("fd09::100"));
}

#[test]
#[ignore = "needs curl"]
fn the_interface_with_the_virtual_mac_address_is_restored() {
    need!("curl");
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let a = start(&lan, 0, FAST, "virtual_mac = true");
    lan.wait_responder("0");
    let link = lan.ip(0, "-brief link show type macvlan");
    let name = link.split('@').next().unwrap();
    for damage in ["link set X down", "link delete X", "link set X address 02:00:00:00:00:42"] {
        lan.ip(0, &damage.replace('X', name));
        lan.wait_responder("0");
        wait_until(damage, WAIT_TIMEOUT, || {
            lan.ip(0, "link show up").contains("00:00:5e:00:01:07")
        });
    }
    assert_eq!(router(&a).takeovers, 1);
    lan.plug(0, "down");
    wait_fault(&a, "no carrier");
    assert!(!lan.has_address(0));
    lan.plug(0, "up");
    lan.wait_responder("0");
}

#[test]
fn lost_notifications_cause_no_fault_and_hide_no_change() {
    let Ok(lan) = Lan::new(1) else { skip!("no network namespaces") };
    let a = start(&lan, 0, FAST, "");
    wait_role(&a, "active", "peer-silent");
    let dir = TempDir::new();
    let batch = dir.write("batch", &"address replace 192.0.2.1/32 dev lo\n".repeat(5000));
    a.signal(signal::SIGSTOP);
    lan.hosts[0].ip(&["-batch", batch.to_str().unwrap()]).unwrap();
    lan.plug(0, "down");
    a.signal(signal::SIGCONT);
    wait_fault(&a, "no carrier");
    lan.plug(0, "up");
    wait_role(&a, "active", "peer-silent");
    assert!(!a.stderr().contains("watching interfaces"), "{}", a.stderr());
}
