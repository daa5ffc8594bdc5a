//! gRPC with Python's `grpcio`, as client and as server.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use evenkeel_admin_api::{Duty, EditTarget, Event, TargetState, drain_path};
use evenkeel_testkit::{
    Config, Evenkeel, ExternalProcess, ReadyCheck, TempDir, TestCa, WAIT_TIMEOUT, python_with,
    reserve_port, signal, skip, wait_until,
};

use crate::agents::helpers as agents;
use crate::real::helpers::run_ok;
use crate::stalls::retry_if_stalled;
use crate::support::start;

const PEER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/real/grpc_peer.py");

/// What the scenario `kinds` prints.
const KINDS: &str =
    "unary s0 hello\nclient s0 0,1,2,3,4\nserver 1000 999 whole\nboth 100\nbig True";

/// gRPC servers, all in one process.
struct Servers {
    peer: ExternalProcess,
    addresses: Vec<String>,
}

impl Servers {
    fn start(python: &Path, count: usize) -> Self {
        Self::start_with(python, count, None)
    }

    /// With TLS if there is a file with a certificate and its key.
    fn start_with(python: &Path, count: usize, pem: Option<&Path>) -> Self {
        let mut command = Command::new(python);
        command.args([PEER, "serve", &count.to_string()]).args(pem);
        let peer = ExternalProcess::spawn(command, &ReadyCheck::Prints("are open".to_owned()));
        let output = peer.stdout();
        let ports =
            output.lines().next().unwrap().split(' ').filter(|word| word.parse::<u16>().is_ok());
        let addresses = ports.map(|port| format!("127.0.0.1:{port}")).collect();
        Self { peer, addresses }
    }
}

/// Runs one of the client's scenarios against the balancer; returns what it printed.
fn call(python: &Path, proxy: &Evenkeel, scenario: &[&str]) -> String {
    call_at(python, &proxy.web().to_string(), scenario)
}

fn call_at(python: &Path, address: &str, scenario: &[&str]) -> String {
    run_ok(python.to_str().unwrap(), &[&[PEER, "call", address], scenario].concat())
}

/// A Python that has `grpcio`; without one, the test is skipped.
macro_rules! python {
    () => {
        match python_with("grpc") {
            Some(python) => python,
            None => skip!("no python3 here has the module grpc"),
        }
    };
}

/// A balancer with HTTP/2 on both sides.
fn between<T: Display>(targets: impl IntoIterator<Item = T>) -> Config {
    Config::http().targets(targets).listener("http.h2c = true").pool("protocol = 'http2'")
}

#[test]
#[ignore = "needs python3"]
fn unary_and_streaming_calls_work() {
    let python = python!();
    let servers = Servers::start(&python, 1);
    let proxy = start(between(&servers.addresses));
    assert_eq!(call(&python, &proxy, &["kinds"]), KINDS);
}

#[test]
#[ignore = "needs python3"]
fn unary_and_streaming_calls_work_through_agents() {
    let python = python!();
    let servers = Servers::start(&python, 1);
    let server = &servers.addresses[0];
    for kind in ["http", "tcp", "run"] {
        let config = between([""; 0]).pool("discover.agents = 'shop'");
        let proxy = start(config.append(agents::listener("")));
        let port = agents::port(&proxy);
        let _from_file = (kind == "run")
            .then(|| start(agents::agent(port, "http", server) + "protocol = 'http2'\n"));
        let _from_line = (kind != "run")
            .then(|| agents::spawn(&format!("agent {kind} shop {server} --connect {port}")));
        wait_until("the agent", WAIT_TIMEOUT, || agents::agent_count(&proxy, "app") == 1);

        assert_eq!(call(&python, &proxy, &["kinds"]), KINDS, "{kind}");
    }
}

#[test]
#[ignore = "needs python3"]
fn unary_and_streaming_calls_work_with_tls_on_both_sides() {
    let python = python!();
    let dir = TempDir::new();
    let authority = TestCa::new("Known");
    let ca = dir.write("ca.pem", &authority.pem()).display().to_string();
    let pem = dir.path().join("app.pem");
    authority.issue(&["app.test", "127.0.0.1"]).write(&pem);
    let servers = Servers::start_with(&python, 1, Some(&pem));
    let tls = format!("tls = {{ certificates = '{}', alpn = ['h2'] }}", pem.display());
    let pool = format!("protocol = 'http2'\ntls.ca = '{ca}'\nhealth = {{ check = 'grpc' }}");
    let proxy = start(Config::http().targets(&servers.addresses).listener(tls).pool(pool));
    assert_eq!(call_at(&python, &format!("{},{ca}", proxy.web()), &["kinds"]), KINDS);
    let is_up = |event: &Event| event.to == Some(TargetState::Up);
    assert_eq!(proxy.admin.wait_event("the target to be up", is_up).reason, "probe-succeeded");
}

#[test]
#[ignore = "needs python3"]
fn calls_over_a_unix_socket_work() {
    let python = python!();
    let servers = Servers::start(&python, 1);
    let dir = TempDir::new();
    let address = format!("unix:{}", dir.path().join("calls.sock").display());
    let _proxy = start(between(&servers.addresses).bind([&address]));
    assert_eq!(call_at(&python, &address, &["fail", "hello"]), "answer s0 hello");
}

#[test]
#[ignore = "needs python3"]
fn calls_with_too_much_metadata_get_a_grpc_status() {
    let python = python!();
    let servers = Servers::start(&python, 1);
    let proxy = start(between(&servers.addresses));
    assert_eq!(
        call(&python, &proxy, &["metadata", "110x1", "1x40000", "10x5000", "80x1"]),
        "RESOURCE_EXHAUSTED too-many-headers\nRESOURCE_EXHAUSTED head-too-large\n\
         RESOURCE_EXHAUSTED head-too-large\ns0 hello"
    );
}

#[test]
#[ignore = "needs python3"]
fn cancelled_calls_are_cancelled_at_the_server() {
    let python = python!();
    let servers = Servers::start(&python, 1);
    let proxy = start(between(&servers.addresses));
    assert_eq!(call(&python, &proxy, &["cancel"]), "stream s0 first\ncancelled True CANCELLED");
    let has_ended = |what: &str| servers.peer.wait_stdout(what, WAIT_TIMEOUT).is_some();
    assert!(has_ended("wait ended") && has_ended("stream ended"), "{}", servers.peer.stdout());
}

#[test]
#[ignore = "needs python3"]
fn quiet_streams_are_no_failure_and_a_deadline_extends_the_response_timeout() {
    let python = python!();
    let servers = Servers::start(&python, 2);
    retry_if_stalled(Duration::from_millis(1_500), || {
        let proxy = start(between(&servers.addresses).listener("timeouts.response = '1500ms'"));
        assert_eq!(call(&python, &proxy, &["quiet"]), "messages 8\ncut 8\nslow OK");
        for target in proxy.admin.targets("app") {
            assert_eq!((target.state, target.failures), (TargetState::Up, 0));
        }
    });
}

#[test]
#[ignore = "needs python3"]
fn deadlines_are_forwarded_and_enforced() {
    let python = python!();
    let servers = Servers::start(&python, 1);
    let proxy = start(between(&servers.addresses));
    assert_eq!(
        call(&python, &proxy, &["deadline"]),
        "none none\nleft True\nlate DEADLINE_EXCEEDED"
    );
    assert!(
        servers.peer.wait_stdout("wait ended", WAIT_TIMEOUT).is_some(),
        "{}",
        servers.peer.stdout()
    );
}

#[test]
#[ignore = "needs python3"]
fn calls_on_one_connection_are_balanced_and_none_fails_while_a_target_drains() {
    let python = python!();
    let servers = Servers::start(&python, 2);
    let proxy = start(between(&servers.addresses));
    assert_eq!(call(&python, &proxy, &["many", "400"]), "counts {'s0': 200, 's1': 200}");
    let [drained, other] = &servers.addresses[..] else { panic!("there are two") };
    let requests = |address: &String| proxy.admin.target("app", address).requests;
    thread::scope(|scope| {
        let client = scope.spawn(|| call(&python, &proxy, &["many", "1000"]));
        let wait_more = || {
            let so_far = requests(other);
            wait_until("more calls", WAIT_TIMEOUT, || {
                requests(other) >= so_far + 50 || client.is_finished()
            });
        };
        for _ in 0..3 {
            wait_more();
            proxy.admin.change("POST", &drain_path("app", drained), "");
            wait_until("no call in flight", WAIT_TIMEOUT, || {
                proxy.admin.target("app", drained).in_flight == 0
            });
            let before = requests(drained);
            wait_more();
            assert_eq!(requests(drained), before, "a drained target gets no new calls");
            let enabled = EditTarget { state: Some(Duty::Enabled), ..EditTarget::default() };
            proxy.admin.edit_target("app", drained, &enabled);
        }
        let output = client.join().unwrap();
        println!("gRPC: 1,000 calls while a target drained three times: {output}");
        assert!(output.starts_with("counts {'s0': ") && !output.contains("nobody"), "{output}");
    });
}

#[test]
#[ignore = "needs python3"]
fn new_targets_get_their_share_of_the_calls_on_an_existing_connection() {
    let python = python!();
    let servers = Servers::start(&python, 10);
    let proxy = start(between(&servers.addresses[..2]));
    let mut client = Command::new(&python);
    client.args([PEER, "call", &proxy.web().to_string(), "flow"]);
    let client = ExternalProcess::spawn(client, &ReadyCheck::Prints("flows".to_owned()));
    wait_until("some calls", WAIT_TIMEOUT, || {
        proxy.admin.target("app", &servers.addresses[1]).requests > 50
    });
    proxy.reload(between(&servers.addresses));
    let requests = || -> Vec<u64> {
        proxy.admin.targets("app").iter().map(|target| target.requests).collect()
    };
    let before = requests();
    let shares = || -> Vec<u64> {
        requests().iter().zip(&before).map(|(now, before)| now - before).collect()
    };
    for calls in (100..=1000).step_by(100) {
        wait_until("100 more calls", WAIT_TIMEOUT, || shares().iter().sum::<u64>() >= calls);
    }
    let shares = shares();
    println!("gRPC: shares after scaling from 2 to 10 targets: {shares:?}");
    let fair = shares.iter().sum::<u64>() / 10;
    assert!(shares.iter().all(|share| share.abs_diff(fair) <= fair / 10), "{shares:?}");
    assert!(client.exited().is_none(), "{}", client.stderr());
    assert_eq!(proxy.admin.listener("web").accepted, 1, "the client has kept its connection");
}

#[test]
#[ignore = "needs python3"]
fn a_target_whose_calls_fail_is_ejected() {
    let python = python!();
    let servers = Servers::start(&python, 2);
    let proxy = start(between(&servers.addresses));
    let output = call(&python, &proxy, &[&["fail"], &["status 14"; 60][..]].concat());
    assert!(output.lines().all(|line| line == "UNAVAILABLE as you like"), "{output}");
    let is_ejected =
        || proxy.admin.targets("app").iter().any(|target| target.state == TargetState::Ejected);
    wait_until("a target to be ejected", WAIT_TIMEOUT, is_ejected);
}

#[test]
#[ignore = "needs python3"]
fn local_rejection_has_a_grpc_status_and_message() {
    let python: PathBuf = python!();
    let closed_port = reserve_port();
    let proxy = start(Config::http().target(closed_port.addr()).listener("http.h2c = true"));
    let output = call(&python, &proxy, &["fail", "hello"]);
    assert!(output.starts_with("UNAVAILABLE connect-refused: "), "{output}");
}

#[test]
#[ignore = "needs python3"]
fn a_server_that_reports_not_serving_is_down() {
    let servers = Servers::start(&python!(), 1);
    let health = |service: &str| {
        let lines = "interval = '1s', timeout = '1s', rise = 1, fall = 1";
        format!("health = {{ check = 'grpc', service = '{service}', {lines} }}")
    };
    let config = Config::http().targets(&servers.addresses).pool(health("test.Echo"));
    let proxy = start(config.add_pool("odd", &servers.addresses, &health("test.Nothing")));
    let is = |pool: &str, state, reason: Option<&str>| {
        let target = proxy.admin.target(pool, &servers.addresses[0]);
        (target.state, target.reason.as_deref()) == (state, reason)
    };
    wait_until("it to be up", WAIT_TIMEOUT, || is("app", TargetState::Up, None));
    wait_until("the other to be down", WAIT_TIMEOUT, || {
        is("odd", TargetState::Down, Some("probe-unknown-service"))
    });
    servers.peer.signal(signal::SIGUSR1);
    wait_until("it to be down", WAIT_TIMEOUT, || {
        is("app", TargetState::Down, Some("probe-not-serving"))
    });
    servers.peer.signal(signal::SIGUSR1);
    wait_until("it to be up again", WAIT_TIMEOUT, || is("app", TargetState::Up, None));
}

#[test]
#[ignore = "needs python3"]
fn the_example_serves_calls() {
    let python = python!();
    let servers = Servers::start(&python, 1);
    let proxy = start(crate::real::tls::examples::example("grpc", &servers.addresses[0]));
    assert_eq!(call_at(&python, &proxy.listener_addr("calls").to_string(), &["kinds"]), KINDS);
}
