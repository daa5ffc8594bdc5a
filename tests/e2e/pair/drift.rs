//! Nodes whose routes or guards differ.

use std::time::Duration;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, TempDir, TestCa, reserve_port, wait_until,
};

use crate::process::helpers::{run_cli, run_cli_on};
use crate::support::launch;

/// Includes the 30 seconds for which a difference is tolerated.
const REPORT_TIMEOUT: Duration = Duration::from_secs(90);

fn start(config: Config) -> Evenkeel {
    launch(config).env("SECRET", &"secret".repeat(6)).start()
}

fn reports(node: &Evenkeel) -> Vec<String> {
    let problems = node.admin.status().problems.into_iter();
    problems.filter(|one| one.kind == "node-differs").map(|one| one.message).collect()
}

#[test]
#[ignore = "takes long"]
fn the_node_of_a_cluster_with_another_guard_is_named() {
    let origin = Origin::start("a");
    let ports = [(); 3].map(|()| reserve_port());
    let config = |own: usize, guard: &str| {
        let join = if own == 0 { String::new() } else { format!("join = '{}'", ports[0]) };
        Config::http().target(&origin).append(format!(
            "[[listener.web.route]]\nname = 'staff'\nwhen.path = '/staff'\npool = 'app'\n{guard}\n\
             [cluster]\nnode = 'n{own}'\nbind = '{}'\nkey.env = 'SECRET'\n{join}",
            ports[own]
        ))
    };
    let nodes = [config(0, "allow = '10.0.0.0/8'"), config(1, ""), config(2, "")].map(start);
    let statuses = nodes.each_ref().map(|node| Client::connect(node.web()).get("/staff").status);
    assert_eq!(statuses, [403, 200, 200]);

    let counts = || nodes.each_ref().map(|node| reports(node).len());
    wait_until("the reports", REPORT_TIMEOUT, || counts() == [2, 1, 1]);

    let admin = &nodes[1].admin;
    let status = run_cli(&["status", "--api", &admin.addr().to_string()]).expect_success();
    let expected = "Node n0 differs from this one in route staff of listener web (allow).";
    assert!(status.contains(expected), "{status}");
    assert!(admin.request("GET", "/api/v1/overview", "").text().contains(expected));
    assert_eq!(admin.metric("evenkeel_node_config_differences", &["node=\"n0\""]), 1.0);
    assert_eq!(admin.metric("evenkeel_node_config_differences", &["node=\"n2\""]), 0.0);

    nodes[0].reload(config(0, ""));
    wait_until("the reports to end", REPORT_TIMEOUT, || counts() == [0, 0, 0]);
}

#[test]
fn a_pair_compares_the_content_of_watched_files() {
    let origin = Origin::start("a");
    let ports = [(); 2].map(|()| reserve_port());
    let folders = [(); 2].map(|()| TempDir::new());
    let authorities = ["first", "second"].map(TestCa::new);
    let write_guards = |folder: &TempDir, which: usize| {
        let key = ["abcd", "efgh"][which].repeat(16);
        folder.write("keys.json", &format!(r#"{{"keys": [{{"kty": "oct", "k": "{key}"}}]}}"#));
        folder.write("ca.pem", &authorities[which].pem());
    };

    let nodes = [0, 1].map(|own| {
        write_guards(&folders[own], own);
        authorities[0].issue(&["lb.test"]).write_separately(folders[own].path(), "own");

        let dir = folders[own].path().display();
        let guards = format!(
            "jwt = {{ jwks = '{dir}/keys.json', issuer = 'i', audience = 'a' }}\n\
             tls.client_ca = '{dir}/ca.pem'\n\
             tls.certificates = {{ cert = '{dir}/own.pem', key = '{dir}/own.key' }}"
        );
        let sync = format!(
            "[sync]\nbind = '{}'\npeers = ['{}']\nsecret.env = 'SECRET'",
            ports[own],
            ports[1 - own]
        );
        start(Config::http().target(&origin).listener(&guards).append(sync))
    });

    for node in &nodes {
        wait_until("the report", REPORT_TIMEOUT, || !reports(node).is_empty());
        let report = reports(node).concat();
        let expected = " in listener web (jwt keys, tls.client_ca or client_crl).";
        assert!(report.ends_with(expected), "{report}");
    }

    write_guards(&folders[1], 0);
    for node in &nodes {
        wait_until("the report to end", REPORT_TIMEOUT, || reports(node).is_empty());
    }
}

#[test]
fn deployments_drains_and_maintenance_are_compared() {
    let [old, new] = ["old", "new"].map(Origin::start);
    let ports = [(); 2].map(|()| reserve_port());
    let nodes = [0, 1].map(|own| {
        let join = if own == 0 { String::new() } else { format!("join = '{}'", ports[0]) };
        let cluster = format!(
            "[cluster]\nnode = 'n{own}'\nbind = '{}'\nkey.env = 'SECRET'\n{join}",
            ports[own]
        );
        start(
            Config::http()
                .top_level("state_dir = '{dir}'")
                .target(&old)
                .add_pool("other", [&new], "")
                .append(cluster),
        )
    });
    wait_until("the comparison", REPORT_TIMEOUT, || {
        nodes.iter().all(|node| {
            node.admin.request("GET", "/metrics", "").text().contains("config_differences{")
        })
    });

    let result = run_cli_on(&nodes[0], &["deploy", "app", &new.to_string()]);
    assert!(result.stderr.contains(&format!("keep {old} running for node n1")), "{result:?}");
    assert!(result.stdout.ends_with("deployed app\n"), "{result:?}");

    run_cli_on(&nodes[0], &["maintenance", "on", "other"]).expect_success();
    run_cli_on(&nodes[1], &["target", "drain", "other", &new.to_string(), "--force"]);
    let expected = "Node n0 differs from this one in pool app (deployed targets), pool other (drained targets, maintenance).";
    wait_until("the report", REPORT_TIMEOUT, || reports(&nodes[1]) == [expected]);

    let printed = run_cli_on(&nodes[1], &["deploy", "app", &new.to_string()]).expect_success();
    assert!(printed.ends_with(&format!("{old} may be stopped\n")), "{printed}");
}
