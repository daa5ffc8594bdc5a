//! Nodes and agents, with the servers behind them.

use std::fmt::Display;
use std::io::{Read, Write};
use std::process::Command;
use std::time::{Duration, Instant};

use evenkeel_admin_api::{Agent, Node, NodeState};
use evenkeel_testkit::{
    Client, Config, Evenkeel, Launcher, Origin, ReservedPort, ScriptedServer, ServerConnection,
    WAIT_TIMEOUT, reserve_port, wait_until,
};

use crate::support::{binary, launch, start};

/// For anything that takes several of the cluster's own timeouts.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(90);

/// The ports of up to six nodes, called `n0` to `n5`, of which the first is the seed.
pub(super) struct TestCluster {
    pub(super) cluster: [ReservedPort; 6],
    pub(super) tunnels: [ReservedPort; 6],
    /// Behind the endpoint `shop`, which the listener `web` leads to.
    pub(super) shop: Origin,
    /// Behind the endpoint `echo`, which the listener `raw` leads to.
    pub(super) echo: ScriptedServer,
    /// How long a request waits for an agent.
    pub(super) queue_timeout: &'static str,
}

impl TestCluster {
    pub(super) fn new() -> Self {
        let ports = || [(); 6].map(|()| reserve_port());
        Self {
            cluster: ports(),
            tunnels: ports(),
            shop: Origin::start("shop"),
            echo: ScriptedServer::start(echo),
            queue_timeout: "5s",
        }
    }

    /// A node that takes no agents, with further lines of `[cluster]`. Other tests on the machine
    /// must not overload it. The first one has no `join`, so that it does not wait for the others.
    pub(super) fn ingress_config(&self, number: usize, lines: &str) -> String {
        let bind = &self.cluster[number];
        let join = if number == 0 { String::new() } else { self.join() };
        let config = Config::http()
            .workers(2)
            .pool("discover = { agents = 'shop' }")
            .pool(format!("limits.queue_timeout = '{}'", self.queue_timeout))
            .add_listener("raw", "tcp", "echo", "");
        format!(
            "{config}\n[pool.echo]\ndiscover = {{ agents = 'echo' }}\n\
             [cluster]\nnode = 'n{number}'\nbind = '{bind}'\n{join}\nkey.env = 'KEY'\noverload = '100%'\n{lines}\n"
        )
    }

    /// The line that names the seed.
    pub(super) fn join(&self) -> String {
        format!("join = '{}'", self.cluster[0])
    }

    pub(super) fn config(&self, number: usize, lines: &str) -> String {
        let bind = &self.tunnels[number];
        format!(
            "{}[listener.agents]\nbind = '{bind}'\nprotocol = 'tunnel'\n",
            self.ingress_config(number, lines)
        )
    }

    pub(super) fn launch(&self, config: impl Display) -> Launcher {
        let key = |which: &str| format!("the {which} key of the cluster at {}", self.cluster[0]);
        launch(config).env("KEY", &key("first")).env("NEW", &key("second")).timeout(LONG_TIMEOUT)
    }

    pub(super) fn node(&self, number: usize, lines: &str) -> Evenkeel {
        // Unless rebalancing is the subject, agents stay where they are, however slow the test is.
        let policy = if lines.contains("rebalance") { "" } else { "rebalance.even_out = false" };
        self.launch(self.config(number, &format!("{policy}\n{lines}"))).start()
    }

    /// Starts `N` nodes that know each other. The first accepts no agents, so all its traffic goes
    /// through the others.
    pub(super) fn nodes<const N: usize>(&self) -> [Evenkeel; N] {
        let one = |number| {
            if number == 0 {
                self.launch(self.ingress_config(0, "")).start()
            } else {
                self.node(number, "")
            }
        };
        let all: [Evenkeel; N] = std::array::from_fn(one);
        all.iter().for_each(|node| wait_healthy(node, N));
        all
    }

    /// One process with `count` agents for each of the two endpoints.
    pub(super) fn agents(
        &self,
        connect: impl Display,
        count: usize,
        connections: usize,
    ) -> Evenkeel {
        start(self.agents_config(connect, count, connections))
    }

    pub(super) fn agents_config(
        &self,
        connect: impl Display,
        count: usize,
        connections: usize,
    ) -> String {
        let mut config = format!(
            "[workers]\ncount = 2\n[pool.shop]\ntargets = ['{}']\n[pool.echo]\ntargets = ['{}']\n",
            self.shop, self.echo
        );
        for number in 0..count {
            for (name, protocol) in [("shop", "http"), ("echo", "tcp")] {
                config += &format!(
                    "[listener.{name}{number}]\nprotocol = '{protocol}'\npool = '{name}'\n\
                     agent = {{ connect = 'http://{connect}', endpoint = '{name}', name = 'box', connections = {connections} }}\n"
                );
            }
        }
        config
    }
}

pub(super) fn nodes(queried: &Evenkeel) -> Vec<Node> {
    queried.admin.read("/api/v1/nodes")
}

pub(super) fn agents(queried: &Evenkeel) -> Vec<Agent> {
    queried.admin.read("/api/v1/agents")
}

#[track_caller]
pub(super) fn wait_healthy(queried: &Evenkeel, count: usize) {
    let healthy = || queried.admin.read::<Vec<Node>>("/api/v1/nodes?status=healthy").len();
    wait_until(&format!("{count} healthy nodes"), LONG_TIMEOUT, || healthy() == count);
}

/// Waits until there is exactly one node of this name, in this state.
#[track_caller]
pub(super) fn wait_state(queried: &Evenkeel, name: &str, state: NodeState) {
    let is_so = || {
        nodes(queried).iter().filter(|node| node.name == name).map(|node| node.state).eq([state])
    };
    wait_until(&format!("{name} to be {state}"), LONG_TIMEOUT, is_so);
}

/// Waits until a node is shown with this reason, or with none.
#[track_caller]
pub(super) fn wait_reason(queried: &Evenkeel, name: &str, reason: Option<&str>) {
    let is_so =
        || nodes(queried).iter().any(|node| node.name == name && node.reason.as_deref() == reason);
    wait_until(&format!("{name} to have the reason {reason:?}"), LONG_TIMEOUT, is_so);
}

/// Waits until there are `count` agents, each at exactly these nodes, and all are targets.
#[track_caller]
pub(super) fn wait_agents(queried: &Evenkeel, count: usize, at: &[&str]) {
    wait_until(&format!("{count} agents at {at:?}"), LONG_TIMEOUT, || {
        agents(queried).iter().filter(|agent| agent.nodes == at).count() == count
    });
    wait_until("them to be targets", LONG_TIMEOUT, || {
        queried.admin.status().targets_total >= count
    });
}

/// Runs a subcommand against a node. Returns its exit code and all that it printed.
pub(super) fn run_cli(node: &Evenkeel, line: &str) -> (i32, String) {
    let output = Command::new(binary())
        .args(line.split(' '))
        .env("EVENKEEL_ADMIN", node.admin.addr().to_string())
        .output()
        .unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

#[track_caller]
pub(super) fn assert_cli_output(node: &Evenkeel, line: &str, code: i32, text: &str) {
    let printed = run_cli(node, line);
    assert!(printed.0 == code && printed.1.contains(text), "{line}: {printed:?}");
}

/// Requests that a node move an agent, without waiting. The returned client becomes readable once
/// the move has ended or the node has exited.
pub(super) fn begin_move(source: &Evenkeel, agent: &str, to: &str) -> Client {
    let mut operator = Client::connect(source.admin.addr());
    assert!(operator.send(format!(
        "POST /api/v1/agents/{agent}/move?to={to} HTTP/1.1\r\nhost: localhost\r\n\
         content-type: application/json\r\ncontent-length: 0\r\n\r\n"
    )));
    operator
}

pub(super) fn resumed(node: &Evenkeel) -> f64 {
    node.admin.metric("evenkeel_resumes_total", &["end=\"resumed\""])
}

/// Waits until the agents of one process have one tunnel each to `n1` and `n2`, and no more.
pub(super) fn wait_spread(queried: &Evenkeel) {
    wait_agents(queried, 2, &["n1", "n2"]);
    wait_until("the moves to end", LONG_TIMEOUT, || {
        nodes(queried).iter().map(|node| node.tunnels).eq([0, 2, 2])
    });
}

/// Whether scenarios run at production size and duration, with their timing checked. That needs an
/// idle machine.
pub(super) fn is_full_size() -> bool {
    std::env::var_os("EVENKEEL_CLUSTER_AGENTS").is_some()
}

/// Lets a fault last for this many seconds, if scenarios run at full size.
pub(super) fn hold_fault(seconds: u64) {
    std::thread::sleep(Duration::from_secs(if is_full_size() { seconds } else { 0 }));
}

/// Through which of the nodes 1 and 2 most streams of an ingress go.
pub(super) fn busiest_relay(ingress: &Evenkeel) -> usize {
    let links = || ingress.admin.read::<Vec<evenkeel_admin_api::Link>>("/api/v1/links");
    let streams = |name: &str| {
        links().iter().filter(|link| link.node == name).map(|link| link.streams).sum::<u32>()
    };
    wait_until("the streams to be counted", LONG_TIMEOUT, || streams("n1") + streams("n2") >= 2);
    if streams("n1") > streams("n2") { 1 } else { 2 }
}

/// Like [`ScriptedServer::echo`], but with the clients' long timeout: a node starved of CPU may
/// stall for long.
fn echo(ServerConnection { mut stream, .. }: ServerConnection) {
    stream.set_read_timeout(Some(LONG_TIMEOUT));
    stream.set_write_timeout(Some(LONG_TIMEOUT));
    let mut piece = [0; 16 * 1024];
    let mut written = stream.write_all(b"echo\n");
    while written.is_ok() {
        let begun = Instant::now();
        let Ok(length @ 1..) = stream.read(&mut piece) else { return };
        if begun.elapsed() > WAIT_TIMEOUT {
            println!("a stream stood still for {:?}", begun.elapsed());
        }
        written = stream.write_all(&piece[..length]);
    }
}
