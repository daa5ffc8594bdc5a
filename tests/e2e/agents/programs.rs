//! What `evenkeel agent` and the small program `evenkeel-agent` have in common, and what the small
//! one rejects.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use evenkeel_testkit::{
    ChildProcess, Client, Config, Evenkeel, IssuedCert, Origin, ScriptedServer, TempDir,
    TlsTerminator, WAIT_TIMEOUT, reserve_port, signal, wait_until,
};

use crate::agents::helpers::{
    AgentProgram, EndpointClient, agent_count, listener, port, under_load,
};
use crate::support::start;

fn start_balancer(config: Config) -> Evenkeel {
    start(config.pool("discover.agents = 'shop'").append(listener("")))
}

/// Starts an agent, and waits until it is a target.
fn connect(program: AgentProgram, balancer: &Evenkeel, line: &str) -> ChildProcess {
    let before = agent_count(balancer, "app");
    let agent = program.spawn(&format!("{line} --connect {}", port(balancer)));
    wait_until("the agent", WAIT_TIMEOUT, || agent_count(balancer, "app") > before);
    agent
}

/// A connection that has got the greeting of [`ScriptedServer::echo`].
fn greeted_client(balancer: &Evenkeel) -> TcpStream {
    let mut client = TcpStream::connect(balancer.web()).unwrap();
    client.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    client.read_exact(&mut [0; 2]).unwrap();
    client
}

#[test]
fn a_stopping_agent_loses_no_request() {
    for program in AgentProgram::ALL {
        let origin = Origin::start("a");
        let balancer = start_balancer(Config::http());
        let line = format!("http shop {origin}");
        let first = connect(program, &balancer, &line);
        let _second = connect(program, &balancer, &line);

        under_load(&balancer, || {
            wait_until("some requests", WAIT_TIMEOUT, || origin.journal().len() >= 20);
            first.signal(signal::SIGTERM);
            assert_eq!(first.wait_exit(WAIT_TIMEOUT).code(), Some(0), "{program:?}");
        });
    }
}

#[test]
fn a_stop_waits_for_connections_until_a_second_signal() {
    for program in AgentProgram::ALL {
        let server = ScriptedServer::echo("a");
        let balancer = start_balancer(Config::tcp());
        let agent = connect(program, &balancer, &format!("tcp shop {server}"));
        let mut client = greeted_client(&balancer);
        let _unfinished = greeted_client(&balancer);

        agent.signal(signal::SIGTERM);
        wait_until("the agent to leave", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 0);
        client.write_all(b"last").unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        assert_eq!(std::io::read_to_string(client).unwrap(), "last", "{program:?}");

        // A signal that follows the first one closely counts as its duplicate.
        wait_until("the agent to exit", WAIT_TIMEOUT, || {
            let has_exited = agent.exited().is_some();
            if !has_exited {
                agent.signal(signal::SIGINT);
            }
            has_exited
        });
        assert_eq!(agent.wait_exit(WAIT_TIMEOUT).code(), Some(130), "{program:?}");
    }
}

#[test]
fn a_post_goes_to_another_agent_if_the_server_is_unreachable() {
    for program in AgentProgram::ALL {
        let origin = Origin::start("a");
        let closed = reserve_port();
        let balancer = start_balancer(Config::http().pool("algorithm = 'round-robin'"));
        let _broken = connect(program, &balancer, &format!("http shop {closed}"));
        let _working = connect(program, &balancer, &format!("http shop {origin}"));

        let mut client = EndpointClient::new(&balancer);
        for _ in 0..4 {
            assert_eq!(client.request("POST", "/", b"order").0, 200, "{program:?}");
        }
        assert_eq!(origin.journal().len(), 4, "{program:?}");
    }
}

#[test]
fn an_idle_connection_ends_at_the_idle_timeout() {
    for program in AgentProgram::ALL {
        let server = ScriptedServer::echo("a");
        let balancer = start_balancer(Config::tcp());
        let _agent = connect(program, &balancer, &format!("tcp shop {server} --idle-timeout 1s"));

        match greeted_client(&balancer).read(&mut [0]) {
            Ok(read) => assert_eq!(read, 0, "{program:?}"),
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset),
        }
    }
}

#[test]
fn a_server_may_have_a_self_signed_certificate() {
    for program in AgentProgram::ALL {
        let origin = Origin::start("a");
        let certificate = IssuedCert::self_signed(&["dev.test"]);
        let server = TlsTerminator::start(origin.addr().clone(), &certificate);
        let balancer = start_balancer(Config::http());
        let _agent = connect(program, &balancer, &format!("http shop {server} --insecure-server"));

        assert_eq!(Client::connect(balancer.web()).get("/").status, 200, "{program:?}");
    }
}

#[test]
fn unusable_options_exit_with_2() {
    let dir = TempDir::new();
    dir.write("empty", "");
    let closed = reserve_port();
    for program in AgentProgram::ALL {
        for options in [
            format!("http://{closed} --token-file {{dir}}/missing"),
            format!("http://{closed} --token-file {{dir}}/empty"),
            format!("http://{closed} --ca {{dir}}/empty"),
            format!("http://{closed} --proxy https://{closed}"),
            format!("https://{closed} --ca {{dir}}/empty"),
            format!("https://{closed} --certificate {{dir}}/empty"),
            format!("ws://{closed}"),
        ] {
            let agent = program.spawn(&dir.expand(&format!("tcp shop 1 --connect {options}")));
            assert_eq!(agent.wait_exit(WAIT_TIMEOUT).code(), Some(2), "{program:?}: {options}");
        }
    }
}

#[test]
fn the_small_program_names_the_full_one_for_what_it_lacks() {
    let closed = reserve_port();
    for line in [
        "udp game 5000-5100",
        "run",
        "http shop 1 2",
        "http shop https://localhost:1",
        "http shop 1 --host-header localhost",
        "http shop 1 --timeout 5s",
        "http shop 1 --print-config",
    ] {
        let agent = AgentProgram::Small.spawn(&format!("{line} --connect http://{closed}"));
        assert_eq!(agent.wait_exit(WAIT_TIMEOUT).code(), Some(2), "{line}");

        let advice = agent.wait_stderr("the full program: `evenkeel agent`", WAIT_TIMEOUT);
        assert!(advice.is_some(), "{line}: {}", agent.stderr());
    }
}
