//! Refresh tokens. The provider rotates them, and counts those that are spent twice.

use std::cell::RefCell;
use std::thread;

use evenkeel_testkit::{TempDir, reserve_port, signal};

use super::*;
use crate::pair::helpers::upgrade;

const SESSION: &str = "__Host-evenkeel-login-session-staff";

fn world() -> World {
    let world = World::new(EDITORS);
    world.provider.state().refresh.lifetime_s = Some(1);
    world
}

fn renewals(world: &World) -> usize {
    world.provider.state().refresh.spent.len()
}

/// The step may change a browser. A node waits ten seconds before it takes a renewal over.
#[track_caller]
fn repeat_until(what: &str, step: impl FnMut() -> bool) {
    let step = RefCell::new(step);
    wait_until(what, 4 * WAIT_TIMEOUT, || step.borrow_mut()());
}

#[track_caller]
fn wait_for_status(browser: &mut Browser, status: u16) {
    repeat_until("the status", || browser.fetch("/").status == status);
}

/// Sends parallel requests to all nodes until three tokens are spent. As in a browser, each round has
/// the cookie that a response of the last round has set.
fn browse_in_parallel(world: &World, browser: &mut Browser, nodes: &[&Evenkeel]) {
    repeat_until("three renewals", || {
        let mut tabs: Vec<_> = (0..8)
            .map(|number| Browser { proxy: nodes[number % nodes.len()].web(), ..browser.clone() })
            .collect();
        thread::scope(|scope| {
            for tab in &mut tabs {
                scope.spawn(|| assert_eq!(tab.fetch("/").status, 200));
            }
        });
        if let Some(renewed) = tabs.into_iter().find(|tab| tab.cookies != browser.cookies) {
            browser.cookies = renewed.cookies;
        }
        renewals(world) >= 3
    });
    assert_eq!(world.provider.state().refresh.reused, 0);
}

#[test]
fn a_disabled_user_loses_the_session_and_its_websocket() {
    let world = world();
    let mut browser = world.logged_in();
    let first = browser.cookies[SESSION].clone();

    repeat_until("a new cookie", || {
        let response = browser.fetch("/");
        assert_eq!((response.status, response.header("cache-control")), (200, Some("private")));
        browser.cookies[SESSION] != first
    });

    // The socket alone has the token renewed.
    let mut socket = browser.open_websocket();
    world.provider.state().refresh.is_disabled = true;
    socket.wait_for_close();
    assert_eq!(browser.fetch("/").status_and_reason(), (401, "login-required"));
    assert!(browser.step("/").starts_with(&world.provider.issuer()));
}

#[test]
fn a_user_who_leaves_the_group_loses_access() {
    let world = world();
    let mut browser = world.logged_in();
    world.provider.edit(json!({ "claims": { "groups": ["guests"] } }));
    wait_for_status(&mut browser, 403);
}

#[test]
fn the_userinfo_updates_the_claims_after_a_refresh_without_an_id_token() {
    for groups in [json!(["guests"]), json!(null)] {
        let world = world();
        let editor = json!({ "groups": ["editors"] });
        world.provider.edit(json!({ "claims": { "groups": null }, "userinfo": editor }));
        let mut browser = world.logged_in();

        // The address stays, although only the first ID token had it.
        world.provider.edit(json!({ "response": { "id_token": null }, "userinfo": editor }));
        let before = renewals(&world);
        repeat_until("two renewals", || {
            assert_eq!(browser.fetch("/").status, 200);
            renewals(&world) > before + 1
        });
        assert_eq!(world.seen("x-user").as_deref(), Some("anna@a.test"));

        let userinfo = json!({ "groups": groups });
        world.provider.edit(json!({ "response": { "id_token": null }, "userinfo": userinfo }));
        wait_for_status(&mut browser, 403);
    }
}

#[test]
fn a_refused_userinfo_ends_the_session_only_if_it_has_worked_before() {
    let world = world();
    let mut described = world.logged_in();
    world.provider.state().failing.insert("/userinfo", 403);
    let mut never_described = world.logged_in();
    wait_for_status(&mut described, 401);

    let before = renewals(&world);
    repeat_until("a renewal", || {
        assert_eq!(never_described.fetch("/").status, 200);
        renewals(&world) > before
    });
}

#[test]
fn an_outage_of_the_provider_ends_no_session() {
    let world = world();
    let mut browser = world.logged_in();
    world.provider.state().failing.insert("*", 503);

    repeat_until("two attempts", || {
        assert_eq!(browser.fetch("/").status, 200);
        world.provider.count("/token") >= 3
    });
    world.assert_logged("sessions go on without a check of their users");

    world.provider.state().refresh.is_disabled = true;
    world.provider.state().failing.clear();
    wait_for_status(&mut browser, 401);
}

#[test]
fn parallel_requests_and_an_old_cookie_spend_no_token_twice() {
    let world = world();
    let mut browser = world.logged_in();
    let mut old = browser.clone();
    browse_in_parallel(&world, &mut browser, &[&world.proxy]);

    world.reload("lifetime = '1h'\nscopes = 'email'", EDITORS);
    assert_eq!(old.clone().fetch("/").status, 200);
    assert_eq!(world.provider.state().refresh.reused, 0);

    browser.open("/_login/staff/logout");
    wait_for_status(&mut old, 401);
}

#[test]
fn an_upgrade_keeps_logouts_and_the_tokens_that_a_websocket_has_renewed() {
    let world = world();
    let [mut browser, mut leaving] = [(); 2].map(|()| world.logged_in());
    let mut copy = leaving.clone();
    leaving.open("/_login/staff/logout");
    let mut socket = browser.open_websocket();
    let before = renewals(&world);
    repeat_until("a renewal by the socket", || renewals(&world) > before);

    let _new = upgrade(&world.proxy);
    assert_eq!(copy.fetch("/").status, 401);
    let before = renewals(&world);
    repeat_until("two renewals", || {
        assert_eq!(browser.fetch("/").status, 200);
        renewals(&world) > before + 1
    });
    assert!(socket.echoes());
    assert_eq!(world.provider.state().refresh.reused, 0);
}

#[test]
fn a_restart_keeps_logouts_and_tokens_that_no_cookie_has() {
    let (provider, origin, dir) = (Provider::start(), Origin::start("wiki"), TempDir::new());
    provider.state().refresh.lifetime_s = Some(1);
    provider.state().refresh.padding = 5_000;
    let config = config(&provider, &origin, "", EDITORS);
    let text = format!("admin.bind = 'unix:/proc/self/cwd/admin.sock'\nstate_dir = '.'\n{config}");
    let file = dir.write("evenkeel.toml", &text).display().to_string();
    let start = || launch("").args(&["run", &file]).env("CLIENT_SECRET", CLIENT_SECRET).start();
    let proxy = start();

    let [mut browser, mut leaving] = [(); 2].map(|()| Browser::new(proxy.web()));
    assert_eq!([browser.visit("/").status, leaving.visit("/").status], [200; 2]);
    let mut copy = leaving.clone();
    leaving.open("/_login/staff/logout");

    proxy.signal(signal::SIGTERM);
    proxy.wait_exit(WAIT_TIMEOUT);
    let restarted = start();
    (browser.proxy, copy.proxy) = (restarted.web(), restarted.web());

    assert_eq!(copy.fetch("/").status, 401);
    let before = provider.state().refresh.spent.len();
    repeat_until("a renewal", || {
        assert_eq!(browser.fetch("/").status, 200);
        provider.state().refresh.spent.len() > before
    });
}

#[test]
fn connected_nodes_spend_no_token_twice() {
    let world = world();
    let ports = [(); 2].map(|()| reserve_port());
    let [first, second] = [0, 1].map(|own| {
        let (bind, peer) = (&ports[own], &ports[1 - own]);
        let sync = format!(
            "{EDITORS}\n[sync]\nbind = '{bind}'\npeers = ['{peer}']\nsecret.env = 'SECRET'"
        );
        start_node(&config(&world.provider, &world.origin, "", &sync))
    });

    // A cookie without its token works only on nodes that have heard of the session.
    world.provider.state().refresh.padding = 5_000;
    let mut browser = Browser::new(first.web());
    assert_eq!(browser.visit("/").status, 200);
    let old = Browser { proxy: second.web(), ..browser.clone() };
    browse_in_parallel(&world, &mut browser, &[&first, &second]);

    drop(first);
    let before = renewals(&world);
    repeat_until("a renewal by the second node", || {
        assert_eq!(old.clone().fetch("/").status, 200);
        renewals(&world) > before
    });
    assert_eq!(world.provider.state().refresh.reused, 0);
}

#[test]
fn an_unconnected_node_leaves_the_renewal_to_the_other_and_then_takes_over() {
    let world = world();
    let other = start_node(&config(&world.provider, &world.origin, "", EDITORS));
    let mut browser = world.logged_in();
    browse_in_parallel(&world, &mut browser, &[&world.proxy, &other]);

    world.provider.state().refresh.is_disabled = true;
    browser.proxy = other.web();
    repeat_until("the end of the session", || browser.fetch("/").status == 401);
}

#[test]
fn offline_access_is_requested_only_if_it_is_needed_and_accepted() {
    for (answer, scope) in [("login_required", " offline_access"), ("invalid_scope", "")] {
        let world = world();
        world.provider.edit(json!({ "metadata": { "scopes_supported": ["offline_access"] } }));
        world.reload("scopes = 'email'", EDITORS);
        world.logged_in();
        assert_eq!(world.provider.state().asked["scope"], "openid email");

        world.provider.state().refresh.offline_answer = Some(answer);
        let mut browser = world.logged_in();
        assert_eq!(world.provider.state().asked["scope"], format!("openid email{scope}"));

        if scope.is_empty() {
            world.assert_logged("the provider sends no refresh token");
        } else {
            world.provider.state().refresh.is_disabled = true;
            wait_for_status(&mut browser, 401);
        }
    }
}

#[test]
fn a_login_that_fails_with_the_added_scope_is_repeated_without_it() {
    let world = world();
    world.provider.edit(json!({ "metadata": { "scopes_supported": ["offline_access"] } }));
    world.reload("scopes = 'email'", EDITORS);
    world.provider.state().refresh.offline_answer = Some("login_required");
    world.provider.state().refresh.denies_offline_access = true;

    for _ in 0..2 {
        world.logged_in();
        assert_eq!(world.provider.state().asked["scope"], "openid email");
    }
    world.assert_logged("the provider sends no refresh token");
}

#[test]
fn a_refreshed_id_token_without_any_profile_keeps_the_claims() {
    let world = world();
    let mut browser = world.logged_in();
    world.provider.edit(json!({ "claims": { "groups": null, "email": null } }));

    let before = renewals(&world);
    repeat_until("two renewals", || {
        assert_eq!(browser.fetch("/").status, 200);
        renewals(&world) > before + 1
    });
    assert_eq!(world.seen("x-user").as_deref(), Some("anna@a.test"));
}

#[test]
fn a_new_login_decides_if_a_refresh_leaves_a_claim_out() {
    let world = world();
    let mut browser = world.logged_in();
    world.provider.edit(json!({ "claims": { "groups": null } }));
    wait_for_status(&mut browser, 401);

    assert_eq!(browser.clone().visit("/").status, 403);
    world.provider.edit(json!({}));
    assert_eq!(browser.visit("/").status, 200);
}

#[test]
fn a_disabled_user_loses_a_websocket_at_a_node_that_has_not_got_the_token() {
    let world = world();
    let other = start_node(&config(&world.provider, &world.origin, "", EDITORS));
    let browser = Browser { proxy: other.web(), ..world.logged_in() };
    let mut socket = browser.open_websocket();

    world.provider.state().refresh.is_disabled = true;
    repeat_until("the refusal", || renewals(&world) > 0);
    socket.wait_for_close();
}

#[test]
fn a_renewed_cookie_goes_neither_with_a_late_response_nor_past_the_head_that_nginx_takes() {
    let world = world();
    world.provider.state().refresh.padding = 1_500;
    let old = world.logged_in();
    let sets_cookie = || old.clone().fetch("/").header("set-cookie").is_some();
    repeat_until("a new cookie", sets_cookie);

    let policy = ("content-security-policy".to_owned(), "a".repeat(2_000));
    world.origin.once(|next| next.headers.push(policy));
    assert!(!sets_cookie());
    world.origin.once(|next| next.delay_head = std::time::Duration::from_millis(2_200));
    assert!(!sets_cookie());
    repeat_until("the cookie again", sets_cookie);
}
