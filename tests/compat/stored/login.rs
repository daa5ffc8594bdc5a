//! What browsers hold across an upgrade: sessions, logout cookies, and logins that have begun.
//!
//! The keys of cookies depend on the provider's address, so each test runs in its own network
//! namespace, with a provider that repeats the responses from `record_login.py`.

use std::io::Write;
use std::net::SocketAddr;

use evenkeel_testkit::{Client, Launcher, Netns, Origin, Response, ScriptedServer, skip};
use serde_json::Value;

use crate::binary;
use crate::json::{members, plain};
use crate::release::Release;

#[test]
fn released_sessions_keep_their_users_and_rights() {
    for_each_browser(Release::V0_5_0, |browser, origin| {
        let session = plain(&browser["session"]);
        for (path, reason) in members(&browser["reasons"]) {
            let response = get(browser, path, &session);
            assert_eq!(*reason, response.status_and_reason().1, "{path}");
        }

        assert_eq!(get(browser, "/", &session).status, 200);
        let received = origin.journal().last().unwrap();
        assert_eq!(received.header("x-user"), Some("anna"));
        assert_eq!(received.header("x-roles"), Some("read,write"));
    });
}

#[test]
fn a_login_that_a_release_has_begun_is_completed() {
    for_each_browser(Release::V0_5_0, |browser, _| {
        let response = get(browser, &plain(&browser["callback"]), &plain(&browser["cookie"]));
        assert_eq!(response.header("location"), browser["location"].as_str());

        let (session, _) = response.header("set-cookie").unwrap().split_once(';').unwrap();
        assert_eq!(get(browser, "/", session).status, 200);
    });
}

#[test]
fn a_session_of_an_unknown_version_leads_to_a_new_login() {
    for_each_browser(Release::V0_5_0, |browser, origin| {
        // The first character has the upper bits of the version.
        let later = plain(&browser["session"]).replace("=A", "=B");

        let response = get(browser, "/", &later);
        assert!(response.header("location").unwrap().starts_with("http://127.0.0.1:8007/"));
        assert!(origin.journal().is_empty());
    });
}

#[test]
fn a_released_logout_cookie_gives_the_provider_its_token() {
    for_each_browser(Release::V0_6_0, |browser, _| {
        let logout = &browser["logout"];
        let response = get(browser, &plain(&logout["path"]), &plain(&logout["cookie"]));
        let location = response.header("location").unwrap();

        assert_eq!(logout["location"], location);
        assert!(location.contains(&plain(&browser["provider"]["/token"]["id_token"])));
    });
}

fn for_each_browser(first: Release, check: impl Fn(&Value, &Origin) + Sync) {
    for release in Release::since(first) {
        let browsers: Vec<Value> =
            serde_json::from_str(&release.read("login/browsers.json")).unwrap();

        for browser in browsers {
            let Ok(netns) = Netns::new() else { skip!("no network namespaces") };
            netns.enter(|| {
                let origin = Origin::start_on("wiki", local(8001), 16);
                origin.set(|behaviour| behaviour.keep_heads = true);
                let _provider = start_provider(browser["provider"].clone());
                let _proxy = Launcher::new(binary(), release.read("login/evenkeel.toml"))
                    .env("CLIENT_SECRET", &"c".repeat(32))
                    .env("SECRET", &"s".repeat(32))
                    .start();

                check(&browser, &origin);
            });
        }
    }
}

/// `responses` has a body for each path, and the PKCE `verifier` that the release has sent.
fn start_provider(responses: Value) -> ScriptedServer {
    ScriptedServer::start_on(&local(8007).into(), move |connection| {
        let mut wire = connection.into_reader();
        let Ok(head) = wire.head() else { return };
        let length = head.header("content-length").map_or(0, |text| text.parse().unwrap());
        let Ok(form) = wire.bytes(length) else { return };

        let has_verifier = String::from_utf8_lossy(&form).contains(&plain(&responses["verifier"]));
        let status = if head.word(0) == "GET" || has_verifier { 200 } else { 400 };
        let body = responses[head.word(1)].to_string();
        let head = format!("HTTP/1.1 {status} X\r\ncontent-length: {}", body.len());
        let _ = write!(wire.stream(), "{head}\r\n\r\n{body}");
    })
}

fn get(browser: &Value, path: &str, cookie: &str) -> Response {
    let mut client = Client::connect(local(8080));
    client.send(format!("GET {path} HTTP/1.1\r\ncookie: {cookie}\r\n"));
    for (name, value) in members(&browser["headers"]) {
        client.send(format!("{name}: {}\r\n", plain(value)));
    }
    client.send("\r\n");
    client.response("GET")
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}
