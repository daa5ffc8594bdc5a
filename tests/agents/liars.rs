//! Agents that break the protocol lose their tunnel, with a reason; nobody else notices.

use evenkeel_testkit::{Client, Evenkeel, Origin, PATIENCE, wait_until};

use crate::kit::{balancer, start_agent, under_load};
use crate::refusals::greet;
use crate::support::start;

const DATA: u8 = 0;
const WINDOW: u8 = 1;
const PING: u8 = 2;
const SYN: u8 = 1;

fn frame(kind: u8, flags: u8, stream: u32, length: u32) -> Vec<u8> {
    [[0, kind, 0, flags], stream.to_be_bytes(), length.to_be_bytes()].concat()
}

/// An agent that has just got a request on stream 2, and the client that has sent it.
fn asked_agent(balancer: &Evenkeel, endpoint: &str) -> (Client, Client) {
    let (mut agent, mut client) =
        (Client::connect(balancer.listener_addr("agents")), Client::connect(balancer.web()));
    agent.send(greet(&format!("/piko/v1/upstream/{endpoint}"), "").replace("websocket", "evenkeel-tunnel/1"));
    assert_eq!(agent.answer("GET").status, 101);
    client.send(format!("POST / HTTP/1.1\r\nHost: {endpoint}\r\nContent-Length: 0\r\n\r\n"));
    assert_eq!(agent.wire().bytes(8).unwrap()[3..], [SYN, 0, 0, 0, 2]);
    (agent, client)
}

#[test]
fn each_lie_costs_a_reason_and_little_memory() {
    let (server, balancer) = (Origin::start("a"), start(balancer()));
    let _honest = start_agent(&balancer, "http", "app:shop", &server);
    let memory = balancer.rss_bytes();
    under_load(&balancer, || {
        for (name, lie, reason) in [
            ("beyond-the-window", frame(DATA, 0, 2, 256 * 1024 + 1), "window-exceeded"),
            ("four-gigabytes", frame(DATA, 0, 2, u32::MAX), "window-exceeded"),
            ("own-stream", frame(WINDOW, SYN, 1, 0), "bad-stream"),
            ("same-stream", frame(WINDOW, SYN, 2, 0), "bad-stream"),
            ("future-stream", frame(WINDOW, 0, 40, 1), "bad-stream"),
            ("pings", frame(PING, SYN, 0, 0).repeat(10_000), "ping-flood"),
            ("empty-frames", frame(DATA, 0, 2, 0).repeat(200_000), "frame-flood"),
            ("unknown-kind", frame(9, 0, 0, 0), "bad-frame"),
        ] {
            let count = || balancer.admin.listener("agents").connections_ended.get(reason).copied();
            let ((mut agent, mut client), before) = (asked_agent(&balancer, name), count());
            agent.send(lie);
            wait_until(name, PATIENCE, || count() > before);
            assert_eq!(client.answer("POST").status, 502, "{name}");
        }
    });
    assert!(balancer.peak_rss_bytes() < memory + (20 << 20));
}
