//! When flows end, and with which reason.

use std::time::{Duration, Instant};

use evenkeel_testkit::{Config, WAIT_TIMEOUT, signal, wait_until};

use crate::agents::helpers::{listener, start_agent};
use crate::support::start;
use crate::udp::helpers::{EchoServer, UdpClient, non_ephemeral_address, receive_from, socket_at};

#[test]
fn flow_ends_after_its_reply_or_when_idle() {
    let server = EchoServer::start("a");
    for (line, reason) in [("udp.answers = 1", "finished"), ("", "idle-timeout")] {
        let config = Config::udp().target(&server).listener(line).access_log();
        let proxy = start(&config);
        assert_eq!(UdpClient::new(proxy.web()).server_name(), "a");
        if line.is_empty() {
            // Only now, or on a busy machine the flow could end before the reply.
            proxy.reload(config.listener("idle_timeout = '100ms'"));
        }
        wait_until("the end of the flow", WAIT_TIMEOUT, || proxy.admin.listener("web").open == 0);
        assert_eq!(proxy.admin.listener("web").connections_ended.get(reason), Some(&1));
        wait_until("its line in the log", WAIT_TIMEOUT, || !proxy.access_log().is_empty());
        let line = &proxy.access_log()[0];
        assert_eq!((line["protocol"].as_str(), line["end"].as_str()), (Some("udp"), Some(reason)));
        assert_eq!(line["target"].as_str(), Some(server.addr.to_string().as_str()));
        assert_eq!((line["bytes_in"].as_u64(), line["bytes_out"].as_u64()), (Some(4), Some(1)));
        assert_eq!(proxy.admin.pool("app").in_flight, 0);
    }
}

#[test]
fn flows_without_replies_share_one_socket() {
    let server = EchoServer::start("a");
    let proxy = start(Config::udp().target(&server).listener("udp.answers = 0").workers(1));
    let clients: Vec<_> = (0..50).map(|_| UdpClient::new(proxy.web())).collect();
    clients.iter().for_each(|client| client.send(b"<13>a line of a log"));
    wait_until("all lines", WAIT_TIMEOUT, || server.received() == 50);
    // Sockets are counted after the datagrams have left.
    wait_until("50 flows with one socket", WAIT_TIMEOUT, || {
        let listener = proxy.admin.listener("web");
        (listener.open, listener.sockets) == (50, 1)
    });
    // The server replies all the same.
    wait_until("its answers to be dropped", WAIT_TIMEOUT, || {
        proxy.admin.listener("web").requests_ended.get("unexpected-answer") == Some(&50)
    });
}

#[test]
fn open_flow_gets_replies_once_a_reload_expects_them() {
    let server = EchoServer::start("a");
    for line in ["", "udp.flow = 'none'"] {
        let config = Config::udp().target(&server).listener(line);
        let proxy = start(config.clone().listener("udp.answers = 0"));
        let client = UdpClient::new(proxy.web());
        client.send(b"unanswered");
        wait_until("the answer to be dropped", WAIT_TIMEOUT, || {
            proxy.admin.listener("web").requests_ended.get("unexpected-answer") == Some(&1)
        });
        proxy.reload(&config);
        assert_eq!(client.server_name(), "a", "{line}");
    }
}

#[test]
fn a_reload_keeps_flows_even_with_another_name() {
    let a = EchoServer::start("a");
    let b = EchoServer::start("b");
    let address = non_ephemeral_address();
    let config = |name: &str, targets: &str| {
        format!(
            "[workers]\ncount = 2\n[listener.{name}]\nbind = '{address}'\nprotocol = 'udp'\npool = 'app'\n[pool.app]\ntargets = [{targets}]\n"
        )
    };
    let proxy = start(config("one", &format!("'{a}'")));
    let clients: Vec<_> = (0..20).map(|_| UdpClient::new(proxy.listener_addr("one"))).collect();
    assert!(clients.iter().all(|client| client.server_name() == "a"));
    proxy.reload(config("two", &format!("'{b}'")));
    // The target was removed, but still replies.
    assert!(clients.iter().all(|client| client.server_name() == "a"));
    assert_eq!(UdpClient::new(proxy.listener_addr("two")).server_name(), "b");
}

#[test]
fn a_listener_that_is_removed_frees_its_port() {
    let server = EchoServer::start("a");
    let address = non_ephemeral_address();
    let other = Config::udp().target(&server);
    let both = other
        .clone()
        .add_listener("more", "udp", "app", "")
        .append(format!("[listener.fixed]\nbind = '{address}'\nprotocol = 'udp'\npool = 'app'"));
    let proxy = start(&both);
    for _ in 0..2 {
        let client = UdpClient::new(proxy.listener_addr("fixed"));
        assert_eq!(client.server_name(), "a");
        proxy.reload(&other);
        // The workers close their sockets when they next wake up.
        wait_until("the port to be free", WAIT_TIMEOUT, || {
            std::net::UdpSocket::bind(&address).is_ok()
        });
        proxy.reload(&both);
    }
}

#[test]
fn shutdown_waits_for_replies_but_not_for_idle_clients() {
    let server = EchoServer::start("a");
    let proxy = start(Config::udp().target(&server).top_level("grace = '60s'"));
    assert_eq!(UdpClient::new(proxy.web()).server_name(), "a");
    let begun = Instant::now();
    proxy.signal(signal::SIGTERM);
    assert!(proxy.wait_exit(Duration::from_secs(30)).success());
    assert!(begun.elapsed() < Duration::from_secs(30));
}

#[test]
fn shutdown_waits_for_a_slow_reply() {
    let target = socket_at("127.0.0.1");
    let proxy =
        start(Config::udp().target(target.local_addr().unwrap()).top_level("grace = '60s'"));
    let client = UdpClient::new(proxy.web());
    client.send(b"question");
    let (_, flow) = receive_from(&target);
    proxy.signal(signal::SIGTERM);
    std::thread::sleep(Duration::from_millis(1500));
    target.send_to(b"answer", flow).unwrap();
    assert_eq!(client.receive(), b"answer");
}

/// The default of 30 s cannot be shortened, so one wait serves all cases.
#[test]
#[ignore = "takes long"]
fn a_configured_idle_timeout_applies_from_the_first_datagram_even_behind_an_agent() {
    let target = socket_at("127.0.0.1");
    let at = target.local_addr().unwrap();
    let config = Config::udp()
        .target(at)
        .pool("passive = false")
        .add_listener("hour", "udp", "app", "idle_timeout = '1h'")
        .add_listener("written", "udp", "app", "idle_timeout = '10m'")
        .add_listener("far", "udp", "far", "idle_timeout = '1h'")
        .append("[pool.far]\ndiscover.agents = 'shop'")
        .append(listener(""));
    let proxy = start(config);
    let _agent = start_agent(&proxy, "udp", "far", at);
    let begin = |name: &str, is_answered: bool| {
        let client = UdpClient::new(proxy.listener_addr(name));
        client.send(b"question");
        let (_, flow) = receive_from(&target);
        if is_answered {
            target.send_to(b"answer", flow).unwrap();
            assert_eq!(client.receive(), b"answer");
        }
        (client, flow)
    };
    let kept = ["hour", "written", "far"].map(|name| [begin(name, true), begin(name, false)]);
    let _default = begin("web", true);
    std::thread::sleep(Duration::from_secs(30));
    wait_until("the default to end its flow", WAIT_TIMEOUT, || {
        proxy.admin.listener("web").open == 0
    });
    for (client, flow) in kept.iter().flatten() {
        target.send_to(b"late", flow).unwrap();
        assert_eq!(client.receive(), b"late");
    }
    assert!(proxy.admin.config().contains("idle_timeout = \"10m\""));
}

#[test]
fn a_new_deny_ends_the_flows_of_only_its_clients() {
    let server = EchoServer::start("a");
    let proxy = start(Config::udp().target(&server));
    let [denied, other] =
        ["127.0.0.66:0", "127.0.0.65:0"].map(|at| UdpClient::from(at, proxy.web()));
    assert_eq!([denied.server_name(), other.server_name()], ["a", "a"]);

    proxy.reload(Config::udp().target(&server).listener("deny = '127.0.0.66'"));
    wait_until("a rejected datagram", WAIT_TIMEOUT, || {
        denied.send(b"who?");
        proxy.admin.requests_ended("address-denied") > 0
    });
    let flows = proxy.admin.connections();
    assert_eq!(Vec::from_iter(flows.iter().map(|flow| &flow.client)), [&other.addr().to_string()]);
}
