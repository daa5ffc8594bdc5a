//! UDP through tunnels.

use std::collections::HashSet;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use evenkeel_testkit::{
    ChildProcess, Config, Evenkeel, Origin, TempDir, WAIT_TIMEOUT, command, signal, skip,
    wait_until,
};

use crate::agents::helpers::{AgentProgram, agent_count, listener, port, spawn, start_agent};
use crate::support::start;
use crate::udp::helpers::{EchoServer, UdpClient};

fn balancer(pool: &str) -> Evenkeel {
    start(
        Config::udp()
            .pool("discover.agents = 'shop'\nalgorithm = 'round-robin'")
            .pool(pool)
            .append(listener("")),
    )
}

pub(crate) fn round_trip(client: &UdpClient, bytes: &[u8]) -> Vec<u8> {
    client.send(bytes);
    client.receive()
}

#[track_caller]
pub(crate) fn assert_echoes_every_size(at: SocketAddr) {
    let clients = [(); 3].map(|()| UdpClient::new(at));
    for size in [0, 1, 1_472, 9_000, 65_507] {
        for (byte, client) in (0..).zip(&clients) {
            assert!(
                round_trip(client, &vec![byte; size]) == vec![byte; size],
                "{size} bytes of client {byte}"
            );
        }
    }
}

#[test]
fn datagrams_of_every_size_are_echoed_through_an_agent() {
    let server = EchoServer::start("a");
    let balancer = balancer("");
    let _agent =
        spawn(&format!("agent udp shop {server} --connect http://127.0.0.1:{}", port(&balancer)));
    wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);
    assert_echoes_every_size(balancer.web());
}

#[test]
fn the_small_agent_follows_the_name_of_its_server() {
    let old = EchoServer::start("old");
    let _new = EchoServer::at(([127, 0, 0, 2], old.addr.port()).into(), "new");
    let files = TempDir::new();
    let hosts = files.write("hosts", "127.0.0.1 game.test\n");
    let with_hosts = || {
        let mut unshare = command("unshare");
        let mount = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
        unshare.args(["--mount", "sh", "-c", mount]).arg(&hosts);
        unshare
    };
    if !with_hosts().arg("true").output().is_ok_and(|output| output.status.success()) {
        skip!("a hosts file of its own needs root");
    }

    let balancer = balancer("");
    let line = format!("udp shop game.test:{} --connect {}", old.addr.port(), port(&balancer));
    let plain = AgentProgram::Small.command(&line);
    let mut agent = with_hosts();
    agent.arg(plain.get_program()).args(plain.get_args());
    let _agent = ChildProcess::spawn(agent).unwrap();
    wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);
    let client = UdpClient::new(balancer.web());
    assert_eq!(client.server_name(), "old");

    files.write("hosts", "127.0.0.2 game.test\n");
    wait_until("the new address", 2 * WAIT_TIMEOUT, || client.server_name_with_retries() == "new");
}

#[test]
fn a_tftp_transfer_continues_at_the_port_that_replies() {
    const READ_REQUEST: &[u8] = b"\0\x01file\0octet\0";
    let bind = || {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        socket
    };
    let receive = |socket: &UdpSocket| {
        let mut bytes = [0; 64];
        let (length, from) = socket.recv_from(&mut bytes).unwrap();
        (bytes[..length].to_vec(), from)
    };

    for program in AgentProgram::ALL {
        let server = bind();
        let balancer = balancer("");
        let address = server.local_addr().unwrap();
        let _agent = program.spawn(&format!("udp shop {address} --connect {}", port(&balancer)));
        wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);

        let client = UdpClient::new(balancer.web());
        for transfer in [bind(), bind()] {
            client.send(READ_REQUEST);
            let (request, agent) = receive(&server);
            assert_eq!(request, READ_REQUEST);

            transfer.send_to(b"\0\x03\0\x01data", agent).unwrap();
            assert_eq!(client.receive(), b"\0\x03\0\x01data");
            if matches!(program, AgentProgram::Small) {
                client.send(READ_REQUEST);
            }
            client.send(b"\0\x04\0\x01");
            assert_eq!(receive(&transfer), (b"\0\x04\0\x01".to_vec(), agent));
        }
    }
}

#[test]
fn flows_stay_with_their_agent_until_it_stops_or_dies() {
    let servers = ["a", "b", "c"].map(EchoServer::start);
    let balancer = balancer("");
    let agents = servers.each_ref().map(|server| start_agent(&balancer, "udp", "app", server));
    let clients = [(); 12].map(|()| UdpClient::new(balancer.web()));
    let who = || clients.each_ref().map(UdpClient::server_name);
    let first = who();
    assert_eq!((first.iter().collect::<HashSet<_>>().len(), &who()), (3, &first));
    agents[0].signal(signal::SIGTERM);
    agents[1].signal(signal::SIGKILL);
    assert!(agents[0].wait_exit(WAIT_TIMEOUT).success());
    wait_until("them to be gone", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);
    // The flows of the killed agent first wait for it to reconnect.
    assert_eq!(clients.each_ref().map(UdpClient::server_name_with_retries), ["c"; 12]);
}

#[test]
fn flows_leave_an_agent_whose_server_is_down() {
    for program in AgentProgram::ALL {
        let [working, stopped] = ["a", "b"].map(EchoServer::start);
        let balancer = balancer("");
        let _agents = [&working, &stopped].map(|server| {
            program.spawn(&format!("udp shop {server} --connect {}", port(&balancer)))
        });
        wait_until("the agents", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 2);
        let clients = [(); 6].map(|()| UdpClient::new(balancer.web()));
        assert!(clients.each_ref().map(UdpClient::server_name).contains(&"b".to_owned()));

        drop(stopped);
        let names = clients.each_ref().map(UdpClient::server_name_with_retries);
        assert_eq!(names, ["a"; 6], "{program:?}");
    }
}

#[test]
fn agent_and_server_see_the_client_address() {
    let server = EchoServer::start("a");
    let balancer = balancer("send_proxy_protocol = 'v2'");
    let agent = start_agent(&balancer, "udp", "app", &server);
    let client = UdpClient::new(balancer.web());
    let echoed = round_trip(&client, b"!");
    let own = client.addr();
    assert_eq!((&echoed[7..11], &echoed[24..26]), (&b"QUIT"[..], &own.port().to_be_bytes()[..]));
    assert_eq!(agent.admin.connections()[0].client, own.to_string());
}

#[test]
fn datagrams_for_an_unresponsive_agent_are_dropped_and_counted() {
    let server = EchoServer::start("a");
    let balancer = balancer("");
    let agent = start_agent(&balancer, "udp", "app", &server);
    let flooding = UdpClient::new(balancer.web());
    agent.signal(signal::SIGSTOP);
    wait_until("the queue to be full", WAIT_TIMEOUT, || {
        flooding.send(&vec![0; 60_000]);
        balancer.admin.requests_ended("datagram-dropped") > 0
    });
    agent.signal(signal::SIGCONT);
    assert_eq!(UdpClient::new(balancer.web()).server_name_with_retries(), "a");
}

#[test]
fn an_agent_for_streams_gets_no_datagrams() {
    let server = Origin::start("a");
    let balancer = balancer("");
    let _agent = start_agent(&balancer, "http", "app", &server);
    let client = UdpClient::new(balancer.web());
    wait_until("a reason", WAIT_TIMEOUT, || {
        client.send(b"hello\r\n\r\n");
        assert_eq!(client.receive_within(Duration::from_millis(20)), None);
        balancer.admin.requests_ended("no-target") > 0
    });
}
