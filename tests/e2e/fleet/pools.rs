//! Deployments, drains and other changes at run time.

use evenkeel_testkit::{HangPoint, signal};

use super::*;

fn address(origin: &Origin) -> String {
    origin.to_string()
}

#[test]
#[ignore = "needs etcd"]
fn a_change_on_any_node_reaches_all_and_one_that_starts_later() {
    need!("etcd");
    let (etcd, [a, b]) = (Etcd::start(), ["a", "b"].map(Origin::start));
    let [n0, n1] = start_fleet(&etcd, &shared(&[&a]));

    n0.run(&["target", "add", "app", &address(&b)]).expect_success();
    n1.run(&["target", "drain", "app", &address(&a), "--wait"]).expect_success();
    n0.run(&["route", "add", "web", "tea", "when.path=/tea", "respond.status=418"])
        .expect_success();
    n1.run(&["target", "set", "app", &address(&b), "--weight", "7"]).expect_success();

    let late = Node::start("late", &etcd.keys());
    let all = [&n0, &n1, &late];
    for node in all {
        assert_eq!([(); 4].map(|()| node.origin()), ["b"; 4]);
        assert_eq!((node.status_of("/tea"), node.admin.target("app", &b).weight), (418, 7));
        assert_eq!(node.problems(), "");
    }
    assert!(late.run(&["fleet", "show"]).stdout.starts_with("# The application."));

    wait_current(&n0, 3);
    late.run(&["maintenance", "on", "app"]).expect_success();
    assert_eq!(all.map(|node| node.status_of("/")), [503; 3]);
    n0.run(&["maintenance", "off", "app"]).expect_success();

    n1.run(&["pool", "pause", "app"]).expect_success();
    let mut held = Client::connect(n0.web());
    held.send(evenkeel_testkit::get("/"));
    wait_until("the queue", WAIT_TIMEOUT, || n0.admin.pool("app").waiting == 1);
    late.run(&["pool", "resume", "app"]).expect_success();
    assert_eq!(held.response("GET").status, 200);

    n0.run(&["target", "enable", "app", &address(&a)]).expect_success();
    n0.run(&["target", "remove", "app", &address(&b)]).expect_success();
    n1.run(&["route", "remove", "web", "tea"]).expect_success();
    assert!(all.iter().all(|node| node.origin() == "a" && node.status_of("/tea") == 200));
}

#[test]
#[ignore = "needs etcd"]
fn changes_at_the_same_time_are_all_kept() {
    need!("etcd");
    let (etcd, origin) = (Etcd::start(), Origin::start("a"));
    let nodes: [Node; 3] = start_fleet(&etcd, &shared(&[&origin]));

    std::thread::scope(|threads| {
        for (index, node) in nodes.iter().enumerate() {
            let add = move |port| node.admin.add_target("app", &format!("127.0.1.{index}:{port}"));
            threads.spawn(move || (1..=4).for_each(add));
        }
    });
    assert_eq!(nodes.each_ref().map(|node| node.admin.targets("app").len()), [13; 3]);
}

#[test]
#[ignore = "needs etcd"]
fn a_deployment_switches_all_nodes_and_waits_for_all_their_work() {
    need!("etcd");
    let (etcd, [old, new, third]) = (Etcd::start(), ["old", "new", "third"].map(Origin::start));
    let [n0, n1] = start_fleet(&etcd, &shared(&[&old]));

    old.set(|origin| origin.hang = Some(HangPoint::Respond));
    let mut hanging = Client::connect(n1.web());
    hanging.send(evenkeel_testkit::get("/"));
    old.wait_requests(1);

    let result = n0.run(&["deploy", "app", &address(&new), "--drain-timeout", "1s"]);
    assert!(
        result.stdout.contains("draining on n1") && result.stderr.contains("closing"),
        "{result:?}"
    );
    assert!(result.stdout.ends_with(&format!("{old} may be stopped\n")), "{result:?}");
    assert!(hanging.try_response("GET").is_err());

    // The file still has the old target, and neither a change of it nor a new node brings that back.
    let other_route = shared(&[&old]) + "headers.response.set.x-version = '2'";
    n1.apply(&other_route, &[]).expect_success();
    let mut late = Node::start("late", &etcd.keys());
    assert_eq!([&n0, &n1, &late].map(Node::origin), ["new"; 3]);

    n1.apply(&shared(&[&third]), &[]);
    assert_eq!([&n0, &n1, &late].map(Node::origin), ["third"; 3]);
    n0.run(&["rollback"]).expect_success();
    assert_eq!([&n0, &n1, &late].map(Node::origin), ["new"; 3]);

    late.kill();
    let result = n1.run(&["deploy", "app", &address(&third)]);
    assert!(
        result.stderr.contains(&format!("keep {new} running for node late (unreachable)")),
        "{result:?}"
    );
    assert!(result.stdout.ends_with("deployed app\n"), "{result:?}");

    n0.run(&["fleet", "forget", "late"]).expect_success();
    assert_eq!(n0.fleet().nodes.len(), 2);
    late.restart();
    assert_eq!(late.origin(), "third");
}

#[test]
#[ignore = "needs etcd"]
fn a_canary_is_judged_by_the_traffic_of_all_nodes() {
    need!("etcd");
    let (etcd, [old, new]) = (Etcd::start(), ["old", "new"].map(Origin::start));
    let [mut idle, busy] = start_fleet(&etcd, &shared(&[&old]));
    let target = address(&new);
    let deploy = |time| {
        [
            "deploy",
            "app",
            &target,
            "--health=/healthz",
            "--canary=50",
            "--for",
            time,
            "--min-requests=10",
        ]
    };

    assert!(idle.run(&deploy("200ms")).stderr.contains("0 on all nodes, and 10 are needed"));

    let load = load_on(&busy);
    new.set(|origin| origin.status = 404);
    let result = idle.run(&deploy("20s"));
    assert!(result.code == Some(1) && result.stderr.contains("node n1: rolled back"), "{result:?}");
    new.reset_behaviour();
    drop(load);

    // The node that leads it dies.
    let load = load_on(&busy);
    let command = idle.spawn(&deploy("60s"));
    busy.wait_origin("new");
    command.signal(signal::SIGKILL);
    idle.restart();
    wait_until("the end", LEASE_TIMEOUT, || busy.admin.targets("app").len() == 1);
    assert_eq!(busy.origin(), "old");

    idle.run(&deploy("1s")).expect_success();
    assert_eq!([&idle, &busy].map(Node::origin), ["new"; 2]);
    assert_eq!(failures(&load.stop()), 0);
}

#[test]
#[ignore = "needs etcd"]
fn a_drain_waits_for_the_other_nodes() {
    need!("etcd");
    let (etcd, origin) = (Etcd::start(), Origin::start("a"));
    let [n0, n1] = start_fleet(&etcd, &shared(&[&origin]));

    origin.set(|origin| origin.hang = Some(HangPoint::Respond));
    let mut hanging = Client::connect(n1.web());
    hanging.send(evenkeel_testkit::get("/"));
    origin.wait_requests(1);

    let result = n0.run(&["pool", "drain", "app", "--wait", "--timeout", "1s"]);
    assert!(result.code == Some(1) && result.stderr.contains("still has work on n1"), "{result:?}");

    origin.close_connections();
    assert!(n0.run(&["pool", "drain", "app", "--wait"]).stdout.contains("drained pool app"));
}

#[test]
#[ignore = "needs etcd"]
fn a_node_that_rejects_a_change_never_returns_to_a_retired_server() {
    need!("etcd");
    let (etcd, [old, deployed, drained, new]) =
        (Etcd::start(), ["old", "deployed", "drained", "new"].map(Origin::start));
    let [mut strict] = start_fleet(&etcd, &shared(&[&old]));
    let lenient = Node::start("lenient", &format!("{}\nenv = 'GREETING'", etcd.keys()));
    wait_current(&strict, 2);

    strict.run(&["deploy", "app", &address(&deployed), &address(&drained)]).expect_success();
    strict.run(&["target", "drain", "app", &address(&drained)]).expect_success();
    let next = shared(&[&new]) + "headers.request.set.x-a = '${GREETING}'\n";
    assert_eq!(lenient.apply(&next, &["--node", "lenient"]).code, Some(1));
    assert_eq!(
        (&*lenient.origin(), [(); 4].map(|()| strict.origin())),
        ("new", ["deployed"; 4].map(String::from))
    );

    let output = lenient.run(&["maintenance", "off", "app"]);
    assert!(
        output.stderr.contains("node n0 rejects the shared configuration"),
        "{}",
        output.stderr
    );

    strict.restart();
    assert!([(); 4].map(|()| strict.origin()).iter().all(|name| name != "old"));

    let plan = lenient.run(&["rollback"]).stdout;
    assert!(plan.contains(&address(&deployed)) && !plan.contains(&address(&old)), "{plan}");
}

#[test]
#[ignore = "needs etcd"]
fn a_server_is_kept_for_a_node_that_has_restarted_without_etcd() {
    need!("etcd");
    let (etcd, [old, new]) = (Etcd::start(), ["old", "new"].map(Origin::start));
    let [n0, mut n1] = start_fleet(&etcd, &shared(&[&old]));
    let deploy = |to: &Origin| n0.run(&["deploy", "app", &address(to)]);

    let closed = evenkeel_testkit::reserve_port();
    n1.stop();
    n1.write(&format!("etcd = 'http://{closed}'"));
    n1.restart();

    let result = deploy(&new);
    assert_eq!(n1.origin(), "old");
    assert!(result.stderr.contains(&format!("keep {old} running for node n1")), "{result:?}");
    assert!(result.stderr.contains("`evenkeel fleet forget n1`"), "{result:?}");
    assert!(!result.stdout.contains("may be stopped"), "{result:?}");

    // The node's copy has never had the new server.
    assert!(deploy(&old).stdout.ends_with(&format!("{new} may be stopped\n")));

    n0.run(&["fleet", "forget", "n1"]).expect_success();
    assert!(deploy(&new).stdout.ends_with(&format!("{old} may be stopped\n")));
}

#[test]
#[ignore = "needs etcd"]
fn a_canary_that_fails_every_seventh_request_on_five_nodes_is_rolled_back() {
    need!("etcd");
    let (etcd, [old, new]) = (Etcd::start(), ["old", "new"].map(Origin::start));
    let nodes: [Node; 5] = start_fleet(&etcd, &shared(&[&old]));
    let command = nodes[0].spawn(&[
        "deploy",
        "app",
        &address(&new),
        "--health=/healthz",
        "--canary=20",
        "--for=1h",
    ]);
    nodes.iter().for_each(|node| node.wait_origin("new"));

    // No node sees more than two failures, which may be chance.
    for node in &nodes {
        for number in 1..=14 {
            new.set(|origin| origin.status = if number % 7 == 0 { 500 } else { 200 });
            wait_until("the canary or its end", WAIT_TIMEOUT, || {
                node.origin() == "new" || node.admin.targets("app").len() == 1
            });
        }
    }

    assert_eq!(command.wait_exit(LEASE_TIMEOUT).code(), Some(1));
    assert!(command.stderr().contains("on all nodes together"), "{}", command.stderr());
}
