//! Clients get the same from a server behind an agent as from a listed one.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use evenkeel_testkit::{
    ChildProcess, Client, Config, Evenkeel, Link, LinkPlan, Origin, ScriptedServer, WAIT_TIMEOUT,
    reserve_port, wait_until,
};
use evenkeel_types::SplitMix64;

use crate::agents::helpers::{AgentProgram, StopGuard, agent_count, listener};
use crate::support::start;
use crate::udp::helpers::{UdpClient, socket_at};

const SEED: u64 = 7;
/// For each reset of the line, the last byte of the loopback address from which the agent returns.
const ADDRESSES: [u8; 3] = [1, 2, 3];

/// What went wrong for the clients of a run.
#[derive(Debug, Default, PartialEq, Eq)]
struct Faults {
    /// With their statuses.
    failed_requests: Vec<(String, u16)>,
    /// Their server has not seen them exactly once.
    miscounted_uploads: Vec<String>,
    damaged_echoes: usize,
    /// How often the server has seen a player's source port change.
    changed_ports: usize,
}

/// A balancer for HTTP, TCP and UDP, whose further pools have these keys.
fn balancer(web: Config, [raw, game]: [String; 2]) -> Evenkeel {
    let config = web.workers(2).append(listener(""));
    let config =
        config.add_listener("raw", "tcp", "raw", "").add_listener("game", "udp", "game", "");
    start(config.append(format!("[pool.raw]\n{raw}\n[pool.game]\n{game}\n")))
}

fn behind_agent(program: AgentProgram, services: &str) -> (Evenkeel, Link, ChildProcess) {
    // On a busy machine, the clients of a burst take long to connect.
    let web = Config::http().listener("timeouts.header = '1h'").pool("discover.agents = 'web'");
    let balancer = balancer(web, ["raw", "game"].map(|name| format!("discover.agents = '{name}'")));
    let mut plan = LinkPlan::default();
    plan.up.delay = Duration::from_millis(25);
    plan.down.delay = Duration::from_millis(25);
    let line = Link::start(balancer.listener_addr("agents"), plan);
    let agent = program.spawn(&format!("{services} --connect {}", line.addr().port()));
    for (pool, name) in [("app", "web"), ("raw", "raw"), ("game", "game")] {
        if services.contains(&format!(" {name} ")) {
            wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, pool) == 1);
        }
    }
    (balancer, line, agent)
}

fn random_bytes(random: &mut SplitMix64, max_length: u64) -> Vec<u8> {
    let length = 1 + random.next_u64() % max_length;
    (0..length).map(|_| random.next_u64() as u8).collect()
}

/// Sends random bytes over one TCP connection until the run is over.
fn count_damaged_echoes(balancer: &Evenkeel, is_over: &AtomicBool) -> usize {
    let mut random = SplitMix64::new(SEED);
    let mut stream = TcpStream::connect(balancer.listener_addr("raw")).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.read_exact(&mut [0; 2]).unwrap();

    let mut damaged = 0;
    while !is_over.load(Relaxed) {
        let sent = random_bytes(&mut random, 50_000);
        let mut echoed = vec![0; sent.len()];
        stream.write_all(&sent).and_then(|()| stream.read_exact(&mut echoed)).unwrap();
        damaged += usize::from(echoed != sent);
        thread::sleep(Duration::from_millis(10));
    }
    damaged
}

/// Runs each kind of traffic to listed servers, or through an agent whose line is reset meanwhile.
fn run_traffic(program: Option<AgentProgram>) -> Faults {
    let origin = Origin::start("a");
    origin.set(|behaviour| behaviour.delay_body = Duration::from_millis(100));
    let echo = ScriptedServer::echo("a");
    let game = socket_at("127.0.0.1");
    game.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let servers = [origin.to_string(), echo.to_string(), game.local_addr().unwrap().to_string()];

    let (balancer, line, _agent) = match program {
        Some(program) => {
            let [web, raw, game] = &servers;
            let services = format!("http web {web} tcp raw {raw} udp game {game}");
            let (balancer, line, agent) = behind_agent(program, &services);
            (balancer, Some(line), Some(agent))
        }
        None => {
            let [_, others @ ..] = servers.map(|server| format!("targets = ['{server}']"));
            (balancer(Config::http().target(&origin), others), None, None)
        }
    };

    let is_over = AtomicBool::new(false);
    let rounds = || (0..).take_while(|_| !is_over.load(Relaxed));
    let requests = |number: u64| {
        let mut random = SplitMix64::new(SEED + number);
        let mut client = Client::connect(balancer.web());
        let mut results = Vec::new();
        for round in rounds() {
            let is_upload = random.next_u64().is_multiple_of(2);
            let method = if is_upload { "POST" } else { "GET" };
            let body = if is_upload { random_bytes(&mut random, 300_000) } else { Vec::new() };
            let id = format!("{method}-{number}-{round}");
            assert!(client.send_request(method, &id, &body));
            results.push((id, client.response(method).status));
        }
        results
    };
    let long_stream = || count_damaged_echoes(&balancer, &is_over);
    let player = || {
        let client = UdpClient::new(balancer.listener_addr("game"));
        let mut ports = BTreeSet::new();
        let mut play = || {
            client.send(b"move");
            let Ok((_, from)) = game.recv_from(&mut [0; 16]) else { return false };
            ports.insert(from.port());
            game.send_to(b"ok", from).unwrap();
            client.receive_within(Duration::from_millis(200)).is_some()
        };
        for _ in rounds() {
            play();
            thread::sleep(Duration::from_millis(10));
        }
        assert!((0..40).any(|_| play()), "the game has not gone on");
        ports.len() - 1
    };

    thread::scope(|scope| {
        let clients: Vec<_> = (0..8).map(|number| scope.spawn(move || requests(number))).collect();
        let (long_stream, player) = (scope.spawn(long_stream), scope.spawn(player));
        {
            let _over = StopGuard(&is_over);
            let mut random = SplitMix64::new(SEED);
            for address in ADDRESSES {
                // An agent backs off if its tunnels last less than a second.
                thread::sleep(Duration::from_millis(1500 + random.next_u64() % 300));
                if let Some(line) = &line {
                    line.set(|plan| plan.source = Some([127, 0, 0, address].into()));
                    line.cut(true);
                }
            }
            thread::sleep(Duration::from_millis(500));
        }

        let results: Vec<_> = clients.into_iter().flat_map(|one| one.join().unwrap()).collect();
        let uploads = results.iter().map(|(id, _)| id).filter(|id| id.starts_with("POST"));
        let journal = origin.journal();
        let miscounted = uploads.filter(|id| journal.entries_with_id(id).len() != 1);
        Faults {
            miscounted_uploads: miscounted.cloned().collect(),
            failed_requests: results.iter().filter(|(_, status)| *status != 200).cloned().collect(),
            damaged_echoes: long_stream.join().unwrap(),
            changed_ports: player.join().unwrap(),
        }
    })
}

#[test]
#[ignore = "takes long"]
fn traffic_over_a_line_with_resets_and_new_addresses_fares_as_with_a_listed_target() {
    for program in [None, Some(AgentProgram::Full), Some(AgentProgram::Small)] {
        assert_eq!(run_traffic(program), Faults::default(), "{program:?}");
    }
}

#[test]
#[ignore = "takes long"]
fn a_burst_passes_a_distant_agent() {
    // More than two tunnels may have unacknowledged, if their agent states no limit.
    const REQUESTS: usize = 700;
    for program in AgentProgram::ALL {
        let origin = Origin::start("a");
        let options = format!("http web {origin} --connect-timeout 20s");
        let (balancer, line, _agent) = behind_agent(program, &options);
        let mut clients: Vec<_> = (0..REQUESTS).map(|_| Client::connect(balancer.web())).collect();

        line.set(|plan| plan.up.delay = Duration::from_millis(400));
        for (number, client) in clients.iter_mut().enumerate() {
            assert!(client.send_request("GET", &number.to_string(), b""));
        }
        for client in &mut clients {
            assert_eq!(client.response("GET").status, 200, "{program:?}");
        }
    }
}

#[test]
fn a_closed_port_has_the_same_reason() {
    let closed = reserve_port();
    for program in AgentProgram::ALL {
        let (balancer, _line, _agent) = behind_agent(program, &format!("http web {closed}"));
        assert_ne!(Client::connect(balancer.web()).get("/").status, 200);
        wait_until("the reason", WAIT_TIMEOUT, || {
            balancer.admin.requests_ended("connect-refused") == 1
        });
    }
}

#[test]
fn a_full_tunnel_is_named_on_every_worker_and_is_no_failure_of_its_agent() {
    let config = Config::http().workers(4).pool("discover.agents = 'shop'");
    let balancer = start(config.append(listener("")));
    let mut agent = Client::connect(balancer.listener_addr("agents"));
    agent.send(
        "GET /piko/v1/upstream/shop HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\n\
         upgrade: evenkeel-tunnel/1\r\nevenkeel-streams: 1\r\n\r\n",
    );
    assert_eq!(agent.response("GET").status, 101);
    let mut waiting = Client::connect(balancer.web());
    assert!(waiting.send_request("GET", "first", b""));
    wait_until("its stream", WAIT_TIMEOUT, || agent.is_readable());
    // It sends pongs, and responds to no request.
    thread::spawn(move || {
        while agent.send([0, 2, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0]) {
            thread::sleep(Duration::from_millis(10));
        }
    });

    for _ in 0..16 {
        assert_eq!(Client::connect(balancer.web()).get("/").status, 503);
    }
    wait_until("the reasons", WAIT_TIMEOUT, || balancer.admin.requests_ended("tunnel-full") == 16);
    assert_eq!(agent_count(&balancer, "app"), 1);
}
