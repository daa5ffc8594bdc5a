//! Requests that are sent before their agent has responded to a ping.

use std::thread;
use std::time::Duration;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Link, LinkPlan, WAIT_TIMEOUT, signal, wait_until,
};

use super::helpers::{LONG_TIMEOUT, TestCluster};
use crate::agents::helpers::{agent, agent_count, listener};
use crate::support::start;

/// Where clients connect.
#[derive(Debug, Clone, Copy)]
enum Ingress {
    SingleBalancer,
    AgentsNode,
    OtherNode,
}

const INGRESSES: [Ingress; 3] = [Ingress::SingleBalancer, Ingress::AgentsNode, Ingress::OtherNode];

/// An agent beyond a long line.
struct DistantAgent {
    agent: Evenkeel,
    line: Link,
    /// The first has the clients.
    balancers: Vec<Evenkeel>,
    site: TestCluster,
}

impl DistantAgent {
    fn start(ingress: Ingress) -> Self {
        Self::with_pool_keys(ingress, "retry.ping_sole_agent = false")
    }

    fn with_pool_keys(ingress: Ingress, keys: &str) -> Self {
        let site = TestCluster::new();
        let pool = format!("discover.agents = 'shop'\nalgorithm = 'round-robin'\n{keys}");
        let config = Config::http().workers(1).pool(pool);
        let agents = listener("").replace("127.0.0.1:0", &site.tunnels[1].to_string());
        let cluster =
            format!("[cluster]\nnode = 'n0'\nbind = '{}'\nkey.env = 'KEY'\n", site.cluster[0]);
        let balancers = match ingress {
            Ingress::SingleBalancer => vec![start(config.append(agents))],
            Ingress::AgentsNode => vec![site.launch(config.append(agents + &cluster)).start()],
            Ingress::OtherNode => {
                vec![site.launch(config.append(cluster)).start(), site.node(1, "")]
            }
        };

        let line = Link::start(site.tunnels[1].addr(), LinkPlan::default());
        line.set(|plan| plan.down.delay = Duration::from_millis(25));
        let config = agent(line.addr().port(), "http", &site.shop);
        let agent = start(config.replace("agent = {", "agent = { connections = 1,"));
        wait_until("the agent", LONG_TIMEOUT, || agent_count(&balancers[0], "app") == 1);

        let distant = Self { agent, line, balancers, site };
        assert_eq!(distant.send("POST", "opens-the-link").response("POST").status, 200);
        distant
    }

    fn send(&self, method: &str, id: &str) -> Client {
        let mut client = Client::connect(self.balancers[0].web()).with_timeout(LONG_TIMEOUT);
        assert!(client.send_request(method, id, if method == "POST" { b"order" } else { b"" }));
        client
    }

    /// Lets nothing pass from the agent, for longer than a tunnel is trusted without a ping.
    fn mute(&self) {
        self.line.set(|plan| plan.up.stall_after_bytes = Some(0));
        thread::sleep(Duration::from_millis(200));
    }

    /// Ends the tunnel with all that is in transit, and lets the next one work.
    fn replace_tunnel(&self) {
        self.line.cut(true);
        self.line.set(|plan| *plan = LinkPlan::default());
    }

    fn arrivals(&self, id: &str) -> usize {
        self.site.shop.journal().entries_with_id(id).len()
    }
}

#[test]
fn by_default_a_post_goes_to_the_replacement_of_a_silent_agent() {
    for ingress in INGRESSES {
        let distant = DistantAgent::with_pool_keys(ingress, "connect_timeout = '1m'");
        distant.mute();
        let mut client = distant.send("POST", "1");
        client.assert_silent(Duration::from_millis(200));
        assert_eq!(distant.arrivals("1"), 0, "{ingress:?}");

        distant.agent.signal(signal::SIGSTOP);
        let _replacement =
            start(agent(distant.site.tunnels[1].addr().port(), "http", &distant.site.shop));
        wait_until("both", LONG_TIMEOUT, || agent_count(&distant.balancers[0], "app") == 2);
        distant.line.cut(true);

        assert_eq!(client.response("POST").status, 200, "{ingress:?}");
        assert_eq!(distant.arrivals("1"), 1, "{ingress:?}");
        distant.agent.signal(signal::SIGKILL);
    }
}

#[test]
fn a_post_arrives_without_a_pong_and_only_once_if_its_response_is_lost() {
    for ingress in INGRESSES {
        let distant = DistantAgent::start(ingress);
        distant.mute();
        let mut client = distant.send("POST", "1");
        wait_until(&format!("the POST, {ingress:?}"), WAIT_TIMEOUT, || distant.arrivals("1") == 1);

        distant.replace_tunnel();
        assert_eq!(client.response("POST").status, 200, "{ingress:?}");
        assert_eq!(distant.arrivals("1"), 1, "{ingress:?}");
    }
}

#[test]
fn a_post_in_a_dead_tunnel_arrives_once_through_the_next_one() {
    for ingress in INGRESSES {
        let distant = DistantAgent::start(ingress);
        distant.line.set(|plan| plan.down.stall_after_bytes = Some(0));
        distant.mute();
        let mut client = distant.send("POST", "1");
        // Longer than the connect timeout.
        client.assert_silent(Duration::from_millis(2200));

        distant.replace_tunnel();
        assert_eq!(client.response("POST").status, 200, "{ingress:?}");
        assert_eq!(distant.arrivals("1"), 1, "{ingress:?}");
    }
}

#[test]
fn a_post_waits_for_the_pong_if_another_agent_could_take_it() {
    for ingress in INGRESSES {
        let distant = DistantAgent::start(ingress);
        let _other =
            start(agent(distant.site.tunnels[1].addr().port(), "http", &distant.site.shop));
        wait_until("both", LONG_TIMEOUT, || agent_count(&distant.balancers[0], "app") == 2);

        distant.mute();
        for id in ["1", "2"] {
            assert_eq!(distant.send("POST", id).response("POST").status, 200, "{ingress:?}");
            assert_eq!(distant.arrivals(id), 1, "{ingress:?}");
        }
    }
}

#[test]
fn a_post_waits_for_the_pong_if_a_next_route_could_take_it() {
    let distant = DistantAgent::start(Ingress::SingleBalancer);
    let balancer = &distant.balancers[0];
    let routes = "
        [[listener.web.route]]
        pool = 'app'
        next_route = { 502 = 'spare', 503 = 'spare', 504 = 'spare' }
        [[listener.web.route]]
        name = 'spare'
        when.handed_over = true
        respond.status = 202";
    balancer.reload(std::fs::read_to_string(balancer.config_path()).unwrap() + routes);

    distant.mute();
    assert_eq!(distant.send("POST", "1").response("POST").status, 202);
    assert_eq!(distant.arrivals("1"), 0);
}

#[test]
fn a_post_is_not_repeated_for_the_successor_of_its_agent() {
    for ingress in [Ingress::SingleBalancer, Ingress::OtherNode] {
        let distant = DistantAgent::start(ingress);
        distant.mute();
        let mut client = distant.send("POST", "1");
        wait_until("the POST", WAIT_TIMEOUT, || distant.arrivals("1") == 1);

        distant.agent.signal(signal::SIGKILL);
        distant.replace_tunnel();
        let _successor = start(agent(distant.line.addr().port(), "http", &distant.site.shop));
        assert_eq!(client.response("POST").status, 502, "{ingress:?}");
        assert_eq!(distant.arrivals("1"), 1, "{ingress:?}");
    }
}

#[test]
fn a_get_passes_another_node_without_a_pong_and_keeps_its_connect_timeout() {
    let distant = DistantAgent::start(Ingress::OtherNode);
    distant.mute();
    let mut client = distant.send("GET", "1");
    wait_until("the GET", WAIT_TIMEOUT, || distant.arrivals("1") == 1);
    assert_eq!(client.response("GET").status_and_reason(), (504, "connect-timeout"));
}
