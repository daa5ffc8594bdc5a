//! `dig` queries small name servers through the balancer.

use std::process::Output;

use evenkeel_testkit::dns::{NameServer, a};
use evenkeel_testkit::{Config, WAIT_TIMEOUT, command, need, wait_until};

use crate::support::start;

/// Queries `n0.example` and so on, each from its own port.
fn dig(port: u16, count: usize) -> Output {
    let port = port.to_string();
    let names = (0..count).map(|n| format!("n{n}.example"));
    let mut dig = command("dig");
    // dig shares ports with others: at our address, it would now and then pick the listener's, and
    // query itself.
    dig.args(["-b", "127.0.0.2", "@127.0.0.1", "-p", &port, "+short", "+tries=3", "+time=10"])
        .args(names);
    dig.output().unwrap()
}

fn addresses(output: &Output) -> Vec<&str> {
    std::str::from_utf8(&output.stdout).unwrap().lines().collect()
}

#[test]
#[ignore = "needs dig"]
fn dig_gets_all_responses_while_a_server_dies() {
    need!("dig");
    let servers = [
        NameServer::with_records(|| vec![a(60, "192.0.2.1")]),
        NameServer::with_records(|| vec![a(60, "192.0.2.2")]),
    ];
    let config =
        Config::udp().targets(servers.iter().map(|server| server.addr)).listener("udp.answers = 1");
    let proxy = start(config);
    let port = proxy.web().port();
    let querying = std::thread::spawn(move || dig(port, 300));
    let [dies, lives] = servers;
    wait_until("a few questions", WAIT_TIMEOUT, || dies.queries().len() > 20);
    drop(dies);
    let output = querying.join().unwrap();
    // A query that the server had received when it died is lost, and dig prints that it retries.
    let (notices, answers): (Vec<_>, Vec<_>) =
        addresses(&output).into_iter().partition(|line| line.starts_with(";;"));
    assert!(notices.len() <= 1, "{notices:?}");
    assert_eq!(answers.len(), 300, "{answers:?}");
    assert!(
        answers.iter().all(|response| ["192.0.2.1", "192.0.2.2"].contains(response)),
        "{answers:?}"
    );
    assert!(lives.queries().len() >= 140);
    wait_until("all flows to end with their answers", WAIT_TIMEOUT, || {
        let ended = proxy.admin.listener("web").connections_ended;
        ended.get("finished").is_some_and(|count| *count >= 300)
    });
}
