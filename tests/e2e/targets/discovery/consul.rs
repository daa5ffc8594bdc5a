//! Discovery from a real Consul agent, through DNS and through its API.

use std::net::SocketAddr;

use evenkeel_testkit::{
    Client, Config, Evenkeel, ExternalProcess, Netns, ReadyCheck, WAIT_TIMEOUT, need, program,
    skip, wait_until,
};
use serde_json::json;

use super::wait_addresses;
use crate::support::launch;

/// An agent on its default ports, alone in a network namespace.
struct Consul {
    _agent: ExternalProcess,
    netns: Netns,
}

impl Consul {
    fn start(netns: Netns) -> Self {
        let mut command = netns.command(program("consul").unwrap().to_str().unwrap());
        command.args(["agent", "-dev", "-bind=127.0.0.1", "-log-level=info"]);
        command.arg("-hcl=disable_update_check=true");
        let ready = ReadyCheck::Prints("Synced node info".to_owned());
        Self { _agent: ExternalProcess::spawn(command, &ready), netns }
    }

    fn put(&self, path: &str, body: &str) {
        let api = SocketAddr::from(([127, 0, 0, 1], 8500));
        let mut client = self.netns.enter(|| Client::connect(api));
        client.send(format!(
            "PUT /v1/{path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        ));
        let response = client.response("PUT");
        assert_eq!(response.status, 200, "{path}: {}", response.text());
    }

    /// Registers the instance `web-N` of `web` at 127.0.1.N, on the node `node-N`.
    fn register(&self, n: u8, status: &str) {
        let id = format!("web-{n}");
        let entry = json!({
            "Node": format!("node-{n}"), "Address": format!("127.0.1.{n}"),
            "Service": { "Service": "web", "ID": id, "Port": 80 },
            "Check": { "CheckID": "up", "Name": "up", "ServiceID": id, "Status": status },
        });
        self.put("catalog/register", &entry.to_string());
    }

    fn start_proxy(&self, config: Config) -> Evenkeel {
        launch(config).wrap(&self.netns.wrap()).start()
    }
}

#[test]
#[ignore = "needs consul"]
fn dns_discovery_sees_all_instances_although_consul_trims_datagrams() {
    need!("consul");
    let Ok(netns) = Netns::new() else { skip!("no network namespace") };
    let consul = Consul::start(netns);
    // A datagram holds about 19 SRV records, or 74 addresses.
    (1..=80).for_each(|n| consul.register(n, "passing"));
    let config = Config::http()
        .pool("discover.dns = '_web._tcp.service.consul'")
        .append("[pool.addresses]\ndiscover.dns = 'web.service.consul:80'")
        .append("[resolver]\nnameservers = '127.0.0.1:8600'\ntimeout = '1m'\nmin_ttl = '1h'\nmax_ttl = '1h'");
    let proxy = consul.start_proxy(config);
    for pool in ["app", "addresses"] {
        let targets = || proxy.admin.targets(pool);
        wait_until("resolved targets", WAIT_TIMEOUT, || {
            let targets = targets();
            !targets.is_empty() && targets.iter().all(|target| target.resolved.len() == 1)
        });
        assert_eq!(targets().len(), 80, "{pool}");
    }
}

#[test]
#[ignore = "needs consul"]
fn deregistered_instance_is_removed_but_failing_and_unknown_ones_are_held() {
    need!("consul");
    let Ok(netns) = Netns::new() else { skip!("no network namespace") };
    let consul = Consul::start(netns);
    (1..=3).for_each(|n| consul.register(n, "passing"));
    let source = "discover = { consul = 'http://127.0.0.1:8500/web?dc=dc1', min_targets = 3 }";
    let proxy = consul.start_proxy(Config::http().pool(source));
    wait_addresses(&proxy, "app", &["127.0.1.1:80", "127.0.1.2:80", "127.0.1.3:80"]);
    consul.register(1, "critical");
    consul.put("catalog/deregister", r#"{"Node": "node-2"}"#);
    consul.put("catalog/deregister", r#"{"Node": "node-3", "ServiceID": "web-3"}"#);
    wait_addresses(&proxy, "app", &["127.0.1.1:80", "127.0.1.2:80"]);
    proxy.admin.wait_event("held targets", |event| event.reason == "discovery-held");
    consul.put("catalog/deregister", r#"{"Node": "node-1", "ServiceID": "web-1"}"#);
    wait_addresses(&proxy, "app", &["127.0.1.2:80"]);
}
