//! Scenarios in which the binary under test works together with the last release. Run them with `cargo xtask compat`.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use evenkeel_admin_api::{Agent, Node, Upgrade, VirtualRouter};
use evenkeel_testkit::{
    Client, Config, Evenkeel, Launcher, Load, LoadPlan, Netns, NewProcess, Origin, TempDir,
    WAIT_TIMEOUT, WebSocket, reconcile, reserve_port, signal, skip, wait_until,
};

use crate::binary;

/// For steps that take several protocol timeouts.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
const SECRET: &str = "0123456789abcdef0123456789abcdef";
/// With random balancing, only the affinity table sends a client to the same target again.
const AFFINITY: &str = "algorithm = 'random'\naffinity = { by = 'client-ip' }";
const CLIENTS: u8 = 30;

/// Defines each scenario for both orders of the two versions.
macro_rules! in_both_directions {
    ($($scenario:ident: $old_first:ident, $new_first:ident;)*) => {$(
        #[test]
        #[ignore = "needs an earlier binary: cargo xtask compat"]
        fn $old_first() {
            let Some(previous) = previous_binary() else { skip!("it needs an earlier binary") };
            $scenario(&previous, Path::new(binary()));
        }

        #[test]
        #[ignore = "needs an earlier binary: cargo xtask compat"]
        fn $new_first() {
            let Some(previous) = previous_binary() else { skip!("it needs an earlier binary") };
            $scenario(Path::new(binary()), &previous);
        }
    )*};
}

in_both_directions! {
    upgrade_under_load: upgrade_from_old_to_new, rollback_from_new_to_old;
    restart_with_stored_targets: new_reads_old_targets_file, old_reads_new_targets_file;
    vrrp_failover: vrrp_fails_over_from_old_to_new, vrrp_fails_over_from_new_to_old;
    cluster: new_node_joins_old_cluster, old_node_joins_new_cluster;
    shared_ban: old_node_sends_ban_to_new, new_node_sends_ban_to_old;
    agent_and_node: old_agent_with_new_node, new_agent_with_old_node;
}

fn upgrade_under_load(from: &Path, to: &Path) {
    let origins = ["a", "b", "c"].map(Origin::start);
    let dir = TempDir::new();
    let program = dir.path().join("evenkeel");
    symlink(from, &program).unwrap();
    let config =
        Config::http().targets(&origins).pool(AFFINITY).add_listener("load", "http", "app", "");
    let proxy = Evenkeel::start(&program, config);
    let assigned = assigned_origins(proxy.web());
    let loads = [true, false].map(|keep_alive| start_load(proxy.listener_addr("load"), keep_alive));
    loads.iter().for_each(|load| load.wait_responses(100));
    let mut socket = WebSocket::connect(proxy.web(), "/", CONVERGENCE_TIMEOUT).unwrap();

    fs::remove_file(&program).unwrap();
    symlink(to, &program).unwrap();
    let response = proxy.admin.change("POST", "/api/v1/upgrade", "");
    let new_process =
        NewProcess { pid: serde_json::from_str::<Upgrade>(&response.text()).unwrap().pid };
    assert_eq!(
        fs::read_link(format!("/proc/{}/exe", new_process.pid)).unwrap(),
        to.canonicalize().unwrap()
    );
    loads.iter().for_each(|load| load.wait_responses(100));
    socket.send("hello").unwrap();
    assert_eq!(socket.receive().unwrap(), "hello");
    socket.close().unwrap();
    wait_until("the old process to exit", CONVERGENCE_TIMEOUT, || proxy.exited().is_some());
    assert_eq!(proxy.exited().unwrap().code(), Some(0));
    loads.iter().for_each(|load| load.wait_responses(100));
    for load in loads {
        reconcile(&load.stop(), &origins.each_ref().map(Origin::journal))
            .assert_all_succeeded("upgrade");
    }

    assert_eq!(assigned_origins(proxy.web()), assigned);
    let served: u64 = origins.iter().map(|origin| origin.journal().entries().len() as u64).sum();
    wait_until("the counters to cover both processes", WAIT_TIMEOUT, || {
        let at_listeners: u64 =
            proxy.admin.listeners().iter().map(|listener| listener.requests).sum();
        let at_targets: u64 = proxy.admin.targets("app").iter().map(|target| target.requests).sum();
        (at_listeners, at_targets) == (served, served)
    });
    assert!(!proxy.stderr().contains("upgrade: skipped"), "{}", proxy.stderr());
}

fn restart_with_stored_targets(writer: &Path, reader: &Path) {
    let origin = Origin::start("a");
    let dir = TempDir::new();
    let source = dir.write("targets.toml", &format!("targets = ['{origin}']"));
    let config = Config::http()
        .top_level("state_dir = '{dir}'")
        .pool("discover.file = '{dir}/targets.toml'");
    let config = dir.expand(&config.to_string());
    let first = Evenkeel::start(writer, &config);
    wait_until("the targets file", WAIT_TIMEOUT, || dir.path().join("app.targets.json").exists());
    drop(first);
    fs::remove_file(source).unwrap();
    let second = Evenkeel::start(reader, &config);
    assert_eq!(Client::connect(second.web()).get("/").origin(), "a");
}

/// The peer channel on the port of `[sync]`, with keys from a secret.
fn shared_ban(sender: &Path, receiver: &Path) {
    let origin = Origin::start("a");
    let ports = [(); 2].map(|()| reserve_port());
    let peers = format!("peers = ['{}', '{}']", ports[0], ports[1]);
    let nodes = [(sender, &ports[0]), (receiver, &ports[1])].map(|(binary, port)| {
        let sync = format!("[sync]\nbind = '{port}'\n{peers}\nsecret.env = 'SECRET'");
        let config = Config::http().target(&origin).append(sync);
        Launcher::new(binary, config).env("SECRET", SECRET).start()
    });

    let bans = |node: &Evenkeel| node.admin.request("GET", "/api/v1/bans", "");
    let ban = r#"{"network": "192.0.2.0/24", "expires_in_s": 3600}"#;
    nodes[0].admin.change("POST", "/api/v1/bans", ban);
    wait_until("the ban", CONVERGENCE_TIMEOUT, || bans(&nodes[1]).text().contains("192.0.2.0/24"));
}

/// Two routers on a bridge. The clients and origins are in the namespace of the bridge.
fn vrrp_failover(active: &Path, backup: &Path) {
    let Ok(lan) = Netns::new() else { skip!("no network namespaces") };
    lan.ip(&["link", "add", "br0", "up", "type", "bridge"]).unwrap();
    let sources: Vec<_> =
        (0..CLIENTS).map(|number| IpAddr::from([10, 9, 0, 10 + number])).collect();
    for source in &sources {
        lan.ip(&["address", "add", &format!("{source}/24"), "dev", "br0"]).unwrap();
    }
    let origins = lan
        .enter(|| ["a", "b", "c"].map(|name| Origin::start_on(name, (sources[0], 0).into(), 64)));
    let hosts = [(); 2].map(|()| Netns::new().unwrap());
    let start = |binary: &Path, number: usize, priority: u8| {
        let host = &hosts[number - 1];
        let address = format!("10.9.0.{number}/24");
        let (device, port) = host.connect(&address, &lan, &format!("192.0.2.{number}/32")).unwrap();
        lan.ip(&["link", "set", &port, "master", "br0"]).unwrap();
        let config = Config::http().bind(["10.9.0.100:80"]).targets(&origins).pool(AFFINITY).append(format!(
            "[sync]\nbind = ':9910'\npeers = ['10.9.0.1:9910', '10.9.0.2:9910']\nsecret.env = 'SECRET'\n\
             [vrrp.web]\ninterface = '{device}'\nrouter_id = 7\naddresses = '10.9.0.100/24'\npriority = {priority}"
        ));
        Launcher::new(binary, config).env("SECRET", SECRET).wrap(&host.wrap()).start()
    };
    let router =
        |proxy: &Evenkeel| proxy.admin.read::<Vec<VirtualRouter>>("/api/v1/vrrp").remove(0);
    let request_all =
        || lan.enter(|| origins_for(&sources, SocketAddr::from(([10, 9, 0, 100], 80))));

    let first = start(active, 1, 255);
    wait_until("the first router to be active", WAIT_TIMEOUT, || {
        router(&first).role.as_str() == "active"
    });
    let second = start(backup, 2, 100);
    wait_until("an advertisement", WAIT_TIMEOUT, || router(&second).peer_priority == Some(255));
    assert_ne!(router(&second).role.as_str(), "active");
    let assigned = request_all();
    wait_until("the affinity entries", WAIT_TIMEOUT, || {
        second.admin.clients().len() == sources.len()
    });

    first.signal(signal::SIGTERM);
    first.wait_exit(CONVERGENCE_TIMEOUT);
    wait_until("the failover", WAIT_TIMEOUT, || router(&second).role.as_str() == "active");
    assert_eq!(request_all(), assigned);
    assert_eq!(second.admin.listener("web").requests, u64::from(CLIENTS));
}

/// Both nodes serve an agent that is connected to one of them, also while it moves to the other one and back.
fn cluster(seed: &Path, joining: &Path) {
    let origin = Origin::start("a");
    let [gossip, tunnels] = [(); 2].map(|()| [reserve_port(), reserve_port()]);
    let start = |binary: &Path, number: usize| {
        let join = if number == 0 { String::new() } else { format!("join = '{}'", gossip[0]) };
        let config = node_config(&tunnels[number].to_string()).append(format!(
            "[cluster]\nnode = 'n{number}'\nbind = '{}'\nkey.env = 'SECRET'\noverload = '100%'\n{join}",
            gossip[number]
        ));
        Launcher::new(binary, config).env("SECRET", SECRET).timeout(CONVERGENCE_TIMEOUT).start()
    };
    let nodes = [start(seed, 0), start(joining, 1)];
    let agents = |node: &Evenkeel| node.admin.read::<Vec<Agent>>("/api/v1/agents");
    wait_until("two healthy nodes", CONVERGENCE_TIMEOUT, || {
        nodes
            .iter()
            .all(|node| node.admin.read::<Vec<Node>>("/api/v1/nodes?status=healthy").len() == 2)
    });
    let _agent = start_agent(seed, tunnels[0].addr(), &origin);
    let wait_for_agent_at = |name: &str| {
        wait_until(&format!("the agent to be at {name}"), CONVERGENCE_TIMEOUT, || {
            let is_there = |node| agents(node).first().is_some_and(|agent| agent.nodes == [name]);
            nodes.iter().all(|node| is_there(node) && !node.admin.targets("app").is_empty())
        });
    };
    wait_for_agent_at("n0");

    let loads = nodes.each_ref().map(|node| start_load(node.web(), true));
    loads.iter().for_each(|load| load.wait_responses(50));
    for (source, destination) in nodes.iter().zip(["n1", "n0"]) {
        let path = format!("/api/v1/agents/{}/move?to={destination}", agents(source)[0].id);
        source.admin.change("POST", &path, "");
        wait_for_agent_at(destination);
        loads.iter().for_each(|load| load.wait_responses(50));
    }
    for load in loads {
        reconcile(&load.stop(), &[origin.journal()]).assert_all_succeeded("cluster");
    }
}

fn agent_and_node(agent: &Path, node: &Path) {
    let origin = Origin::start("a");
    let node = Evenkeel::start(node, node_config("127.0.0.1:0"));
    let _agent = start_agent(agent, node.listener_addr("agents"), &origin);
    wait_until("the agent to be a target", WAIT_TIMEOUT, || !node.admin.targets("app").is_empty());
    // The bodies are large enough to need window updates in the tunnel.
    let plan = LoadPlan {
        connections: 4,
        methods: vec!["GET", "POST"],
        body_bytes: 1 << 20,
        response_bytes: 1 << 20,
        requests: Some(40),
        ..LoadPlan::default()
    };
    reconcile(&Load::run(node.web(), plan), &[origin.journal()]).assert_all_succeeded("agent");
}

fn previous_binary() -> Option<PathBuf> {
    std::env::var_os("EVENKEEL_PREVIOUS_BINARY").map(PathBuf::from)
}

fn start_load(address: SocketAddr, keep_alive: bool) -> Load {
    let methods = vec!["GET", "POST"];
    let plan = LoadPlan {
        connections: 4,
        methods,
        body_bytes: 500,
        rate: 200,
        keep_alive,
        ..LoadPlan::default()
    };
    Load::start(address, plan)
}

/// The origin that serves each of `CLIENTS` loopback addresses.
fn assigned_origins(proxy: SocketAddr) -> Vec<String> {
    let sources: Vec<_> =
        (0..CLIENTS).map(|number| Ipv4Addr::new(127, 0, 1, number).into()).collect();
    origins_for(&sources, proxy)
}

fn origins_for(sources: &[IpAddr], proxy: SocketAddr) -> Vec<String> {
    sources
        .iter()
        .map(|source| Client::connect_from(*source, proxy).get("/").origin().to_owned())
        .collect()
}

/// A node that accepts agents at this address, and sends HTTP requests to those of the endpoint `shop`.
fn node_config(tunnel_address: &str) -> Config {
    Config::http()
        .pool("discover.agents = 'shop'\nlimits.queue_timeout = '5s'")
        .append(format!("[listener.agents]\nbind = '{tunnel_address}'\nprotocol = 'tunnel'"))
}

fn start_agent(binary: &Path, node: SocketAddr, origin: &Origin) -> Evenkeel {
    let config = format!(
        "[workers]\ncount = 1\n[pool.app]\ntargets = ['{origin}']\n[listener.shop]\nprotocol = 'http'\npool = 'app'\n\
         agent = {{ connect = 'http://{node}', connections = 1 }}"
    );
    Evenkeel::start(binary, config)
}
