//! The way of a browser to the provider and back.

use std::time::Duration;

use evenkeel_testkit::NewProcess;

use super::provider::new_key;
use super::*;
use crate::process::helpers::run_cli_on;

const SESSION: &str = "__Host-evenkeel-login-session-staff";

#[test]
fn a_user_logs_in_and_gets_the_page_that_was_asked_for() {
    let world = World::new(EDITORS);
    let mut browser = world.browser();
    browser.cookies.insert("theme".into(), "dark".into());

    let at_provider = browser.step("/a%20b?c=d&e=%26");
    let callback = browser.step(&at_provider);
    let response = browser.open(&callback);
    assert_eq!(response.header("location"), Some("https://wiki.test/a%20b?c=d&e=%26"));
    assert_eq!(response.header("cache-control"), Some("no-store"));
    let cookie = response.header("set-cookie").unwrap();
    assert!(cookie.starts_with(SESSION), "{cookie}");
    assert!(
        cookie.ends_with("; Path=/; Max-Age=43200; HttpOnly; SameSite=Lax; Secure"),
        "{cookie}"
    );

    let asked = world.provider.state().asked.clone();
    for (name, value) in [
        ("tenant", "a"),
        ("response_type", "code"),
        ("scope", "openid email profile"),
        ("code_challenge_method", "S256"),
        ("redirect_uri", "https://wiki.test/_login/staff/callback"),
    ] {
        assert_eq!(asked[name], value);
    }

    assert_eq!(browser.send("GET /", "x-user: root\r\nx_user: root\r\n").status, 200);
    let seen = ["x-user", "x_user", "cookie"].map(|name| world.seen(name));
    assert_eq!(seen, [Some("anna@a.test".into()), None, Some("theme=dark".into())]);
    assert_eq!((world.provider.count("/userinfo"), world.problems()), (0, String::new()));
}

#[test]
fn no_path_leads_to_another_site() {
    let world = World::new(EDITORS);
    for path in [
        "//evil.test/",
        "/%2F/evil.test",
        "/%5Cevil.test",
        "/_login/staff/start?//evil.test",
        "/_login/staff/again?//evil.test",
        "/_login/staff/again?https://evil.test/",
        "/_login/staff/again?.evil.test/",
        "/_login/staff/again?@evil.test/",
    ] {
        let mut browser = world.browser();
        browser.visit(path);
        let last = browser.trail.last().unwrap();
        assert!(last == path || last.starts_with("https://wiki.test/"), "{path}: {last}");
    }
}

#[test]
fn only_navigations_are_redirected() {
    let world = World::new(EDITORS);
    let upgrade = "accept: text/html\r\nconnection: upgrade\r\nupgrade: websocket\r\n";
    for (line, fields) in [
        ("GET /", ""),
        ("GET /", "accept: text/html\r\nsec-fetch-mode: cors\r\n"),
        ("GET /", "accept: text/html\r\nx-requested-with: XMLHttpRequest\r\n"),
        ("GET /", upgrade),
        ("POST /", "accept: text/html\r\nsec-fetch-mode: navigate\r\n"),
        ("HEAD /", "accept: text/html\r\n"),
    ] {
        let response = world.browser().send(line, fields);
        assert_eq!(response.status_and_reason(), (401, "login-required"), "{line} {fields}");
        assert!(
            response.header("set-cookie").is_none()
                && response.header("www-authenticate").is_some()
        );
    }
    assert_eq!(world.browser().send("GET /", "accept: text/html\r\n").status, 302);
}

#[test]
fn each_tab_returns_to_its_own_page() {
    let world = World::new(EDITORS);

    // Restored tabs all begin without a cookie, and the last response sets the one that stays.
    let mut tabs = ["/0", "/1", "/2"].map(|path| {
        let mut tab = world.browser();
        (tab.step(path), tab)
    });
    let mut browser = tabs[2].1.clone();
    for (index, (at_provider, _)) in tabs.iter_mut().enumerate() {
        assert_eq!(browser.visit(at_provider).status, 200);
        assert_eq!(browser.trail.last(), Some(&format!("https://wiki.test/{index}")));
    }

    // The back button.
    let callback = browser.trail[1].clone();
    assert_eq!(browser.visit(&callback).status, 200);

    for _ in 0..50 {
        browser.step("/_login/staff/again?/");
    }
    assert_eq!(browser.cookies.len(), 2);
}

#[test]
fn a_callback_works_only_in_the_browser_that_began() {
    let world = World::new(EDITORS);
    let mut attacker = world.browser();
    let at_provider = attacker.step("/");
    let callback = attacker.step(&at_provider);

    let mut victim = world.browser();
    let again = victim.step(&callback);
    assert!(!victim.cookies.contains_key(SESSION) && world.provider.count("/token") == 0);

    // A browser that blocks cookies gets an error instead of a loop.
    victim.cookies.clear();
    assert_eq!(victim.visit(&again).status_and_reason(), (400, "login-mismatch"));

    for query in ["", "?code=a", "?code=a&state=b", &format!("{}&code=b", &callback[39..])] {
        let response = attacker.open(&format!("/_login/staff/callback{query}"));
        assert_eq!(response.status_and_reason(), (400, "login-mismatch"), "{query}");
    }
}

#[test]
fn a_session_is_bound_to_its_host_and_scheme() {
    let world = World::new(EDITORS);
    let browser = world.logged_in();
    assert_eq!(Browser { origin: "https://blog.test", ..browser.clone() }.fetch("/").status, 401);

    let mut plain = Browser { origin: "http://wiki.test", ..world.browser() };
    plain.cookies.insert(SESSION[7..].into(), browser.cookies[SESSION].clone());
    assert_eq!(plain.fetch("/").status, 401);
    assert_eq!(plain.visit("/").status, 200);
}

#[test]
fn a_session_works_on_every_process_and_without_the_provider() {
    let world = World::new(EDITORS);
    let other = start_node(&config(&world.provider, &world.origin, "", EDITORS).workers(16));

    // The callback reaches another node.
    let mut browser = world.browser();
    let at_provider = browser.step("/");
    browser.proxy = other.web();
    assert_eq!(browser.visit(&at_provider).status, 200);

    world.provider.state().failing.insert("*", 503);
    let late = start_node(&config(&world.provider, &world.origin, "", EDITORS));
    run_cli_on(&other, &["upgrade"]).expect_success();
    let _upgraded = NewProcess::wait(&other.admin, other.pid());
    world.reload("scopes = 'groups'", EDITORS);

    for node in [&world.proxy, &other, &late] {
        browser.proxy = node.web();
        assert_eq!(browser.visit("/").status, 200);

        let response = Browser::new(node.web()).open("/");
        assert_eq!(response.status_and_reason(), (503, "login-unavailable"));
        assert!(response.text().contains("You cannot log in at the moment"));
    }
    assert!(world.problems().contains("The login staff fails (login-unavailable)"));

    world.provider.state().failing.clear();
    wait_until("the provider", WAIT_TIMEOUT, || world.browser().open("/").status == 302);
    assert_eq!(world.problems(), "");
}

#[test]
fn a_provider_that_fails_later_is_noticed_before_a_redirect() {
    let world = World::new(EDITORS);
    world.logged_in();
    world.provider.state().failing.insert("*", 502);

    std::thread::sleep(Duration::from_millis(1_100));
    assert_eq!(world.browser().open("/").status_and_reason(), (503, "login-unavailable"));
}

#[test]
fn a_rotated_key_is_fetched_at_once() {
    let world = World::new(EDITORS);
    world.logged_in();
    world.logged_in();
    world.provider.state().key = new_key();
    world.logged_in();
    assert_eq!(world.provider.count("/keys"), 2);
}

#[test]
fn a_logout_does_not_log_in_again() {
    let world = World::new(EDITORS);
    let mut browser = world.logged_in();

    let asked = browser.send("GET /_login/staff/logout", "sec-fetch-site: cross-site\r\n");
    assert!(asked.text().contains("Do you want to log out?") && browser.fetch("/").status == 200);

    let location = browser.step("/_login/staff/logout");
    let (url, _) = location.split_once("&id_token_hint=").unwrap();
    assert_eq!(url, format!("{}/logout?client_id=lb", world.provider.issuer()));
    assert_eq!(browser.fetch("/").status, 401);

    world.provider.edit(json!({ "metadata": { "end_session_endpoint": null } }));
    world.reload("lifetime = '1h'", EDITORS);
    let mut browser = world.logged_in();
    assert!(browser.visit("/_login/staff/logout").text().contains("You are logged out"));
    assert_eq!(browser.fetch("/").status, 401);

    browser.visit("/_login/staff/again?/b");
    assert_eq!(world.provider.state().asked["prompt"], "login");
}
