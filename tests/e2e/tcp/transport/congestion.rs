//! The choice of the congestion control, as the kernel reports it.

use evenkeel_testkit::{
    Client, Config, Netns, Origin, TempDir, WAIT_TIMEOUT, command, need, skip, wait_until,
};

use crate::agents::helpers::{agent, listener};
use crate::support::{run_in, start};

/// How many connections match a filter of `ss`, and use this algorithm.
fn count(filter: &str, algorithm: &str) -> usize {
    let output = command("ss").args(["-Htin", "state", "established", filter]).output().unwrap();
    String::from_utf8(output.stdout)
        .unwrap()
        .split_whitespace()
        .filter(|word| *word == algorithm)
        .count()
}

#[test]
fn a_listener_and_a_pool_choose_their_algorithm() {
    need!("ss");
    // Every kernel has Reno, and allows it to every user.
    let key = "congestion_control = 'reno'";
    let origin = Origin::start("a");
    let balancer = start(Config::http().target(&origin));
    let mut before = Client::connect(balancer.web());
    assert_eq!(before.get("/").status, 200);

    balancer.reload(Config::http().target(&origin).listener(key).pool(key));
    let mut after = Client::connect(balancer.web());
    assert_eq!(after.get("/").status, 200);
    assert_eq!(count(&format!("src {}", balancer.web()), "reno"), 1);
    assert_eq!(count(&format!("dst {origin}"), "reno"), 1);
}

#[test]
fn an_unavailable_algorithm_is_reported() {
    let dir = TempDir::new();
    let config = Config::tcp().target("127.0.0.1:1").pool("congestion_control = 'absent'");
    dir.write("evenkeel.toml", &config.to_string());

    for subcommand in ["check", "run"] {
        let (is_ok, printed) = run_in(dir.path(), &[subcommand, "-c", "evenkeel.toml"]);
        assert!(!is_ok && printed.contains("run `modprobe tcp_absent`"), "{printed}");
    }
}

#[test]
fn tunnels_use_bbr_unless_a_key_says_otherwise() {
    need!("ss");
    let available = std::fs::read_to_string("/proc/sys/net/ipv4/tcp_available_congestion_control");
    if !available.is_ok_and(|names| names.contains("bbr")) {
        skip!("the kernel has no BBR");
    }
    let Ok(netns) = Netns::new() else { skip!("network namespaces need root") };
    netns.ip(&["address", "add", "10.9.0.1/32", "dev", "lo"]).unwrap();

    netns.enter(|| {
        std::fs::write("/proc/sys/net/ipv4/tcp_congestion_control", "reno").unwrap();
        for (port, key, expected) in
            [(8001, "", "bbr"), (8002, "congestion_control = 'system'", "reno")]
        {
            let address = format!("10.9.0.1:{port}");
            let tunnels =
                listener(&format!("allow = '10.9.0.1'\n{key}")).replace("127.0.0.1:0", &address);
            let balancer = start(Config::tcp().pool("discover.agents = 'shop'").append(tunnels));
            let config = agent(port, "tcp", "127.0.0.1:1").replace(
                &format!("agent = {{ connect = 'http://127.0.0.1:{port}' }}"),
                &format!("[listener.shop.agent]\nconnect = 'http://{address}'\n{key}"),
            );
            let agent = start(config);

            wait_until("both tunnels", WAIT_TIMEOUT, || {
                agent.stderr().matches("opened a tunnel").count() == 2
            });
            assert_eq!(count(&format!("src {address}"), expected), 2, "{}", balancer.stderr());
            assert_eq!(count(&format!("dst {address}"), expected), 2);
        }
    });
}
