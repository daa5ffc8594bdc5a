//! The virtual address beside other addresses, and programs that add or remove it.

use std::thread::sleep;
use std::time::Duration;

use super::oracle::*;
use super::*;

/// Hosts on which removing a primary address removes its secondary ones, as is the kernel's default.
fn lan_without_promotion(hosts: u8) -> Result<Lan, String> {
    let lan = Lan::new(hosts)?;
    for host in &lan.hosts {
        sysctl(host, "ipv4/conf/all/promote_secondaries", "0");
        sysctl(host, "ipv4/conf/eth0/promote_secondaries", "0");
    }
    Ok(lan)
}

fn the_own_address_survives_a_flush_and_the_next_hand_over(product: Product) {
    let Ok(lan) = lan_without_promotion(2) else { skip!("no network namespaces") };
    let _a = product.start(&lan, 0, SLOW);
    lan.wait_address(0, true);
    lan.ip(0, "-4 address flush dev eth0");
    // A renewal is due in this time, but no advertisement. It must not make the virtual address the
    // primary one.
    sleep(Duration::from_millis(500));
    lan.ip(0, "address add 10.9.0.1/24 dev eth0");
    lan.wait_address(0, true);
    assert!(lan.ip(0, "route get 10.9.0.2").contains("src 10.9.0.1 "));
    let _b = product.start(&lan, 1, Settings { priority: 200, ..FAST });
    lan.wait_address(0, false);
    assert!(lan.ip(0, "address").contains("10.9.0.1/24"));
}
with_both!(the_own_address_survives_a_flush_and_the_next_hand_over);

#[test]
fn addresses_added_after_ours_survive_its_removal_and_its_expiry() {
    for ending in [signal::SIGTERM, signal::SIGKILL] {
        let Ok(lan) = lan_without_promotion(1) else { skip!("no network namespaces") };
        let a = start(&lan, 0, Settings { address: "10.8.0.100/24", ..FAST }, "");
        wait_role(&a, "active", "peer-silent");
        lan.ip(0, "address add 10.8.0.1/24 dev eth0");
        lan.ip(0, "route add 192.0.2.0/24 via 10.8.0.254");
        wait_until("the own address to be the source", WAIT_TIMEOUT, || {
            lan.ip(0, "route get 192.0.2.1").contains("src 10.8.0.1 ")
        });
        a.signal(ending);
        wait_until("the release", WAIT_TIMEOUT, || !lan.ip(0, "address").contains("10.8.0.100"));
        assert!(lan.ip(0, "route get 192.0.2.1").contains("src 10.8.0.1 "));
    }
}

#[test]
fn a_reload_removes_only_the_address_that_it_drops() {
    let Ok(lan) = lan_without_promotion(1) else { skip!("no network namespaces") };
    let a = start(&lan, 0, Settings { address: "10.8.0.100/24", ..FAST }, "");
    wait_role(&a, "active", "peer-silent");
    let config = std::fs::read_to_string(a.config_path()).unwrap();
    for addresses in
        [&["10.8.0.100/24", "10.8.0.101/24"][..], &["10.8.0.101/24"], &["10.8.0.101/16"]]
    {
        a.reload(config.replace("'10.8.0.100/24'", &format!("{addresses:?}")));
        wait_until(&format!("{addresses:?}"), WAIT_TIMEOUT, || {
            let seen = lan.ip(0, "-brief -4 address show eth0");
            seen.split_whitespace().skip(3).eq(addresses.iter().copied())
        });
    }
    assert_eq!(router(&a).takeovers, 1);
}

fn a_backup_removes_the_copy_that_a_killed_predecessor_has_left(product: Product) {
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let _a = start(&lan, 0, Settings { priority: 255, ..SLOW }, "");
    lan.ip(1, &format!("address add {VIRTUAL_IP}/24 dev eth0"));
    let _b = product.start(&lan, 1, SLOW);
    lan.wait_address(1, false);
    assert!(lan.ip(1, "address").contains("10.9.0.2/24"));
}
with_both!(a_backup_removes_the_copy_that_a_killed_predecessor_has_left);

#[test]
fn a_backup_removes_copies_at_any_time_and_with_any_prefix() {
    for lines in ["", "virtual_mac = true"] {
        let Ok(lan) = lan_without_promotion(2) else { skip!("no network namespaces") };
        let _a = start(&lan, 0, Settings { priority: 255, ..SLOW }, lines);
        // The copy is the primary address.
        lan.ip(1, "address delete 10.9.0.2/24 dev eth0");
        lan.ip(1, &format!("address add {VIRTUAL_IP}/24 dev eth0"));
        lan.ip(1, "address add 10.9.0.2/24 dev eth0");
        let b = start(&lan, 1, SLOW, lines);
        lan.wait_address(1, false);
        lan.ip(1, &format!("address add {VIRTUAL_IP}/32 dev eth0"));
        lan.wait_address(1, false);
        assert!(b.wait_stderr("removed 10.9.0.100 from eth0", WAIT_TIMEOUT).is_some());
        lan.plug(1, "down");
        wait_fault(&b, "no carrier");
        lan.ip(1, &format!("address add {VIRTUAL_IP}/16 dev eth0"));
        lan.wait_address(1, false);
        assert!(lan.ip(1, "address").contains("10.9.0.2/24"));
        assert_eq!(router(&b).takeovers, 0);
    }
}

#[test]
fn the_only_address_of_a_machine_is_never_removed() {
    let Ok(lan) = Lan::new(1) else { skip!("no network namespaces") };
    let a = start(&lan, 0, Settings { address: "10.9.0.1/24", ..FAST }, "");
    wait_fault(&a, "no IPv4 address of its own");
    a.signal(signal::SIGTERM);
    a.wait_exit(WAIT_TIMEOUT);
    assert!(lan.ip(0, "address").contains("10.9.0.1/24"));
}

fn an_address_that_is_removed_by_hand_returns(product: Product) {
    let Ok(lan) = Lan::new(1) else { skip!("no network namespaces") };
    let a = product.start(&lan, 0, FAST);
    lan.wait_address(0, true);
    lan.ip(0, &format!("address delete {VIRTUAL_IP}/24 dev eth0"));
    lan.wait_address(0, true);
    a.evenkeel().inspect(|a| assert_eq!(router(a).takeovers, 1));
}
with_both!(an_address_that_is_removed_by_hand_returns);

/// A host with the IPv6 addresses `fe80::1` and `fd09::1`. The second has a lifetime, as if it were
/// from a router advertisement.
fn ipv6_lan() -> Result<Lan, String> {
    let lan = Lan::new(1)?;
    lan.ip(0, "address add fe80::1/64 dev eth0 nodad");
    lan.ip(0, "address add fd09::1/64 dev eth0 nodad valid_lft 9000 preferred_lft 9000");
    Ok(lan)
}

fn the_virtual_ipv6_address_is_not_the_source_of_connections(product: Product) {
    let Ok(lan) = ipv6_lan() else { skip!("no network namespaces") };
    let _a = product.start(&lan, 0, Settings { address: "fd09::100/128", ..FAST });
    wait_until("the address", WAIT_TIMEOUT, || lan.ip(0, "address").contains("fd09::100"));
    let route = lan.ip(0, "route get fd09::101");
    assert!(route.contains("src fd09::1 "), "{route}");
}
with_both!(the_virtual_ipv6_address_is_not_the_source_of_connections);

#[test]
fn the_virtual_ipv6_address_leaves_the_route_of_its_network_alone() {
    let Ok(lan) = ipv6_lan() else { skip!("no network namespaces") };
    let a = start(&lan, 0, Settings { address: "fd09::100/64", ..FAST }, "");
    wait_role(&a, "active", "peer-silent");
    // During an upgrade, version 0.1.0 renews it like this, which passes its lifetime to the route.
    lan.ip(0, "address replace fd09::100/64 dev eth0 nodad valid_lft 60 preferred_lft 60");
    let has_own_lifetime = || {
        let route = lan.ip(0, "-6 route show fd09::/64");
        route.contains("expires 8") || route.contains("expires 9000")
    };
    wait_until("the route's lifetime to be restored", WAIT_TIMEOUT, has_own_lifetime);
    // Two renewals.
    sleep(Duration::from_secs(2));
    assert!(lan.ip(0, "route get fd09::101").contains("src fd09::1 "));
    a.signal(signal::SIGTERM);
    a.wait_exit(WAIT_TIMEOUT);
    assert!(has_own_lifetime(), "{}", lan.ip(0, "-6 route"));
}
