//! The keys and types that commands print with `--json`.
//!
//! Most of it has the types of the admin API, whose frozen schemas also cover the optional keys that
//! these scenarios do not produce.

use std::fs;
use std::time::Duration;

use evenkeel_testkit::{
    ChildProcess, Client, Config, Evenkeel, Launcher, Origin, TempDir, WAIT_TIMEOUT, reserve_port,
    skip, wait_until,
};
use serde_json::Value;

use crate::release::Release;
use crate::surface::{Surface, elements, json_type, members};
use crate::traffic::{AUTOMATIC_HTTPS, Traffic, start_router};
use crate::{admin_url, binary, command, stdout};

const SECRET: &str = "0123456789abcdef0123456789abcdef";
/// Objects whose keys are data, such as reason strings.
const MAPS: [&str; 10] = [
    "[].connections_ended",
    "[].dropped",
    "[].errors",
    "[].mean_us",
    "[].reasons",
    "[].requests_ended",
    "[].statuses",
    ".tls.ciphers",
    ".tls.failures",
    ".tls.handshakes",
];

const ROUTES: &str = "
[listener.web]
bind = '127.0.0.1:8080'
protocol = 'http'
pool = 'api'
[[listener.web.route]]
when = { path = '/api/items', header = { x-canary = '1' } }
respond = { status = 404 }
[[listener.web.route]]
name = 'api'
when.path = '/api/**'
pool = 'api'
allow = ['127.0.0.0/8']
rate_limit.rate = '10/s'
compress = true
mirror.pool = 'shadow'
headers = { request.set.x-in = '1', response.set.x-out = '1' }
[pool.api]
targets = ['unix:{dir}/api.sock']
[pool.shadow]
targets = ['unix:{dir}/shadow.sock']
";

#[test]
fn output_about_files_is_kept() {
    let dir = TempDir::new();
    dir.write("evenkeel.toml", &dir.expand(ROUTES));
    dir.write("access.jsonl", &(Release::V0_2_0.read("stored/access.jsonl") + "unreadable\n"));
    let mut surface = Surface::default();
    for line in [
        "explain GET http://127.0.0.1:8080/api/items",
        "explain GET http://127.0.0.1:8080/api/items -H x-canary:1",
        "explain GET http://127.0.0.1:8080/api/items --from 192.0.2.1",
        "replay --log access.jsonl",
    ] {
        let args = Vec::from_iter(line.split(' '));
        let output = stdout(command(&args).arg("--json").current_dir(dir.path()));
        add_value(&mut surface, args[0], &serde_json::from_str(&output).unwrap());
    }
    surface.assert_compatible_since(Release::V0_2_0, "json/files.txt");
}

#[test]
fn output_about_a_process_is_kept() {
    let closed = reserve_port();
    // `status slow` omits requests that take less than a millisecond.
    let slow = Origin::start("slow");
    slow.set(|behaviour| behaviour.delay_head = Duration::from_millis(5));
    let tables = format!(
        "[listener.failing]\nbind = '127.0.0.1:0'\nprotocol = 'http'\npool = 'failing'\n\
         [pool.failing]\ntargets = [{{ address = '{closed}', name = 'closed' }}]\n\
         [listener.slow]\nbind = '127.0.0.1:0'\nprotocol = 'http'\npool = 'slow'\n\
         [pool.slow]\ntargets = ['{slow}']\n\
         [pool.file]\ndiscover.file = '{{files}}/targets.toml'\n{AUTOMATIC_HTTPS}"
    );
    let traffic = Traffic::run("json", &tables);
    let proxy = &traffic.proxy;
    assert!(Client::connect(proxy.listener_addr("failing")).get("/").status >= 500);
    assert_eq!(Client::connect(proxy.listener_addr("slow")).get("/").status, 200);
    let mut open = Client::connect(proxy.listener_addr("tcp"));
    assert_eq!(open.get("/").status, 200);
    let ban = r#"{"network": "192.0.2.1", "listener": "web", "expires_in_s": 3600}"#;
    proxy.admin.change("POST", "/api/v1/bans", ban);
    let config = fs::read_to_string(proxy.config_path()).unwrap();
    // A reload adds an event with `lines`. The next change is only planned.
    proxy.reload(format!("grace = '7s'\n{config}"));
    proxy.write_config(
        config.replace("count = 1", "count = 2").replace("[listener.tcp]", "[listener.renamed]"),
    );

    let mut surface = Surface::default();
    add_value(&mut surface, "plan", &query(proxy, &["plan"]));
    let explain = ["explain", "--live", "--listener", "web", "GET", "http://lb.example/"];
    add_value(&mut surface, "explain --live", &query(proxy, &explain));
    for (view, awaited) in [
        ("bans", "/0"),
        ("certificates", "/1/ends"),
        ("clients", "/0"),
        ("connections", "/0"),
        ("events", "/0"),
        ("listeners", "/0"),
        ("pools", "/0"),
        ("routes", "/0"),
        ("slow", "/clients/0"),
        ("slow", "/paths/0"),
        ("slow", "/slowest/0"),
        ("targets", "/0"),
        ("errors", "/failed/0"),
    ] {
        add_view(&mut surface, proxy, view, awaited);
    }
    add_value(&mut surface, "status", &query(proxy, &["status"]));
    surface.assert_compatible_since(Release::V0_2_0, "json/process.txt");
}

#[test]
fn output_about_live_requests_is_kept() {
    let traffic = Traffic::run("json", "");
    let proxy = &traffic.proxy;
    let tail = command(&["tail", "--json", "--api", &admin_url(proxy)]);
    let tail = ChildProcess::spawn(tail).unwrap();
    tail.wait_stderr("watching", WAIT_TIMEOUT).unwrap();

    // On a route with a cache, every key has a value.
    assert_eq!(Client::connect(proxy.listener_addr("cached")).get("/live").status, 200);
    wait_until("a complete line", WAIT_TIMEOUT, || tail.stdout().contains('\n'));
    let output = tail.stdout();

    let mut surface = Surface::default();
    add_value(&mut surface, "tail", &output.lines().next().unwrap().parse().unwrap());
    let explain = ["explain", "--live", "--listener", "cached", "GET", "http://lb.example/"];
    add_value(&mut surface, "explain --live", &query(proxy, &explain));
    surface.assert_compatible_since(Release::V0_4_0, "json/requests.txt");
}

#[test]
fn output_about_a_cluster_is_kept() {
    let origin = Origin::start("a");
    let [seed, joining, tunnel] = [(); 3].map(|()| reserve_port());
    let start = |tables: String| {
        let config = Config::http().pool("discover.agents = 'shop'").append(tables);
        Launcher::new(binary(), config).env("SECRET", SECRET).start()
    };
    let cluster = "[cluster]\nkey.env = 'SECRET'\noverload = '100%'";
    // The first node is its own agent, and the second reaches that over a link.
    let first = start(format!(
        "{cluster}\nnode = 'a'\nbind = '{seed}'\n\
         [listener.tunnel]\nbind = '{tunnel}'\nprotocol = 'tunnel'\n\
         [listener.shop]\nprotocol = 'http'\npool = 'origin'\nagent.connect = 'http://{tunnel}'\n\
         [pool.origin]\ntargets = ['{origin}']"
    ));
    let second = start(format!("{cluster}\nnode = 'b'\nbind = '{joining}'\njoin = '{seed}'"));
    wait_until("a response over the link", 6 * WAIT_TIMEOUT, || {
        Client::connect(second.web()).get("/").status == 200
    });
    let mut surface = Surface::default();
    add_view(&mut surface, &first, "agents", "/0");
    add_view(&mut surface, &first, "endpoints", "/0");
    add_view(&mut surface, &second, "links", "/0/round_trip_us");
    add_view(&mut surface, &second, "nodes", "/0/agents_address");
    second.admin.change("POST", "/api/v1/node/drain", "{}");
    add_view(&mut surface, &second, "nodes", "/1/reason");
    surface.assert_compatible_since(Release::V0_2_0, "json/cluster.txt");
}

#[test]
fn output_about_vrrp_is_kept() {
    let Some(proxy) = start_router() else { skip!("cannot create a network namespace") };
    let mut surface = Surface::default();
    add_view(&mut surface, &proxy, "vrrp", "/0/reason");
    surface.assert_compatible_since(Release::V0_2_0, "json/vrrp.txt");
}

pub(crate) fn query(proxy: &Evenkeel, args: &[&str]) -> Value {
    let mut command = command(args);
    command.args(["--json", "--api", &admin_url(proxy)]).current_dir(proxy.dir());
    serde_json::from_str(&stdout(&mut command)).unwrap()
}

/// Adds a view of `status`, once it has a value at the JSON pointer `awaited`.
fn add_view(surface: &mut Surface, proxy: &Evenkeel, view: &str, awaited: &str) {
    let output = || query(proxy, &["status", view]);
    wait_until(&format!("{awaited} in `status {view}`"), 3 * WAIT_TIMEOUT, || {
        output().pointer(awaited).is_some_and(|value| !value.is_null())
    });
    add_value(surface, &format!("status {view}"), &output());
}

/// Adds a value and all that it contains. In item names, `[]` is a list element and `*` is any key.
pub(crate) fn add_value(surface: &mut Surface, path: &str, value: &Value) {
    surface.item(path).extend(json_type(value));
    elements(value).for_each(|element| add_value(surface, &format!("{path}[]"), element));
    let is_map = MAPS.iter().any(|name| path.ends_with(name));
    for (key, member) in members(value) {
        add_value(surface, &format!("{path}.{}", if is_map { "*" } else { key }), member);
    }
}
