//! `status errors` and `status events`, and what a pipe gets of the tables.

use evenkeel_testkit::{
    ChildProcess, Client, Config, Origin, WAIT_TIMEOUT, reserve_port, wait_until,
};
use serde_json::Value;

use crate::process::helpers::run_cli_on;
use crate::support::{binary, start};

#[test]
fn status_errors_lists_reasons_targets_and_requests() {
    let origin = Origin::start("a");
    let closed = reserve_port();
    let config = Config::http().target(&origin).add_pool("broken", [&closed], "");
    let proxy = start(config.route("path = '/broken'", "pool = 'broken'"));
    let errors = |args: &[&str]| {
        run_cli_on(&proxy, &[&["status", "errors"], args].concat()).expect_success()
    };
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
    assert_eq!(errors(&[]), "no errors\n");

    assert_eq!(Client::connect(proxy.web()).get("/broken").status, 503);
    let mut client = Client::connect(proxy.web());
    client.send("GET / HTTP/1.1\r\n\r\n");
    assert_eq!(client.response("GET").status, 400);
    wait_until("both to be counted", WAIT_TIMEOUT, || {
        ["connect-refused", "missing-host"].map(|reason| proxy.admin.requests_ended(reason))
            == [1, 1]
    });
    drop(client);
    wait_until("the close", WAIT_TIMEOUT, || proxy.admin.connections_ended("missing-host") == 1);
    let page = errors(&[]);
    assert_eq!(page.matches("missing-host").count(), 1, "{page}");
    for expected in ["connect-refused", "missing-host", &closed.to_string(), "GET /broken"] {
        assert!(page.contains(expected), "{expected} is missing in\n{page}");
    }
    assert!(!page.contains("finished") && !page.contains(&origin.to_string()), "{page}");
    assert_eq!(errors(&["--pool", "app"]), "no errors\n");
    let json: Value = serde_json::from_str(&errors(&["--json"])).unwrap();
    assert_eq!(json["targets"][0]["pool"], "broken");
    assert_eq!(json["failed"][0]["reason"], "connect-refused");
    assert_eq!(json["reasons"][0]["count"], 1);
}

#[test]
fn status_events_lists_changes_in_order() {
    let config = Config::http().targets(["192.0.2.1:80", "192.0.2.3:80"]);
    let proxy = start(config.add_pool("spare", ["192.0.2.2:80"], ""));
    run_cli_on(&proxy, &["target", "disable", "app", "192.0.2.1:80"]).expect_success();
    proxy.write_config("unknown_key = 1");
    run_cli_on(&proxy, &["reload"]).expect_failure(78);
    let page = run_cli_on(&proxy, &["status", "events"]).expect_success();
    let disabled = page.find("target 192.0.2.1:80 in app: unknown → disabled");
    assert!(disabled.is_some() && disabled < page.find("unknown_key"), "{page}");
    let spare = run_cli_on(&proxy, &["status", "events", "--pool", "spare"]).expect_success();
    assert!(!spare.contains("192.0.2.1"), "{spare}");
    let json = run_cli_on(&proxy, &["status", "events", "--json"]).expect_success();
    assert_eq!(serde_json::from_str::<Vec<_>>(&json).ok(), Some(proxy.admin.events()));
}

#[test]
fn piped_status_keeps_its_error_columns() {
    let pool = "a-pool-with-a-name-that-takes-most-of-a-line";
    let proxy = start(Config::http().add_pool(pool, ["[2001:db8:1234:5678::1]:8080"], ""));
    let page = run_cli_on(&proxy, &["status", "targets"]).expect_success();
    let headings: Vec<_> = page.lines().next().unwrap().split_whitespace().collect();
    assert_eq!(headings, ["POOL", "TARGET", "STATE", "REASON", "5XX", "ERRORS"]);
}

#[test]
fn agents_outside_a_cluster_have_a_dash_for_nodes() {
    let origin = Origin::start("a");
    let proxy = start(
        Config::http()
            .pool("discover.agents = 'shop'")
            .append("[listener.agents]\nbind = '127.0.0.1:0'\nprotocol = 'tunnel'"),
    );
    let connect = format!("http://{}", proxy.listener_addr("agents"));
    let mut command = std::process::Command::new(binary());
    command.args(["agent", "http", "shop", &origin.to_string(), "--connect", &connect]);
    let _agent = ChildProcess::spawn(command).unwrap();
    wait_until("the agent", WAIT_TIMEOUT, || !proxy.admin.targets("app").is_empty());
    for view in ["agents", "endpoints"] {
        let page = run_cli_on(&proxy, &["status", view]).expect_success();
        let column = page.find("NODES").unwrap();
        assert_eq!(page.lines().nth(1).unwrap().chars().nth(column), Some('-'), "{page}");
    }
}

#[test]
fn the_openapi_document_describes_route_bodies_and_ids() {
    let proxy = start(Config::http());
    let document: Value = proxy.admin.read("/api/v1/openapi.json");
    let keys = &document["components"]["schemas"]["RouteKeys"]["properties"];
    assert!(keys["when"]["properties"]["path"]["description"].is_string(), "{keys}");
    let routes = "/api/v1/listeners/{listener}/routes";
    for (method, template) in [("post", ""), ("put", "/{route}"), ("patch", "/{route}")] {
        let template = format!("{routes}{template}");
        let body = &document["paths"][&template][method]["requestBody"];
        let example = body["content"]["application/json"]["example"].to_string();
        let path = template.replace("{listener}", "web").replace("{route}", "buy");
        proxy.admin.change(&method.to_uppercase(), &path, &example);
    }
    let _client = Client::connect(proxy.web());
    wait_until("the connection", WAIT_TIMEOUT, || !proxy.admin.connections().is_empty());
    let id = &document["paths"]["/api/v1/connections/{id}"]["delete"]["parameters"][0];
    assert_eq!(id["schema"]["pattern"], "^[0-9]+-[0-9]+$");
    let listed = proxy.admin.connections().remove(0).id;
    let numbers: Vec<_> = listed.split('-').map(|number| number.parse::<u64>().is_ok()).collect();
    assert_eq!(numbers, [true, true], "{listed}");
}
