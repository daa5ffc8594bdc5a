//! Changes while probes are running.

use std::io::Read;
use std::net::{IpAddr, Shutdown, TcpStream};
use std::sync::atomic::Ordering::SeqCst;

use evenkeel_config::Target;
use evenkeel_state::{AdminState, TargetEdit, TargetStatus};
use evenkeel_testkit::reserve_port;
use evenkeel_types::Reason;

use super::harness::{Harness, config, probed, probed_by_http, wait_for};
use super::origin::{Origin, hold};

fn target(address: &impl ToString) -> Target {
    let address = address.to_string().parse().unwrap();
    Target::new(address)
}

/// Waits until this origin has been probed three more times.
async fn some_probes_of(origin: &Origin) {
    let before = origin.accepted.load(SeqCst);
    wait_for("the origin is probed", || origin.accepted.load(SeqCst) >= before + 3).await;
}

#[tokio::test]
async fn targets_come_and_go_while_others_are_probed() {
    let first = Origin::tcp();
    let second = Origin::tcp();
    let mut harness = Harness::new(&[("p", probed(&[first.addr.to_string()], ""))]);
    harness.until("p", "up").await;
    harness.registry.targets().add("p", target(&second.addr)).unwrap();
    loop {
        if harness.until("p", "up").await == (second.addr.to_string(), Reason::ProbeSucceeded) {
            break;
        }
    }
    harness.registry.targets().remove("p", &target(&second.addr).address).unwrap();
    some_probes_of(&first).await;
    // Once this has been served, the probes that were in the kernel's queue are counted, too.
    let mut last = TcpStream::connect(second.addr).unwrap();
    last.shutdown(Shutdown::Write).unwrap();
    last.set_read_timeout(Some(evenkeel_testkit::WAIT_TIMEOUT)).unwrap();
    last.read_to_end(&mut Vec::new()).unwrap();
    let before = second.accepted.load(SeqCst);
    some_probes_of(&first).await;
    assert_eq!(second.accepted.load(SeqCst), before, "a removed target is left alone");
}

#[tokio::test]
async fn policy_change_applies_immediately() {
    let origin = Origin::http("HTTP/1.1 503 No\r\ncontent-length: 0\r\n\r\n");
    let addr = origin.addr.to_string();
    let slowly = format!(
        "targets = [\"{addr}\"]\n[pool.POOL.health]\ninterval = \"1h\"\nrise = 1\nfall = 1"
    );
    let mut harness = Harness::new(&[("p", slowly)]);
    harness.until("p", "up").await;
    harness.registry.apply(config(&[("p", probed_by_http(std::slice::from_ref(&addr), ""))]));
    assert_eq!(harness.until("p", "down").await, (addr.clone(), Reason::ProbeStatus));
    harness.registry.apply(config(&[("p", format!("targets = [\"{addr}\"]"))]));
    wait_for("without probes there is no verdict", || {
        harness.target("p", 0).status() == TargetStatus::Available
    })
    .await;
}

#[tokio::test]
async fn a_name_is_probed_once_it_has_an_address_and_anew_with_each() {
    let origin = Origin::at(([127, 0, 0, 1], 0).into(), hold);
    let health = "[pool.POOL.health]\ninterval = \"1h\"\nrise = 1\nfall = 1";
    let named = format!("targets = [\"db.test:{}\"]\n{health}", origin.addr.port());
    let mut harness =
        Harness::new(&[("p", named), ("clock", probed(&[origin.addr.to_string()], ""))]);
    some_probes_of(&origin).await;
    assert_eq!(harness.target("p", 0).status(), TargetStatus::Unknown);
    harness.registry.discovery().resolved("db.test", vec![IpAddr::from([127, 0, 0, 1])]);
    while harness.until("p", "up").await.1 != Reason::ProbeSucceeded {}
    // The interval is an hour, but new addresses are probed at once. Nothing listens on this one.
    harness.registry.discovery().resolved("db.test", vec![IpAddr::from([127, 0, 0, 2])]);
    assert_eq!(harness.until("p", "down").await.1, Reason::ProbeRefused);
}

#[tokio::test]
async fn a_target_is_probed_at_once_when_its_drain_ends() {
    let (origin, clock) = (Origin::tcp(), Origin::tcp());
    let slowly = format!("targets = [\"{}\"]\n[pool.POOL.health]\ninterval = \"1h\"", origin.addr);
    let harness = Harness::new(&[("p", slowly), ("clock", probed(&[clock.addr.to_string()], ""))]);
    let is_up = || harness.target("p", 0).status() == TargetStatus::Available;
    wait_for("the first probe", is_up).await;

    for admin_state in [AdminState::Draining, AdminState::Enabled] {
        some_probes_of(&clock).await;
        let edit = TargetEdit { admin_state: Some(admin_state), ..TargetEdit::default() };
        harness.registry.targets().edit("p", &target(&origin.addr).address, edit).unwrap();
    }
    assert_eq!(harness.target("p", 0).status(), TargetStatus::Unknown);
    wait_for("the second probe", is_up).await;
}

#[tokio::test]
async fn disabled_target_is_not_probed_and_keeps_its_state() {
    let clock = Origin::tcp();
    let closed = reserve_port();
    let pools = [
        ("p", probed(&[closed.to_string(), clock.addr.to_string()], "")),
        ("clock", probed(&[clock.addr.to_string()], "")),
    ];
    let mut harness = Harness::new(&pools);
    harness.until("p", "down").await;
    let edit = |admin_state| {
        let edit = TargetEdit { admin_state: Some(admin_state), ..TargetEdit::default() };
        harness.registry.targets().edit("p", &target(&closed).address, edit).unwrap();
    };
    edit(AdminState::Disabled);
    let origin = Origin::at(closed.addr(), hold);
    some_probes_of(&clock).await;
    assert_eq!(origin.accepted.load(SeqCst), 0);
    edit(AdminState::Enabled);
    assert_eq!(harness.target("p", 0).status(), TargetStatus::Down(Reason::ProbeRefused));
    while harness.until("p", "up").await.0 != closed.to_string() {}
}

#[tokio::test]
async fn a_thousand_targets_that_come_and_go_leave_nothing_behind() {
    let origin = Origin::at(([0, 0, 0, 0], 0).into(), hold);
    let port = origin.addr.port();
    let hanging = "targets = []\n[pool.POOL.health]\ncheck = \"http\"\ninterval = \"50ms\"\ntimeout = \"50ms\"";
    let harness = Harness::new(&[("p", hanging.to_owned())]);
    for round in 0..50 {
        let targets =
            (1..=20).map(|n| target(&format!("127.1.{round}.{n}:{port}"))).collect::<Vec<_>>();
        for target in &targets {
            harness.registry.targets().add("p", target.clone()).unwrap();
        }
        let open = || origin.open.load(SeqCst);
        wait_for("probes are under way", || open() >= 5).await;
        for target in &targets {
            harness.registry.targets().remove("p", &target.address).unwrap();
        }
        wait_for("probes are cut", || open() == 0).await;
    }
    assert!(origin.accepted.load(SeqCst) >= 250);
    let metrics = tokio::runtime::Handle::current().metrics();
    wait_for("the prober alone is left", || metrics.num_alive_tasks() == 1).await;
    // Other tests in this process have descriptors too, but a thousand would show.
    let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().count();
    assert!(descriptors < 800, "{descriptors} descriptors");
}
