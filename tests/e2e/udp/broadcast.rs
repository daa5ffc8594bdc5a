//! Clients that find their server by broadcast or multicast.

use std::net::{SocketAddr, UdpSocket};

use evenkeel_testkit::{Config, Netns, WAIT_TIMEOUT, need, skip, wait_until};

use crate::support::{is_portable, launch};
use crate::udp::helpers::EchoServer;

#[test]
fn a_broadcast_is_forwarded_once_and_answered_from_our_own_address() {
    need!("ip");
    let (Ok(clients), Ok(balancer)) = (Netns::new(), Netns::new()) else {
        skip!("no network namespaces");
    };
    let (left, near) = clients.connect("10.79.1.2/24", &balancer, "10.79.1.1/24").unwrap();
    for (host, device, ip) in [(&clients, &left, "fd79::2/64"), (&balancer, &near, "fd79::1/64")] {
        host.ip(&["address", "add", ip, "dev", device, "nodad"]).unwrap();
        host.ip(&["route", "add", "default", "dev", device]).unwrap();
        wait_until("the route for IPv6 multicast", WAIT_TIMEOUT, || {
            host.ip(&["-6", "route", "show", "table", "local"]).unwrap().contains("ff00::/8")
        });
    }
    let server = balancer.enter(|| EchoServer::start("a"));
    let binds = [":80", "0.0.0.0:81", "10.79.1.255:82", "239.1.2.3:83"];
    let config = Config::udp().workers(3).bind(binds).target(&server);
    let _proxy = launch(config).wrap(&balancer.wrap()).start();
    let mut destinations = vec![
        "255.255.255.255:80",
        "10.79.1.255:80",
        "224.0.0.1:80",
        "[ff02::1]:80",
        "255.255.255.255:81",
        "10.79.1.255:81",
        "10.79.1.255:82",
        "239.1.2.3:83",
    ];
    if is_portable() {
        // A dual-stack socket gets IPv4 groups only with Linux's `IP_MULTICAST_ALL`.
        destinations.retain(|to| *to != "224.0.0.1:80");
    }
    for to in &destinations {
        let to: SocketAddr = to.parse().unwrap();
        let (own, theirs) =
            if to.is_ipv4() { ("10.79.1.2", "10.79.1.1") } else { ("fd79::2", "fd79::1") };
        let client = clients.enter(|| UdpSocket::bind((own, 0)).unwrap());
        client.set_broadcast(true).unwrap();
        client.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        // A second reply to one request would be taken for the reply to the next.
        for number in 0..20 {
            client.send_to(&[number], to).unwrap();
            let mut reply = [0];
            let (_, from) = client.recv_from(&mut reply).unwrap_or_else(|_| panic!("{to}"));
            assert_eq!(
                (reply, from),
                ([number], SocketAddr::new(theirs.parse().unwrap(), to.port())),
                "{to}"
            );
        }
    }
    assert_eq!(server.received(), 20 * destinations.len());
}
