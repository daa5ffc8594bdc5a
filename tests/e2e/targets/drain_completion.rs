//! A target that is reported as drained, or is no longer listed, is safe to stop.

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{Client, Config, Evenkeel, Origin, WAIT_TIMEOUT, wait_until};

use crate::pair::helpers::upgrade;
use crate::process::helpers::{CommandOutput, run_cli_on};
use crate::support::start;

fn cli(proxy: &Evenkeel, line: &str) -> CommandOutput {
    run_cli_on(proxy, &line.split(' ').collect::<Vec<_>>())
}

#[test]
fn a_drain_waits_for_sticky_clients_and_then_gets_none() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let config = Config::http().targets([&a, &b]).pool("affinity = true\nalgorithm = 'first'");
    for drain in [format!("target drain app {a}"), "pool drain app".to_owned()] {
        for completion in ["--wait --idle 10ms", "--then close"] {
            let proxy = start(&config);
            let reaches_a = || {
                let before = a.journal().len();
                Client::connect(proxy.web()).get("/");
                a.journal().len() > before
            };
            assert!(reaches_a());
            let waited = std::thread::scope(|scope| {
                let waiting = scope.spawn(|| cli(&proxy, &format!("{drain} --wait --timeout 2s")));
                while !waiting.is_finished() {
                    assert!(reaches_a());
                    std::thread::sleep(std::time::Duration::from_millis(50));
                }
                waiting.join().unwrap()
            });
            assert!(waited.code == Some(1) && waited.stderr.contains("still"), "{waited:?}");
            cli(&proxy, &format!("{drain} {completion}")).expect_success();
            let _next = upgrade(&proxy);
            assert!(!reaches_a(), "{drain} {completion}");
        }
    }
}

#[test]
fn a_busy_target_stays_listed_after_its_removal_and_can_be_closed() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let base = || Config::tcp().target(&b);
    let with = |targets: &[&Origin], lines: &str| {
        base().add_listener("db", "tcp", "db", "").add_pool("db", targets, lines)
    };
    let emergency = format!("emergency = '{a}'");
    for (before, after) in [
        (with(&[&a], ""), Some(with(&[&b], ""))),
        (with(&[], &emergency), Some(with(&[&b], ""))),
        (with(&[&a], ""), Some(base().add_listener("db", "tcp", "app", ""))),
        (with(&[&a], ""), None),
    ] {
        let proxy = start(before);
        let mut client = Client::connect(proxy.listener_addr("db"));
        assert_eq!(client.get("/").origin(), "a");
        match after {
            Some(after) => (0..2).for_each(|_| drop(proxy.reload(&after))),
            None => proxy.admin.remove_target("db", &a),
        }
        let listed = proxy.admin.target("db", &a);
        assert_eq!((listed.state, listed.in_flight), (TargetState::Draining, 1));
        let is_shown = || cli(&proxy, "status targets").stdout.contains(&a.to_string());
        assert!(is_shown());
        let closed = cli(&proxy, &format!("target drain db {a} --wait --timeout 1ms --then close"));
        assert!(closed.stdout.contains("closed 1 connection"), "{closed:?}");
        client.wait_closed();
        wait_until("it to be gone", WAIT_TIMEOUT, || !is_shown());
    }
}
