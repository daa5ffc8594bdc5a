//! What an operator does: changing a running balancer, importing a configuration, and observing.

use evenkeel_testkit::{
    Client, Config, NewProcess, Origin, ScriptedServer, TempDir, WAIT_TIMEOUT, reserve_port,
    wait_until,
};
use evenkeel_tests::common::cli::{run_cli, run_cli_on};
use evenkeel_tests::common::process::start;

#[test]
fn a_reload_applies_to_an_open_connection() {
    let [old, new] = ["old", "new"].map(Origin::start);
    let proxy = start(Config::http().target(&old));
    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/").origin(), "old");

    proxy.write_config(Config::http().target(&new));
    run_cli_on(&proxy, &["reload"]).expect_success();
    assert_eq!(client.get("/").origin(), "new");
}

#[test]
fn deploy_switches_a_pool_to_the_new_target() {
    let [old, new] = ["old", "new"].map(Origin::start);
    let proxy = start(Config::http().target(&old).top_level("state_dir = 'state'"));
    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/").origin(), "old");

    run_cli_on(&proxy, &["deploy", "app", &new.to_string(), "--health", "/healthz"])
        .expect_success();
    assert_eq!(client.get("/").origin(), "new");
}

#[test]
fn an_upgrade_passes_the_listener_to_a_new_process() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let address = proxy.web();

    let output = run_cli_on(&proxy, &["upgrade"]);
    let _successor = NewProcess::wait(&proxy.admin, proxy.pid());
    output.expect_success();

    assert!(proxy.wait_exit(WAIT_TIMEOUT).success());
    assert_eq!(Client::connect(address).get("/").origin(), "a");
}

#[test]
fn a_node_of_a_fleet_takes_its_routes_from_a_url() {
    let origin = Origin::start("a");
    let shared = format!(
        "[pool.app]\ntargets = ['{origin}']\n[[listener.web.route]]\nname = 'all'\npool = 'app'\n"
    );
    let publisher = ScriptedServer::responding_with(format!(
        "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{shared}",
        shared.len()
    ));
    let proxy = start(format!(
        "state_dir = 'state'\nworkers.count = 1\n\
         [listener.web]\nbind = '127.0.0.1:0'\nprotocol = 'http'\n\
         [fleet]\nnode = 'a'\nurl = 'http://{publisher}/shared.toml'"
    ));

    assert_eq!(Client::connect(proxy.web()).get("/").origin(), "a");
}

#[test]
fn an_imported_nginx_configuration_serves_requests() {
    let origin = Origin::start("a");
    let port = reserve_port();
    let dir = TempDir::new();
    let server = format!("listen {port}; location /api/ {{ proxy_pass http://{origin}/v1/; }}");
    let file = dir.write("nginx.conf", &format!("events {{}} http {{ server {{ {server} }} }}"));

    let output = run_cli(&["import", "nginx", file.to_str().unwrap()]);
    assert_eq!(output.code, Some(0), "{output:?}");
    let _proxy = start(output.stdout);

    assert_eq!(Client::connect(port.addr()).get("/api/users").origin(), "a");
    assert_eq!(origin.journal().last().unwrap().path, "/v1/users");
}

#[test]
fn status_shows_the_listener_and_the_pool() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));

    let status = run_cli_on(&proxy, &["status"]).expect_success();
    assert!(status.contains(&proxy.web().to_string()), "{status}");
    assert!(status.lines().any(|line| line.starts_with("app ")), "{status}");
}

#[test]
fn the_access_log_has_a_line_for_a_request() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).access_log());
    Client::connect(proxy.web()).get("/page");

    wait_until("the access log", WAIT_TIMEOUT, || !proxy.access_log().is_empty());
    let line = &proxy.access_log()[0];
    assert_eq!(line["path"], "/page", "{line}");
    assert_eq!(line["status"], 200, "{line}");
    assert_eq!(line["target"], origin.to_string(), "{line}");
}
