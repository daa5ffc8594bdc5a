//! What the routes of a site inherit, for every policy.

use evenkeel_config::{Config, JwtRule, Policies, Role};

use super::samples::{is_rejection, samples, samples_of};
use super::world::{Content, World, site};

/// Those of the site's last route, or of the site itself if it has none.
fn policies(config: &Config) -> Policies {
    let mut routes = config.listeners[0].routes().iter();
    let mut policies = routes.rfind(|route| !route.when.is_handed_over).unwrap().policies.clone();
    // A route with a guard of its own replaces the `.htaccess` of its paths.
    if let Some(files) = &mut policies.files {
        std::sync::Arc::make_mut(files).obeys_htaccess = true;
    }
    // It also remembers which of its keys were written.
    if let JwtRule::Own(jwt, _) = &policies.access_control.jwt {
        policies.request.remove.push(format!("{jwt:?}").into());
        policies.access_control.jwt = JwtRule::Inherited;
    }
    policies
}

fn load(world: &World, site_keys: &str, routes: &[[&str; 2]]) -> Config {
    let tables = site(Content::Php, site_keys, routes);
    world.load(&tables).unwrap_or_else(|error| panic!("{error}\n{tables}")).0
}

#[test]
fn tables_are_inherited_key_by_key_and_printed_as_written() {
    let world = World::new();
    for sample in samples() {
        let inherited = load(&world, sample.value, &[["/part", sample.other_key]]);
        let written_together =
            load(&world, &format!("{}\n{}", sample.value, sample.other_key), &[]);
        assert_eq!(policies(&inherited), policies(&written_together), "{}", sample.key);

        // An equal membership shows that the route has gained no key of its site.
        assert_eq!(world.printed(&inherited).listeners, inherited.listeners, "{}", sample.key);
    }
}

#[test]
fn switching_a_table_on_keeps_the_keys_of_the_site() {
    let world = World::new();
    let mut switches = Vec::new();
    for sample in
        samples().into_iter().filter(|sample| sample.value.contains(&format!("{}.", sample.key)))
    {
        let switch = format!("{} = true", sample.key);
        let Ok((config, _)) = world.load(&site(Content::Php, sample.value, &[["/part", &switch]]))
        else {
            continue;
        };

        assert_eq!(policies(&config), policies(&load(&world, sample.value, &[])), "{switch}");
        assert_eq!(world.printed(&config).listeners, config.listeners, "{switch}");
        switches.push(sample.key);
    }
    assert!(switches.contains(&"cache") && switches.contains(&"compress"), "{switches:?}");
}

#[test]
fn a_route_with_its_own_action_inherits_all_but_that_of_the_site() {
    let world = World::new();
    let routes = [["/part", "pool = 'app'"]];
    let without = policies(&load(&world, "", &routes));

    for sample in samples() {
        let is_inherited = policies(&load(&world, sample.value, &routes)) != without;
        assert_eq!(is_inherited, sample.role != Role::Action, "{}", sample.key);
    }
}

#[tokio::test]
async fn the_protection_of_a_site_covers_all_its_routes() {
    let mut world = World::new();
    for sample in samples_of(&[Role::Guard, Role::Privacy]) {
        let own_action = format!("pool = 'app'\n{}", sample.other_key);
        let routes = [
            ["/plain", ""],
            ["/changed", sample.other_key],
            ["/own", &own_action],
            ["/on", "cache = true"],
        ];
        world.serve(&site(Content::Pool, sample.value, &routes)).await;

        for path in ["/", "/plain", "/changed", "/own", "/on"] {
            // This comes first, since the page of an anonymous client would hide the leak.
            assert!(!world.shares(path), "{} {path}", sample.key);
            let is_rejected = is_rejection(sample.value, world.get(path, "").status);
            assert_eq!(is_rejected, sample.role == Role::Guard, "{} {path}", sample.key);
        }
    }
}

#[test]
fn a_route_keeps_what_it_sets_itself() {
    let world = World::new();
    for (site_keys, route_keys, expected) in [
        ("cache.wait = '9s'", "cache.wait = '5s'", "cache = true"),
        ("cache.session_cookies = 'a'", "cache.session_cookies = []", "cache = true"),
        ("cache.ttl = '1m'", "cache = false", "cache = false"),
        ("fastcgi.params.A = 'a'", "fastcgi.params = {}", "fastcgi = {}"),
        ("rewrite.add_prefix = '/a'", "rewrite = {}", ""),
        (
            "rewrite = { add_prefix = '/a', host = 'a' }",
            "rewrite.strip_prefix = '/part'",
            "rewrite = { strip_prefix = '/part', host = 'a' }",
        ),
        (
            "rewrite.add_prefix = '/a'\nrewrite_response = true",
            "rewrite_response = false",
            "rewrite.add_prefix = '/a'",
        ),
        (
            "rate_limit = { rate = '9/s', burst = 90 }",
            "rate_limit.rate = '1/m'",
            "rate_limit.rate = '1/m'",
        ),
        (
            "cors = { origins = 'https://a.test', credentials = true, max_age = '5s' }",
            "cors.origins = 'https://b.test'",
            "cors = { origins = 'https://b.test', max_age = '5s' }",
        ),
    ] {
        let config = load(&world, site_keys, &[["/part", route_keys]]);
        let expected = policies(&load(&world, expected, &[]));

        assert_eq!(policies(&config), expected, "{route_keys}");
        assert_eq!(policies(&world.printed(&config)), expected, "{route_keys}");
    }
}

#[test]
fn a_key_that_weakens_a_guard_of_the_site_is_rejected() {
    const LOGIN: &str =
        "login = { provider = 'staff', emails = '*@a.test', headers.x-user = 'sub' }";

    let world = World::new();
    for (site_keys, route_keys) in [
        ("forward_auth.pool = 'refusing'", "forward_auth.path = '/other'"),
        ("forward_auth.pool = 'refusing'", "forward_auth.path_variants = false"),
        ("forward_auth.pool = 'refusing'", "forward_auth.protocol = 'ext-authz'"),
        ("forward_auth.pool = 'refusing'", "forward_auth.pool = 'app'"),
        ("firewall.name = 'refusing'", "firewall.name = 'other'"),
        ("firewall.name = 'refusing'", "firewall.mode = 'observe'"),
        ("firewall.name = 'refusing'", "firewall.large_bodies = 'head'"),
        ("external.pool = 'refusing'", "external.on_error = 'pass'"),
        ("external = { pool = 'refusing', on_error = 'pass' }", "external.timeout = '10ms'"),
        (
            "basic_auth.hashes.a = '{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M='",
            "basic_auth.hashes.b = '{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M='",
        ),
        ("jwt.secret.file = 'secret'", "jwt.optional = true"),
        ("jwt.secret.file = 'secret'", LOGIN),
        ("basic_auth.hashes.a = '{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M='", LOGIN),
        (LOGIN, "jwt.secret.file = 'secret'"),
        (LOGIN, "basic_auth.hashes.a = '{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M='"),
        (LOGIN, "login.emails = ['anna@a.test', 'ben@b.test']"),
        (LOGIN, "login.skip_from = '10.0.0.0/8'"),
        (LOGIN, "login.headers.x-user = 'name'"),
    ] {
        let error =
            world.load(&site(Content::Pool, site_keys, &[["/part", route_keys]])).unwrap_err();
        assert!(error.contains("cannot apply together with the site's"), "{route_keys}: {error}");
    }
}

#[tokio::test]
async fn a_route_beside_an_internal_site_gets_a_hint_and_none_of_its_files() {
    let mut world = World::new();
    let tables = "route = [
          { when = { host = 'site.test', path = '/app/**' }, pool = 'app' },
          { when = { host = 'site.test', path = '/public/**' }, files.root = '.' },
        ]
        [site.'site.test']
        listener = 'main'
        internal = true
        files.root = 'public/secret'";

    let (config, hints) = world.load(tables).unwrap();
    assert!(hints.contains("without its `internal`"), "{hints}");
    assert_eq!(world.printed(&config).listeners, config.listeners);

    world.serve(tables).await;
    for (path, status) in
        [("/app/a", 200), ("/public/open", 200), ("/file", 404), ("/public/secret/file", 404)]
    {
        assert_eq!(world.get(path, "").status, status, "{path}");
    }

    let error = world.load(&format!("{tables}\nallow = '192.0.2.1'")).unwrap_err();
    assert!(error.contains("without its `allow`"), "{error}");
}

#[test]
fn a_route_whose_own_cache_inherits_a_ttl_gets_a_hint() {
    let world = World::new();
    for (keys, has_hint) in [
        ("cache = true", true),
        ("cache.ignore_query = 'utm'", true),
        ("cache.ttl = '5s'", false),
        ("cache = false", false),
        ("compress = true", false),
    ] {
        let tables = site(Content::Pool, "cache.ttl = '1m'", &[["/api/**", keys]]);
        let (_, hints) = world.load(&tables).unwrap();
        assert_eq!(hints.contains("inherits the site's `cache.ttl`"), has_hint, "{keys}: {hints}");
    }
}
