//! Behind a trusted proxy, the client's address and scheme are those that the proxy reports.

use std::collections::BTreeSet;

use evenkeel_testkit::{Client, Config, Evenkeel, Origin, Response, WAIT_TIMEOUT, wait_until};

use crate::support::{run_in, start};

/// One request from this address of the loopback network, after `preamble`.
fn get(proxy: &Evenkeel, from: &str, preamble: &[u8], path: &str, lines: &str) -> Response {
    let mut client = Client::connect_from(from.parse().unwrap(), proxy.web());
    let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\n{lines}\r\n\r\n");
    client.send([preamble, request.as_bytes()].concat());
    client.response("GET")
}

fn site(origin: &Origin, trust: &str) -> Config {
    Config::http()
        .target(origin)
        .pool("affinity.by = 'cookie'")
        .listener(trust)
        .listener("security_headers = true")
        .listener("headers.response.set = { x-scheme = '{scheme}', x-client = '{client_ip}' }")
        .route("path = '/old'", "redirect.to = '{scheme}://{host}/new'")
}

/// Whether the client counts as one with TLS; every feature must agree.
#[track_caller]
fn is_secure(proxy: &Evenkeel, from: &str, preamble: &[u8], lines: &str) -> bool {
    let page = get(proxy, from, preamble, "/", lines);
    let redirect = get(proxy, from, preamble, "/old", lines);
    let signs = [
        page.header("strict-transport-security").is_some(),
        page.header("set-cookie").unwrap().ends_with("; Secure"),
        page.header("x-scheme") == Some("https"),
        redirect.header("location") == Some("https://a/new"),
        redirect.header("strict-transport-security").is_some(),
    ];
    assert_eq!(signs, [signs[0]; 5], "{lines}");
    signs[0]
}

#[test]
fn a_trusted_tls_proxy_gives_hsts_secure_cookies_and_the_https_scheme() {
    let origin = Origin::start("a");
    let proxy = start(site(&origin, "http.trust_forwarded = true"));
    for (lines, expected) in [
        ("x-forwarded-proto: https", true),
        ("forwarded: for=192.0.2.1;proto=https", true),
        ("x-forwarded-proto: http", false),
        ("x: 1", false),
    ] {
        assert_eq!(is_secure(&proxy, "127.0.0.1", b"", lines), expected, "{lines}");
        let scheme = if expected { "https" } else { "http" };
        assert_eq!(origin.journal().last().unwrap().header("x-forwarded-proto"), Some(scheme));
    }
    proxy.reload(site(&origin, ""));
    assert!(!is_secure(&proxy, "127.0.0.1", b"", "x-forwarded-proto: https"));
}

#[test]
fn tls_in_a_proxy_header_gives_hsts_and_secure_cookies() {
    let origin = Origin::start("a");
    let proxy = start(site(&origin, "proxy_protocol = 'require'\ntrusted = '127.0.0.1'"));
    for uses_tls in [true, false] {
        let addresses = [192, 0, 2, 1, 192, 0, 2, 2, 0, 1, 0, 2];
        let ssl = [0x20, 0, 5, u8::from(uses_tls), 0, 0, 0, 0];
        let header = [&b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x14"[..], &addresses, &ssl].concat();
        assert_eq!(is_secure(&proxy, "127.0.0.1", &header, "x: 1"), uses_tls);
    }
}

#[test]
fn only_listed_proxies_are_trusted_and_the_chain_is_walked_from_the_right() {
    const CHAIN: &str =
        "x-forwarded-for: 198.51.100.6, 192.0.2.1, 10.0.0.2\r\nx-forwarded-proto: https";
    let origin = Origin::start("a");
    for trust in [
        "http.trust_forwarded = ['127.0.0.1', '10.0.0.0/8']",
        "http.trust_forwarded = true\ntrusted = ['127.0.0.1', '10.0.0.0/8']",
    ] {
        let config =
            site(&origin, trust).route("path = '/own'", "pool = 'app'\nallow = '192.0.2.1'");
        let proxy = start(config);
        for (peer, client, sent, status) in [
            ("127.0.0.1", "192.0.2.1", "198.51.100.6, 192.0.2.1, 10.0.0.2, 127.0.0.1", 200),
            ("127.0.0.2", "127.0.0.2", "127.0.0.2", 403),
        ] {
            assert_eq!(get(&proxy, peer, b"", "/", CHAIN).header("x-client"), Some(client));
            assert_eq!(origin.journal().last().unwrap().header("x-forwarded-for"), Some(sent));
            assert_eq!(get(&proxy, peer, b"", "/own", CHAIN).status, status);
            assert_eq!(is_secure(&proxy, peer, b"", CHAIN), status == 200);
        }
    }
}

#[test]
fn hashing_affinity_and_the_log_use_the_forwarded_address() {
    let origins = ["a", "b"].map(Origin::start);
    for keys in ["algorithm = 'ip-hash'", "affinity = true"] {
        let config = Config::http().targets(&origins).pool(keys).access_log();
        let proxy =
            start(config.append("fields = ['proxy']").listener("http.trust_forwarded = true"));
        let served = |client: u8| {
            let lines = format!("x-forwarded-for: 192.0.2.{client}");
            get(&proxy, "127.0.0.1", b"", "/", &lines).origin().to_owned()
        };
        let first: Vec<_> = (0..32).map(served).collect();
        assert_eq!(first.iter().collect::<BTreeSet<_>>().len(), 2, "{keys}");
        assert_eq!((0..32).map(served).collect::<Vec<_>>(), first, "{keys}");
        wait_until("the log", WAIT_TIMEOUT, || proxy.access_log().len() == 64);
        let log = proxy.access_log();
        let line = log.iter().find(|line| line["client"] == "192.0.2.7:0").unwrap();
        assert!(line["proxy"].as_str().unwrap().starts_with("127.0.0.1:"), "{line}");
    }
}

#[test]
fn a_site_is_not_redirected_if_a_trusted_proxy_reports_https() {
    const SITE: &str = "[site.'a.test']\ntargets = ['10.0.0.1:1']\n\
        route = [{ when.path = '/api/**', targets = ['10.0.0.2:1'] }]\n\
        [listener.http]\nbind = ':80'\nprotocol = 'http'\nhttp.trust_forwarded = '192.0.2.1'\n";
    const RESTRICTED: &str = "[listener.https]\nbind = ':443'\nprotocol = 'http'\n\
        tls.automatic = true\nallow = '10.0.0.0/8'";
    let dir = evenkeel_testkit::TempDir::new();

    for (more, from, scheme, path, expected) in [
        ("", "192.0.2.1", "https", "/", "10.0.0.1:1"),
        ("", "192.0.2.1", "https", "/api/a", "10.0.0.2:1"),
        ("", "192.0.2.1", "http", "/api/a", "308"),
        ("", "192.0.2.2", "https", "/", "308"),
        (RESTRICTED, "192.0.2.1", "https", "/", "308"),
    ] {
        dir.write("a.toml", &format!("{SITE}{more}"));
        let (url, field) = (format!("http://a.test{path}"), format!("x-forwarded-proto: {scheme}"));
        let words = ["explain", "a.toml", "GET", &url, "--from", from, "-H", &field];
        let (_, printed) = run_in(dir.path(), &words);
        assert!(printed.lines().any(|line| line.contains(expected)), "{words:?}: {printed}");
        assert_eq!(printed.contains("gets it"), expected != "308", "{words:?}: {printed}");
    }
}

#[test]
fn a_rule_can_pass_on_the_scheme_of_an_untrusted_peer() {
    let origin = Origin::start("a");
    let rule = "headers.request.set.x-forwarded-proto = '{header:x-forwarded-proto}'";
    let config = Config::http().target(&origin).listener("http.trust_forwarded = '192.0.2.1'");
    let proxy = start(config.route("path = '/**'", format!("pool = 'app'\n{rule}")));

    let mut client = Client::connect(proxy.web());
    client.send("GET / HTTP/1.1\r\nhost: a\r\nx-forwarded-proto: https\r\n\r\n");
    assert_eq!(client.response("GET").status, 200);
    assert_eq!(origin.journal().last().unwrap().header("x-forwarded-proto"), Some("https"));
}
