//! Flows keep their targets and source ports across an upgrade, as they do across a reload.

use std::net::UdpSocket;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use evenkeel_testkit::{Config, Evenkeel, NewProcess, WAIT_TIMEOUT, wait_until};

use crate::agents::helpers::{agent, agent_count, listener, port, start_agent};
use crate::pair::helpers::{udp_target, upgrade};
use crate::support::start;
use crate::udp::helpers::{UdpClient, receive_from, socket_at};
use crate::udp::proxy_protocol::{REQUIRE_HEADER, from};

fn balancer(pool: &str) -> Evenkeel {
    let config =
        Config::udp().workers(2).pool("discover.agents = 'shop'\nalgorithm = 'round-robin'");
    start(config.pool(pool).append(listener("")))
}

/// Upgrades a process twice, and waits until the old ones are gone.
fn upgrade_twice(process: &Evenkeel) -> NewProcess {
    let first = upgrade(process);
    process.wait_exit(3 * WAIT_TIMEOUT);
    let second = upgrade(process);
    wait_until("the first successor to end", 3 * WAIT_TIMEOUT, || !first.is_running());
    second
}

/// Runs `upgrades` with a balancer and its two agents. Meanwhile, clients must get every reply, and
/// their servers must see unchanged addresses.
fn assert_flows_continue(upgrades: impl FnOnce(&Evenkeel, &[Evenkeel]) -> NewProcess) {
    let balancer = balancer("");
    let agents = [udp_target(), udp_target()].map(|server| {
        start(agent(port(&balancer), "udp", server).replace("count = 1", "count = 2"))
    });
    wait_until("the agents", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 2);
    let clients = [(); 12].map(|()| UdpClient::new(balancer.web()));
    let seen = || clients.each_ref().map(UdpClient::server_name);
    let before = seen();
    let is_over = AtomicBool::new(false);
    let _next = thread::scope(|threads| {
        let asking = threads.spawn(|| {
            for _ in (0..10_000).take_while(|_| !is_over.load(Relaxed)) {
                assert_eq!(seen(), before);
                thread::sleep(Duration::from_millis(5));
            }
        });
        let next = upgrades(&balancer, &agents);
        is_over.store(true, Relaxed);
        asking.join().unwrap();
        next
    });
    assert_eq!(seen(), before);
}

#[test]
#[ignore = "takes long"]
fn flows_behind_agents_continue_when_the_balancer_is_upgraded() {
    assert_flows_continue(|balancer, _| upgrade_twice(balancer));
}

#[test]
fn flows_behind_agents_continue_when_an_agent_is_upgraded() {
    assert_flows_continue(|_, agents| upgrade_twice(&agents[0]));
}

/// The target can still send to a flow's address first, and then gets the next datagram unchanged.
#[track_caller]
fn assert_idle_flow_survives(
    process: &Evenkeel,
    target: &UdpSocket,
    client: &UdpClient,
    [first, next]: [&[u8]; 2],
) -> NewProcess {
    client.send(first);
    let (_, flow) = receive_from(target);
    let new_process = upgrade(process);
    process.wait_exit(3 * WAIT_TIMEOUT);
    target.send_to(b"late", flow).unwrap();
    assert_eq!(client.receive(), b"late");
    client.send(next);
    assert_eq!(receive_from(target), (b"next".to_vec(), flow));
    new_process
}

#[test]
fn idle_flows_behind_an_agent_get_late_replies_and_no_second_proxy_header() {
    let target = socket_at("127.0.0.1");
    let balancer = balancer("send_proxy_protocol = 'v2'");
    let agent = start_agent(&balancer, "udp", "app", target.local_addr().unwrap());
    let client = UdpClient::new(balancer.web());
    let _new = [&agent, &balancer]
        .map(|process| assert_idle_flow_survives(process, &target, &client, [b"first", b"next"]));
}

#[test]
fn every_kind_of_flow_is_handed_over() {
    let once = REQUIRE_HEADER.replace("every", "first");
    for (line, pool, datagrams) in [
        ("udp.flow = 'none'", "", [b"first".to_vec(), b"next".to_vec()]),
        ("", "send_proxy_protocol = 'v2'", [b"first".to_vec(), b"next".to_vec()]),
        (REQUIRE_HEADER, "", [from(1, "first"), from(1, "next")]),
        (&once, "", [from(1, "first"), b"next".to_vec()]),
    ] {
        let target = socket_at("127.0.0.1");
        let proxy =
            start(Config::udp().target(target.local_addr().unwrap()).listener(line).pool(pool));
        let client = UdpClient::new(proxy.web());
        assert_idle_flow_survives(&proxy, &target, &client, [&datagrams[0], &datagrams[1]]);
    }
}
