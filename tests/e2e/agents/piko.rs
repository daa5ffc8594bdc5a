//! Piko agents connect unchanged. The test agent mimics the observed behaviour of versions 0.7 and
//! 0.9.

use std::process::Command;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    Client, Config, Evenkeel, ExternalProcess, Origin, ReadyCheck, Response, WAIT_TIMEOUT, have,
    reserve_port, skip, wait_until,
};

use crate::agents::helpers::{
    EndpointClient, agent_count, balancer, listener, port, start_agent, under_load,
};
use crate::support::start;

const LISTENER_NAME: &str = "[listener.agents]\n";
const LISTENER: &str = "[listener.agents]\nbind = '127.0.0.1:0'";
const AGENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/agents/piko_agent.py");

pub(crate) fn spawn_piko(port: u16, name: &str) -> ExternalProcess {
    let mut command = Command::new("python3");
    command.args([AGENT, &port.to_string(), "shop", name]);
    ExternalProcess::spawn(command, &ReadyCheck::Prints("registered".to_owned()))
}

fn start_piko(balancer: &Evenkeel, name: &str) -> ExternalProcess {
    let before = agent_count(balancer, "app:shop");
    let agent = spawn_piko(port(balancer), name);
    wait_until("the agent is a target", WAIT_TIMEOUT, || {
        agent_count(balancer, "app:shop") > before
    });
    agent
}

#[test]
#[ignore = "needs python3"]
fn requests_are_balanced_over_piko_agents() {
    if !have("python3") {
        skip!("python3 is not installed");
    }
    let balancer = start(balancer());
    let _agents = ["one", "two"].map(|name| start_piko(&balancer, name));
    let mut shopper = EndpointClient::new(&balancer);
    let mut responses: Vec<String> = (0..4)
        .map(|_| {
            let (status, body) = shopper.request("POST", "/x", &[b'a'; 700]);
            assert_eq!(status, 200);
            String::from_utf8(body).unwrap()
        })
        .collect();
    responses.sort();
    assert_eq!(
        responses,
        ["one POST /x 700\n", "one POST /x 700\n", "two POST /x 700\n", "two POST /x 700\n"]
    );
    assert_eq!(
        shopper.request("GET", "/?size=2000000", b"").1.len(),
        2_000_000,
        "more than a window"
    );
    assert_eq!(shopper.request("PUT", "/", &vec![b'x'; 1_000_000]).0, 200);
}

#[test]
#[ignore = "needs python3"]
fn tcp_connections_reach_a_piko_agent() {
    if !have("python3") {
        skip!("python3 is not installed");
    }
    let balancer = start(Config::tcp().pool("discover.agents = 'shop'").append(listener("")));
    let _agent = spawn_piko(port(&balancer), "one");
    wait_until("the agent is a target", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);
    let mut client = Client::connect(balancer.web());
    assert_eq!(client.get("/x").text(), "one GET /x 0\n");
    assert_eq!(client.get("/?size=2000000").body.len(), 2_000_000, "more than a window");
}

#[test]
#[ignore = "needs python3"]
fn piko_agent_with_a_dead_server_is_ejected_and_only_gets_are_retried() {
    if !have("python3") {
        skip!("python3 is not installed");
    }
    let balancer = start(balancer());
    let _agents = ["one", "serverless"].map(|name| start_piko(&balancer, name));
    wait_until("a POST to fail", 3 * WAIT_TIMEOUT, || {
        EndpointClient::new(&balancer).request("POST", "/", b"x").0 == 502
    });
    wait_until("it to be ejected", 3 * WAIT_TIMEOUT, || {
        assert_eq!(EndpointClient::new(&balancer).request("GET", "/", b"").0, 200);
        balancer.admin.targets("app:shop").iter().any(|target| target.state == TargetState::Ejected)
    });
}

#[test]
#[ignore = "needs python3"]
fn piko_agents_reconnect_without_a_close_frame_when_the_listener_is_removed() {
    if !have("python3") {
        skip!("python3 is not installed");
    }
    let port = reserve_port();
    let balancer =
        start(balancer().to_string().replace(LISTENER, &format!("{LISTENER_NAME}bind = '{port}'")));
    let agents = ["one", "two"].map(|name| start_piko(&balancer, name));
    let requests = under_load(&balancer, || {
        let config = balancer.admin.config();
        // The listener for agents gets another name, and so other connections.
        balancer.reload(config.replace("[listener.agents]", "[listener.others]"));
        for agent in &agents {
            wait_until("the agent is back", WAIT_TIMEOUT, || {
                agent.stdout().contains("told to go away\nregistered\n")
            });
        }
    });
    assert!(requests > 0);
}

/// The response to a request with this host, which may be followed by further header lines.
fn request(balancer: &Evenkeel, path: &str, host: &str) -> Response {
    let mut client = Client::connect(balancer.web());
    client.send(format!("GET {path} HTTP/1.1\r\nhost: {host}\r\n\r\n"));
    client.response("GET")
}

#[test]
fn clients_that_name_their_endpoint_get_piko_style_errors() {
    let server = Origin::start("a");
    let closed = reserve_port();
    let balancer = start(balancer().route("path = '/ours'", "pool = 'app'\nendpoint = 'blog'"));
    let _agent = start_agent(&balancer, "http", "app:shop", closed.to_string());
    let missing = ((400, "endpoint-missing"), "missing endpoint id");
    let no_agent = ((502, "no-target"), "no available upstreams");
    for (host, (result, text)) in [
        ("localhost:8000", missing),
        ("127.0.0.1:8000", missing),
        ("[::ffff:127.0.0.1]", missing),
        ("localhost\r\nx-piko-endpoint: ", missing),
        ("blog.example.com", no_agent),
        ("127.0.0.1\r\nx-piko-endpoint: blog", no_agent),
        ("shop.example.com", ((502, "connect-refused"), "upstream unreachable")),
    ] {
        let response = request(&balancer, "/", host);
        assert_eq!(response.status_and_reason(), result, "{host}");
        assert_eq!(response.text(), format!("{{\"error\":\"{text}\"}}\n"), "{host}");
    }
    assert_eq!(request(&balancer, "/ours", "localhost").status_and_reason(), (503, "no-target"));
    balancer.reload(crate::agents::helpers::balancer().target(&server));
    assert_eq!(
        request(&balancer, "/", "localhost").status,
        200,
        "the pool's own targets take what is left"
    );
}
