//! Which certificates are ordered, and from which issuers.

use crate::{CertificateName, Files, IssuerChoice, IssuerSelector, Source, load};

const ISSUERS: &str = "
    issuer.public.accept_terms = true
    issuer.google = { accept_terms = true, directory = 'https://dv.acme-v02.api.pki.goog/directory' }
    issuer.corp = { accept_terms = true, directory = 'http://127.0.0.1:1/', names = ['*.in.example', '*.office.lan'] }
    issuer.shop = { accept_terms = true, names = ['shop.in.example', '*.shop.in.example'] }";

/// Has only the system's authorities.
struct TrustSource;

impl Source for TrustSource {
    fn include(&self, _: &str) -> Result<Files<'_>, String> {
        Err("there are no other files".into())
    }

    fn env(&self, _: &str) -> Option<String> {
        None
    }

    fn secret_file(&self, _: &str) -> Result<String, String> {
        Err("there are no secrets".into())
    }

    fn authorities(&self, _: Option<&str>) -> Result<String, String> {
        Ok(include_str!("../../../../tests/golden/tls/ca.pem").into())
    }
}

/// What `describe` says about the first listener with automatic certificates, or the problem.
fn examine(text: &str, describe: impl Fn(&IssuerSelector<'_>) -> String) -> String {
    let config = match load(text, "x", &TrustSource) {
        Ok(config) => config,
        Err(problems) => return problems.to_string(),
    };

    let mut listeners = config.listeners.iter();
    describe(&listeners.find_map(|one| IssuerSelector::new(one, &config.issuers)).unwrap())
}

fn issuers(selector: &IssuerSelector<'_>, name: &CertificateName) -> String {
    Vec::from_iter(selector.issuers_for(name).iter().map(IssuerChoice::name)).join(" ")
}

/// The issuers of a site.
fn chosen(keys: &str, host: &str) -> String {
    let text = format!("{keys}\nsite.'{host}'.respond.status = 200");
    examine(&text, |selector| issuers(selector, &CertificateName::new(host).unwrap()))
}

/// The names that are ordered, each with its issuers.
fn ordered(text: &str) -> String {
    examine(text, |selector| {
        let names = selector.names();
        let is_shared = |host: &CertificateName| {
            let above = CertificateName::wildcard_of(host.as_str()).unwrap_or_default();
            let mut wildcards = names.iter().filter(|one| *one != host && one.as_str() == above);
            wildcards.any(|wildcard| selector.may_share(host, wildcard))
        };

        let own = names.iter().filter(|name| !is_shared(name));
        let mut lines =
            Vec::from_iter(own.map(|name| format!("{name}: {}", issuers(selector, name))));
        lines.sort();
        lines.join(", ")
    })
}

#[test]
fn a_name_gets_only_the_issuers_that_match_it_best() {
    for (host, expected) in [
        ("in.example", "public google"),
        ("a.login.example", "public google"),
        ("a.b.in.example", "corp"),
        ("a.office.lan", "corp"),
        ("shop.in.example", "shop"),
        ("a.shop.in.example", "shop"),
    ] {
        assert_eq!(chosen(ISSUERS, host), expected, "{host}");
    }

    assert!(chosen(ISSUERS, "*.office.lan").contains("a wildcard needs the challenge dns-01"));
    let narrow = "issuer.a = { accept_terms = true, names = 'a.example' }";
    assert!(chosen(narrow, "b.example").contains("add it to `names`"));
}

#[test]
fn private_names_go_to_local_and_need_no_accepted_terms() {
    let listed = format!(
        "{ISSUERS}\nlistener.web = {{ bind = ':443', protocol = 'http', tls.automatic.issuers = 'public' }}"
    );
    for keys in ["", ISSUERS, &listed] {
        for host in ["nas.home.arpa", "*.nas.lan", "nas.local"] {
            assert_eq!(chosen(keys, host), "local", "{host}");
        }
    }
}

#[test]
fn a_private_name_gets_a_certificate_although_the_only_issuer_is_an_unknown_url() {
    let issuer = |url: &str, keys: &str| {
        format!("issuer.ca = {{ accept_terms = true, directory = '{url}'{keys} }}")
    };
    let public = issuer("https://acme.example.net/directory", "");
    let listed = format!(
        "{public}\nlistener.web = {{ bind = ':443', protocol = 'http', tls.automatic.issuers = 'ca' }}"
    );

    for (keys, of_localhost, of_lan) in [
        (public, "local", "ca local"),
        (listed, "ca", "ca"),
        (issuer("https://acme.example.net/", ", ca = 'root.pem'"), "local", "ca"),
        (issuer("https://ca.lan/", ""), "local", "ca"),
        (issuer("https://step-ca:9000/", ""), "local", "ca"),
        (issuer("http://127.0.0.1:1/", ""), "local", "ca"),
        (issuer("https://ca.lan/", ", names = '*.localhost'"), "ca", "local"),
    ] {
        assert_eq!(chosen(&keys, "app.localhost"), of_localhost, "{keys}");
        assert_eq!(chosen(&keys, "nas.lan"), of_lan, "{keys}");
    }
}

const SHARING: &str = "issuer.a = { accept_terms = true, dns.command = 'a', wildcards = ['*.x.example', '*.unused.example'] }
    issuer.b.accept_terms = true";

fn site(host: &str, keys: &str) -> String {
    format!("\nsite.'{host}' = {{ respond.status = 200{keys} }}")
}

#[test]
fn hosts_one_level_below_a_wildcard_share_it() {
    let hosts = ["x.example", "a.x.example", "b.x.example", "a.b.x.example"];
    let sites = hosts.map(|host| site(host, "")).concat();
    assert_eq!(
        ordered(&format!("{SHARING}{sites}")),
        "*.x.example: a, a.b.x.example: a b, x.example: a b"
    );

    let listener = |keys: &str| {
        format!(
            "{SHARING}\npool.p.targets = []\n[listener.w]\nbind = ':443'\nprotocol = 'http'\npool = 'p'\n{keys}"
        )
    };
    let on_demand = "tls.automatic.on_demand = { names = '*.x.example', agents = true }";
    assert_eq!(ordered(&listener(on_demand)), "*.x.example: a");
    let of_other = "tls.automatic = { names = 'a.x.example', issuers = 'b' }";
    assert!(ordered(&listener(of_other)).contains("a.x.example: b"));
}

#[test]
fn the_issuer_of_a_site_takes_precedence() {
    let local = ", issuer = 'local'";
    for (sites, expected) in [
        (
            site(
                "a.example",
                ", issuer = 'local', aliases = 'b.example', redirect_from = 'c.example'",
            ),
            "a.example: local, b.example: local, c.example: local",
        ),
        (site("a.x.example", local), "a.x.example: local"),
        (site("a.x.example", ", issuer = 'a'"), "*.x.example: a"),
        (
            site("a.x.example", local) + &site("b.x.example", ""),
            "*.x.example: a, a.x.example: local",
        ),
        (
            site("*.y.example", local) + &site("a.y.example", ""),
            "*.y.example: local, a.y.example: a b",
        ),
        (site("a.example", ", issuer = 'c'"), "there is no issuer \"c\""),
        (site("a.lan", ", issuer = 'b'"), "a public CA certifies no private name"),
        (site("http://a.example", local), "its listener needs tls.automatic"),
        (
            site("a.example", ", issuer = 'a', route = [{ when.path = '/a', issuer = 'b' }]"),
            "the routes for a.example have different issuers",
        ),
    ] {
        let found = ordered(&format!("{SHARING}{sites}"));
        assert!(
            found == expected || found.starts_with("error") && found.contains(expected),
            "{found}"
        );
    }
}

#[test]
fn mistakes_in_an_issuer_are_named() {
    for (keys, expected) in [
        ("wildcards = '*.a.example'", "a wildcard needs the challenge dns-01"),
        ("wildcards = 'a.example', dns.command = 'a'", "a.example is not a wildcard"),
        ("dns.provider = 'cloudflare'", "cloudflare needs `token`"),
        ("dns.provider = 'porkbun'", "porkbun needs `secret`"),
        ("dns.provider = 'route53'", "\"cloudflare\""),
        ("dns = { provider = 'desec', token = 'abc' }", "must not contain the secret itself"),
        ("dns = { provider = 'desec', user = 'a' }", "desec takes no `user`"),
        ("dns = { provider = 'desec', endpoint = 'http://a.example' }", "without encryption"),
        ("dns.provider = 'httpreq'", "httpreq needs `endpoint`"),
        ("dns = { provider = 'httpreq', endpoint = 'http://a/', user = 'a' }", "needs `secret`"),
        ("dns = { command = 'a', endpoint = 'http://a/' }", "no effect without `provider`"),
        ("dns = { command = 'a', provider = 'desec' }", "exactly one method"),
    ] {
        let found = chosen(&format!("issuer.a = {{ accept_terms = true, {keys} }}"), "a.example");
        assert!(found.contains(expected), "{found}");
    }
}
