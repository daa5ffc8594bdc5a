//! Which target gets a request: balancing, retries, routes, health, affinity and discovery.

use std::fs;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{Client, Config, Origin, TempDir, WAIT_TIMEOUT, reserve_port, wait_until};
use evenkeel_tests::common::guards::get;
use evenkeel_tests::common::process::start;

const ROUND_ROBIN: &str = "algorithm = 'round-robin'";
const FIRST: &str = "algorithm = 'first'";

#[test]
fn requests_are_balanced_over_the_targets() {
    let origins = ["a", "b"].map(Origin::start);
    let proxy = start(Config::http().targets(&origins).pool(ROUND_ROBIN));
    let mut client = Client::connect(proxy.web());

    let mut served: Vec<_> = (0..4).map(|_| client.get("/").origin().to_owned()).collect();
    served.sort();
    assert_eq!(served, ["a", "a", "b", "b"]);
}

#[test]
fn a_request_wakes_an_application_that_sleeps() {
    let mut origin = Origin::start("a");
    origin.kill();
    let dir = TempDir::new();
    let sleep = dir.expand("sleep = { start = ['touch', '{dir}/started'], stop = 'true' }");
    let proxy = start(Config::http().target(&origin).pool(sleep));

    let mut client = Client::connect(proxy.web());
    client.send_request("POST", "first", b"x");
    wait_until("the start", WAIT_TIMEOUT, || dir.path().join("started").exists());
    origin.restart();
    assert_eq!(client.response("POST").origin(), "a");
}

#[test]
fn a_refused_request_is_retried_on_another_target() {
    let closed = reserve_port();
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&closed).target(&origin).pool(FIRST).access_log());

    assert_eq!(get(&proxy, "/", &[]).origin(), "a");
    wait_until("the access log", WAIT_TIMEOUT, || !proxy.access_log().is_empty());
    let line = &proxy.access_log()[0];
    assert_eq!(line["attempts"], 2, "{line}");
}

#[test]
fn a_request_that_keeps_failing_may_go_to_the_backup() {
    let [primary, backup] = ["primary", "backup"].map(Origin::start);
    let config = Config::http().target(&primary).target_with(&backup, "priority = 1");
    let proxy = start(config.pool(FIRST));

    let visit = |path| get(&proxy, path, &[]);
    let state = || proxy.admin.target("app", &primary).state;
    assert_eq!(visit("/").origin(), "primary");

    primary.set(|origin| origin.status = 500);
    wait_until("the backup", WAIT_TIMEOUT, || visit("/hook").origin() == "backup");
    wait_until("the state", WAIT_TIMEOUT, || {
        visit("/hook").origin() == "backup" && state() == TargetState::Failing
    });

    primary.reset_behaviour();
    assert_eq!(
        [visit("/"), visit("/hook")].map(|response| response.origin().to_owned()),
        ["primary"; 2]
    );
}

#[test]
fn a_route_selects_its_pool_and_rewrites_the_path() {
    let [app, api] = ["app", "api"].map(Origin::start);
    let config = Config::http().target(&app).add_pool("api", [&api], "");
    let proxy =
        start(config.route("path = '/api/**'", "pool = 'api'\nrewrite.strip_prefix = '/api'"));

    assert_eq!(get(&proxy, "/users", &[]).origin(), "app");
    assert_eq!(get(&proxy, "/api/users", &[]).origin(), "api");
    assert_eq!(api.journal().last().unwrap().path, "/users");
}

#[test]
fn a_target_gets_no_requests_while_its_health_check_fails() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let health = "health = { check = 'http', path = '/healthz', interval = '1s', timeout = '1s', \
                  rise = 1, fall = 1 }";
    let proxy = start(Config::http().targets([&a, &b]).pool(FIRST).pool(health));

    for (status, state, serving) in [(503, TargetState::Down, "b"), (200, TargetState::Up, "a")] {
        a.set(|behaviour| behaviour.health = status);
        wait_until("the probe", WAIT_TIMEOUT, || proxy.admin.target("app", &a).state == state);
        wait_until("the switch", WAIT_TIMEOUT, || get(&proxy, "/", &[]).origin() == serving);
    }
}

#[test]
fn an_affinity_cookie_keeps_a_client_on_its_target() {
    let origins = ["a", "b"].map(Origin::start);
    let config = Config::http().workers(1).targets(&origins).pool(ROUND_ROBIN);
    let proxy = start(config.pool("affinity.by = 'cookie'"));

    let first = get(&proxy, "/", &[]);
    let cookie = first.header("set-cookie").unwrap().split(';').next().unwrap();
    for _ in 0..4 {
        assert_eq!(get(&proxy, "/", &[&format!("cookie: {cookie}")]).origin(), first.origin());
    }
}

#[test]
fn discovery_follows_the_targets_in_a_file() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let dir = TempDir::new();
    let file = dir.write("targets.json", &format!(r#"[{{ "targets": ["{a}"] }}]"#));
    let proxy = start(Config::http().pool(ROUND_ROBIN).pool(format!("discover.file = {file:?}")));
    assert_eq!(get(&proxy, "/", &[]).origin(), "a");

    let longer = dir.write("new.json", &format!(r#"[{{ "targets": ["{a}", "{b}"] }}]"#));
    fs::rename(longer, file).unwrap();
    wait_until("the new target", WAIT_TIMEOUT, || proxy.admin.targets("app").len() == 2);
    wait_until("its first request", WAIT_TIMEOUT, || get(&proxy, "/", &[]).origin() == "b");
}
