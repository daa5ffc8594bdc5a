//! Cluster membership, and how failed nodes are reported.

use std::io::{Read, Write};

use evenkeel_admin_api::NodeState;
use evenkeel_testkit::{
    Client, Stream, TempDir, TestCa, TlsClient, command, need, signal, skip, wait_until,
};

use super::helpers::{
    LONG_TIMEOUT, TestCluster, assert_cli_output, nodes, run_cli, wait_agents, wait_healthy,
    wait_reason, wait_state,
};
use super::traffic::without_loss;

#[test]
fn node_failure_return_and_departure_are_detected() {
    let site = TestCluster::new();
    let [first, second, third] = site.nodes();
    third.signal(signal::SIGKILL);
    for node in [&first, &second] {
        wait_state(node, "n2", NodeState::Unreachable);
        wait_reason(node, "n2", Some("node-refuses"));
    }
    assert_cli_output(&first, "status nodes --status problem", 0, "unreachable  node-refuses");
    let listed = |words| {
        let (_, table) = run_cli(&first, &format!("status nodes --status {words}"));
        table
            .lines()
            .skip(1)
            .filter_map(|line| line.split(' ').next())
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(
        ["unreachable", "problem", "healthy", "left", "active,unreachable"].map(listed),
        ["n2", "n2", "n0 n1", "", "n0 n1 n2"]
    );
    assert_cli_output(&first, "status", 0, "Nodes that are not active");
    assert_cli_output(&first, "status nodes --status down", 2, "healthy, problem, joining");
    assert_eq!(first.admin.request("GET", "/api/v1/nodes?status=down", "").status, 400);
    assert_eq!(
        first.admin.metric("evenkeel_node_state", &["node=\"n2\"", "state=\"unreachable\""]),
        1.0
    );
    first.admin.wait_event("its death", |event| {
        event.reason == "node-unreachable" && event.node.as_deref() == Some("n2")
    });

    let _third = site.node(2, "");
    wait_state(&first, "n2", NodeState::Active);
    second.signal(signal::SIGTERM);
    assert!(second.wait_exit(LONG_TIMEOUT).success());
    wait_state(&first, "n1", NodeState::Left);
    wait_reason(&first, "n1", Some("node-left"));
}

#[test]
fn active_node_reports_why_it_has_no_share() {
    let site = TestCluster::new();
    let [first, second] = site.nodes();
    wait_reason(&second, "n0", Some("no-listener"));
    for (line, reason) in [
        ("rebalance = false", Some("rebalance-off")),
        ("rebalance.warm_up = '1h'", Some("warming-up")),
        ("rebalance.warm_up = '0s'", None),
    ] {
        second.reload(site.config(1, line));
        wait_reason(&first, "n1", reason);
    }
}

#[test]
fn seed_can_be_a_hostname_and_start_late() {
    let site = TestCluster::new();
    let config =
        site.config(1, "require_join = true").replace("join = '127.0.0.1", "join = 'localhost");
    let early = site.node(2, "");
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| site.launch(config).start());
        let _seed = site.node(0, "");
        let joined = waiting.join().unwrap();
        assert!(nodes(&joined).len() > 1, "it was ready before it had joined");
        wait_healthy(&early, 3);
    });
}

#[test]
fn seed_is_found_after_its_hostname_changes_address() {
    need!("unshare");
    let site = TestCluster::new();
    let files = TempDir::new();
    let hosts = files.write("hosts", "127.0.0.2 seed.test\n").display().to_string();
    let mount = "mount --bind \"$0\" /etc/hosts && exec \"$@\"";
    let words = ["unshare", "--mount", "sh", "-c", mount, hosts.as_str()];
    if !command(words[0]).args(&words[1..]).arg("true").output().unwrap().status.success() {
        skip!("a hosts file of its own needs root");
    }
    let config = site.config(1, "").replace("join = '127.0.0.1", "join = 'seed.test");
    let seed = site.node(0, "");
    let late = site.launch(config).wrap(&words).start();
    assert_eq!(nodes(&late).len(), 1);
    files.write("hosts", "127.0.0.1 seed.test\n");
    wait_healthy(&seed, 2);
}

#[test]
fn nodes_with_a_duplicate_name_or_wrong_key_cannot_join() {
    let site = TestCluster::new();
    let [first] = site.nodes();
    let namesake =
        site.launch(site.config(1, "require_join = true").replace("'n1'", "'n0'")).try_start();
    let printed = namesake.map(drop).unwrap_err().to_string();
    assert!(printed.contains("is called n0, too (node-name-taken)"), "{printed}");

    for greeting in ["GET / HTTP/1.1\r\n\r\n", "EVKL1 G\nno TLS at all", "EVKL1 L\nno TLS at all"] {
        let mut client = Client::connect(site.cluster[0].addr());
        client.send(greeting);
        client.read_to_end();
    }
    wait_until("them to be counted", LONG_TIMEOUT, || {
        first.admin.metric("evenkeel_cluster_refused_total", &[]) >= 3.0
    });
    // It accepts the cluster's key, but does not use it.
    let stranger = site
        .launch(site.config(2, "").replace("key.env", "key.env = 'NEW'\nother_key.env"))
        .start();
    assert!(
        stranger.wait_stderr("it has a different key", LONG_TIMEOUT).is_some(),
        "{}",
        stranger.stderr()
    );
    assert!(nodes(&stranger).len() == 1 && nodes(&first).iter().all(|node| node.name != "n2"));
}

#[test]
fn cluster_key_rotates_under_load_and_the_old_key_is_rejected() {
    let site = TestCluster::new();
    let [first, second, _forgotten] = site.nodes();
    let _agents = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&first, 2, &["n1"]);
    without_loss(&site, &[&first], || {
        for keys in [
            "key.env = 'KEY'\nother_key.env = 'NEW'",
            "key.env = 'NEW'\nother_key.env = 'KEY'",
            "key.env = 'NEW'",
        ] {
            first.reload(site.ingress_config(0, "").replace("key.env = 'KEY'", keys));
            second.reload(site.config(1, "").replace("key.env = 'KEY'", keys));
        }
        wait_state(&first, "n2", NodeState::Unreachable);
    });
}

#[test]
fn cluster_ca_rotates_under_load() {
    let site = TestCluster::new();
    let files = TempDir::new();
    let [old, new] = ["old", "new"].map(TestCa::new);
    let config = |number: usize, name: &str, issuer: &TestCa, trusted: &[&TestCa]| {
        let [own, ca] = ["pem", "ca"].map(|kind| files.path().join(format!("{number}.{kind}")));
        issuer.issue(&[name]).write(&own);
        std::fs::write(&ca, trusted.iter().map(|one| one.pem()).collect::<String>()).unwrap();
        site.config(number, "").replace(
            "key.env = 'KEY'",
            &format!("tls = {{ ca = {ca:?}, certificate = {own:?}, server_name = '{name}' }}"),
        )
    };
    let all = [0, 1, 2]
        .map(|number| site.launch(config(number, "nodes.our.test", &old, &[&old])).start());
    wait_healthy(&all[0], 3);
    let rejected = site
        .launch(config(3, "nodes.our.test", &new, &[&old]))
        .try_start()
        .map(drop)
        .unwrap_err()
        .to_string();
    assert!(rejected.contains("other nodes would reject this certificate"), "{rejected}");

    // Another server with a certificate from the same CA, which trusts the nodes.
    let mut stream = Stream::connect(&site.cluster[0].addr().into(), LONG_TIMEOUT).unwrap();
    stream.write_all(b"EVKL1 A\n").unwrap();
    let mut tls = TlsClient::trusting(&old)
        .with_certificate(&old.issue(&["shop.our.test", "*.our.test"]))
        .connect(stream, "nodes.our.test")
        .unwrap();
    assert!(tls.write_all(b"GET /api/v1/nodes\n").and_then(|()| tls.read_exact(&mut [0])).is_err());

    let _agents = site.agents(&site.tunnels[1], 1, 1);
    wait_agents(&all[0], 2, &["n1"]);
    without_loss(&site, &[&all[0]], || {
        for (issuer, trusted) in [(&old, &[&old, &new][..]), (&new, &[&old, &new]), (&new, &[&new])]
        {
            for (number, node) in all[..2].iter().enumerate() {
                assert_eq!(
                    node.reload(config(number, "nodes.our.test", issuer, trusted)).changes.len(),
                    1
                );
            }
        }
        wait_state(&all[0], "n2", NodeState::Unreachable);
    });
}

#[test]
fn a_node_presents_its_renewed_certificate_without_a_reload() {
    let site = TestCluster::new();
    let files = TempDir::new();
    let authority = TestCa::new("ours");
    let ca = files.write("ca", &authority.pem());
    let own = files.path().join("own.pem");
    authority.issue(&["nodes.test"]).write(&own);
    let tls = format!("tls = {{ ca = {ca:?}, certificate = {own:?}, server_name = 'nodes.test' }}");
    let _node = site.launch(site.config(0, "").replace("key.env = 'KEY'", &tls)).start();

    let has_new_name = || {
        let mut stream = Stream::connect(&site.cluster[0].addr().into(), LONG_TIMEOUT).unwrap();
        stream.write_all(b"EVKL1 A\n").unwrap();
        let client =
            TlsClient::trusting(&authority).with_certificate(&authority.issue(&["nodes.test"]));
        client.connect(stream, "renewed.test").is_ok()
    };
    assert!(!has_new_name());
    authority.issue(&["nodes.test", "renewed.test"]).write(&own);
    wait_until("the new certificate", LONG_TIMEOUT, has_new_name);
}

#[test]
fn gossip_events_are_logged_only_on_request() {
    let site = TestCluster::new();
    let [first, _second] = site.nodes();
    assert!(!first.stderr().contains("chitchat"), "{}", first.stderr());
    first.admin.change("PUT", "/api/v1/log", r#"{"filter": "chitchat=debug"}"#);
    wait_until("an event of chitchat", LONG_TIMEOUT, || {
        first.stderr().lines().any(|line| line.contains("debug: chitchat") && line.contains("n1"))
    });
}
