//! Discovery from a server that behaves like the Engine API of Docker or Podman.

mod behind_agent;
mod beside_traefik;
mod compose;
mod guards;
mod labels;
mod restarts;
mod sleep;

use std::io::Write;
use std::sync::{Arc, Mutex};

use evenkeel_testkit::{
    Addr, Config, Evenkeel, Netns, Origin, ScriptedServer, ServerConnection, TempDir, WAIT_TIMEOUT,
    need, skip, wait_until,
};
use serde_json::{Value as Json, json};

use super::wait_addresses;
use crate::support::{launch, start};
use crate::targets::helpers::get;

#[derive(Debug, Clone, Copy, Default, PartialEq)]
enum Engine {
    #[default]
    Docker,
    /// Can filter by health, but does not list it.
    Podman5,
    Podman6,
}

/// Sends an event to one client, if its filters allow it.
type Subscriber = Box<dyn FnMut(&Json) + Send>;

#[derive(Default)]
struct DaemonState {
    engine: Engine,
    containers: Vec<Json>,
    /// Replaces `containers` after the next listing.
    staged: Option<Vec<Json>>,
    is_list_failing: bool,
    /// Such as `start id-web`.
    commands: Vec<String>,
    refuses_commands: bool,
    subscribers: Vec<Subscriber>,
}

struct Daemon {
    state: Arc<Mutex<DaemonState>>,
    _server: ScriptedServer,
    dir: TempDir,
}

impl Daemon {
    fn start(engine: Engine, containers: &[Json]) -> Self {
        let dir = TempDir::new();
        let state = DaemonState { engine, containers: containers.to_vec(), ..Default::default() };
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        let socket = Addr::from(dir.path().join("docker.sock").as_path());
        let server = ScriptedServer::start_on(&socket, move |call| serve(call, &shared));
        Self { state, _server: server, dir }
    }

    fn start_proxy(&self, config: Config) -> Evenkeel {
        start(config.pool(self.dir.expand("discover.docker = 'unix:{dir}/docker.sock'")))
    }

    /// Replaces the containers, and sends an event such as `container die` about `web`.
    fn change(&self, containers: &[Json], event: &str) {
        let (kind, action) = event.split_once(' ').unwrap();
        let mut state = self.state.lock().unwrap();
        state.containers = containers.to_vec();
        let actor = if kind == "container" { "id-web" } else { "id-network" };
        let event = json!({ "Type": kind, "Action": action, "Actor": { "ID": actor } });
        state.subscribers.iter_mut().for_each(|send| send(&event));
    }
}

impl DaemonState {
    /// Carries out `/containers/ID/start` or `/containers/ID/stop`, and returns the response.
    fn command(&mut self, url: &str) -> String {
        if self.refuses_commands {
            let body = json!({ "message": "port is already allocated" }).to_string();
            return format!("HTTP/1.1 500 Error\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        }

        let (id, command) = url.strip_prefix("/containers/").unwrap().split_once('/').unwrap();
        self.commands.push(format!("{command} {id}"));
        let (state, action) =
            if command == "start" { ("running", "start") } else { ("exited", "die") };
        let container = self.containers.iter_mut().find(|one| one["Id"] == id).unwrap();
        if std::mem::replace(&mut container["State"], state.into()) == state {
            return "HTTP/1.1 304 Not Modified\r\n\r\n".to_owned();
        }

        let event = json!({ "Type": "container", "Action": action, "Actor": { "ID": id } });
        self.subscribers.iter_mut().for_each(|send| send(&event));
        "HTTP/1.1 204 No Content\r\n\r\n".to_owned()
    }
}

fn serve(call: ServerConnection, state: &Mutex<DaemonState>) {
    let mut wire = call.into_reader();
    let Ok(head) = wire.head() else { return };
    let url = head.word(1).trim_start_matches("/v1.44");
    if head.word(0) == "POST" {
        let response = state.lock().unwrap().command(url);
        let _ = wire.stream().write_all(response.as_bytes());
        return;
    }
    if let Some(body) = traefik_resource(url, &state.lock().unwrap().containers) {
        let body = if head.word(0) == "HEAD" { String::new() } else { body.to_string() };
        let fields =
            format!("api-version: 1.44\r\nconnection: close\r\ncontent-length: {}", body.len());
        let _ = write!(wire.stream(), "HTTP/1.1 200 OK\r\n{fields}\r\n\r\n{body}");
        return;
    }

    let (path, query) = url.split_once("?filters=").unwrap();
    let mut parts = query.split('%');
    let mut filters = parts.next().unwrap().to_owned();
    for part in parts {
        filters.push(u8::from_str_radix(&part[..2], 16).unwrap().into());
        filters.push_str(&part[2..]);
    }
    let filters: Json = serde_json::from_str(&filters).unwrap();
    let wanted_states = filters["status"].as_array().cloned();
    let wanted_label = filters["label"][0].as_str().map(str::to_owned);
    let allows = move |key: &str, value: &str| {
        filters[key].as_array().is_none_or(|values| values.iter().any(|one| one == value))
    };
    let mut state = state.lock().unwrap();
    if path == "/events" {
        let _ = write!(wire.stream(), "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n");
        let (sender, lines) = std::sync::mpsc::channel();
        state.subscribers.push(Box::new(move |event| {
            let action = event["Action"].as_str().unwrap().split(':').next().unwrap();
            if allows("type", event["Type"].as_str().unwrap()) && allows("event", action) {
                let _ = sender.send(format!("{event}\n"));
            }
        }));
        drop(state);
        for line in lines {
            // Chunks need not end with a line.
            for chunk in [&line[..9], &line[9..]] {
                let _ = write!(wire.stream(), "{:x}\r\n{chunk}\r\n", chunk.len());
            }
        }
        return;
    }
    assert_eq!(path, "/containers/json");
    let mut listed = state.containers.clone();
    listed.retain(|container| {
        let has_label = wanted_label.as_deref().is_none_or(|label| match label.split_once('=') {
            Some((key, value)) => container["Labels"][key] == value,
            None => container["Labels"][label].is_string(),
        });
        let has_state = match &wanted_states {
            Some(states) => states.contains(&container["State"]),
            None => container["State"] != "exited",
        };
        has_label && has_state && allows("health", container["Health"]["Status"].as_str().unwrap())
    });
    for container in &mut listed {
        if container["State"] == "exited" {
            container["Ports"] = json!([]);
            container["NetworkSettings"]["Networks"]["bridge"]["IPAddress"] = "".into();
        }
        if state.engine == Engine::Docker && container["Health"]["Status"] == "unhealthy" {
            container["Status"] = "Up 2 minutes (unhealthy)".into();
        }
        if state.engine != Engine::Podman6 {
            container.as_object_mut().unwrap().remove("Health");
        }
    }
    if wanted_states.is_none()
        && let Some(staged) = state.staged.take()
    {
        state.containers = staged;
    }
    let status = if state.is_list_failing { "500 Internal Server Error" } else { "200 OK" };
    let podman = if state.engine == Engine::Docker { "" } else { "Libpod-API-Version: 5.8.2\r\n" };
    let body = Json::from(listed).to_string();
    let length = body.len();
    let _ = write!(
        wire.stream(),
        "HTTP/1.1 {status}\r\n{podman}content-length: {length}\r\n\r\n{body}"
    );
}

/// The parts of the API that only Traefik reads.
fn traefik_resource(url: &str, containers: &[Json]) -> Option<Json> {
    match url {
        "/_ping" | "/version" => return Some(json!({ "ApiVersion": "1.44" })),
        "/containers/json" | "/containers/json?all=1" => return Some(containers.into()),
        _ => {}
    }

    let id = url.strip_prefix("/containers/")?.strip_suffix("/json")?;
    let found = containers.iter().find(|container| container["Id"] == id)?;
    let port = format!("{}/tcp", found["Ports"][0]["PrivatePort"]);
    let is_running = found["State"] != "exited";
    Some(json!({
        "Id": id, "Name": found["Names"][0], "Image": found["ImageID"],
        "State": { "Status": "running", "Running": is_running, "FinishedAt": found["FinishedAt"] },
        "Config": { "Labels": found["Labels"] },
        "NetworkSettings": { "Ports": { port: null }, "Networks": found["NetworkSettings"]["Networks"] },
    }))
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.state.lock().unwrap().subscribers.clear();
    }
}

/// A running container of the pool `app` that exposes the TCP port of `address`.
fn container(name: &str, address: &str) -> Json {
    let (ip, port) = address.rsplit_once(':').unwrap();
    json!({
        "Id": format!("id-{name}"), "Names": [format!("/{name}")], "State": "running", "Status": "Up 2 minutes",
        "Health": { "Status": "none" }, "Labels": { "evenkeel.pool": "app" },
        "Ports": [{ "PrivatePort": port.parse::<u16>().unwrap(), "Type": "tcp" }],
        "NetworkSettings": { "Networks": { "bridge": { "IPAddress": ip, "GlobalIPv6Address": "" } } },
    })
}

fn with(container: &Json, pointer: &str, value: Json) -> Json {
    let mut changed = container.clone();
    *changed.pointer_mut(pointer).unwrap() = value;
    changed
}

#[test]
fn stopped_container_gets_no_requests_when_another_takes_its_address() {
    let origin = Origin::start("web");
    let web = container("web", &origin.to_string());
    let daemon = Daemon::start(Engine::Docker, std::slice::from_ref(&web));
    let proxy = daemon.start_proxy(Config::http().pool("limits.pending = 0"));
    wait_addresses(&proxy, "app", &[&origin.to_string()]);
    assert_eq!(get(proxy.web()).status, 200);
    let other = with(&web, "/Labels/evenkeel.pool", "other".into());
    daemon.change(&[with(&other, "/Id", "id-other".into())], "container die");
    wait_addresses(&proxy, "app", &[]);
    assert_eq!(get(proxy.web()).status_and_reason(), (503, "no-target"));
    assert_eq!(proxy.admin.pool("app").discovery.unwrap().fault, None);
}

#[test]
fn dead_container_is_removed_even_if_listing_fails() {
    let containers = [container("web", "127.0.1.1:80"), container("spare", "127.0.1.2:80")];
    let daemon = Daemon::start(Engine::Docker, &containers);
    let proxy = daemon.start_proxy(Config::http());
    wait_addresses(&proxy, "app", &["127.0.1.1:80", "127.0.1.2:80"]);
    daemon.state.lock().unwrap().is_list_failing = true;
    daemon.change(&[], "container die");
    wait_addresses(&proxy, "app", &["127.0.1.2:80"]);
}

#[test]
fn while_the_daemon_is_away_a_container_is_used_until_it_fails() {
    let [mut web, other] = ["web", "other"].map(evenkeel_testkit::Origin::start);
    let addresses = [web.to_string(), other.to_string()];
    let containers = [container("web", &addresses[0]), container("other", &addresses[1])];
    let daemon = Daemon::start(Engine::Docker, &containers);
    let proxy = daemon.start_proxy(Config::http().pool("algorithm = 'round-robin'"));
    wait_until("both containers", WAIT_TIMEOUT, || proxy.admin.targets("app").len() == 2);

    daemon.state.lock().unwrap().is_list_failing = true;
    daemon.change(&containers, "container start");
    proxy.admin.wait_event("the failure", |event| event.reason == "discovery-failed");
    web.kill();
    wait_until("its removal", WAIT_TIMEOUT, || {
        assert_eq!(evenkeel_testkit::Client::connect(proxy.web()).get("/").origin(), "other");
        proxy.admin.targets("app").len() == 1
    });

    daemon.state.lock().unwrap().is_list_failing = false;
    wait_until("the next listing", WAIT_TIMEOUT, || proxy.admin.targets("app").len() == 2);
}

#[test]
fn while_the_daemon_is_away_an_idle_container_is_removed_once_its_address_vanishes() {
    need!("ip");
    let Ok(host) = Netns::new() else { skip!("no network namespaces") };
    let change = |action, ip| host.ip(&["address", action, ip, "dev", "lo"]).unwrap();
    change("add", "10.79.3.1/32");
    change("add", "10.79.3.2/32");
    let containers = [container("web", "10.79.3.1:80"), container("other", "10.79.3.2:80")];
    let daemon = Daemon::start(Engine::Docker, &containers);
    let config =
        Config::http().pool(daemon.dir.expand("discover.docker = 'unix:{dir}/docker.sock'"));
    let proxy = launch(config).wrap(&host.wrap()).start();
    wait_addresses(&proxy, "app", &["10.79.3.1:80", "10.79.3.2:80"]);

    daemon.state.lock().unwrap().is_list_failing = true;
    daemon.change(&containers, "container start");
    wait_until("tests of both addresses", WAIT_TIMEOUT, || failed_connects(&host) >= 6);
    change("delete", "10.79.3.1/32");
    wait_addresses(&proxy, "app", &["10.79.3.2:80"]);
}

fn failed_connects(host: &Netns) -> u64 {
    let output = host.command("cat").arg("/proc/net/snmp").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let mut lines = text.lines().filter(|line| line.starts_with("Tcp:"));
    let (names, values) = (lines.next().unwrap(), lines.next().unwrap());
    let mut fields = names.split(' ').zip(values.split(' '));
    fields.find(|(name, _)| *name == "AttemptFails").unwrap().1.parse().unwrap()
}

#[test]
fn network_pause_and_rename_events_take_effect() {
    let web = [container("web", "127.0.1.1:80")];
    let detached = [with(&web[0], "/NetworkSettings/Networks", json!({}))];
    let daemon = Daemon::start(Engine::Docker, &detached);
    let proxy = daemon.start_proxy(Config::http());
    assert!(proxy.wait_stderr("\"web\" has no address", WAIT_TIMEOUT).is_some());
    // Docker sends this event before it updates its list.
    daemon.state.lock().unwrap().staged = Some(web.to_vec());
    daemon.change(&detached, "network connect");
    wait_addresses(&proxy, "app", &["127.0.1.1:80"]);
    daemon.change(&[with(&web[0], "/State", "paused".into())], "container pause");
    wait_addresses(&proxy, "app", &[]);
    daemon.change(&web, "container unpause");
    wait_addresses(&proxy, "app", &["127.0.1.1:80"]);
    daemon.change(&[with(&web[0], "/Names/0", "/shop".into())], "container rename");
    wait_until("the new name", WAIT_TIMEOUT, || {
        proxy.admin.target("app", "127.0.1.1:80").name.as_deref() == Some("shop")
    });
    daemon.change(&detached, "network disconnect");
    wait_addresses(&proxy, "app", &[]);
}

#[test]
fn unhealthy_containers_are_removed_within_the_removal_limit() {
    for engine in [Engine::Docker, Engine::Podman5, Engine::Podman6] {
        let mut containers = [container("web", "127.0.1.1:80"), container("spare", "127.0.1.2:80")];
        let daemon = Daemon::start(engine, &containers);
        let proxy = daemon.start_proxy(Config::http());
        wait_addresses(&proxy, "app", &["127.0.1.1:80", "127.0.1.2:80"]);
        for index in [1, 0] {
            containers[index]["Health"]["Status"] = "unhealthy".into();
            daemon.change(&containers, "container health_status: unhealthy");
            wait_addresses(&proxy, "app", &["127.0.1.1:80"]);
        }
        proxy.admin.wait_event("the last to be held", |event| event.reason == "discovery-held");
        wait_addresses(&proxy, "app", &["127.0.1.1:80"]);
        daemon.change(&containers[1..], "container die");
        wait_addresses(&proxy, "app", &[]);
    }
}

#[test]
fn udp_ports_ipv6_and_host_networking_give_targets() {
    let ports =
        json!([{ "PrivatePort": 53, "Type": "udp" }, { "PrivatePort": 9153, "Type": "tcp" }]);
    let dns = |name, networks| {
        let exposing = with(&container(name, ":1"), "/Ports", ports.clone());
        with(&exposing, "/NetworkSettings/Networks", networks)
    };
    let mut host = dns("host", json!({ "host": { "IPAddress": "" } }));
    host["Ports"] = json!([]);
    host["Labels"]["evenkeel.port"] = "5353".into();
    let containers = [
        dns("v4", json!({ "bridge": { "IPAddress": "127.0.1.1" } })),
        dns("v6", json!({ "six": { "IPAddress": "", "GlobalIPv6Address": "::1" } })),
        host,
    ];
    let daemon = Daemon::start(Engine::Docker, &containers);
    let proxy = daemon.start_proxy(Config::udp());
    wait_addresses(&proxy, "app", &["127.0.0.1:5353", "127.0.1.1:53", "[::1]:53"]);
}

#[test]
fn host_names_of_new_containers_are_resolved() {
    let daemon = Daemon::start(Engine::Docker, &[]);
    let discover = daemon.dir.expand("discover.docker = 'unix:{dir}/docker.sock'");
    super::host_names::assert_follows_names(Config::http().pool(discover), |_, host, port| {
        daemon.change(&[container("web", &format!("{host}:{port}"))], "container start");
    });
}
