//! The limits of agents that are configured on the command line.

use std::path::Path;

use evenkeel_testkit::{Client, Config, Origin, WAIT_TIMEOUT, wait_until};

use crate::agents::helpers::{agent_count, listener, port, spawn};
use crate::support::{run_in, start};

#[test]
fn agent_leaves_timeouts_to_the_balancer_unless_options_set_them() {
    for (line, expected) in [
        ("http shop 80", "response = \"1d\""),
        ("http shop 80", "idle_timeout = \"0\""),
        ("http shop 80 --timeout 5m", "response = \"5m\""),
        ("tcp db 80", "idle_timeout = \"0\""),
        ("tcp db 80 --connect-timeout 9", "connect_timeout = \"9s\""),
        ("udp dns 53 --idle-timeout 1h", "idle_timeout = \"1h\""),
    ] {
        let line = format!("agent {line} --print-config");
        let (is_ok, printed) = run_in(Path::new("."), &line.split(' ').collect::<Vec<_>>());
        assert!(is_ok && printed.contains(expected), "{line}: {printed}");
    }
}

#[test]
fn agent_passes_a_head_that_the_balancer_allows() {
    let origin = Origin::start("a");
    let config = Config::http().listener("http.max_head_bytes = '64KiB'");
    let balancer = start(config.pool("discover.agents = 'shop'").append(listener("")));
    let _agent = spawn(&format!("agent http shop {origin} --connect {}", port(&balancer)));
    wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);
    let mut client = Client::connect(balancer.web());
    client.send(format!("GET / HTTP/1.1\r\nhost: a\r\ncookie: {}\r\n\r\n", "c".repeat(20_000)));
    assert_eq!(client.response("GET").status, 200);
}
