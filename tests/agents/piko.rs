//! Agents of Piko connect unchanged. The peer is written after what those of versions 0.7 and 0.9 were seen to do.

use std::process::Command;

use evenkeel_testkit::{Evenkeel, PATIENCE, Peer, Ready, have, reserve_port, skip, wait_until};

use crate::kit::{Shopper, balancer, port, serving, under_load};
use crate::support::start;

const LISTENER_NAME: &str = "[listener.agents]\n";
const LISTENER: &str = "[listener.agents]\nbind = '127.0.0.1:0'";
const AGENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/agents/piko_agent.py");

pub(crate) fn spawn_piko(port: u16, name: &str) -> Peer {
    let mut command = Command::new("python3");
    command.args([AGENT, &port.to_string(), "shop", name]);
    Peer::spawn(command, &Ready::Says("registered".to_owned()))
}

fn start_piko(balancer: &Evenkeel, name: &str) -> Peer {
    let before = serving(balancer, "app:shop");
    let agent = spawn_piko(port(balancer), name);
    wait_until("the agent is a target", PATIENCE, || serving(balancer, "app:shop") > before);
    agent
}

#[test]
fn requests_reach_their_services_and_take_turns() {
    if !have("python3") {
        skip!("python3 is not installed");
    }
    let balancer = start(balancer());
    let _agents = ["one", "two"].map(|name| start_piko(&balancer, name));
    let mut shopper = Shopper::new(&balancer);
    let mut answers: Vec<String> = (0..4)
        .map(|_| {
            let (status, body) = shopper.ask("POST", "/x", &[b'a'; 700]);
            assert_eq!(status, 200);
            String::from_utf8(body).unwrap()
        })
        .collect();
    answers.sort();
    assert_eq!(answers, ["one POST /x 700\n", "one POST /x 700\n", "two POST /x 700\n", "two POST /x 700\n"]);
    assert_eq!(shopper.ask("GET", "/?size=2000000", b"").1.len(), 2_000_000, "more than a window");
    assert_eq!(shopper.ask("PUT", "/", &vec![b'x'; 1_000_000]).0, 200);
}

#[test]
fn they_are_told_to_connect_again_when_the_listener_goes_and_never_see_a_close() {
    if !have("python3") {
        skip!("python3 is not installed");
    }
    let port = reserve_port();
    let balancer =
        start(balancer().to_string().replace(LISTENER, &format!("{LISTENER_NAME}bind = '{port}'")));
    let agents = ["one", "two"].map(|name| start_piko(&balancer, name));
    let asked = under_load(&balancer, || {
        let config = balancer.admin.config();
        // The listener for agents gets another name, and so other connections.
        balancer.reload(config.replace("[listener.agents]", "[listener.others]"));
        for agent in &agents {
            wait_until("the agent is back", PATIENCE, || {
                agent.stdout().contains("told to go away\nregistered\n")
            });
        }
    });
    assert!(asked > 0);
}
