//! `fleet apply`, its trial, and rollbacks.

use evenkeel_admin_api::Target;
use evenkeel_testkit::{TestCa, reserve_port, signal};

use super::*;

/// For each node, whether it reports requests. The reported sum must be that of the nodes.
fn has_traffic(asked: &Node) -> Vec<bool> {
    let fleet = asked.fleet();
    let rates = fleet.nodes.iter().map(|node| node.traffic.requests);
    assert_eq!(rates.clone().sum::<u64>(), fleet.traffic.requests);
    rates.map(|rate| rate > 0).collect()
}

#[test]
#[ignore = "needs etcd"]
fn one_command_changes_all_nodes_and_a_rollback_returns_them() {
    need!("etcd");
    let (etcd, [a, b]) = (Etcd::start(), ["a", "b"].map(Origin::start));
    let nodes = ["n0", "n1", "n2"].map(|name| Node::start(name, &etcd.keys()));
    wait_current(&nodes[0], 3);
    assert!(!nodes[1].is_ready() && nodes[1].problems().contains("evenkeel fleet apply"));

    let printed = nodes[0].apply(&shared(&[&a]), &[]).expect_success();
    assert!(printed.ends_with("revision 1:\n  n0: ok\n  n1: ok\n  n2: ok\n"), "{printed}");
    assert!(nodes.iter().all(|node| node.is_ready() && node.origin() == "a"));

    let planned = nodes[1].apply(&shared(&[&b]), &["--dry-run"]).expect_success();
    assert!(planned.contains(&format!("target {b} added")), "{planned}");
    assert_eq!(nodes[1].origin(), "a");

    nodes[1].apply(&shared(&[&b]), &["--revision", "1"]).expect_success();
    assert!(nodes.iter().all(|node| node.origin() == "b" && node.problems().is_empty()));
    assert_eq!(nodes[2].run(&["fleet", "show"]).stdout, shared(&[&b]));

    let outdated = nodes[2].apply(&responding(200), &["--revision", "1"]).expect_failure(1);
    assert!(outdated.contains("was changed meanwhile"), "{outdated}");
    assert!(nodes[2].apply(&shared(&[&b]), &[]).expect_success().contains("revision 2:"));

    assert!(nodes[2].run(&["rollback", "--list"]).expect_success().contains(&format!("{b} added")));
    assert!(nodes[2].run(&["rollback"]).expect_success().ends_with("revision 3 of the fleet\n"));
    assert!(nodes.iter().all(|node| node.origin() == "a"));

    let status = nodes[0].run(&["status"]).expect_success();
    let rows = status.split("Fleet default, revision 3:").nth(1).unwrap();
    assert_eq!(
        (rows.matches(" current ").count(), rows.matches("\nall ").count()),
        (3, 1),
        "{rows}"
    );
}

#[test]
#[ignore = "needs etcd"]
fn a_change_that_fails_requests_reaches_one_node() {
    need!("etcd");
    let (etcd, origin) = (Etcd::start(), Origin::start("a"));
    let nodes: [Node; 3] = start_fleet(&etcd, &shared(&[&origin]));

    // The node that is asked has no traffic, like the standby of a pair.
    let loads = [load_on(&nodes[1]), load_on(&nodes[2])];
    wait_until("the rates", WAIT_TIMEOUT * 2, || has_traffic(&nodes[0]) == [false, true, true]);

    let closed = shared(&[&origin]).replace(&origin.to_string(), &reserve_port().to_string());
    let elsewhere = shared(&[&origin]) + "when.host = 'other.test'";
    for (bad, expected) in
        [(responding(500), "failed"), (closed, "failed"), (elsewhere, "got a 4xx")]
    {
        let result = nodes[0].apply(&bad, &["--trial", "20s", "--node", "n1"]);
        assert!(result.code == Some(1) && result.stderr.contains(expected), "{result:?}");
        assert!(result.stderr.contains("withdrawn: on n1"), "{result:?}");
        assert!(nodes.iter().all(|node| node.origin() == "a"));
    }

    let [first, other] = loads.map(Load::stop);
    assert!(failures(&first) > 0 && failures(&other) == 0);

    let load = load_on(&nodes[2]);
    wait_until("the rates", WAIT_TIMEOUT * 2, || has_traffic(&nodes[0]) == [false, false, true]);
    let result = nodes[0].apply(&responding(503), &["--trial", "20s"]);
    assert!(result.stderr.contains("withdrawn: on n2"), "{result:?}");

    nodes[0].write(&format!("{}\ntrial = '20s'", etcd.keys()));
    nodes[0].admin.reload();
    let route = nodes[0].run(&["route", "set", "web", "all", "respond.status=500"]);
    assert!(route.code == Some(1) && route.stderr.contains("withdrawn: on n2"), "{route:?}");
    assert_eq!(nodes[0].fleet().status.revision, 1);

    // Errors may be intended.
    nodes[0].apply(&responding(503), &["--trial", "0"]).expect_success();
    assert_eq!(nodes[1].status_of("/"), 503);
    drop(load);
}

#[test]
#[ignore = "needs etcd"]
fn the_fleet_ends_in_one_version_whatever_dies_in_a_trial() {
    need!("etcd");
    let (etcd, [a, b, c]) = (Etcd::start(), ["a", "b", "c"].map(Origin::start));
    let [mut asked, mut first, other] = start_fleet(&etcd, &shared(&[&a]));
    let begin = |asked: &Node, to: &Origin, trial| {
        let file = asked.shared_file(&shared(&[to]));
        asked.spawn(&["fleet", "apply", &file, "--node", "n1", "--trial", trial])
    };

    let command = begin(&asked, &b, "3s");
    // A few requests would make the trial wait for more.
    let wait_trial = |first: &Node, of: &Origin| {
        let is_new = |target: &Target| target.address == of.to_string();
        wait_until("the trial", LEASE_TIMEOUT, || first.admin.targets("app").iter().any(is_new));
    };
    wait_trial(&first, &b);
    command.signal(signal::SIGKILL);
    asked.kill();

    other.wait_origin("b");
    asked.restart();
    assert_eq!(asked.origin(), "b");

    let command = begin(&asked, &c, "60s");
    wait_trial(&first, &c);
    let second = other.apply(&shared(&[&a]), &[]).expect_failure(1);
    assert!(second.contains("node n1 is trying another change"), "{second}");
    assert_eq!(other.origin(), "b");

    first.restart();
    assert_eq!(command.wait_exit(LEASE_TIMEOUT).code(), Some(1), "{}", command.stdout());
    assert!(command.stderr().contains("its node has gone"), "{}", command.stderr());
    assert_eq!([&asked, &first, &other].map(Node::origin), ["b"; 3]);
}

#[test]
#[ignore = "needs etcd"]
fn a_node_uses_only_what_its_own_file_allows() {
    need!("etcd");
    let (etcd, origin) = (Etcd::start(), Origin::start("a"));
    let [open, mut strict] = start_fleet(&etcd, &shared(&[&origin]));
    let allowing = format!("{}\nfiles = 'pages'\nenv = 'GREETING'\nphp = true", etcd.keys());
    for node in [&open, &strict] {
        std::fs::create_dir(node.dir.path().join("pages")).unwrap();
        node.dir.write("pages/page", "page");
    }

    let config = responding(201)
        + "respond.file = 'pages/page'\n\
        [[listener.web.route]]\nwhen.path = '/a'\nfiles.root = 'pages'\nphp = '127.0.0.1:1'\n\
        [[listener.web.route]]\nwhen.host = '${GREETING}.test'\nrespond.status = 200";
    let rejected = open.apply(&config, &[]).expect_failure(78);
    for expected in ["shared.toml:4:", "fleet.files", "fleet.env", "fleet.php"] {
        assert!(rejected.contains(expected), "{rejected}");
    }

    open.write(&allowing);
    open.admin.reload();
    let result = open.apply(&config, &[]);
    assert!(
        result.code == Some(1) && result.stdout.contains("n1: rejected: <fleet>:4:"),
        "{result:?}"
    );
    assert_eq!([open.status_of("/"), strict.status_of("/")], [201, 200]);

    strict.restart();
    assert!(strict.origin() == "a" && strict.problems().contains("does not allow the path"));

    strict.write(&allowing);
    strict.admin.reload();
    wait_current(&open, 2);
    assert_eq!(strict.status_of("/"), 201);
}

#[test]
#[ignore = "needs etcd"]
fn a_node_keeps_its_own_file_apart() {
    need!("etcd");
    let (etcd, [a, b]) = (Etcd::start(), ["a", "b"].map(Origin::start));
    let [own, other] = start_fleet(&etcd, &shared(&[&a]));

    // A file that is being edited is not applied by a change of the fleet.
    own.dir.write("evenkeel.toml", "[fleet");
    other.apply(&shared(&[&b]), &[]).expect_success();
    assert_eq!(own.origin(), "b");

    own.write(&format!("{}\n[pool.own]\ntargets = ['{a}']", etcd.keys()));
    assert_eq!(own.admin.reload().changes, ["pool own: added with 1 target"]);
    own.admin.add_target("own", &b);
    own.run(&["maintenance", "on", "own"]).expect_success();
    assert_eq!((own.fleet().status.revision, own.origin()), (2, "b".into()));

    let replaced = own.admin.request_with(
        "PUT",
        "/api/v1/config",
        &[("content-type", "application/toml")],
        b"watch = true",
    );
    assert!(
        replaced.status == 400 && replaced.text().contains("fleet apply"),
        "{}",
        replaced.text()
    );

    let load = load_on(&own);
    own.run(&["upgrade"]).expect_success();
    let upgraded =
        evenkeel_testkit::NewProcess::wait(&own.admin, own.process.as_ref().unwrap().pid());
    wait_current(&other, 2);
    other.apply(&shared(&[&a]), &[]).expect_success();
    assert_eq!((own.origin(), failures(&load.stop())), ("a".into(), 0));

    own.dir.write("evenkeel.toml", "listener.web = { bind = '127.0.0.1:0', protocol = 'http', route = [{ respond.status = 200 }] }");
    assert!(own.run(&["reload"]).stderr.contains("needs `evenkeel upgrade` or a restart"));
    drop(upgraded);
}

#[test]
#[ignore = "needs etcd"]
fn etcd_is_used_with_tls_and_with_tokens_that_expire() {
    need!("etcd", "etcdctl");
    let (mut etcd, authority) = (Etcd::stopped(), TestCa::new("etcd"));
    etcd.dir.write("ca.pem", &authority.pem());
    etcd.dir.write("password", "hello");
    let nameless = |params: &mut rcgen::CertificateParams| {
        params.distinguished_name = rcgen::DistinguishedName::new();
    };
    authority.issue_with(&["127.0.0.1"], nameless).write_separately(etcd.dir.path(), "etcd");

    etcd.has_tls = true;
    etcd.restart(&["--auth-token-ttl=1", "--bcrypt-cost=4"]);
    for line in [
        "user add root:root",
        "user grant-role root root",
        "user add lb:hello",
        "role add lb",
        "role grant-permission lb --prefix readwrite /evenkeel/",
        "user grant-role lb lb",
        "auth enable",
    ] {
        etcd.control(&Vec::from_iter(line.split(' ')));
    }

    let ca = etcd.dir.expand("ca = '{dir}/ca.pem'");
    let own = etcd.dir.expand("certificate = '{dir}/etcd.pem'\nkey = '{dir}/etcd.key'");
    let file = etcd.dir.expand("user = 'lb'\npassword.file = '{dir}/password'");
    let with = |keys: &[&str]| format!("{}\n{}", etcd.keys(), keys.join("\n"));

    let node = Node::start("n0", &format!("etcd = 'https://{}'\n{ca}", reserve_port()));
    for (keys, expected) in [
        (with(&[&ca]), etcd.url()),
        (with(&[&ca, &own]), "check `fleet.user`".to_owned()),
        (with(&[&ca, &own, &file.replace("'lb'", "'root'")]), "authentication failed".to_owned()),
    ] {
        node.write(&keys);
        node.admin.reload();
        wait_until(&expected, WAIT_TIMEOUT, || node.problems().contains(&expected));
    }

    for (status, password) in [(201, &*file), (202, "user = 'lb'\npassword.env = 'GREETING'")] {
        node.write(&with(&[&ca, &own, password]));
        node.admin.reload();
        wait_current(&node, 1);

        std::thread::sleep(Duration::from_millis(2_200));
        node.apply(&responding(status), &[]).expect_success();
        assert_eq!(node.status_of("/"), status);
    }
    assert!(!(node.log() + &node.admin.config()).contains("hello"));
}

#[test]
#[ignore = "needs etcd"]
fn names_keep_fleets_and_nodes_apart() {
    need!("etcd");
    let etcd = Etcd::start();
    let [mut first] = start_fleet(&etcd, &responding(201));

    first.write(&format!("{}\nname = 'other'", etcd.keys()));
    assert!(first.admin.reload().needs_restart);
    let twin = Node::start("n0", &etcd.keys());
    wait_until("the warning", WAIT_TIMEOUT * 2, || first.problems().contains("also called n0"));
    wait_current(&twin, 2);

    first.restart();
    assert!(!first.is_ready() && twin.is_ready());
}

#[test]
#[ignore = "needs etcd"]
fn a_new_role_in_etcd_does_not_lock_out_nodes_with_a_jwt() {
    need!("etcd", "etcdctl");
    let mut etcd = Etcd::stopped();
    etcd.dir.write("key", &"k".repeat(32));
    etcd.restart(&["--auth-token=jwt,priv-key=key,sign-method=HS256", "--bcrypt-cost=4"]);
    for line in ["user add root:hello", "user grant-role root root", "auth enable"] {
        etcd.control(&Vec::from_iter(line.split(' ')));
    }

    let keys = format!("{}\nuser = 'root'\npassword.env = 'GREETING'", etcd.keys());
    let node = Node::start("n0", &keys);
    wait_current(&node, 1);

    etcd.control(&["--user=root:hello", "role", "add", "other"]);
    node.apply(&responding(201), &[]).expect_success();
}

#[test]
#[ignore = "needs etcd"]
fn a_node_writes_only_the_sites_of_its_own_files() {
    need!("etcd");
    let etcd = Etcd::start();
    let site = |host: &str| format!("\n[site.'{host}']\nlistener = 'web'\nrespond.status = 204\n");
    let node = Node::start("n0", &(etcd.keys() + &site("own.test")));
    wait_current(&node, 1);
    node.apply(&site("shared.test"), &[]).expect_success();

    let patch = r#"{"max_requests": 5}"#;
    let new = r#"{"address": "new.test", "keys": {}}"#;
    for (method, path, body, status) in
        [("PATCH", "/api/v1/sites/shared.test", patch, 404), ("POST", "/api/v1/sites", new, 400)]
    {
        let response = node.admin.request(method, path, body);
        assert_eq!(response.status, status);
        assert!(response.text().contains("shared configuration"), "{}", response.text());
    }

    let edited = node.admin.change("PATCH", "/api/v1/sites/own.test", patch);
    let changes = r#""changes":["listener web: route own.test: max_requests unset → 5"]"#;
    assert!(edited.text().contains(changes), "{}", edited.text());
}
