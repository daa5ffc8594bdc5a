//! Five nodes and three members of etcd, each in a network namespace, around one router.

use std::time::Instant;

use evenkeel_testkit::{ExternalProcess, Netns, ReadyCheck, TempDir, command, skip};

use super::*;
use crate::pair::helpers::is_privileged;

const MEMBERS: usize = 3;
const NODES: usize = 5;

/// The members come first.
fn address(machine: usize) -> String {
    format!("10.92.{machine}.2")
}

struct World {
    machines: Vec<Netns>,
    router: Netns,
    dir: TempDir,
}

impl World {
    fn new() -> Self {
        let router = Netns::new().unwrap();
        router.enter(|| std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap());

        let connect = |index: usize| {
            let (machine, gateway) = (Netns::new().unwrap(), format!("10.92.{index}.1"));
            router
                .connect(&format!("{gateway}/24"), &machine, &format!("{}/24", address(index)))
                .unwrap();
            machine.ip(&["route", "add", "default", "via", &gateway]).unwrap();
            machine
        };
        Self { machines: (0..MEMBERS + NODES).map(connect).collect(), router, dir: TempDir::new() }
    }

    fn member(&self, index: usize) -> ExternalProcess {
        let peer = |index| format!("http://{}:2380", address(index));
        let cluster = Vec::from_iter((0..MEMBERS).map(|index| format!("m{index}={}", peer(index))));
        let (url, name) = (format!("http://{}:2379", address(index)), format!("m{index}"));

        let mut etcd = command("ip");
        etcd.args(["netns", "exec", self.machines[index].name()]);
        etcd.arg(evenkeel_testkit::program("etcd").unwrap()).current_dir(self.dir.path());
        etcd.args(["--name", &name, "--initial-cluster", &cluster.join(","), "--pre-vote"]);
        etcd.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        etcd.args([
            "--listen-peer-urls",
            &peer(index),
            "--initial-advertise-peer-urls",
            &peer(index),
        ]);
        ExternalProcess::spawn(etcd, &ReadyCheck::Immediate)
    }

    fn node(&self, index: usize) -> Node {
        let members =
            Vec::from_iter((0..MEMBERS).map(|index| format!("http://{}:2379", address(index))));
        let place = (&self.machines[MEMBERS + index], &*format!("{}:80", address(MEMBERS + index)));
        Node::start_at(&format!("n{index}"), &format!("etcd = {members:?}"), Some(place))
    }

    /// Drops the packets between a machine and the others. Those of the router itself, which has the
    /// clients and the origins, still pass.
    fn partition(&self, action: &str, machine: usize) {
        let own = address(machine);
        for other in (0..MEMBERS + NODES).map(address) {
            for (from, to) in [(&own, &other), (&other, &own)] {
                self.router.ip(&["rule", action, "from", from, "to", to, "blackhole"]).unwrap();
            }
        }
    }
}

/// An election, or a node that has yet to move to another member, may fail a command.
#[track_caller]
fn repeat(node: &Node, args: &[&str]) {
    let deadline = Instant::now() + LEASE_TIMEOUT * 2;
    loop {
        let result = node.run(args);
        if result.code == Some(0) {
            return;
        }
        println!("{args:?}: {}", result.stderr);
        assert!(Instant::now() < deadline, "{result:?}");
        std::thread::sleep(Duration::from_millis(500));
    }
}

#[test]
#[ignore = "needs etcd"]
fn five_nodes_converge_under_load_while_nodes_and_members_fail() {
    need!("etcd", "ip");
    if !is_privileged() {
        skip!("only root can create namespaces");
    }

    let world = World::new();
    world.router.enter(|| {
        let origins =
            ["a", "b", "c"].map(|name| Origin::start_on(name, "10.92.0.1:0".parse().unwrap(), 128));
        let version = |number: u32| {
            shared(&[&origins[0]]) + &format!("headers.response.set.x-version = '{number}'")
        };
        let apply = |node: &Node, number| {
            repeat(node, &["fleet", "apply", &node.shared_file(&version(number))]);
        };

        let mut members: Vec<_> = (0..MEMBERS).map(|index| Some(world.member(index))).collect();
        let mut nodes: Vec<_> = (0..NODES).map(|index| world.node(index)).collect();
        wait_current(&nodes[0], NODES);
        apply(&nodes[0], 1);
        let loads: Vec<_> = nodes[..4].iter().map(load_on).collect();

        members[0] = None;
        nodes[4].kill();
        apply(&nodes[1], 2);
        repeat(
            &nodes[2],
            &[
                "deploy",
                "app",
                &origins[1].to_string(),
                "--canary=20",
                "--for=1s",
                "--min-requests=10",
            ],
        );

        members[0] = Some(world.member(0));
        nodes[4].restart();
        assert_eq!(nodes[4].origin(), "b");

        for machine in [1, MEMBERS + 3] {
            world.partition("add", machine);
        }
        apply(&nodes[0], 3);
        repeat(&nodes[4], &["deploy", "app", &origins[2].to_string()]);
        assert_eq!(nodes[3].origin(), "b");
        assert!(
            nodes[3]
                .run(&["maintenance", "on", "app"])
                .expect_failure(1)
                .contains("nothing was changed")
        );

        for machine in [1, MEMBERS + 3] {
            world.partition("del", machine);
        }
        wait_current(&nodes[3], NODES);
        for node in &nodes {
            let response = Client::connect(node.web()).get("/");
            assert_eq!((response.origin(), response.header("x-version")), ("c", Some("3")));
        }

        for journal in loads.into_iter().map(Load::stop) {
            assert_eq!(failures(&journal), 0, "of {}", journal.records.len());
        }
    });
}
