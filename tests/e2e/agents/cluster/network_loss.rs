//! Agents and nodes whose network fails without a word.

use std::thread;
use std::time::{Duration, Instant};

use evenkeel_admin_api::{NodeState, TargetState};
use evenkeel_testkit::timing::{TimedStep, retry_if_late};
use evenkeel_testkit::{
    BlackHole, Client, Config, Evenkeel, Link, LinkPlan, Netns, Origin, WAIT_TIMEOUT, command,
    need, skip, wait_until,
};

use super::helpers::{
    LONG_TIMEOUT, TestCluster, agents, assert_cli_output, nodes, wait_agents, wait_healthy,
    wait_reason, wait_state,
};
use super::partitions::{FIRST_GROUP, cut, heal, nft, prepare_firewall};
use crate::agents::helpers::{agent, agent_count, listener};
use crate::support::{launch, start};
use crate::udp::helpers::{EchoServer, UdpClient};

/// Far below the 25 seconds after which a silent tunnel is closed.
const QUICKLY: Duration = Duration::from_secs(12);

/// How a balancer reaches its targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    Direct,
    Agent,
    OtherNode,
}

/// Each pool with its listener's protocol, and the method of its requests.
const TRAFFIC: [(&str, &str, &str); 3] =
    [("get", "http", "GET"), ("post", "http", "POST"), ("raw", "tcp", "POST")];

pub(super) fn drop_port(port: u16) {
    nft(&format!("add rule ip cuts out tcp dport {port} meta mark set 1"));
    nft(&format!("add rule ip cuts out tcp sport {port} meta mark set 1"));
}

fn status(balancer: &Evenkeel, listener: &str, method: &str) -> u16 {
    let mut client = Client::connect(balancer.listener_addr(listener)).with_timeout(QUICKLY);
    assert!(client.send_request(method, "1", b""));
    client.response(method).status
}

fn pools(members: &str) -> String {
    let settings = format!("{members}\nalgorithm = 'round-robin'\nconnect_timeout = '1500ms'");
    let mut config = format!(
        "workers.count = 2\n[pool.probed]\n{settings}\n\
         health = {{ check = 'http', path = '/healthz', interval = '1s', timeout = '1s', fall = 2 }}\n"
    );
    for (name, protocol, _) in TRAFFIC {
        config += &format!(
            "[pool.{name}]\n{settings}\n\
             [listener.{name}]\nbind = '127.0.0.1:0'\nprotocol = '{protocol}'\npool = '{name}'\n"
        );
    }
    config
}

/// One of two targets loses its network.
fn lose_one_of_two(reach: Reach) {
    let site = TestCluster::new();
    let origins = ["lost", "other"].map(Origin::start);
    // A request on a kept-alive connection to a vanished target is lost in any case.
    origins.iter().for_each(|origin| origin.set(|b| b.requests_per_connection = Some(1)));
    let with_agents = pools("discover.agents = 'shop'");
    let balancer = match reach {
        Reach::Direct => start(pools(&format!("targets = ['{}', '{}']", origins[0], origins[1]))),
        Reach::Agent => {
            start(with_agents + &listener("").replace("127.0.0.1:0", &site.tunnels[1].to_string()))
        }
        Reach::OtherNode => {
            let cluster = format!("node = 'n0'\nbind = '{}'\nkey.env = 'KEY'", site.cluster[0]);
            site.launch(format!("{with_agents}[cluster]\n{cluster}\noverload = '100%'\n")).start()
        }
    };
    let _relay = (reach == Reach::OtherNode).then(|| site.node(1, ""));
    let lines = [(); 2].map(|()| Link::start(site.tunnels[1].addr(), LinkPlan::default()));
    let _agents = (reach != Reach::Direct)
        .then(|| [0, 1].map(|at| start(agent(lines[at].addr().port(), "http", &origins[at]))));
    let probed = || balancer.admin.targets("probed");
    wait_until("both targets", LONG_TIMEOUT, || {
        probed().iter().filter(|target| target.state == TargetState::Up).count() == 2
    });
    drop_port(match reach {
        Reach::Direct => origins[0].to_string().rsplit(':').next().unwrap().parse().unwrap(),
        Reach::Agent | Reach::OtherNode => lines[0].addr().port(),
    });
    // Longer than a tunnel is trusted without a ping.
    thread::sleep(Duration::from_millis(100));
    thread::scope(|scope| {
        for (pool, _, method) in TRAFFIC {
            // At once, which the retry budget would not cover.
            for _ in 0..12 {
                let balancer = &balancer;
                scope.spawn(move || {
                    assert_eq!(status(balancer, pool, method), 200, "{reach:?}, {pool}");
                });
            }
        }
    });
    let verdicts = TRAFFIC.map(|(pool, ..)| (pool, TargetState::Ejected, "connect-errors"));
    for (pool, state, reason) in
        [&verdicts[..], &[("probed", TargetState::Down, "probe-timeout")]].concat()
    {
        wait_until(&format!("{reason} in {pool}, {reach:?}"), QUICKLY, || {
            let is_verdict = |event: &evenkeel_admin_api::Event| {
                (event.pool.as_deref(), event.to, event.reason.as_str())
                    == (Some(pool), Some(state), reason)
            };
            balancer.admin.events().iter().any(is_verdict)
        });
    }
    assert!(origins[0].journal().is_empty());
}

#[test]
#[ignore = "takes long"]
fn a_vanished_agent_costs_no_request_and_gets_the_verdicts_of_an_ordinary_target() {
    need!("nft");
    for reach in [Reach::Direct, Reach::Agent, Reach::OtherNode] {
        let Ok(netns) = Netns::new() else { skip!("network namespaces need root") };
        netns.enter(|| {
            prepare_firewall();
            lose_one_of_two(reach);
        });
    }
}

#[test]
fn an_outage_is_a_connect_timeout_and_ends_no_open_connection() {
    need!("nft");
    let Ok(netns) = Netns::new() else { skip!("network namespaces need root") };
    netns.enter(|| {
        prepare_firewall();
        let server = Origin::start("a");
        let balancer = start(pools("discover.agents = 'shop'") + &listener(""));
        let port = balancer.listener_addr("agents").port();
        let _agent = start(agent(port, "http", &server));
        wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, "raw") == 1);
        let mut open = Client::connect(balancer.listener_addr("raw")).with_timeout(LONG_TIMEOUT);
        assert_eq!(open.get("/").status, 200);
        drop_port(port);
        thread::sleep(Duration::from_millis(100));
        let mut client = Client::connect(balancer.listener_addr("get")).with_timeout(QUICKLY);
        assert_eq!(client.get("/").status_and_reason(), (504, "connect-timeout"));
        heal();
        assert_eq!(open.get("/").status, 200);
    });
}

/// A balancer's namespace and an agent's, with the name of the agent's device.
fn two_machines() -> Option<(Netns, Netns, String)> {
    let [near, far] = [Netns::new().ok()?, Netns::new().ok()?];
    let (_, device) = near.connect("10.9.0.1/24", &far, "10.9.0.2/24").unwrap();
    Some((near, far, device))
}

fn public_listener() -> String {
    listener("allow = ['10.9.0.0/24']").replace("127.0.0.1:0", "10.9.0.1:8001")
}

fn remote_agent(far: &Netns, protocol: &str, server: impl std::fmt::Display) -> Evenkeel {
    launch(agent(8001, protocol, server).replace("127.0.0.1:8001", "10.9.0.1:8001"))
        .wrap(&far.wrap())
        .start()
}

#[test]
fn an_agent_whose_address_changes_returns_quickly_without_its_dead_tunnels() {
    let Some((near, far, device)) = two_machines() else { skip!("network namespaces need root") };
    let server = far.enter(|| EchoServer::start("a"));
    near.enter(|| {
        let balancer =
            start(Config::udp().pool("discover.agents = 'shop'").append(public_listener()));
        let _agent = remote_agent(&far, "udp", &server);
        wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);
        let client = UdpClient::new(balancer.web());
        assert_eq!(client.server_name_with_retries(), "a");
        far.ip(&["address", "flush", "dev", &device]).unwrap();
        far.ip(&["address", "add", "10.9.0.3/24", "dev", &device]).unwrap();
        wait_until("two tunnels, both new", QUICKLY, || {
            let tunnels = balancer.admin.connections().into_iter();
            let tunnels = tunnels.filter(|one| one.client.starts_with("10.9."));
            tunnels.map(|one| one.client.starts_with("10.9.0.3:")).eq([true, true])
        });
        assert_eq!(client.server_name_with_retries(), "a");
    });
}

#[test]
fn an_agent_whose_nat_forgets_it_returns_quickly_and_its_ejection_ends() {
    let settings = "discover.agents = 'shop'\nalgorithm = 'round-robin'\nconnect_timeout = '1s'\n\
                    passive.eject_for = '1m'";
    need!("nft");
    need!("ss");
    let Ok(netns) = Netns::new() else { skip!("network namespaces need root") };
    netns.enter(|| {
        prepare_firewall();
        let origins = ["moved", "other"].map(Origin::start);
        let balancer = start(Config::http().pool(settings).append(listener("")));
        let port = balancer.listener_addr("agents");
        let nat = Link::start(port, LinkPlan::default());
        let _agents = [(nat.addr().port(), 0), (port.port(), 1)]
            .map(|(port, at)| start(agent(port, "http", &origins[at])));
        wait_until("four tunnels", WAIT_TIMEOUT, || {
            agents(&balancer).iter().map(|agent| agent.tunnels).eq([2, 2])
        });
        let sockets = command("ss")
            .args(["-Htn", "state", "established", "dst"])
            .arg(nat.addr().to_string())
            .output()
            .unwrap();
        for socket in String::from_utf8(sockets.stdout).unwrap().lines() {
            let local = socket.split_whitespace().nth(2).unwrap();
            drop_port(local.rsplit(':').next().unwrap().parse().unwrap());
        }
        thread::sleep(Duration::from_millis(100));
        thread::scope(|scope| {
            for _ in 0..12 {
                scope.spawn(|| assert_eq!(status(&balancer, "web", "POST"), 200));
            }
        });
        wait_until("it to serve again", QUICKLY, || {
            assert_eq!(status(&balancer, "web", "POST"), 200);
            thread::sleep(Duration::from_millis(50));
            !origins[0].journal().is_empty()
        });
    });
}

#[test]
fn a_saturated_slow_line_is_not_taken_for_a_dead_one() {
    let server = Origin::start("a");
    let balancer = start(pools("discover.agents = 'shop'") + &listener(""));
    // The line is behind a proxy, so TCP shows the balancer no progress.
    let line = Link::start(balancer.listener_addr("agents"), LinkPlan::default());
    line.set(|plan| plan.down.bandwidth = Some(125_000));
    let config = agent(line.addr().port(), "http", &server);
    let agent = start(config.replace("agent = {", "agent = { connections = 1,"));
    wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, "post") == 1);
    let connect = || Client::connect(balancer.listener_addr("post")).with_timeout(LONG_TIMEOUT);
    // Each is too small to earn a window update, and all together take six seconds.
    let mut uploads = [(); 8].map(|()| connect());
    uploads.iter_mut().for_each(|client| assert!(client.send_request("POST", "1", &[0; 96_000])));
    thread::sleep(Duration::from_secs(1));
    let mut late = connect();
    assert!(late.send_request("POST", "2", b""));
    for client in uploads.iter_mut().chain([&mut late]) {
        assert_eq!(client.response("POST").status, 200);
    }
    assert_eq!(line.accepted(), 1, "{}", agent.stderr());
}

#[test]
fn an_agent_does_not_wait_for_private_node_addresses() {
    retry_if_late(|| {
        let site = TestCluster::new();
        let private = BlackHole::new();
        let [first, second] =
            [0, 1].map(|number| site.node(number, &format!("advertise_agents = '{private}'")));
        let front = start(Config::tcp().workers(1).target(&site.tunnels[0]));
        [&first, &second].iter().for_each(|node| wait_healthy(node, 2));
        let _agents = site.agents(front.web(), 1, 1);
        wait_agents(&first, 2, &["n0"]);
        front.admin.add_target("app", &site.tunnels[1]);
        let _step = TimedStep::within(Duration::from_secs(4));
        let begun = Instant::now();
        assert_cli_output(
            &first,
            &format!("agent move {}", agents(&first)[0].id),
            0,
            "moved to n1",
        );
        assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
    });
}

#[test]
fn nodes_that_cannot_reach_each_other_say_so_and_eject_no_agent() {
    need!("nft");
    need!("setpriv");
    let Ok(netns) = Netns::new() else { skip!("network namespaces need root") };
    netns.enter(|| {
        prepare_firewall();
        let site = TestCluster::new();
        let all = [0, 1, 2].map(|number| {
            let config = site.config(number, "rebalance = false").replace(
                "[pool.app]\n",
                "[pool.app]\nalgorithm = 'round-robin'\nconnect_timeout = '1s'\n",
            );
            let group = format!("--regid={}", FIRST_GROUP + number);
            site.launch(config).wrap(&["setpriv", "--keep-groups", &group]).start()
        });
        all.iter().for_each(|node| wait_healthy(node, 3));
        let _agents = [1, 2].map(|number| site.agents(&site.tunnels[number], 1, 1));
        wait_until("both agents", LONG_TIMEOUT, || agent_count(&all[0], "app") == 2);
        cut(FIRST_GROUP, &site.cluster[1]);
        cut(FIRST_GROUP + 1, &site.cluster[0]);
        thread::scope(|scope| {
            for _ in 0..12 {
                scope.spawn(|| assert_eq!(status(&all[0], "web", "POST"), 200));
            }
        });
        for (node, other) in [(&all[0], "n1"), (&all[1], "n0")] {
            wait_reason(node, other, Some("link-failed"));
            wait_state(node, other, NodeState::Unreachable);
            let problems = node.admin.status().problems;
            assert!(problems.iter().any(|one| one.message.contains("link-failed")), "{problems:?}");
            assert!(node.wait_stderr("link-failed", WAIT_TIMEOUT).is_some(), "{}", node.stderr());
        }
        wait_healthy(&all[2], 3);
        assert!(all[0].admin.events().iter().all(|event| event.to != Some(TargetState::Ejected)));
        heal();
        all.iter().for_each(|node| wait_healthy(node, 3));
    });
}

#[test]
fn a_small_cluster_evens_out_by_default() {
    let site = TestCluster::new();
    let node = |number| site.node(number, "rebalance.warm_up = '0s'");
    let first = node(0);
    let _agents = site.agents(&site.tunnels[0], 3, 1);
    wait_agents(&first, 6, &["n0"]);
    let _others = [1, 2].map(node);
    wait_until("two tunnels each", LONG_TIMEOUT, || {
        nodes(&first).iter().map(|node| node.tunnels).eq([2, 2, 2])
    });
}
