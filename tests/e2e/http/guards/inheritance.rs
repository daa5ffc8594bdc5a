//! A route adds to its listener's `jwt`, unless it says otherwise.

use evenkeel_testkit::{Origin, TempDir};

use super::helpers::{KEYS, PASSWORD, USERS, bearer, get, received, with_jwt, with_routes};
use crate::support::{run_in, start};

#[test]
fn claims_and_headers_add_to_the_listeners() {
    let origin = Origin::start("a");
    let config = with_jwt(&origin, "require.groups = 'staff', headers.x-user = 'sub'");
    let same_keys = format!("jwt.public_key = '{KEYS}'");
    let routes = [
        ("/scope", "jwt.require.scope = 'read'"),
        ("/same-claim", "jwt.require.groups = 'buyers'"),
        ("/empty", "jwt.require = {}"),
        ("/headers", "jwt.headers.x-scope = 'scope'"),
        ("/same-keys", &same_keys),
    ];
    let proxy = start(with_routes(config, &routes));
    for (path, _) in routes {
        assert_eq!(get(&proxy, path, &[&bearer("otto")]).status, 403, "{path}");
        assert_eq!(get(&proxy, path, &[&bearer("anna")]).status, 200, "{path}");
        assert_eq!(received(&origin, "x-user"), ["anna"], "{path}");
    }
}

#[test]
fn omitting_an_optional_token_avoids_no_requirement() {
    let origin = Origin::start("a");
    let either = format!("jwt = {{}}\nbasic_auth.users = '{USERS}'");
    let routes = [
        ("/claim", "jwt.require.scope = 'write'"),
        ("/audience", "jwt.audience = 'shop'"),
        ("/either", &either),
        ("/written", "jwt = { require.scope = 'write', optional = true }"),
        ("/headers", "jwt.headers.x-user = 'sub'"),
    ];
    let proxy = start(with_routes(with_jwt(&origin, "optional = true"), &routes));
    assert_eq!(routes.map(|(path, _)| get(&proxy, path, &[]).status), [401, 401, 401, 200, 200]);
    assert_eq!(get(&proxy, "/either", &[PASSWORD]).status, 200);
}

#[test]
fn a_list_requires_every_value_and_inherit_false_drops_the_listeners_rules() {
    let origin = Origin::start("a");
    let config = with_jwt(&origin, "require.scope = ['read', 'write']");
    let proxy = start(with_routes(
        config,
        &[("/any", "jwt.inherit = false\njwt.audience = ['shop', 'bank']")],
    ));
    let statuses = |path| {
        ["anna", "otto", "eve", "forged"].map(|user| get(&proxy, path, &[&bearer(user)]).status)
    };
    assert_eq!(statuses("/"), [200, 403, 401, 401]);
    assert_eq!(statuses("/any"), [200, 200, 200, 401]);
}

#[test]
fn a_printed_route_keeps_its_overrides_and_follows_its_listener() {
    let origin = Origin::start("a");
    let config = with_jwt(&origin, "optional = true");
    let proxy = start(with_routes(config, &[("/r", "jwt.optional = false")]));
    let printed = proxy.admin.config().replacen("\"shop\"", "\"bank\"", 1);
    std::fs::write(proxy.config_path(), printed).unwrap();
    proxy.admin.reload();
    assert_eq!(get(&proxy, "/r", &[]).status, 401);
    assert_eq!(["anna", "eve"].map(|user| get(&proxy, "/r", &[&bearer(user)]).status), [401, 200]);
}

#[test]
fn check_names_lost_rules_and_explain_shows_effective_ones() {
    let origin = Origin::start("a");
    let passwords = format!("basic_auth.users = '{USERS}'");
    let routes = [
        ("/r", "jwt.require.scope = 'write'"),
        ("/partner", "jwt.jwks = 'http://127.0.0.1:1/'"),
        ("/passwords", &passwords),
    ];
    let config = with_jwt(&origin, "require.org = 'ours', headers.x-user = 'sub'");
    let config = with_routes(config, &routes).route("header.x-user = 'admin'", "pool = 'app'");
    let dir = TempDir::new();
    dir.write("evenkeel.toml", &config.to_string());
    let (is_valid, hints) = run_in(dir.path(), &["check"]);
    for hint in
        ["does not inherit `audience`, `require`", "a password replaces the token", "never matches"]
    {
        assert!(is_valid && hints.contains(hint), "{hint}: {hints}");
    }
    let (_, text) =
        run_in(dir.path(), &["explain", "evenkeel.toml", "--listener", "web", "GET", "http://a/r"]);
    assert!(text.contains("audience shop; org = ours; scope = write"), "{text}");
}

#[test]
fn several_scopes_in_one_text_get_a_hint() {
    let origin = Origin::start("a");
    let dir = TempDir::new();

    for (rule, has_hint) in [
        ("scope = 'read write'", true),
        ("scp = ['read, write']", true),
        ("scope = ['read', 'write']", false),
        ("name = 'read write'", false),
    ] {
        dir.write("evenkeel.toml", &with_jwt(&origin, &format!("require.{rule}")).to_string());
        let (is_valid, text) = run_in(dir.path(), &["check"]);
        assert!(is_valid && text.contains(r#"= ["read", "write"]"#) == has_hint, "{rule}: {text}");
    }
}
