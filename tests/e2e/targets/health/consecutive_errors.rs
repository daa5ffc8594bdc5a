//! A few errors in a row eject a broken server, but not the server of one unlucky user or page.

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{Client, Config, Evenkeel, Origin, Response};

use crate::support::start;
use crate::targets::helpers::{ms, target_events, wait_state};

fn in_turn(origins: &[Origin], keys: &str) -> Evenkeel {
    start(Config::http().workers(1).targets(origins).pool("algorithm = 'round-robin'").pool(keys))
}

fn get(proxy: &Evenkeel, path: &str, header: &str) -> Response {
    let mut client = Client::connect(proxy.web());
    client.send(format!("GET {path} HTTP/1.1\r\nhost: a\r\n{header}\r\n\r\n"));
    client.response("GET")
}

/// Responses are sampled four times a second.
fn wait_for_sample() {
    std::thread::sleep(ms(600));
}

/// The first target fails seven requests of its user, while the second one serves its own.
fn fail_one_user(proxy: &Evenkeel, origins: &[Origin; 2]) {
    let mut first = [(); 2].map(|()| get(proxy, "/", "x: 1"));
    first.sort_by_key(|response| response.origin().to_owned());
    let [unlucky, other] = first.map(|response| {
        format!("cookie: {}", response.header("set-cookie").unwrap().split(';').next().unwrap())
    });
    wait_for_sample();

    origins[0].set(|it| it.status = 500);
    for _ in 0..7 {
        get(proxy, "/", &unlucky);
        assert_eq!(get(proxy, "/", &other).status, 200);
    }
}

#[test]
fn one_user_ejects_nothing() {
    let origins = ["a", "b"].map(Origin::start);
    let proxy = in_turn(&origins, "affinity.by = 'cookie'");
    fail_one_user(&proxy, &origins);

    wait_for_sample();
    assert_eq!(origins[0].journal().len(), 8);
    assert!(target_events(&proxy, &origins[0]).is_empty());
}

#[test]
fn a_configured_count_applies_to_one_user_too() {
    let origins = ["a", "b"].map(Origin::start);
    let proxy = in_turn(&origins, "affinity.by = 'cookie'\npassive.consecutive_5xx = 5");
    fail_one_user(&proxy, &origins);
    wait_state(&proxy, &origins[0], TargetState::Ejected);
}

#[test]
fn one_page_ejects_nothing() {
    let origins = ["a", "b"].map(Origin::start);
    origins[0].set(|it| it.status = 500);
    let proxy = in_turn(&origins, "");

    for id in 0..7 {
        assert_eq!(get(&proxy, &format!("/report?id={id}"), "x: 1").status, 500);
        assert_eq!(get(&proxy, "/", "x: 1").status, 200);
    }
    wait_for_sample();
    assert!(target_events(&proxy, &origins[0]).is_empty());
}

#[test]
fn a_broken_server_is_ejected_although_all_requests_have_one_address() {
    for (keys, status, path) in [
        ("", 500, "/item/#"),
        ("affinity.by = 'cookie'", 503, "/chat"),
        ("affinity.by = 'header:mcp-session-id'", 503, "/mcp"),
        ("retry = { on = ['503'], budget_percent = 100 }", 503, "/chat"),
    ] {
        let origins = ["a", "b"].map(Origin::start);
        origins[0].set(|it| it.status = status);
        let proxy = in_turn(&origins, keys);

        for id in 0..12 {
            get(&proxy, &path.replace('#', &id.to_string()), "x: 1");
        }
        wait_state(&proxy, &origins[0], TargetState::Ejected);
    }
}
