//! What browsers hold across an upgrade: passes, and puzzles that they are solving.

use evenkeel_testkit::{Client, Evenkeel, Launcher, Response, reserve_port};
use serde_json::Value;

use crate::binary;
use crate::json::plain;
use crate::release::Release;

const CHALLENGED: (u16, &str) = (503, "challenged");

#[test]
fn a_released_pass_is_accepted() {
    for_each_browser(|proxy, browser| {
        assert_eq!(get(proxy, browser, "cookie", "other=1").status_and_reason(), CHALLENGED);
        assert_eq!(get(proxy, browser, "cookie", &plain(&browser["cookie"])).status, 204);
    });
}

#[test]
fn the_solution_of_a_released_puzzle_earns_a_pass() {
    for_each_browser(|proxy, browser| {
        let solved = get(proxy, browser, "x-evenkeel-solution", &plain(&browser["solution"]));
        let (cookie, _) = solved.header("set-cookie").unwrap().split_once(';').unwrap();

        assert_eq!(get(proxy, browser, "cookie", cookie).status, 204);
    });
}

#[test]
fn a_pass_of_an_unknown_version_leads_to_a_new_challenge() {
    for_each_browser(|proxy, browser| {
        // The first character has the upper bits of the version.
        let later = plain(&browser["cookie"]).replace("=A", "=B");

        assert_eq!(get(proxy, browser, "cookie", &later).status_and_reason(), CHALLENGED);
    });
}

fn for_each_browser(check: impl Fn(&Evenkeel, &Value)) {
    for release in Release::since(Release::V0_8_0) {
        let cluster = reserve_port();
        let config = release.read("challenge/evenkeel.toml");
        let config = config.replace("127.0.0.1:7946", &cluster.to_string());
        let proxy = Launcher::new(binary(), config).env("SECRET", &"s".repeat(32)).start();

        let browsers: Vec<Value> =
            serde_json::from_str(&release.read("challenge/browsers.json")).unwrap();
        for browser in &browsers {
            check(&proxy, browser);
        }
    }
}

fn get(proxy: &Evenkeel, browser: &Value, name: &str, value: &str) -> Response {
    let host = plain(&browser["host"]);
    let mut client = Client::connect(proxy.web());
    client.send(format!("GET / HTTP/1.1\r\nhost: {host}\r\n{name}: {value}\r\n\r\n"));
    client.response("GET")
}
