//! Many clients, real or not.
//!
//! Clients that do not wait for their replies use ports below the ephemeral range. Any other port
//! may belong to another test by the time the reply comes.

use evenkeel_testkit::{Config, WAIT_TIMEOUT, wait_until};

use crate::support::{is_portable, start};
use crate::udp::helpers::{EchoServer, UdpClient, non_ephemeral_address};

#[test]
#[ignore = "takes long"]
fn a_flood_of_ports_replaces_only_flows_of_its_own_kind() {
    let a = EchoServer::start("a");
    let b = EchoServer::start("b");
    let limits = "max_connections = 100\nudp.max_sockets = 200";
    let proxy = start(Config::udp().targets([&a, &b]).listener(limits).workers(1));
    let friends: Vec<_> = (0..10).map(|_| UdpClient::new(proxy.web())).collect();
    let names: Vec<String> = friends.iter().map(UdpClient::server_name).collect();
    // A client that sends again after a reply is known not to be spoofed.
    assert!(friends.iter().zip(&names).all(|(friend, name)| friend.server_name() == *name));
    // Each wave would displace the friends, but overflows no buffer of the kernel, however late it
    // is read.
    for _ in 0..20 {
        for _ in 0..100 {
            UdpClient::from(&non_ephemeral_address().replace("127.0.", "127.15."), proxy.web())
                .send(b"junk");
        }
        assert!(friends.iter().zip(&names).all(|(friend, name)| friend.server_name() == *name));
    }
    let listener = proxy.admin.listener("web");
    assert!(listener.open <= 100, "{listener:?}");
    // The limit is per target, and only Linux shares sockets among targets.
    assert!(listener.sockets <= if is_portable() { 400 } else { 200 }, "{listener:?}");
    assert!(listener.connections_ended["flow-replaced"] > 1_000, "{listener:?}");
    // The friends' flows are still the first ones.
    assert!(listener.accepted <= 2_010, "{listener:?}");
}

#[test]
fn a_new_flow_replaces_one_of_any_worker() {
    let server = EchoServer::start("a");
    let proxy = start(Config::udp().target(&server).listener("max_connections = 2").workers(16));

    let mut clients = Vec::new();
    for _ in 0..30 {
        let client = UdpClient::new(proxy.web());
        assert_eq!(client.server_name(), "a");
        clients.push(client);
        wait_until("the limit to hold", WAIT_TIMEOUT, || proxy.admin.listener("web").open <= 2);
    }
    assert_eq!(proxy.admin.connections_ended("listener-full"), 0);
    wait_until("28 replaced flows", WAIT_TIMEOUT, || {
        proxy.admin.connections_ended("flow-replaced") == 28
    });
}

#[test]
fn sockets_have_a_limit_of_their_own() {
    let server = EchoServer::start("a");
    let proxy = start(Config::udp().target(&server).listener("udp.max_sockets = 5").workers(1));
    let clients: Vec<_> = (0..30).map(|_| UdpClient::new(proxy.web())).collect();
    assert!(clients.iter().all(|client| client.server_name() == "a"));
    let listener = proxy.admin.listener("web");
    assert_eq!((listener.open, listener.sockets), (5, 5));
    assert_eq!(listener.connections_ended["flow-replaced"], 25);
}

#[test]
fn without_descriptors_flows_replace_each_other() {
    let server = EchoServer::start("a");
    let proxy = crate::support::launch(Config::udp().target(&server).workers(1))
        .wrap(&["prlimit", "--nofile=100"])
        .start();
    let clients: Vec<_> = (0..150).map(|_| UdpClient::new(proxy.web())).collect();
    assert!(clients.iter().all(|client| client.server_name() == "a"));
    assert!(proxy.admin.listener("web").connections_ended["flow-replaced"] >= 50);
}

#[test]
fn flows_leave_descriptors_to_connections_and_to_other_listeners() {
    let server = EchoServer::start("a");
    let origin = evenkeel_testkit::Origin::start("b");
    let config = (Config::udp().target(&server).listener("idle_timeout = '1h'"))
        .add_listener("other", "udp", "app", "")
        .add_listener("tcp", "tcp", "tcp", "")
        .add_pool("tcp", [&origin], "");
    let proxy = crate::support::launch(config).wrap(&["prlimit", "--nofile=1024:1024"]).start();
    let web = proxy.web();
    for n in 0..1200 {
        let from = format!("{}:0", std::net::Ipv4Addr::from(0x7f10_0000 + n));
        assert_eq!(UdpClient::from(&from, web).server_name(), "a");
    }
    let tcp = proxy.listener_addr("tcp");
    let mut clients: Vec<_> = (0..50).map(|_| evenkeel_testkit::Client::connect(tcp)).collect();
    assert!(clients.iter_mut().all(|client| client.get("/").status == 200));
    assert_eq!(UdpClient::new(proxy.listener_addr("other")).server_name(), "a");
}

/// With `EVENKEEL_ATTACK_SECONDS`, there are a million.
#[test]
#[ignore = "takes long"]
fn a_flood_of_addresses_takes_bounded_memory_and_spares_an_established_flow() {
    let sources: u32 =
        if std::env::var_os("EVENKEEL_ATTACK_SECONDS").is_some() { 1_000_000 } else { 40_000 };
    let server = EchoServer::start("a");
    let limits = "max_connections = 400\nudp.max_sockets = 500";
    let proxy = start(Config::udp().target(&server).listener(limits).workers(1));
    let web = proxy.web();
    let friend = UdpClient::new(proxy.web());
    assert_eq!([friend.server_name(), friend.server_name()], ["a", "a"]);
    let flow = proxy.admin.connections().remove(0).id;
    let port = non_ephemeral_address().parse::<std::net::SocketAddr>().unwrap().port();
    let flood = |sources: std::ops::Range<u32>| {
        for n in sources {
            UdpClient::from(&format!("{}:{port}", std::net::Ipv4Addr::from(0x7f10_0000 + n)), web)
                .send(b"junk");
            // Often enough that no buffer of the kernel overflows.
            assert!(n % 100 != 99 || friend.server_name() == "a");
        }
        proxy.memory_bytes()
    };
    let full = flood(0..5_000);
    let after = flood(5_000..sources);
    assert!(after < full + (4 << 20), "from {full} to {after} bytes");
    assert!(proxy.admin.connections().iter().any(|listed| listed.id == flow));
    assert!(proxy.admin.connections_ended("flow-replaced") > u64::from(sources) / 2);
}
