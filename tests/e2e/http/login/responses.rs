//! What a provider may send, and what the operator learns of it.

use super::provider::{new_key, now};
use super::*;
use crate::support::binary;

#[test]
fn every_invalid_token_and_response_is_rejected() {
    const INVALID: &str = "login-invalid";
    let world = World::new(EDITORS);
    let lacking = json!({ "groups": null });

    #[rustfmt::skip]
    let cases = [
        (json!({ "claims": { "iss": "http://other.test" } }), INVALID),
        (json!({ "claims": { "iss": world.provider.issuer() + "/" } }), INVALID),
        (json!({ "claims": { "iss": [world.provider.issuer()] } }), INVALID),
        (json!({ "claims": { "iss": null } }), INVALID),
        (json!({ "claims": { "aud": "other" } }), INVALID),
        (json!({ "claims": { "aud": null } }), INVALID),
        (json!({ "claims": { "aud": ["lb", "other"] } }), INVALID),
        (json!({ "claims": { "azp": "other" } }), INVALID),
        (json!({ "claims": { "aud": "other", "azp": "lb" } }), INVALID),
        (json!({ "claims": { "nonce": "other" } }), INVALID),
        (json!({ "claims": { "nonce": null } }), INVALID),
        (json!({ "claims": { "sub": null } }), INVALID),
        (json!({ "claims": { "sub": "" } }), INVALID),
        (json!({ "claims": { "exp": null } }), INVALID),
        (json!({ "claims": { "exp": "never" } }), INVALID),
        (json!({ "claims": { "iat": null } }), INVALID),
        (json!({ "claims": { "iat": now() - 4_000, "exp": now() - 3_600 } }), "login-clock"),
        (json!({ "claims": { "iat": now() + 3_600, "exp": now() + 4_000 } }), "login-clock"),
        (json!({ "claims": { "nbf": now() + 3_600 } }), "login-clock"),
        (json!({ "header": { "alg": "none" } }), INVALID),
        (json!({ "header": { "alg": "HS256" } }), INVALID),
        (json!({ "header": { "kid": "other" } }), INVALID),
        (json!({ "header": { "crit": ["exp"] } }), INVALID),
        (json!({ "response": { "id_token": null } }), INVALID),
        (json!({ "response": { "id_token": "a.b.c.d.e" } }), INVALID),
        (json!({ "response": { "access_token": null } }), INVALID),
        (json!({ "response": { "access_token": "a\r\nb" } }), INVALID),
        (json!({ "response": { "token_type": "DPoP" } }), INVALID),
        (json!({ "response": { "error": "invalid_client" } }), "login-client-rejected"),
        (json!({ "response": { "error": "unauthorized_client", "error_description": "invalid client secret" } }), "login-client-rejected"),
        (json!({ "response": { "error": "unauthorized_client", "error_description": "client is not authorized" } }), INVALID),
        (json!({ "response": { "error": "redirect_uri_mismatch" } }), "login-address-rejected"),
        (json!({ "response": { "error": "invalid_grant" } }), "login-mismatch"),
        (json!({ "claims": lacking, "userinfo": { "sub": "8", "groups": ["editors"] } }), INVALID),
        (json!({ "claims": lacking, "userinfo": { "sub": null, "groups": ["editors"] } }), INVALID),
        (json!({ "callback": { "iss": "http://other.test" } }), "login-mismatch"),
        (json!({ "callback": { "iss": null } }), "login-mismatch"),
        (json!({ "callback": { "code": null } }), "login-mismatch"),
        (json!({ "callback": { "state": null } }), "login-mismatch"),
        (json!({ "callback": { "error": "access_denied", "error_description": "<script>" } }), "login-refused"),
    ];
    for (edits, reason) in cases {
        world.provider.edit(edits.clone());
        let mut browser = world.browser();
        let response = browser.visit("/");

        assert_eq!(response.status_and_reason().1, reason, "{edits}");
        assert!(
            response.text().contains(reason) && !response.text().contains("<script"),
            "{edits}"
        );
        assert_eq!(browser.fetch("/").status, 401, "{edits}");
    }

    world.provider.edit(json!({}));
    world.provider.state().other_key = Some(new_key());
    assert_eq!(world.browser().visit("/").status_and_reason(), (502, INVALID));
    assert!(world.problems().contains("token-untrusted") && world.origin.journal().is_empty());
    world.assert_logged("login staff: login-clock: its ID token has expired");

    world.provider.state().other_key = None;
    world.provider.edit(json!({ "claims": { "aud": ["lb", "project"], "azp": "lb" } }));
    world.logged_in();
    // Depending on their pace, the many 502s above are rightly a problem of the site.
    let problems = world.proxy.admin.status().problems;
    assert!(problems.iter().all(|problem| problem.kind != "login-failing"), "{problems:?}");
}

#[test]
fn a_failing_endpoint_ends_the_login_with_a_page() {
    let world = World::new(EDITORS);
    world.provider.edit(json!({ "claims": { "groups": null } }));
    for (path, status, reason) in [
        ("/keys", 500, "login-unavailable"),
        ("/token", 503, "login-unavailable"),
        ("/token", 302, "login-invalid"),
        ("/userinfo", 401, "login-invalid"),
    ] {
        world.provider.state().failing = [(path, status)].into();
        assert_eq!(world.browser().visit("/").status_and_reason().1, reason, "{path}");
    }
}

#[test]
fn no_browser_is_sent_to_a_provider_with_invalid_metadata() {
    let world = World::new(EDITORS);
    for (index, (metadata, expected)) in [
        (json!({ "issuer": "http://other.test" }), "names another issuer"),
        (json!({ "issuer": "https://a.test/{tenantid}/v2.0" }), "the ID of your tenant"),
        (json!({ "token_endpoint": null }), "has no `token_endpoint`"),
        (json!({ "authorization_endpoint": "javascript:alert(1)" }), "no https:// URL"),
        (json!({ "end_session_endpoint": "http://a.test/\r\nset-cookie: a=b" }), "no https:// URL"),
    ]
    .into_iter()
    .enumerate()
    {
        world.provider.edit(json!({ "metadata": metadata }));
        world.reload(&format!("lifetime = '{}h'", index + 1), EDITORS);

        assert_eq!(world.browser().open("/").status_and_reason(), (502, "login-invalid"));
        assert!(world.problems().contains(expected), "{}", world.problems());
    }
}

#[test]
fn the_secret_goes_where_the_provider_wants_it() {
    let world = World::new(EDITORS);
    let methods = json!({ "token_endpoint_auth_methods_supported": ["client_secret_post"] });
    world.provider.edit(json!({ "metadata": methods }));
    world.reload("lifetime = '1h'", EDITORS);
    world.logged_in();

    world.reload("client_id = 'public'\nsecret.env = 'SECRET'\n# no client_secret", EDITORS);
    world.logged_in();
}

#[test]
fn an_unregistered_address_is_reported_although_no_browser_returns() {
    let world = World::new(EDITORS);
    world.provider.state().failing.insert("/authorize", 400);
    assert_eq!(world.browser().visit("/").status, 400);

    world.assert_logged("login-address-rejected");
    wait_until("the problem", WAIT_TIMEOUT, || {
        world.problems().contains("https://wiki.test/_login/staff/callback")
    });
}

#[test]
fn check_tries_the_provider_and_prints_the_addresses() {
    let world = World::new(EDITORS);
    let check = |secret: &str| {
        let mut command = std::process::Command::new(binary());
        command.args(["check", "--live", "--api", &world.proxy.admin.addr().to_string()]);
        let output = command.arg(world.proxy.config_path()).env("CLIENT_SECRET", secret).output();
        let output = output.unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    let assert_fails = |secret, expected: &str| {
        let (is_ok, printed) = check(secret);
        assert!(!is_ok && printed.contains(expected) && !printed.contains(secret), "{printed}");
        assert!(printed.contains("https://blog.test/_login/staff/callback"), "{printed}");
    };

    let (is_ok, printed) = check(CLIENT_SECRET);
    assert!(
        is_ok && printed.contains("wiki.test/_login/staff/callback is registered"),
        "{printed}"
    );
    assert_fails("the secret of another client", "login-client-rejected");

    world.provider.edit(json!({ "date": "Sun, 06 Nov 1994 08:49:37 GMT" }));
    assert_fails(CLIENT_SECRET, "login-clock");
    world.provider.state().failing.insert("/authorize", 400);
    assert_fails(CLIENT_SECRET, "login-address-rejected");
    world.provider.state().failing.insert("*", 503);
    assert_fails(CLIENT_SECRET, "login-unavailable");
}
