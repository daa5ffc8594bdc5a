//! Lists with duplicates, empty groups, too many entries or hostile ones.

use evenkeel_testkit::{Config, ScriptedServer, TempDir, WAIT_TIMEOUT, wait_until};
use serde_json::json;

use super::wait_addresses;
use crate::support::{run_in, start};

fn serving(body: &str) -> ScriptedServer {
    let head = format!("HTTP/1.1 200 OK\r\nx-consul-index: 1\r\ncontent-length: {}", body.len());
    ScriptedServer::responding_with(format!("{head}\r\n\r\n{body}"))
}

#[test]
fn prometheus_list_survives_duplicates_null_groups_and_bad_entries() {
    let groups = json!([
        { "targets": ["127.0.1.1:80", "127.0.1.2:80"], "labels": { "job": "web" } },
        null,
        { "targets": null, "labels": { "job": "idle" } },
        { "targets": ["127.0.1.1:80", "portless", "127.0.1.3:80"] },
    ]);
    let dir = TempDir::new();
    let file = dir.write("targets.json", &groups.to_string());
    let server = serving(&groups.to_string());
    let config = Config::http()
        .pool(format!("discover.file = {file:?}"))
        .append(format!("[pool.remote]\ndiscover.http = 'http://{server}/'"));
    let proxy = start(config);
    for pool in ["app", "remote"] {
        wait_addresses(&proxy, pool, &["127.0.1.1:80", "127.0.1.2:80", "127.0.1.3:80"]);
        let warning = format!("pool {pool}: discovery: skipped: the port is missing");
        assert!(proxy.wait_stderr(&warning, WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
    }
    assert!(proxy.stderr().contains("(in \"portless\")"), "{}", proxy.stderr());
}

#[test]
fn a_target_is_kept_whatever_its_name() {
    let names = [json!("web 1"), json!("é/x"), json!("n".repeat(99)), json!(""), json!(7)];
    let entry = |(name, port)| json!({ "address": format!("127.0.1.1:{port}"), "name": name });
    let list: Vec<_> = names.iter().zip(1..).map(entry).collect();
    let dir = TempDir::new();
    let json = dir.write("targets.json", &json!(list).to_string());
    let toml = dir.write("targets.toml", "targets = [{ address = '127.0.1.1:1', name = 'web 1' }]");
    let config = Config::http().pool(format!("discover.file = {json:?}"));
    let proxy = start(config.append(format!("[pool.toml]\ndiscover.file = {toml:?}")));
    let long = "n".repeat(64);
    for (pool, expected) in [("app", &["web-1", "--x", &long, "", ""][..]), ("toml", &["web-1"])] {
        wait_until("the targets", WAIT_TIMEOUT, || {
            let names = proxy.admin.targets(pool).into_iter().map(|target| target.name);
            names.map(Option::unwrap_or_default).eq(expected.iter().copied())
        });
    }
}

#[test]
fn consul_cannot_exceed_the_limit_of_targets() {
    let instance = |port| format!(r#"{{"Service":{{"Address":"127.0.1.1","Port":{port}}}}}"#);
    let instances: Vec<String> = (1..=50_001).map(instance).collect();
    let server = serving(&format!("[{}]", instances.join(",")));
    let proxy = start(Config::http().pool(format!("discover.consul = 'http://{server}/web'")));
    let source = || proxy.admin.pool("app").discovery.unwrap();
    wait_until("the list to be rejected", 3 * WAIT_TIMEOUT, || source().fault.is_some());
    let fault = source().fault.unwrap();
    assert!(fault.ends_with("it lists 50001 targets; a pool can have at most 50000"), "{fault}");
    assert_eq!(source().targets, 0);
}

const SHELL_PROBE: &str = "health = { check = 'exec', command = ['sh', '-c', 'echo {host} >> probed'], interval = '1s', timeout = '1s' }";

#[test]
fn shell_syntax_in_a_target_is_not_run_by_a_probe() {
    let dir = TempDir::new();
    let list = json!([dir.expand("unix:{dir}/$(touch x)"), "$(touch x):80", "127.0.1.1:80"]);
    let file = dir.write("targets.json", &list.to_string());
    let proxy = start(Config::http().pool(format!("discover.file = {file:?}")).pool(SHELL_PROBE));
    wait_addresses(&proxy, "app", &["127.0.1.1:80"]);
    assert!(proxy.wait_stderr("skipped: the socket path", WAIT_TIMEOUT).is_some());
    proxy.admin.add_target("app", &dir.expand("unix:{dir}/`touch x`"));
    let detail = proxy.wait_stderr("is not safe in a script", WAIT_TIMEOUT);
    assert!(detail.is_some(), "{}", proxy.stderr());
    wait_until("a probe to run", WAIT_TIMEOUT, || proxy.dir().join("probed").exists());
    assert!(!proxy.dir().join("x").exists());
}

#[test]
fn check_hints_at_a_discovered_host_in_a_script() {
    let dir = TempDir::new();
    let as_argument = SHELL_PROBE.replace("{host} >> probed'", "\"$1\"', 'sh', '{host}'");
    for (probe, has_hint) in [(SHELL_PROBE, true), (&as_argument, false)] {
        let config = Config::http().pool("discover.file = 'targets.json'").pool(probe);
        dir.write("evenkeel.toml", &config.to_string());
        let (is_valid, output) = run_in(dir.path(), &["check", "evenkeel.toml"]);
        assert!(is_valid, "{output}");
        assert_eq!(output.contains("pass it as an argument"), has_hint, "{output}");
    }
}
