//! Guards that a route takes from a snippet.

use evenkeel_testkit::{Config, Origin, TempDir};

use super::helpers::{bearer, get, with_jwt, with_routes};
use crate::process::helpers::run_cli_on;
use crate::support::{run_in, start};

#[test]
fn switching_the_cache_on_keeps_the_snippets_session_cookies() {
    let origin = Origin::start("a");
    origin.set(|origin| origin.headers = vec![("cache-control".into(), "max-age=600".into())]);
    let config =
        with_routes(Config::http().target(&origin), &[("/", "cache = true\nsnippets = 'users'")]);
    let proxy = start(config.append("[snippet.users]\ncache.session_cookies = 'user'"));

    for user in ["cookie: user=anna", "cookie: user=ben"] {
        assert_eq!(get(&proxy, "/", &[user]).status, 200);
    }
    assert_eq!(origin.journal().len(), 2);
}

#[test]
fn switching_tokens_on_keeps_the_snippets_claims() {
    let origin = Origin::start("a");
    let config = with_routes(with_jwt(&origin, ""), &[("/", "jwt = true\nsnippets = 'writers'")]);
    let proxy = start(config.append("[snippet.writers]\njwt.require.scope = 'write'"));

    assert_eq!(["anna", "otto"].map(|user| get(&proxy, "/", &[&bearer(user)]).status), [200, 403]);
}

#[test]
fn switching_a_check_on_overrides_a_snippet_that_waives_it() {
    let origin = Origin::start("a");
    let routes =
        [("/on", "name = 'on'\njwt = true\nsnippets = 'guests'"), ("/", "snippets = 'guests'")];
    let config = with_routes(with_jwt(&origin, ""), &routes)
        .append("[snippet.guests]\njwt.optional = true\n[snippet.lax]\ntls.verify = false")
        .append(format!("[site.'tls.test']\nlistener = 'web'\ntargets = ['{origin}']"))
        .append("tls = true\nsnippets = 'lax'");
    let proxy = start(config);

    assert_eq!(["/on", "/"].map(|path| get(&proxy, path, &[]).status), [401, 200]);
    assert_eq!(get(&proxy, "/on", &[&bearer("anna")]).status, 200);
    assert!(!proxy.admin.config().contains("verify = false"));

    let (_, hints) = run_in(proxy.dir(), &["check", "evenkeel.toml"]);
    assert!(hints.contains("`jwt.optional`") && hints.contains("`tls.verify`"), "{hints}");

    run_cli_on(&proxy, &["route", "set", "web", "on", "jwt.require.scope=write", "--save"])
        .expect_success();
    proxy.admin.reload();
    assert_eq!(get(&proxy, "/on", &[]).status, 401);
}

#[test]
fn a_saved_change_keeps_what_the_route_inherits() {
    let origin = Origin::start("a");
    let site = format!(
        "[snippet.safe]\nsecurity_headers = true\n[snippet.lax]\ncache.store_despite = 'credentials'
        [site.'admin.test']\nlistener = 'web'\ntargets = ['{origin}']
        cache = {{ ttl = '1m', store_despite = 'cookie' }}
        route = [
            {{ name = 'safe', when.path = '/safe', cache = true, snippets = 'safe' }},
            {{ name = 'lax', when.path = '/lax', cache = true, snippets = 'lax' }},
        ]"
    );
    let proxy =
        start(format!("listener.web = {{ bind = '127.0.0.1:0', protocol = 'http' }}\n{site}"));

    for name in ["safe", "lax"] {
        run_cli_on(&proxy, &["route", "set", "web", name, "cache.ttl=5m", "--save"])
            .expect_success();
        proxy.admin.reload();

        let fetches = |header: &str| {
            let before = origin.journal().len();
            for _ in 0..2 {
                assert_eq!(
                    get(&proxy, &format!("/{name}?{}", header.len()), &[header]).status,
                    200
                );
            }
            origin.journal().len() - before
        };
        assert_eq!(
            ["cookie: sessionid=1", "authorization: Basic YTpi"].map(fetches),
            [1, 2],
            "{name}"
        );
    }
}

#[test]
fn a_saved_route_follows_later_changes_to_its_snippet() {
    let origin = Origin::start("a");
    let site = "[site.'admin.test']\nlistener = 'web'\npool = 'app'\n";

    for (name, table) in [
        ("r", "[[listener.web.route]]\nname = 'r'\nwhen.path = '/'\npool = 'app'".to_owned()),
        ("admin.test", site.to_owned()),
        ("r", format!("{site}[[site.'admin.test'.route]]\nname = 'r'\nwhen.path = '/'")),
    ] {
        let dir = TempDir::new();
        let write_snippet = |address: &str| {
            let keys = format!("allow = '{address}'\nheaders.response.set.x-from = '{address}'");
            dir.write("snippets.toml", &format!("[snippet.office]\n{keys}"))
        };
        let include = format!("include = {:?}", write_snippet("127.0.0.1"));
        let config = Config::http().target(&origin).top_level(include);
        let proxy = start(config.append(format!("{table}\nsnippets = 'office'")));
        let save = |key| run_cli_on(&proxy, &["route", "set", "web", name, key, "--save"]);

        save("headers.response.set.x-own=yes").expect_success();
        write_snippet("192.0.2.1");
        proxy.admin.reload();

        let response = get(&proxy, "/", &[]);
        assert_eq!(response.status, 403, "{table}");
        assert_eq!(response.header("x-from"), Some("192.0.2.1"), "{table}");
        assert_eq!(response.header("x-own"), Some("yes"), "{table}");

        assert!(save("allow=").stderr.contains("`allow` comes from a snippet"), "{table}");
    }
}

#[test]
fn removing_a_key_of_a_table_that_is_off_leaves_it_off() {
    let origin = Origin::start("a");
    origin.set(|origin| origin.headers = vec![("cache-control".into(), "max-age=600".into())]);
    let routes = [("/", "name = 'r'\ncache = false\ncors = false")];
    let proxy = start(with_routes(Config::http().target(&origin), &routes));
    let before = proxy.admin.config();

    for words in [["cache.ttl=", "cors.max_age="], ["compress.min_bytes=", "redirect.status="]] {
        run_cli_on(&proxy, &[&["route", "set", "web", "r"], &words[..]].concat()).expect_success();
        assert_eq!(proxy.admin.config(), before);
    }

    for _ in 0..2 {
        let response = get(&proxy, "/", &["origin: https://other.test"]);
        assert_eq!(response.header("access-control-allow-origin"), None);
    }
    assert_eq!(origin.journal().len(), 2);
}
