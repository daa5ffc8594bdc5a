//! Machines that cannot reach the targets of a pool without `health`.

use std::io::ErrorKind;
use std::net::{TcpListener, TcpStream};

use evenkeel_testkit::Origin;

use super::*;

const TARGET: &str = "10.9.0.50";

/// Starts a machine whose site has its target on the last host.
fn machine(lan: &Lan, host: usize, keys: &str) -> Evenkeel {
    let tables = format!(
        "[site.'http://shop.test:81']\npool = 'app'\n[pool.app]\ntargets = ['{TARGET}:80']"
    );
    lan.start_advertising(SLOW_INTERVAL, host, "any", &format!("{keys}\n{tables}"))
}

fn start_target(lan: &Lan) -> Origin {
    lan.hosts[2].enter(|| Origin::start_on("a", format!("{TARGET}:80").parse().unwrap(), 128))
}

fn is_served(lan: &Lan) -> bool {
    let mut curl = lan.hosts[2].command("curl");
    curl.args(["-fs", "-m", "10", "-H", "host: shop.test", &format!("{VIRTUAL_IP}:81")]);
    curl.output().unwrap().status.success()
}

fn assert_follows_targets(key: &str, fault: &str) {
    need!("curl");
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    lan.ip(2, &format!("address add {TARGET}/24 dev eth0"));
    let a = machine(&lan, 0, &format!("priority = 255\n{key}"));
    wait_role(&a, "active", "peer-silent");
    let b = machine(&lan, 1, key);
    let wait_priorities = |expected: [u8; 2]| {
        wait_until("the priorities", WAIT_TIMEOUT, || {
            [&a, &b].map(|one| router(one).priority) == expected
        });
    };

    // The target is down for both machines, and then starts.
    assert!(!is_served(&lan));
    wait_priorities([1, 1]);
    assert_eq!(router(&b).fault.unwrap(), fault);
    let _target = start_target(&lan);
    wait_priorities([255, 100]);
    assert_eq!((router(&a).takeovers, router(&b).takeovers), (1, 0));

    lan.ip(0, &format!("route add unreachable {TARGET}"));
    assert!(!is_served(&lan));
    wait_role(&a, "backup", "unfit");
    assert!(is_served(&lan));

    // The machine notices the repair without any traffic.
    lan.ip(0, &format!("route delete unreachable {TARGET}"));
    wait_role(&b, "backup", "peer-preferred");
    assert!(is_served(&lan));
    assert_eq!((router(&a).takeovers, router(&b).takeovers), (2, 1));
}

#[test]
#[ignore = "needs curl"]
fn the_address_follows_the_targets_of_a_pool() {
    assert_follows_targets("pools = 'app'", "it cannot reach any target of pool app");
}

#[test]
#[ignore = "needs curl"]
fn the_address_follows_the_targets_of_a_site() {
    assert_follows_targets("track = 'shop.test'", "it cannot reach any target of pool app");
}

#[test]
#[ignore = "needs curl"]
fn the_address_follows_the_targets_of_all_pools() {
    assert_follows_targets("track = '*'", "it cannot reach any target on another machine");
}

#[test]
fn a_fault_of_all_machines_moves_nothing_and_hides_no_other() {
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    lan.ip(2, &format!("address add {TARGET}/24 dev eth0"));
    let _target = start_target(&lan);
    let keys = format!(
        "preempt = false\ntrack = '*'\ncheck = 'false'\n\
         [site.'http://dead.test:81']\ntargets = ['10.9.0.3:9']\nhealth = true\n\
         [site.'http://shop.test:81']\ntargets = ['{TARGET}:80']\nhealth.interval = '500ms'"
    );
    let a = lan.start_first(0, "a", &keys);
    let b = lan.start_advertising(SLOW_INTERVAL, 1, "b", &keys);
    wait_heard(&b, 2);
    lan.wait_adverts(1, 5);
    assert_eq!((router(&b).priority, router(&b).takeovers), (2, 0));

    lan.ip(0, &format!("route add unreachable {TARGET}"));
    wait_until("the loss", WAIT_TIMEOUT, || router(&a).priority == 1);
    wait_role(&b, "active", "peer-silent");
    wait_role(&a, "backup", "unfit");
}

#[test]
fn a_new_site_whose_server_does_not_run_yet_moves_nothing() {
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    lan.ip(2, &format!("address add {TARGET}/24 dev eth0"));
    let _target = start_target(&lan);
    let a = machine(&lan, 0, "priority = 255\ntrack = '*'");
    let b = machine(&lan, 1, "track = '*'");
    wait_heard(&b, 255);

    let config = std::fs::read_to_string(a.config_path()).unwrap();
    a.reload(format!(
        "{config}[site.'http://new.test:81']\ntargets = ['{TARGET}:9']\nhealth = true"
    ));
    lan.wait_adverts(1, 4);
    assert_eq!((router(&a).priority, router(&b).takeovers), (255, 0));
}

#[test]
fn an_edit_that_breaks_a_pool_on_the_active_machine_moves_the_address() {
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    lan.ip(2, &format!("address add {TARGET}/24 dev eth0"));
    let _target = start_target(&lan);
    let keys = format!(
        "preempt = false\npools = 'app'\n\
         [pool.app]\ntargets = ['{TARGET}:80']\nhealth.interval = '500ms'"
    );
    let a = lan.start_first(0, "a", &keys);
    let b = lan.start_advertising(SLOW_INTERVAL, 1, "b", &keys);
    wait_heard(&b, 100);

    let config = std::fs::read_to_string(a.config_path()).unwrap();
    a.reload(config.replace(&format!("{TARGET}:80"), &format!("{TARGET}:9")));
    wait_role(&b, "active", "peer-silent");
    wait_role(&a, "backup", "unfit");
}

/// Starts a machine that relays port 82 to the last host, and whose site has a stopped server.
fn relaying_machine(lan: &Lan, host: usize, keys: &str) -> Evenkeel {
    let tables = format!(
        "[listener.db]\nbind = ':82'\nprotocol = 'tcp'\npool = 'db'\n\
         [pool.db]\ntargets = ['{TARGET}:3306']"
    );
    machine(lan, host, &format!("{keys}\n{tables}"))
}

fn start_database(lan: &Lan) -> TcpListener {
    lan.ip(2, &format!("address add {TARGET}/24 dev eth0"));
    let database = lan.hosts[2].enter(|| TcpListener::bind((TARGET, 3306))).unwrap();
    database.set_nonblocking(true).unwrap();
    database
}

#[test]
#[ignore = "needs curl"]
fn the_targets_of_a_tcp_listener_get_no_connection_test() {
    need!("curl");
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let database = start_database(&lan);
    let a = relaying_machine(&lan, 0, "priority = 255\ntrack = ['*', 'shop.test']");
    wait_role(&a, "active", "peer-silent");
    let b = relaying_machine(&lan, 1, "track = ['*', 'shop.test']");

    assert!(!is_served(&lan));
    wait_until("the tests of both", WAIT_TIMEOUT, || {
        [&a, &b].iter().all(|one| router(one).fault.is_some())
    });
    assert_eq!(database.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn the_address_follows_the_client_connections_of_a_tcp_listener() {
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let _database = start_database(&lan);
    let a = relaying_machine(&lan, 0, "priority = 255\npools = 'db'");
    wait_role(&a, "active", "peer-silent");
    let b = relaying_machine(&lan, 1, "pools = 'db'");

    lan.ip(0, &format!("route add unreachable {TARGET}"));
    wait_until("the loss", WAIT_TIMEOUT, || {
        drop(lan.hosts[2].enter(|| TcpStream::connect(("10.9.0.1", 82))));
        router(&a).fault.as_deref() == Some("it cannot reach any target of pool db")
    });
    wait_role(&b, "active", "peer-silent");
    wait_role(&a, "backup", "unfit");
}

#[test]
fn a_lost_pool_moves_the_address_beside_dead_ones_and_with_its_name() {
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    lan.ip(2, &format!("address add {TARGET}/24 dev eth0"));
    let _target = start_target(&lan);
    let _wiki = lan.hosts[2].enter(|| Origin::start_on("b", "10.9.0.3:80".parse().unwrap(), 128));
    // So many make the reports longer than a frame.
    let dead = |number| {
        format!("[site.'http://{number}.test:81']\ntargets = ['10.9.0.3:9']\nhealth = true\n")
    };
    let keys = format!(
        "track = '*'\n{}[site.'http://wiki.test:81']\ntargets = ['10.9.0.3:80']\n\
         [site.'http://shop.test:81']\nname = 'shop'\ntargets = ['{TARGET}:80']\nhealth.interval = '500ms'",
        (0..150).map(dead).collect::<String>()
    );
    let a = lan.start_first(0, "a", &format!("priority = 200\n{keys}"));
    let b = lan.start_advertising(SLOW_INTERVAL, 1, "b", &keys);
    wait_heard(&b, 200);

    lan.ip(0, &format!("route add unreachable {TARGET}"));
    let reason = "it has lost pool shop, which 10.9.0.2 reaches";
    assert!(a.wait_stderr(reason, 3 * WAIT_TIMEOUT).is_some(), "{}", a.stderr());
    wait_role(&a, "backup", "unfit");
    lan.wait_adverts(0, 12);
    assert_eq!((router(&a).priority, router(&a).takeovers, router(&b).takeovers), (200, 1, 1));

    lan.ip(0, &format!("route delete unreachable {TARGET}"));
    wait_role(&b, "backup", "peer-preferred");
}

#[test]
fn a_backup_tests_the_lost_target_of_a_tcp_listener_without_a_connection() {
    // The kernel completes a handshake after 200 ms.
    crate::stalls::retry_if_stalled(std::time::Duration::from_millis(200), || {
        let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
        let database = start_database(&lan);
        let keys = "track = '*'\n[site.'http://wiki.test:81']\ntargets = ['10.9.0.3:80']";
        let _wiki = lan.hosts[2].enter(|| TcpListener::bind("10.9.0.3:80")).unwrap();
        let a = relaying_machine(&lan, 0, &format!("priority = 255\n{keys}"));
        wait_role(&a, "active", "peer-silent");
        let b = relaying_machine(&lan, 1, keys);
        wait_heard(&b, 255);

        lan.ip(0, &format!("route add unreachable {TARGET}"));
        drop(lan.hosts[2].enter(|| TcpStream::connect(("10.9.0.1", 82))));
        assert!(a.wait_stderr("it has lost pool db, which", 3 * WAIT_TIMEOUT).is_some());
        assert_eq!(database.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    });
}

#[test]
fn an_unknown_name_in_track_is_a_fault() {
    let Ok(lan) = Lan::new(1) else { skip!("no network namespaces") };
    let a = lan.start(0, "a", "track = 'typo'");

    wait_role(&a, "active", "peer-silent");
    assert!(router(&a).fault.unwrap().contains("neither a pool nor a site"));
}
