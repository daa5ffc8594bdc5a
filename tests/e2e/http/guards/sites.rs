//! The guards of a site cover all its routes.

use evenkeel_testkit::{Client, Config, HangPoint, Origin};

use super::helpers::{KEYS, PASSWORD, USERS, auth_service, bearer, get};
use crate::process::helpers::run_cli_on;
use crate::support::start;

fn site(origin: &Origin, keys: &str) -> Config {
    Config::http()
        .without_default_pool()
        .target(origin)
        .append(format!("[site.'admin.test']\nlistener = 'web'\npool = 'app'\n{keys}"))
}

#[test]
fn each_guard_covers_every_route_that_does_not_skip_it() {
    let origin = Origin::start("a");
    let auth = auth_service();
    auth.set(|auth| auth.status = 401);
    let proxy = start(site(&origin, ""));

    for (guard, value, status) in [
        ("allow", "'10.0.0.1'".to_owned(), 403),
        ("deny", "'127.0.0.1'".to_owned(), 403),
        ("basic_auth", format!("{{ users = '{USERS}' }}"), 401),
        ("jwt", format!("{{ public_key = '{KEYS}' }}"), 401),
        ("forward_auth", "{ pool = 'auth' }".to_owned(), 401),
    ] {
        let keys = format!(
            "{guard} = {value}
            route = [
                {{ when.path = '/api/**', targets = ['{origin}'] }},
                {{ when.path = '/fixed', respond.status = 200 }},
                {{ when.path = '/slow', timeouts.response = '1m' }},
                {{ when.path = '/open/**', skip_guards = '{guard}' }},
            ]"
        );
        proxy.reload(site(&origin, &keys).add_pool("auth", [&auth], ""));
        proxy.admin.set_route("web", "new", r#"{"site": "admin.test", "when": {"path": "/new"}}"#);

        let paths = ["/", "/api/a", "/fixed", "/slow", "/new"];
        assert_eq!(paths.map(|path| get(&proxy, path, &[]).status), [status; 5], "{guard}");
        assert_eq!(get(&proxy, "/open/a", &[]).status, 200, "{guard}");
        assert_eq!(get(&proxy, "/open/..%2Fsecret", &[]).status, 400, "{guard}");

        let outside =
            ["route", "add", "web", "x", "when.host=admin.test", "when.path=/x", "pool=app"];
        let error = run_cli_on(&proxy, &outside).stderr;
        assert!(error.contains(&format!("without its `{guard}`")), "{error}");
    }
}

#[test]
fn routes_narrow_the_tokens_of_their_site_and_follow_its_changes() {
    let origin = Origin::start("a");
    let keys = format!(
        "jwt = {{ public_key = '{KEYS}', audience = 'shop' }}
        route = [
            {{ when.path = '/write', jwt.require.scope = 'write' }},
            {{ when.path = '/password', skip_guards = 'jwt', basic_auth.users = '{USERS}' }},
        ]"
    );
    let proxy = start(site(&origin, &keys));
    let credentials =
        [&*bearer("anna"), &bearer("otto"), &bearer("eve"), PASSWORD].map(str::to_owned);
    let statuses = |path| credentials.each_ref().map(|field| get(&proxy, path, &[field]).status);

    assert_eq!(statuses("/"), [200, 200, 401, 401]);
    assert_eq!(statuses("/write"), [200, 403, 401, 401]);
    assert_eq!(statuses("/password"), [401, 401, 401, 200]);

    run_cli_on(&proxy, &["route", "set", "web", "admin.test", "deny=127.0.0.1"]).expect_success();
    assert_eq!(statuses("/password"), [403; 4]);
}

#[test]
fn the_routes_of_a_site_share_its_limits() {
    let origin = Origin::start("a");
    let routes = "route = [{ when.path = '/a' }, { when.path = '/b', rate_limit.rate = '9/d', max_requests = 9 }]";
    let proxy = start(site(&origin, &format!("rate_limit.rate = '3/d'\n{routes}")));
    let statuses = || ["/", "/a", "/b"].map(|path| get(&proxy, path, &[]).status);

    assert_eq!(statuses(), [200; 3]);
    proxy.reload(site(&origin, &format!("rate_limit.rate = '3/d'\ncompress = true\n{routes}")));
    assert_eq!(statuses(), [429; 3]);

    proxy.reload(site(&origin, &format!("max_requests = 1\n{routes}")));
    origin.set(|origin| origin.hang = Some(HangPoint::Respond));
    let mut waiting = Client::connect(proxy.web());
    waiting.send("GET /b HTTP/1.1\r\nhost: admin.test\r\n\r\n");
    origin.wait_requests(4);
    assert_eq!(statuses(), [503; 3]);
}

#[test]
fn a_reload_applies_each_key() {
    let origin = Origin::start("a");
    let base = Config::http().target(&origin);
    let proxy = start(&base);
    let other = "[site.'b.test']\nlistener = 'web'\nrespond.status = 201\n";
    let member = "aliases = 'admin.test'\nallow = []\n[[listener.web.route]]\nsite = 'b.test'\nwhen.path = '/'";

    for (key, site, status) in [
        ("site.NAME.listener", other.replace("b.test", "admin.test"), 201),
        ("site.NAME.redirect_from", format!("{other}redirect_from = 'admin.test'"), 308),
        ("site.NAME.aliases", format!("{other}aliases = 'admin.test'"), 201),
        ("listener.NAME.route.site", format!("{other}{member}"), 403),
        ("listener.NAME.route.skip_guards", format!("{other}{member}\nskip_guards = 'allow'"), 201),
    ] {
        proxy.reload(base.clone().append(site));
        assert_eq!(get(&proxy, "/", &[]).status, status, "{key}");
    }
}
