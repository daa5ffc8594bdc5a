//! Providers and browsers that differ from the usual ones.

use super::*;

/// LemonLDAP::NG 2.16.
#[test]
fn a_secret_that_is_rejected_in_the_header_is_sent_in_the_body_from_then_on() {
    let world = World::new(EDITORS);
    world.provider.state().decodes_basic = false;

    world.logged_in();
    world.logged_in();
    assert_eq!((world.provider.count("/token"), &*world.problems()), (3, ""));
}

#[test]
fn an_id_token_may_be_longer_than_a_bearer_token() {
    let world = World::new(EDITORS);
    let mut groups: Vec<_> = (0..150).map(|number| format!("{number:0200}")).collect();
    groups.push("editors".to_owned());

    world.provider.edit(json!({ "claims": { "groups": groups } }));
    world.logged_in();
}

/// The default of LemonLDAP::NG 2.16.
#[test]
fn a_provider_with_public_keys_may_sign_with_the_secret_of_the_client() {
    let world = World::new(EDITORS);
    for (hours, offered, secret, status) in [
        (1, "HS512", CLIENT_SECRET, 200),
        (2, "HS512", "the secret of another client, 0123456789", 502),
        (3, "ES256", CLIENT_SECRET, 502),
    ] {
        world.provider.edit(json!({
            "metadata": { "id_token_signing_alg_values_supported": ["RS256", offered] },
            "header": { "alg": "HS512" },
            "hs512_secret": secret,
        }));
        world.reload(&format!("lifetime = '{hours}h'"), EDITORS);
        assert_eq!(world.browser().visit("/").status, status, "{offered} {secret}");
    }
}

#[test]
fn a_verified_address_has_several_spellings() {
    let world = World::new("login = { provider = 'staff', emails = '*@a.test' }");
    for (flags, status) in [(json!(["1", 1, "True"]), 200), (json!(["0", 0, "", "False"]), 403)] {
        for flag in flags.as_array().unwrap() {
            world.provider.edit(json!({ "claims": { "email_verified": null, "xms_edov": flag } }));
            assert_eq!(world.browser().visit("/").status, status, "{flag}");
        }
    }
}

/// ADFS.
#[test]
fn refused_userinfo_costs_only_the_claims_that_the_id_token_lacks() {
    let site = EDITORS.replace("'email'", "'nickname'") + &route("/a", "login.require.roles = 'a'");
    let world = World::new(&site);
    world.provider.state().failing.insert("/userinfo", 401);

    let mut browser = world.logged_in();
    assert_eq!(world.seen("x-user"), None);
    assert_eq!(browser.fetch("/a").status_and_reason(), (403, "login-claim-missing"));
    world.assert_logged("status 401; only the claims of ID tokens are used");

    world.provider.state().failing.insert("/userinfo", 503);
    assert_eq!(world.browser().visit("/").status_and_reason(), (503, "login-unavailable"));
}

#[test]
fn a_browser_with_a_service_worker_can_log_in() {
    let world = World::new(EDITORS);
    let mut browser = world.browser();
    let passed_on = "accept: text/html\r\nsec-fetch-mode: same-origin\r\n";
    assert_eq!(browser.send("GET /", passed_on).status, 302);
    assert_eq!(browser.send("GET /", "accept: */*\r\nsec-fetch-mode: same-origin\r\n").status, 401);

    // The link of the error page works in any mode.
    let rebuilt = "accept: text/html\r\nsec-fetch-mode: cors\r\n";
    let page = browser.send("GET /a?b", rebuilt).text();
    let (_, link) = page.split_once("href=\"https://wiki.test").unwrap();
    let (path, _) = link.split_once('"').unwrap();

    let redirect = browser.send(&format!("GET {path}"), rebuilt);
    assert_eq!(browser.visit(redirect.header("location").unwrap()).status, 200);
    assert_eq!(browser.trail.last().unwrap(), "https://wiki.test/a?b");
}

/// Okta.
#[test]
fn a_logout_has_the_id_token_as_its_hint_if_that_fits_into_a_cookie() {
    let world = World::new(EDITORS);
    let logout = format!("{}/logout?client_id=lb", world.provider.issuer());

    let mut browser = world.logged_in();
    assert_eq!((browser.fetch("/_login/staff/logout/a").status, world.seen("cookie")), (200, None));
    let token = world.provider.state().last_id_token.clone();
    assert_eq!(browser.step("/_login/staff/logout"), format!("{logout}&id_token_hint={token}"));
    assert!(browser.logout_cookies.is_empty());

    // The hint of the previous user must not stay.
    let mut browser = world.logged_in();
    world.provider.edit(json!({ "claims": { "picture": "x".repeat(3_000) } }));
    assert_eq!(browser.visit("/_login/staff/again?/").status, 200);
    assert_eq!(browser.step("/_login/staff/logout"), logout);
}

#[test]
fn only_the_balancer_uses_the_internal_url_of_a_provider() {
    const PUBLIC: &str = "https://127.0.0.1:1/sso";
    let world = World::new(EDITORS);
    let internal = world.provider.issuer();

    // A provider has a fixed issuer, or builds it from `Host`.
    for (hours, named) in [(1, PUBLIC), (2, &internal)] {
        world.provider.state().issuer = named.to_owned();
        world.provider.edit(json!({ "callback": { "iss": PUBLIC } }));
        world.reload(&format!("issuer = '{PUBLIC}'\nlifetime = '{hours}h'"), EDITORS);

        let mut browser = world.browser();
        let location = browser.step("/");
        let path = location.strip_prefix(PUBLIC).unwrap();
        assert_eq!(browser.visit(&format!("{internal}{path}")).status, 200, "{named}");
        assert!(browser.step("/_login/staff/logout").starts_with(PUBLIC));
    }

    world.provider.state().issuer = "https://127.0.0.1:2".to_owned();
    world.reload(&format!("issuer = '{PUBLIC}'"), EDITORS);
    assert_eq!(world.browser().open("/").status_and_reason(), (502, "login-invalid"));
}
