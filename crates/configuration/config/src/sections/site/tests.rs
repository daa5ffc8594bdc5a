use crate::load::tests::CertificateSource;
use crate::{Config, IdentityHeaders, conditions_text, load, to_toml};

const ISSUER: &str = "issuer.letsencrypt.accept_terms = true\n";

/// Also checks that the expansion loads as the same configuration.
fn good(text: &str) -> Config {
    let load = |text: &str| {
        load(text, "x", &CertificateSource).unwrap_or_else(|problems| panic!("{problems}\n{text}"))
    };
    let config = load(&format!("{ISSUER}{text}"));

    let again = load(&to_toml(&config));
    assert_eq!((&again.listeners, &again.pools), (&config.listeners, &config.pools));
    config
}

fn routes(config: &Config) -> Vec<String> {
    let all = config
        .listeners
        .iter()
        .flat_map(|listener| listener.routes().iter().map(move |route| (listener, route)));
    all.map(|(listener, route)| {
        format!("{} {}: {}", listener.name, route.label, conditions_text(&route.when))
    })
    .collect()
}

#[test]
fn sites_share_listeners_and_name_their_routes_and_pools() {
    let config = good(
        r"
        site.'App.example.com'.targets = ['127.0.0.1:3000']
        site.'a.localhost:8443'.respond.status = 200
        site.'b.example.com:8443'.pool = 'app.example.com'
        site.'http://*.example.org:8080'.targets = []
        site.'http://[::1]'.redirect.to = '/a'
        [site.'example.com']
        aliases = 'example.net'
        redirect_from = 'www.example.com'
        route = [
            { when.path = '/api/v1/**', targets = [], health = '/healthz' },
            { when = { path = '/api/v1/**', host = 'example.net', method = 'PUT' }, targets = [] },
        ]",
    );

    assert_eq!(
        routes(&config),
        [
            "https app.example.com: host=app.example.com",
            "https example.com: host=example.com,example.net",
            "https example.com_api-v1: host=example.com,example.net path=/api/v1/**",
            "https example.com_api-v1_2: host=example.net path=/api/v1/** method=PUT",
            "https example.com_redirect_from: host=www.example.com",
            "https-8443 a.localhost: host=a.localhost",
            "https-8443 b.example.com: host=b.example.com",
            "http-8080 _.example.org: host=*.example.org",
            "http __1: host=[::1]",
            "http to_https: *",
            "http b.example.com_to_https: host=b.example.com",
        ]
    );
    let pools: Vec<_> = config.pools.iter().map(|pool| pool.name.as_str()).collect();
    assert_eq!(
        pools,
        ["app.example.com", "_.example.org", "example.com_api-v1", "example.com_api-v1_2"]
    );
}

#[test]
fn a_host_can_have_a_site_on_each_of_two_named_listeners() {
    let config = good(
        "
        listener.plain = { bind = ':8080', protocol = 'http' }
        listener.web = { bind = ':443', protocol = 'http', tls.automatic = true }
        site.'a.localhost' = { targets = [], listener = 'web' }
        site.'http://a.localhost' = { targets = [], listener = 'plain', name = 'old' }",
    );

    assert_eq!(
        routes(&config),
        ["plain old: host=a.localhost", "web a.localhost: host=a.localhost"]
    );
}

#[test]
fn a_site_has_its_guards_on_each_of_its_listeners() {
    let config = good(
        "
        listener.plain = { bind = ':80', protocol = 'http' }
        listener.web = { bind = ':443', protocol = 'http', tls.automatic = true }
        site.'a.localhost' = { targets = [], listener = ['web', 'plain'], allow = '10.0.0.0/8' }",
    );

    assert_eq!(
        routes(&config),
        ["plain a.localhost: host=a.localhost", "web a.localhost: host=a.localhost"]
    );
    assert!(config.listeners.iter().all(|own| own.routes()[0].guard_keys() == ["allow"]));
}

#[test]
fn configured_listeners_keep_their_other_uses() {
    let config = good(
        "
        listener.plain = { bind = '127.0.0.1:80', protocol = 'http', pool = 'a.example' }
        listener.web = { bind = ':443', protocol = 'http', tls.automatic.names = 'z.example' }
        listener.inner = { bind = ':81', protocol = 'http' }
        site.'a.example' = { targets = [], redirect_from = 'b.example' }
        site.'c.example' = { targets = [], listener = 'inner' }",
    );

    assert_eq!(
        routes(&config),
        [
            "plain a.example_to_https: host=a.example,b.example",
            "web a.example: host=a.example",
            "web a.example_redirect_from: host=b.example",
            "inner c.example: host=c.example",
        ]
    );
    let web = config.listener("web").unwrap();
    let names = web.automatic_tls().unwrap().fixed_names(web);
    assert_eq!(
        Vec::from_iter(names.iter().map(ToString::to_string)),
        ["z.example", "a.example", "b.example"]
    );
}

#[test]
fn a_route_can_only_narrow_the_networks_of_its_site() {
    let config = good("
        [site.localhost]
        targets = []
        allow = ['10.0.0.0/8', '192.168.1.0/24']
        deny = '10.1.1.1'
        route = [
            { when.path = '/a', allow = ['10.1.0.0/16', '192.168.0.0/16', '8.8.8.8'], deny = '10.1.1.2' },
            { when.path = '/b', allow = '8.8.8.8' },
            { when.path = '/c', skip_guards = 'allow' },
        ]");

    let clients =
        ["10.1.0.1", "10.2.0.1", "192.168.1.1", "192.168.2.1", "8.8.8.8", "10.1.1.1", "10.1.1.2"];
    let admitted = config.listeners[0].routes().iter().map(|route| {
        let access = &route.policies.access_control.access;
        clients.map(|ip| if access.admits(ip.parse().ok()) { "y" } else { "-" }).concat()
    });
    assert_eq!(Vec::from_iter(admitted), ["yyy---y", "y-y----", "-------", "yyyyy-y"]);
}

#[test]
fn no_outside_route_takes_requests_from_a_guarded_site() {
    let sites = "
        site.'http://*.a.test' = { targets = [], allow = [] }
        site.'http://open.a.test'.targets = []
        site.'http://www.b.test' = { targets = [], allow = [] }";

    for (keys, is_rejected) in [
        ("when.host = 'x.a.test'", true),
        ("when.host = '*.x.a.test'", true),
        ("when.path = '/a'\norder = 1", true),
        ("when.host = '*.b.test'\norder = 1", true),
        ("when.host = '*.b.test'", false),
        ("when.path = '/a'", false),
        ("when.host = 'c.test'\norder = 1", false),
        ("when = { host = 'open.a.test', path = '/a' }", false),
    ] {
        let text = format!("{sites}\n[[listener.http.route]]\npool = 'open.a.test'\n{keys}");
        match load(&text, "x", &CertificateSource) {
            Ok(_) => assert!(!is_rejected, "{keys}"),
            Err(problems) => {
                let lacks_guard = problems.to_string().contains("without its `allow`");
                assert!(is_rejected && lacks_guard, "{keys}\n{problems}");
            }
        }
    }
}

#[test]
fn identity_headers_are_removed_on_all_routes_of_their_site() {
    let config = good(
        "
        [site.'a.localhost']
        targets = []
        forward_auth = { pool = 'b.localhost', copy_headers = ['x-user'] }
        route = [{ when.path = '/open', targets = [], skip_guards = 'forward_auth' }]
        [site.'b.localhost']
        targets = []",
    );

    let headers = IdentityHeaders::new(config.listeners[0].routes(), None, None);
    let is_removed = [0, 1, 2].map(|index| headers.of_route(Some(index)).has("x-user"));
    assert_eq!(is_removed, [true, true, false]);
}

#[test]
fn each_mistake_is_one_problem_at_the_site() {
    let site = |keys: &str| format!("[site.'a.localhost']\ntargets = []\n{keys}");
    let jwt = "jwt.jwks = 'https://a.test/'\n";
    let route = "[[site.'a.localhost'.route]]\nwhen.path = '/a'\n";

    for (text, line, expected) in [
        (
            site("[site.'example.com']\ntargets = []"),
            3,
            "add [issuer.letsencrypt] with accept_terms",
        ),
        (site("helth = '/'"), 3, "in [site.\"a.localhost\"]; did you mean `health`?"),
        (site("retry.tris = 1"), 3, "in [site.\"a.localhost\".retry]"),
        (site(&format!("max_requests = 0\n{route}")), 3, "max_requests"),
        (site("tls = false"), 3, "http://HOST"),
        (site("tls.certificates = 'a.pem'"), 3, "a listener on the site's port"),
        (site("when.path = '/a'"), 3, "one of its routes"),
        (site("respond.status = 200"), 3, "keep only one of the two destinations"),
        (site("listener = 'web'"), 3, "no HTTP listener \"web\""),
        (site("skip_guards = 'allow'"), 3, "only for the routes of a site"),
        (site("route = [{ targets = [] }]"), 3, "has no condition"),
        (site("route = [{ when.host = 'b.localhost' }]"), 3, "does not belong to the site"),
        (site(&format!("{route}health = '/'")), 5, "needs `targets`"),
        (site("[site.'b.localhost']"), 3, "serves nothing"),
        (site("[site.'b.localhost/app']"), 3, "a path belongs"),
        (site("[site.'b.localhost']\naliases = 'A.localhost'"), 3, "named twice (see x:1)"),
        (site("[site.'http://a.localhost']\ntargets = []"), 3, "another `name`"),
        (site("[site.localhost.com]\ntargets = []"), 3, "in quotes"),
        (site("[site.'http://b:443']\ntargets = []"), 3, "needs HTTP on port 443"),
        (site(&format!("{jwt}{route}jwt = false")), 6, "skip_guards = \"jwt\""),
        (site(&format!("{jwt}{route}jwt.optional = true")), 6, "skip_guards = \"jwt\""),
        (
            site(&format!(
                "forward_auth.pool = 'a.localhost'\n{route}forward_auth.pool = 'a.localhost'"
            )),
            6,
            "skip_guards = \"forward_auth\"",
        ),
        (
            site(
                "allow = []\n[[listener.https.route]]\nwhen = { host = 'a.localhost', path = '/a' }\npool = 'a.localhost'",
            ),
            5,
            "without its `allow`",
        ),
        (
            site("[[listener.web.route]]\npool = 'a.localhost'"),
            3,
            "no listener \"web\" for these routes",
        ),
    ] {
        let problems = load(&text, "x", &CertificateSource).expect_err(&text);
        let [problem] = &problems.list[..] else { panic!("{text}\n{problems}") };
        assert!(
            problem.line == line && problem.to_string().contains(expected),
            "{text}\n{problem}"
        );
    }
}

#[test]
fn ten_thousand_guarded_sites_with_long_names_load() {
    let domain = "a".repeat(60);
    let site = |number| {
        format!("site.'{domain}.n{number}.localhost' = {{ targets = [], deny = '10.0.0.1' }}\n")
    };
    let text: String = (0..10_000).map(site).collect();

    let config = load(&text, "x", &CertificateSource).unwrap();
    assert_eq!((config.pools.len(), routes(&config).len()), (10_000, 10_001));
}

#[test]
fn a_key_of_a_listener_in_a_site_gets_the_lines_of_that_listener() {
    for (site, key, expected) in [
        ("a.localhost", "http3", r#"":443", protocol = "http", tls.automatic = true and"#),
        ("a.localhost:8443", "tls.client_ca", "`tls.client_ca` belongs to the site's listener"),
        ("a.localhost:8443", "timeouts.client_ack", r#"[listener.https] with bind = ":8443""#),
        ("a.localhost", "timeouts.keep_alive", r#"[listener.https] with bind = ":443""#),
        ("a.localhost", "tls.certificates", r#"[listener.https] with bind = ":443""#),
        ("http://a.test:81", "trust_forwarded", r#"[listener.http] with bind = ":81""#),
    ] {
        let text = format!("[site.'{site}']\ntargets = []\n{key} = true");
        let problems = load(&text, "x", &CertificateSource).unwrap_err().to_string();
        assert!(problems.contains(expected), "{problems}");
    }
}
