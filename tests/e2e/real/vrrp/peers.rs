//! Peers that are blocked, routed, cut off or configured differently.

use std::fs;

use evenkeel_admin_api::Severity;

use super::oracle::*;
use super::*;
use crate::process::helpers::run_cli_on;

/// Makes the firewall of a host drop the VRRP packets that it sends to this address.
fn block(host: &Netns, to: &str) {
    let rules = format!(
        "table ip vrrp {{ chain out {{ type filter hook output priority 0; ip daddr {to} ip protocol 112 drop; }}; }}"
    );
    assert!(host.command("nft").arg(rules).status().unwrap().success());
}

#[track_caller]
fn wait_log(proxy: &Evenkeel, text: &str) {
    assert!(proxy.wait_stderr(text, WAIT_TIMEOUT).is_some(), "{text}: {}", proxy.stderr());
}

fn a_blocked_unicast_peer_does_not_affect_the_others(product: Product) {
    need!("nft");
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    lan.hosts[..2].iter().for_each(|host| block(host, "10.9.0.3"));
    let _b = product.start(&lan, 1, Settings { peers: &["10.9.0.3", "10.9.0.1"], ..FAST });
    lan.wait_address(1, true);
    let a = product.start(
        &lan,
        0,
        Settings { priority: 200, peers: &["10.9.0.3", "10.9.0.2"], ..FAST },
    );
    lan.wait_address(0, true);
    lan.wait_address(1, false);
    if let Some(a) = a.evenkeel() {
        wait_until("several errors", WAIT_TIMEOUT, || {
            a.admin.metric("evenkeel_vrrp_send_errors_total", &[]) >= 3.0
        });
        let error = "sending advertisements to 10.9.0.3: operation not permitted";
        assert_eq!(router(a).send_error.as_deref(), Some(error));
        wait_log(a, error);
        assert_eq!((a.stderr().matches(error).count(), router(a).takeovers), (1, 1));
    }
}
with_both!(a_blocked_unicast_peer_does_not_affect_the_others);

#[test]
fn a_machine_whose_advertisements_are_all_blocked_serves_and_reports_its_rival() {
    need!("nft");
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    block(&lan.hosts[0], "224.0.0.18");
    let a = start(&lan, 0, Settings { priority: 200, ..FAST }, "");
    let _b = start(&lan, 1, FAST, "");
    wait_log(&a, "the firewall allows IP protocol 112");
    wait_log(&a, "10.9.0.2 is active too");
    wait_conflict(&a, Some("10.9.0.2 is active too"));
    assert_eq!((router(&a).role.as_str(), router(&a).takeovers), ("active", 1));
}

/// Two hosts in different networks, 10.9.0.1 and 10.9.1.2, or fd09::1 and fd09:1::2.
fn routed_lan() -> Result<Lan, String> {
    let lan = Lan::new(2)?;
    sysctl(&lan.switch, "ipv4/ip_forward", "1");
    sysctl(&lan.switch, "ipv6/conf/all/forwarding", "1");
    lan.ip(1, "-4 address flush dev eth0");
    lan.ip(1, "address add 10.9.1.2/24 dev eth0");
    for (host, cable) in lan.cables.iter().enumerate() {
        lan.switch.ip(&["link", "set", cable, "nomaster"])?;
        lan.switch.ip(&["address", "add", &format!("10.9.{host}.254/24"), "dev", cable])?;
        lan.switch.ip(&[
            "address",
            "add",
            &format!("fd09:{host}::ff/64"),
            "dev",
            cable,
            "nodad",
        ])?;
        lan.switch.ip(&["address", "add", "fe80::ff/64", "dev", cable, "nodad"])?;
        lan.ip(host, &format!("address add fd09:{host}::{}/64 dev eth0 nodad", host + 1));
        lan.ip(host, &format!("route add default via 10.9.{host}.254"));
        lan.ip(host, &format!("route add default via fd09:{host}::ff"));
    }
    Ok(lan)
}

/// Evenkeel and the product each take the address from the other.
fn unicast_peers_may_be_behind_a_router(product: Product) {
    let Ok(lan) = routed_lan() else { skip!("no network namespaces") };
    let settings = Settings { address: "10.9.0.100/32", ..FAST };
    let _b = product.start(&lan, 1, Settings { peers: &["10.9.0.1"], ..settings });
    lan.wait_address(1, true);
    let a = start(&lan, 0, Settings { priority: 200, peers: &["10.9.1.2"], ..settings }, "");
    lan.wait_address(1, false);
    a.reload(fs::read_to_string(a.config_path()).unwrap().replace("ity = 200", "ity = 50"));
    wait_role(&a, "backup", "peer-preferred");
    assert_eq!(router(&a).ignored, 0);
}
with_both!(unicast_peers_may_be_behind_a_router);

#[test]
fn routed_ipv6_peers_advertise_from_their_global_addresses() {
    let Ok(lan) = routed_lan() else { skip!("no network namespaces") };
    // The same list on both.
    let settings =
        Settings { address: "fd09:9::100/128", peers: &["fd09::1", "fd09:1::2"], ..FAST };
    lan.ip(0, "address add fd09::77/64 dev eth0 nodad");
    let b = start(&lan, 1, settings, "");
    wait_role(&b, "active", "peer-silent");
    let _a = start(&lan, 0, Settings { priority: 200, ..settings }, "");
    wait_role(&b, "backup", "peer-preferred");
    assert_eq!(router(&b).peer.as_deref(), Some("fd09::1"));
}

#[test]
#[ignore = "needs keepalived"]
fn a_peer_with_authentication_is_counted_and_logged_once() {
    need!("keepalived");
    for kind in ["PASS", "AH"] {
        let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
        let dir = TempDir::new();
        let lines = format!(
            "version 2\npriority 255\nadvert_int 1\nauthentication {{\nauth_type {kind}\nauth_pass secret\n}}"
        );
        let _peer = keepalived(&lan.hosts[1], &dir, VIRTUAL_IP, &lines);
        let a = start(&lan, 0, SLOW, "version = 2");
        wait_until(kind, WAIT_TIMEOUT, || router(&a).ignored >= 2);
        assert!(router(&a).dropped.keys().eq(["authentication"]), "{:?}", router(&a));
        wait_log(&a, "from 10.9.0.2: it uses authentication");
        assert_eq!(a.stderr().matches("remove `authentication`").count(), 1);
        assert_eq!((router(&a).peer_priority, lan.has_address(0)), (Some(255), false), "{kind}");
    }
}

#[track_caller]
fn wait_conflict(proxy: &Evenkeel, text: Option<&str>) {
    wait_until(&format!("the conflict {text:?}"), WAIT_TIMEOUT, || {
        let problems = proxy.admin.status().problems;
        let conflict = problems.iter().find(|problem| problem.kind == "router-conflict");
        match (conflict, text) {
            (Some(found), Some(text)) => {
                found.severity == Severity::Critical && found.message.contains(text)
            }
            (found, text) => found.is_none() && text.is_none(),
        }
    });
}

#[test]
fn an_owner_with_other_settings_keeps_the_address_until_it_leaves() {
    for (setting, hint) in
        [("version = 2", "same `version`"), ("router_id = 8", "same `router_id`")]
    {
        let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
        let owner = start(&lan, 1, Settings { priority: 255, ..SLOW }, "");
        let config = fs::read_to_string(owner.config_path()).unwrap().replace("= 255", "= 50");
        let kept = if setting.starts_with("version") { "router_id = 7\n" } else { "" };
        owner.reload(config.replace("router_id = 7", &format!("{kept}{setting}")));
        wait_until("the new settings", WAIT_TIMEOUT, || {
            let seen = router(&owner);
            (seen.role.as_str(), seen.priority, seen.takeovers) == ("active", 50, 2)
        });

        let newcomer = start(&lan, 0, SLOW, "");
        wait_conflict(&newcomer, Some(hint));
        lan.wait_adverts(0, 5);
        assert_eq!(router(&newcomer).takeovers, 0, "{setting}");

        owner.signal(signal::SIGTERM);
        lan.wait_address(0, true);
        wait_conflict(&newcomer, None);
    }
}

#[test]
#[ignore = "needs nft"]
fn two_active_machines_are_a_problem_while_they_are_in_sync() {
    need!("nft");
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let dir = TempDir::new();
    let secret = dir.write("secret", &"s".repeat(32));
    let sync = format!(
        "[sync]\nbind = ':9910'\npeers = ['10.9.0.1:9910', '10.9.0.2:9910']\nsecret.file = '{}'",
        secret.display()
    );
    let pair = [(0, 255), (1, 100)]
        .map(|(host, priority)| start(&lan, host, Settings { priority, ..FAST }, &sync));

    block(&lan.hosts[0], "224.0.0.18");
    block(&lan.hosts[1], "224.0.0.18");
    pair.iter().for_each(|machine| wait_conflict(machine, Some("is active too")));

    assert!(lan.hosts[0].command("nft").arg("flush ruleset").status().unwrap().success());
    pair.iter().for_each(|machine| wait_conflict(machine, None));
}

#[test]
#[ignore = "needs keepalived"]
fn keepalived_ignores_reports_and_learns_of_a_lost_pool_from_the_priority() {
    need!("keepalived");
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let server = lan.hosts[0].enter(|| std::net::TcpListener::bind("127.0.0.1:81")).unwrap();
    let pools = "pools = ['app', 'other']\n[pool.other]\ntargets = ['127.0.0.1:82']\n\
                 [pool.app]\ntargets = ['127.0.0.1:81']\nhealth.interval = '200ms'";
    let a = start(&lan, 0, Settings { priority: 200, ..SLOW }, pools);
    wait_role(&a, "active", "peer-silent");
    let dir = TempDir::new();
    let peer = keepalived(&lan.hosts[1], &dir, "10.9.0.100/24", "advert_int 1");
    lan.wait_adverts(1, 8);
    assert!(!lan.has_address(1));

    drop(server);
    wait_role(&a, "backup", "unfit");
    assert_eq!(router(&a).priority, 2);
    let log = (peer.stdout() + &peer.stderr()).to_lowercase();
    assert!(log.contains("backup") && !log.contains("invalid") && !log.contains("wrong"), "{log}");
}

#[test]
fn settings_that_differ_between_machines_are_logged() {
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let other = Settings { priority: 255, interval_ms: 2000, ..SLOW };
    let a = start(&lan, 0, SLOW, "version = 2");
    let b = start(&lan, 1, other, "version = 2");
    let config = fs::read_to_string(b.config_path()).unwrap();
    b.reload(config.replace("'10.9.0.100/24'", "['10.9.0.100/24', '10.9.0.101/24']"));
    wait_log(&a, "10.9.0.2 advertises every 2s");
    wait_log(&a, "disagree about the address 10.9.0.101");
    assert_eq!(router(&a).ignored, 0);
}

fn an_unrelated_router_with_the_same_id_is_ignored(product: Product) {
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let other = start(&lan, 1, Settings { address: "10.9.0.77/24", priority: 200, ..FAST }, "");
    wait_role(&other, "active", "peer-silent");
    let a = product.start(&lan, 0, FAST);
    lan.wait_address(0, true);
    if let Some(a) = a.evenkeel() {
        wait_log(a, "from 10.9.0.2: it has none of our addresses");
        assert_eq!(router(a).peer, None);
    }
}
with_both!(an_unrelated_router_with_the_same_id_is_ignored);

#[test]
fn a_sender_that_unicast_peers_does_not_list_is_ignored() {
    for peers in [&[][..], &["10.9.0.1"]] {
        let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
        let _other = start(&lan, 1, Settings { priority: 200, peers, ..FAST }, "");
        let a = start(&lan, 0, Settings { peers: &["10.9.0.3"], ..FAST }, "");
        wait_log(&a, "from 10.9.0.2: its sender is not in `unicast_peers`");
        wait_role(&a, "active", "peer-silent");
        assert_eq!(router(&a).peer, None);
    }
}

#[test]
#[ignore = "takes long"]
fn advertisements_continue_while_a_large_configuration_is_applied() {
    crate::stalls::retry_if_stalled(std::time::Duration::from_millis(250), || {
        let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
        let settings = Settings { interval_ms: 100, ..FAST };
        let a = start(&lan, 0, Settings { priority: 200, ..settings }, "");
        wait_role(&a, "active", "peer-silent");
        let b = start(&lan, 1, settings, "");
        wait_heard(&b, 200);
        let pool = |number| format!("[pool.p{number}]\ntargets = ['10.9.0.9:80']\n");
        let pools: String = (0..10_000).map(pool).collect();
        a.write_config(fs::read_to_string(a.config_path()).unwrap() + &pools);
        for command in ["reload", "route add web new when.path=/new pool=p1"] {
            let output = run_cli_on(&a, &command.split(' ').collect::<Vec<_>>());
            assert_eq!(output.code, Some(0), "{}", output.stderr);
        }
        assert_eq!(router(&b).takeovers, 0);
    });
}

/// An `on_change` that writes the host's number to the file `cloud` when it becomes active. It
/// waits while the file `busy` is in its folder.
fn cloud_hook(cloud: &TempDir, host: usize) -> String {
    let path = cloud.path().join("cloud");
    format!(
        "on_change = ['sh', '-c', 'test {{role}} = active || exit 0; \
         while test -e busy; do touch waiting; sleep 0.1; done; printf {host} >>{}']",
        path.display()
    )
}

#[track_caller]
fn wait_cloud(cloud: &TempDir, ending: &str) {
    wait_until(&format!("the cloud's calls to end with {ending}"), WAIT_TIMEOUT, || {
        fs::read_to_string(cloud.path().join("cloud")).is_ok_and(|calls| calls.ends_with(ending))
    });
}

#[test]
fn the_winner_of_a_partition_runs_on_change_again() {
    for lines in ["", "virtual_mac = true"] {
        let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
        let cloud = TempDir::new();
        let lines = |host| format!("{lines}\n{}", cloud_hook(&cloud, host));
        let a = start(&lan, 0, Settings { priority: 200, ..FAST }, &lines(0));
        wait_cloud(&cloud, "0");
        let _b = start(&lan, 1, FAST, &lines(1));
        lan.partition(true);
        wait_cloud(&cloud, "1");
        lan.partition(false);
        wait_cloud(&cloud, "0");
        assert_eq!(router(&a).takeovers, 1);
    }
}

#[test]
fn the_winner_runs_on_change_again_if_the_partition_heals_in_one_direction_first() {
    need!("nft");
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let cloud = TempDir::new();
    let _a = start(&lan, 0, Settings { priority: 200, ..FAST }, &cloud_hook(&cloud, 0));
    wait_cloud(&cloud, "0");
    lan.partition(true);
    block(&lan.hosts[1], "224.0.0.18");
    let b = start(&lan, 1, FAST, &cloud_hook(&cloud, 1));
    wait_cloud(&cloud, "1");
    lan.partition(false);
    wait_role(&b, "backup", "peer-preferred");
    assert!(lan.hosts[1].command("nft").arg("delete table ip vrrp").status().unwrap().success());
    wait_cloud(&cloud, "10");
}

#[test]
fn the_winner_runs_on_change_again_after_a_slow_one_of_the_loser() {
    let Ok(lan) = Lan::new(2) else { skip!("no network namespaces") };
    let cloud = TempDir::new();
    let _a = start(&lan, 0, Settings { priority: 200, ..FAST }, &cloud_hook(&cloud, 0));
    wait_cloud(&cloud, "0");
    let b = start(&lan, 1, FAST, &cloud_hook(&cloud, 1));
    fs::write(b.dir().join("busy"), "").unwrap();
    lan.partition(true);
    wait_until("its hook to begin", WAIT_TIMEOUT, || b.dir().join("waiting").exists());
    lan.partition(false);
    wait_role(&b, "backup", "peer-preferred");
    wait_cloud(&cloud, "00");
    fs::remove_file(b.dir().join("busy")).unwrap();
    wait_cloud(&cloud, "10");
}
