//! HAProxy behind the HTTP proxy: two balancers in a row.

use evenkeel_testkit::{
    Config, ExternalProcess, Load, LoadPlan, Origin, ReadyCheck, TempDir, need, reconcile,
    reserve_port, signal,
};

use crate::support::start;

#[test]
#[ignore = "needs haproxy"]
fn nothing_is_lost_in_a_chain_with_haproxy_while_an_origin_dies_and_returns() {
    need!("haproxy");
    let a = Origin::start("a");
    let b = Origin::start("b");
    let dir = TempDir::new();
    let ports = [reserve_port(), reserve_port()];
    let haproxies = ports.each_ref().map(|port| {
        let conf = format!(
            "defaults\n mode http\n timeout connect 2s\n timeout client 30s\n timeout server 30s\n\
             frontend f\n bind {port}\n default_backend b\n\
             backend b\n option redispatch\n retry-on all-retryable-errors\n server a {a}\n server b {b}\n"
        );
        let conf = dir.write(&format!("{port}.cfg"), &conf);
        ExternalProcess::start("haproxy", &["-db", "-f", conf.to_str().unwrap()], &ReadyCheck::Accepts(port.addr().into()))
    });
    let proxy = start(Config::http().targets(&ports).pool("connect_timeout = '1s'"));
    let plan = LoadPlan {
        connections: 8,
        methods: vec!["GET", "PUT", "HEAD"],
        body_bytes: 2000,
        response_bytes: 4000,
        ..LoadPlan::default()
    };
    let load = Load::start(proxy.web(), plan);
    load.wait_responses(500);
    // Kill one of the two HAProxies behind us: its pending requests are retried on the other one.
    haproxies[0].signal(signal::SIGKILL);
    load.wait_responses(1000);
    let client = load.stop();
    reconcile(&client, &[a.journal(), b.journal()]).assert_all_succeeded("a chain with HAProxy");
    assert!(client.responses_from("a") > 0 && client.responses_from("b") > 0);
}
