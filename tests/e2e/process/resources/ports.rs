//! F38: no ephemeral ports left. Existing connections are used, the rejection has its own reason,
//! and the proxy recovers by itself.

use std::net::SocketAddr;

use evenkeel_admin_api::{Event, TargetState};
use evenkeel_testkit::{
    Client, Config, HangPoint, Load, LoadPlan, Netns, Origin, WAIT_TIMEOUT, get, reconcile, skip,
    wait_until,
};

use crate::support::launch;

const PORTS: usize = 100;

/// A network namespace with a hundred ephemeral ports, connected to ours by a veth pair; returns
/// its address and ours.
fn netns_with_few_ports() -> Result<(Netns, String, String), String> {
    let netns = Netns::new()?;
    // 198.18.0.0/15 is reserved for benchmarks (RFC 2544); two bytes of our address come from the
    // process id.
    let pid = std::process::id();
    let net = format!("198.{}.{}", 18 + pid / 256 % 2, pid % 256);
    netns.connect_host(&format!("{net}.2/24"), &format!("{net}.1/24"))?;
    let range =
        format!("echo 20000 {} > /proc/sys/net/ipv4/ip_local_port_range", 20_000 + PORTS - 1);
    let set =
        netns.command("sh").args(["-c", &range]).output().map_err(|error| error.to_string())?;
    if !set.status.success() {
        return Err(String::from_utf8_lossy(&set.stderr).into_owned());
    }
    Ok((netns, format!("{net}.2"), format!("{net}.1")))
}

#[test]
#[ignore = "takes long"]
fn f38_port_exhaustion_has_its_own_reason_and_recovers() {
    let (netns, inside, outside) = match netns_with_few_ports() {
        Ok(cramped) => cramped,
        Err(error) => skip!("no network namespace: {error}"),
    };
    let at = |host: &str| SocketAddr::new(host.parse().unwrap(), 0);
    let a = Origin::start_on("a", at(&outside), 1024);
    let b = Origin::start_on("b", at(&outside), 1024);
    let config =
        Config::http().bind([format!("{inside}:8080")]).listener("timeouts.response = '60s'");
    let proxy = launch(config.target(&a).target(&b)).wrap(&netns.wrap()).start();
    let web = SocketAddr::new(inside.parse().unwrap(), 8080);

    // Far more requests than ports, but sequential: they do not each need a connection.
    let plan = LoadPlan { connections: 8, requests: Some(2_000), ..LoadPlan::default() };
    reconcile(&Load::run(web, plan.clone()), &[a.journal(), b.journal()])
        .assert_all_succeeded("F38 reuse");
    let connects = a.journal().connections() + b.journal().connections();
    assert!(connects <= 40, "{connects} connections for 2,000 requests");

    // Each connection takes a port per target. All ports are taken, and then more are needed.
    for origin in [&a, &b] {
        origin.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
    }
    let before = a.journal().len() + b.journal().len();
    let mut waiting: Vec<Client> = Vec::new();
    let mut rejected = 0;
    for n in 0..2 * PORTS + 30 {
        let mut client = Client::connect(web);
        client.send(get("/"));
        let arrived = || a.journal().len() + b.journal().len() - before;
        let mine = waiting.len() + 1;
        wait_until("the request to arrive, or to be refused", WAIT_TIMEOUT, || {
            arrived() >= mine || client.is_readable()
        });
        if arrived() >= mine {
            waiting.push(client);
            continue;
        }
        let response = client.response("GET");
        assert_eq!(
            response.status_and_reason(),
            (503, "local-ports-exhausted"),
            "request {n}: {response:?}"
        );
        rejected += 1;
    }
    println!("F38: {} requests at once, {rejected} refused", waiting.len());
    assert!(
        waiting.len() > PORTS && rejected >= 30,
        "{} at once, {rejected} refused",
        waiting.len()
    );
    // A request is counted when it ends, which its client may notice first.
    wait_until("every refusal to be counted", WAIT_TIMEOUT, || {
        proxy.admin.requests_ended("local-ports-exhausted") == rejected
    });
    for origin in [&a, &b] {
        let seen = proxy.admin.target("app", origin);
        let is_used = matches!(seen.state, TargetState::Up | TargetState::Unknown);
        assert!(is_used && seen.failures_in_a_row == 0, "{seen:?}");
    }
    let is_ejection = |event: &&Event| event.to == Some(TargetState::Ejected);
    assert_eq!(
        proxy.admin.events().iter().filter(is_ejection).count(),
        0,
        "our own shortage was held against a target"
    );

    // All accepted requests get their responses, and new ones are served.
    a.reset_behaviour();
    b.reset_behaviour();
    for client in &mut waiting {
        assert_eq!(client.response("GET").status, 200);
    }
    drop(waiting);
    reconcile(&Load::run(web, plan), &[a.journal(), b.journal()]).assert_all_succeeded("F38 after");
}
