//! Affinity by request content: a signed cookie, or a header.

use std::collections::BTreeMap;

use evenkeel_admin_api::{Duty, TargetState};
use evenkeel_testkit::{Client, Config, Evenkeel, Origin, Response};

use crate::support::{launch, start};
use crate::targets::helpers::{over_http2, set_admin_state, wait_state};

/// One request over its own connection, with this header.
fn get_with_header(proxy: &Evenkeel, header: &str) -> Response {
    let mut client = Client::connect(proxy.web());
    client.send(format!("GET / HTTP/1.1\r\nhost: a\r\n{header}\r\n\r\n"));
    client.response("GET")
}

/// The cookie that a response sets, without its attributes.
fn cookie_set_by(response: &Response) -> Option<String> {
    response.header("set-cookie").map(|cookie| cookie.split(';').next().unwrap().to_owned())
}

#[test]
fn a_cookie_leads_back_to_its_server_through_drains_restarts_and_new_secrets() {
    let mut a = Origin::start("a");
    let b = Origin::start("b");
    // Probes come only at a start and when their settings change, so that none is late on a busy
    // machine.
    let sticky = |interval: &str| {
        Config::http()
            .target(&a)
            .target(&b)
            .pool(format!(
                "health = {{ interval = '{interval}', timeout = '1m', fall = 1, rise = 1 }}"
            ))
            .pool("affinity = { by = 'cookie', secret = { env = 'SECRET' } }")
    };
    let config = sticky("1h");
    let probing_anew = sticky("59m");
    let secret = |text: &str| launch(config.clone()).env("SECRET", text).start();
    let mut proxy = secret("the-first-secret!");
    let first = get_with_header(&proxy, "x: 1");
    let cookie = cookie_set_by(&first).unwrap();
    assert_eq!(first.origin(), "a", "the first turn");
    let attributes = first.header("set-cookie").unwrap().split_once(';').unwrap().1;
    assert!(cookie.starts_with("ek-app="), "{cookie}");
    assert_eq!(attributes, " Path=/; HttpOnly; SameSite=Lax");
    let mine = format!("cookie: theme=dark; {cookie}");
    let comes_home = |proxy: &Evenkeel| {
        for _ in 0..5 {
            let response = get_with_header(proxy, &mine);
            assert_eq!((response.origin(), cookie_set_by(&response)), ("a", None));
        }
    };
    comes_home(&proxy);
    // A forged cookie counts as none.
    let forged = get_with_header(&proxy, &format!("cookie: {}x", &cookie[..cookie.len() - 1]));
    assert!(cookie_set_by(&forged).is_some());

    // Known clients stay while their server is drained.
    set_admin_state(&proxy, &a, Duty::Draining);
    comes_home(&proxy);
    assert!(
        (0..4).all(|_| get_with_header(&proxy, "x: 1").origin() == "b"),
        "new ones go elsewhere"
    );

    // Another process accepts the cookie; with a new secret in front of the old one, too.
    drop(proxy);
    proxy = secret("a-second-secret-follows the-first-secret!");
    assert!((0..5).all(|_| get_with_header(&proxy, &mine).origin() == "a"));

    // If the server dies, the client gets another one, and another cookie.
    a.kill();
    proxy.reload(probing_anew);
    wait_state(&proxy, &a, TargetState::Down);
    let moved = get_with_header(&proxy, &mine);
    assert_eq!(moved.origin(), "b");
    assert_ne!(cookie_set_by(&moved).unwrap(), cookie);
}

#[test]
fn a_cookie_of_an_old_secret_is_renewed_and_outlasts_its_removal() {
    let origins = ["a", "b"].map(Origin::start);
    let config = Config::http()
        .targets(&origins)
        .pool("affinity = { by = 'cookie', secret = { env = 'SECRET' } }");
    let secret = |text: &str| launch(config.clone()).env("SECRET", text).start();
    let first = get_with_header(&secret("the-first-secret!"), "x: 1");
    let old = cookie_set_by(&first).unwrap();
    let both = secret("a-second-secret-follows the-first-secret!");
    let renewed = get_with_header(&both, &format!("cookie: {old}"));
    let new = cookie_set_by(&renewed).expect("a new cookie");
    assert_ne!(new, old);
    for proxy in [both, secret("a-second-secret-follows")] {
        for _ in 0..2 {
            let response = get_with_header(&proxy, &format!("cookie: {new}"));
            assert_eq!((response.origin(), cookie_set_by(&response)), (first.origin(), None));
        }
    }
}

#[test]
fn over_http2_a_cookie_outlasts_restarts_and_a_new_secret() {
    let origins = ["a", "b"].map(Origin::start);
    let config = Config::http().targets(&origins).listener("http.h2c = true");
    let config = config.pool("affinity = { by = 'cookie', secret = { env = 'SECRET' } }");
    // Each visit is to a new process. It sends two requests, since round robin would be right once
    // by chance.
    let visit = |secret: &str, cookie: &str| {
        let proxy = launch(config.clone()).env("SECRET", secret).start();
        let front = over_http2(&proxy);
        let responses = [0; 2].map(|_| get_with_header(&front, &format!("cookie: {cookie}")));
        (
            responses.each_ref().map(|response| response.origin().to_owned()),
            cookie_set_by(&responses[0]),
        )
    };
    let ([home, _], old) = visit("the-first-secret!", "theme=dark");
    let at_home = [home.clone(), home];
    let old = old.unwrap();
    assert_eq!(visit("the-first-secret!", &old), (at_home.clone(), None));
    let (served, new) = visit("a-second-secret-follows the-first-secret!", &old);
    assert_eq!(served, at_home);
    assert_eq!(visit("a-second-secret-follows", &new.expect("a new cookie")), (at_home, None));
}

#[test]
fn a_header_leads_to_the_same_server_also_after_a_restart() {
    let origins = ["a", "b", "c"].map(Origin::start);
    let config = Config::http().targets(&origins).pool("affinity = { by = 'header:X-Tenant' }");
    let homes = |proxy: &Evenkeel| -> BTreeMap<usize, String> {
        (0..45)
            .map(|n| (n, get_with_header(proxy, &format!("x-tenant: {n}")).origin().to_owned()))
            .collect()
    };
    let proxy = start(config.clone());
    let first = homes(&proxy);
    let of = |name: &str| first.values().filter(|home| *home == name).count();
    assert!(["a", "b", "c"].iter().all(|name| of(name) > 0), "{first:?}");
    assert_eq!(homes(&proxy), first);
    assert_eq!(proxy.admin.pool("app").clients, Some(45));
    // Known ones stay while their server is drained, and new ones go elsewhere.
    set_admin_state(&proxy, &origins[0], Duty::Draining);
    assert_eq!(homes(&proxy), first);
    assert!((100..120).all(|n| get_with_header(&proxy, &format!("x-tenant: {n}")).origin() != "a"));
    // Without the header, requests take turns.
    let others: Vec<_> =
        (0..4).map(|_| get_with_header(&proxy, "x: 1").origin().to_owned()).collect();
    assert!(others[0] != others[1] && others[..2] == others[2..], "{others:?}");
    drop(proxy);
    let proxy = start(config.clone());
    assert_eq!(homes(&proxy), first);
    drop(proxy);
    let proxy = start(config.listener("http.h2c = true"));
    assert_eq!(homes(&over_http2(&proxy)), first);
}

#[test]
fn a_retry_does_not_go_back_to_a_draining_server() {
    for by in ["cookie", "header:x-tenant"] {
        let origins = ["a", "b"].map(Origin::start);
        let retry = "retry = { on = ['503'], budget_percent = 100, backoff = '0' }";
        let proxy = start(
            Config::http().targets(&origins).pool(retry).pool(format!("affinity.by = '{by}'")),
        );
        let first = get_with_header(&proxy, "x-tenant: 1");
        let mine = cookie_set_by(&first)
            .map_or("x-tenant: 1".to_owned(), |cookie| format!("cookie: {cookie}"));
        let (home, other) =
            if first.origin() == "a" { (&origins[0], "b") } else { (&origins[1], "a") };
        set_admin_state(&proxy, home, Duty::Draining);
        home.set(|o| o.status = 503);
        let response = get_with_header(&proxy, &mine);
        assert_eq!((response.status, response.origin()), (200, other), "{by}");
    }
}
