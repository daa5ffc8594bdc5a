//! etcd is down, silent, compacted or restored.

use std::fs;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use evenkeel_testkit::{Link, LinkPlan, ScriptedServer, signal};

use super::*;

#[test]
#[ignore = "needs etcd"]
fn nodes_serve_and_start_without_etcd_and_changes_are_refused() {
    need!("etcd");
    let (mut etcd, [a, b, c]) = (Etcd::start(), ["a", "b", "c"].map(Origin::start));
    let [n0, mut n1] = start_fleet(&etcd, &shared(&[&a]));
    n0.run(&["deploy", "app", &b.to_string(), &c.to_string()]).expect_success();
    n0.run(&["target", "drain", "app", &c.to_string()]).expect_success();

    let load = load_on(&n0);
    etcd.kill();
    let file = n0.shared_file(&responding(200));
    for command in [
        &["fleet", "apply", &file][..],
        &["maintenance", "on", "app"],
        &["deploy", "app", &a.to_string()],
        &["target", "add", "app", &a.to_string()],
        &["route", "remove", "web", "all"],
        &["rollback"],
    ] {
        let error = n0.run(command).expect_failure(1);
        assert!(error.contains("nothing was changed, and the nodes keep serving"), "{error}");
    }
    wait_until("the problem", WAIT_TIMEOUT, || n0.problems().contains("stays at revision 3"));
    assert!(n0.run(&["status"]).stdout.contains("only this node is known"));

    n1.restart();
    assert!(n1.is_ready() && [(); 4].map(|()| n1.origin()) == ["b"; 4]);
    let new = Node::start("new", &etcd.keys());
    assert!(!new.is_ready() && new.problems().contains("has no configuration"));

    etcd.restart(&[]);
    wait_current(&n0, 3);
    assert!(new.is_ready() && new.origin() == "b");
    assert_eq!(failures(&load.stop()), 0);

    new.process.as_ref().unwrap().signal(signal::SIGTERM);
    wait_until("the node to leave", WAIT_TIMEOUT, || n0.fleet().nodes.len() == 2);
}

#[test]
#[ignore = "needs etcd"]
fn a_broken_copy_is_reported_and_replaced() {
    need!("etcd");
    let mut etcd = Etcd::start();
    let [mut node] = start_fleet(&etcd, &responding(201));

    etcd.kill();
    node.kill();
    node.dir
        .write("state/deployments/pools.fleet-default.json", "{\"version\": 2, \"content\": 1}");
    node.restart();
    assert!(!node.is_ready() && node.log().contains("needs a later release"));

    etcd.restart(&[]);
    wait_until("the node", WAIT_TIMEOUT, || node.is_ready());
}

#[test]
#[ignore = "needs etcd"]
fn nodes_do_not_go_back_when_etcd_is_restored_or_emptied() {
    need!("etcd", "etcdctl");
    let mut etcd = Etcd::start();
    let [n0, mut n1] = start_fleet(&etcd, &responding(201));
    let backup = etcd.dir.path().join("backup");
    let copy = |from: &std::path::Path, to: &std::path::Path| {
        let _ = fs::remove_dir_all(to);
        assert!(
            evenkeel_testkit::command("cp").arg("-r").args([from, to]).status().unwrap().success()
        );
    };

    etcd.kill();
    copy(&etcd.data(), &backup);
    etcd.restart(&[]);
    n1.kill();
    n0.run(&["route", "set", "web", "all", "respond.status=202"]);

    etcd.kill();
    copy(&backup, &etcd.data());
    etcd.restart(&[]);
    n1.restart();
    wait_until("the lost revision", WAIT_TIMEOUT, || n1.status_of("/") == 202);
    assert!(n0.log().contains("etcd had lost revision 2") && !n0.log().contains("202 → 201"));

    etcd.control(&["del", "--prefix", "/evenkeel/"]);
    wait_current(&n0, 2);
    assert_eq!(Node::start("new", &etcd.keys()).status_of("/"), 202);

    // A document that cannot be read is neither applied nor overwritten.
    etcd.control(&["put", "/evenkeel/default/shared/document", "{}"]);
    wait_until("the problem", WAIT_TIMEOUT, || n0.problems().contains("cannot be read"));
    assert!(n0.apply(&responding(203), &[]).expect_failure(1).contains("cannot be read"));
    assert_eq!(n0.status_of("/"), 202);
}

#[test]
#[ignore = "needs etcd"]
fn a_node_that_was_cut_off_during_a_compaction_misses_no_change() {
    need!("etcd", "etcdctl");
    let etcd = Etcd::start();
    let [direct] = start_fleet(&etcd, &responding(201));

    let link = Link::start(etcd.port.addr(), LinkPlan::default());
    let linked = Node::start("linked", &format!("etcd = 'http://{}'", link.addr()));
    wait_current(&direct, 2);

    link.set(|plan| plan.down.stall_after_bytes = Some(0));
    link.cut(true);
    direct.run(&["route", "set", "web", "all", "respond.status=202"]);
    etcd.control(&["compact", &etcd.revision().to_string()]);

    link.set(|plan| plan.down.stall_after_bytes = None);
    wait_until("the change", LEASE_TIMEOUT, || linked.status_of("/") == 202);
}

/// Like a firewall that has forgotten an idle connection: the first watch delivers nothing more, while
/// all other calls work.
#[test]
#[ignore = "needs etcd"]
fn a_watch_that_falls_silent_is_replaced() {
    need!("etcd");
    let etcd = Etcd::start();
    let [direct] = start_fleet(&etcd, &responding(201));

    let (member, watches) = (etcd.port.addr(), Arc::new(AtomicUsize::new(0)));
    let counted = Arc::clone(&watches);
    let firewall = ScriptedServer::start(move |connection| {
        let mut client = connection.into_reader();
        while let Ok(head) = client.head() {
            let length = head.header("content-length").unwrap().parse().unwrap();
            let body = String::from_utf8(client.bytes(length).unwrap()).unwrap();

            let path = head.word(1);
            let response = if path == "/v3/watch" {
                counted.fetch_add(1, SeqCst);
                "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n".to_owned()
            } else {
                let mut member = Client::connect(member);
                member.send(format!(
                    "POST {path} HTTP/1.1\r\nhost: etcd\r\ncontent-length: {length}\r\n\r\n{body}"
                ));
                let text = member.response("POST").text();
                format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{text}", text.len())
            };
            let _ = client.stream().write_all(response.as_bytes());
        }
    });
    let behind = Node::start("behind", &format!("etcd = 'http://{firewall}'"));
    wait_until("the watch", WAIT_TIMEOUT, || watches.load(SeqCst) > 0);

    direct.apply(&responding(202), &["--node", "n0"]).expect_success();
    assert_eq!(behind.status_of("/"), 202);
    wait_until("another watch", WAIT_TIMEOUT, || watches.load(SeqCst) > 1);
}

#[test]
#[ignore = "needs etcd"]
fn idle_nodes_only_renew_their_leases() {
    need!("etcd");
    let etcd = Etcd::start();
    let _nodes: [Node; 3] = start_fleet(&etcd, &responding(200));

    // Each node checks once that its watch has missed nothing.
    wait_until("quiet", LEASE_TIMEOUT, || {
        let before = etcd.calls();
        std::thread::sleep(Duration::from_secs(7));
        before > 0 && etcd.calls() == before
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_node_authenticates_again_after_etcd_is_restored_from_a_snapshot() {
    need!("etcd", "etcdctl");
    let mut etcd = Etcd::stopped();
    etcd.restart(&["--bcrypt-cost=4"]);
    for line in ["user add root:hello", "user grant-role root root", "auth enable"] {
        etcd.control(&Vec::from_iter(line.split(' ')));
    }
    // The token has the index of etcd's log, which begins anew after the restore.
    for _ in 0..20 {
        etcd.control(&["--user=root:hello", "put", "other", "value"]);
    }

    let keys = format!("{}\nuser = 'root'\npassword.env = 'GREETING'", etcd.keys());
    let node = Node::start("n0", &keys);
    wait_current(&node, 1);
    node.apply(&responding(201), &[]).expect_success();

    etcd.control(&["--user=root:hello", "snapshot", "save", "backup"]);
    etcd.kill();
    fs::remove_dir_all(etcd.data()).unwrap();
    etcd.control(&["snapshot", "restore", "backup", "--data-dir=data"]);
    etcd.restart(&[]);

    wait_current(&node, 1);
    node.apply(&responding(202), &[]).expect_success();
}

#[test]
#[ignore = "needs etcd"]
fn a_full_etcd_is_a_problem_until_it_has_space() {
    need!("etcd", "etcdctl");
    let mut etcd = Etcd::start();
    let [node] = start_fleet(&etcd, &responding(201));

    etcd.restart(&["--quota-backend-bytes=1"]);
    let result = node.apply(&responding(202), &[]);
    assert!(result.code == Some(1) && result.stderr.contains("space exceeded"), "{result:?}");
    wait_problem(&node, "etcd is full");
    assert_eq!(node.status_of("/"), 201);

    etcd.restart(&[]);
    etcd.control(&["alarm", "disarm"]);
    wait_until("the recovery", LEASE_TIMEOUT, || node.problems().is_empty());
}

#[test]
#[ignore = "needs etcd"]
fn a_dead_node_is_a_problem_until_it_is_forgotten() {
    need!("etcd");
    let etcd = Etcd::start();
    let [n0, mut n1] = start_fleet(&etcd, &responding(201));

    n1.kill();
    wait_problem(&n0, "`evenkeel fleet forget n1`");

    n0.run(&["fleet", "forget", "n1"]).expect_success();
    wait_until("the end of the problem", LEASE_TIMEOUT, || n0.problems().is_empty());
}

#[test]
#[ignore = "needs etcd"]
fn status_on_any_node_shows_the_problems_of_all() {
    need!("etcd");
    let etcd = Etcd::start();
    let [n0, n1] = start_fleet(&etcd, &responding(201));
    let is_shown =
        || n0.run(&["status"]).stdout.contains("warning on n1: The last reload was rejected");

    n1.dir.write("evenkeel.toml", "[fleet");
    n1.run(&["reload"]);
    wait_until("the problem", LEASE_TIMEOUT, is_shown);
    assert_eq!(n0.fleet().nodes[1].problems[0].kind, "reload-rejected");

    n1.write(&etcd.keys());
    n1.admin.reload();
    wait_until("the end of the problem", LEASE_TIMEOUT, || !is_shown());
}
