//! `firewall`, with mocks of both protocols.

use evenkeel_admin_api::{Problem, Severity};
use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, Response, TempDir, WAIT_TIMEOUT, WebSocket, hash, wait_until,
};
use evenkeel_tests::common::cli::run_cli_on;
use evenkeel_tests::common::firewall::{KEY, MULTIPART, MockFirewall, STALL, WORD, upload};

use super::helpers::{get, received, with_routes};
use crate::support::start;

const DENIED: (u16, &str) = (403, "firewall-denied");
const TOO_LARGE: (u16, &str) = (413, "firewall-body-too-large");
const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";
const HEAD_OF_LARGE: &str = "firewall = { name = 'main', large_bodies = 'head' }";
const ENFORCE: &str = "firewall.name = 'main'";
const OBSERVE: &str = "firewall = { name = 'main', mode = 'observe' }";

fn config(origin: &Origin, routes: &[(&str, &str)]) -> Config {
    let config = Config::http().workers(2).access_log().target(origin);
    with_routes(config.listener("http.trust_forwarded = ['127.0.0.0/8']"), routes)
}

fn crowdsec(files: &TempDir, key: &str) -> String {
    format!("protocol = 'crowdsec'\nkey.file = {:?}", files.write("key", key))
}

/// `fields` must declare the framing of `body`.
fn send(proxy: &Evenkeel, path: &str, fields: &str, body: &str) -> Response {
    let mut client = Client::connect(proxy.web());
    client.send(format!("POST {path} HTTP/1.1\r\nhost: admin.test\r\n{fields}\r\n\r\n{body}"));
    client.response("POST")
}

fn post(proxy: &Evenkeel, path: &str, media_type: &str, body: &str) -> Response {
    send(
        proxy,
        path,
        &format!("content-type: {media_type}\r\ncontent-length: {}", body.len()),
        body,
    )
}

fn post_chunked(proxy: &Evenkeel, path: &str, media_type: &str, body: &str) -> Response {
    let fields = format!("content-type: {media_type}\r\ntransfer-encoding: chunked");
    send(proxy, path, &fields, &format!("{:x}\r\n{body}\r\n0\r\n\r\n", body.len()))
}

/// The field `firewall` in the log line of this path.
fn mark(proxy: &Evenkeel, path: &str) -> Option<String> {
    let line = || proxy.access_log().into_iter().find(|line| line["path"] == path);
    wait_until("the log line", WAIT_TIMEOUT, || line().is_some());
    line().unwrap()["firewall"].as_str().map(str::to_owned)
}

/// Waits for a problem of this kind whose message or evidence has `text`.
fn problem(proxy: &Evenkeel, kind: &str, text: &str) -> Problem {
    let find = || {
        let mut all = proxy.admin.status().problems.into_iter().filter(|own| own.kind == kind);
        all.find(|own| own.evidence.iter().chain([&own.message]).any(|line| line.contains(text)))
    };
    wait_until(text, WAIT_TIMEOUT, || find().is_some());
    find().unwrap()
}

#[test]
fn the_firewall_gets_the_request_as_the_client_wrote_it() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::http();
    let keys = format!("{ENFORCE}\nrewrite.add_prefix = '/app'\nheaders.request.remove = 'x-a'");
    let proxy = start(firewall.add_to(config(&origin, &[("/**", &keys)]), ""));

    let fields = "x-a: 1\r\nx-forwarded-for: 10.0.0.1, 192.0.2.7\r\nx-real-ip: 10.0.0.2\r\ncontent-length: 3";
    assert_eq!(send(&proxy, "/%61/./b?c=%64", fields, "e=f").status, 200);

    let check = firewall.last();
    assert_eq!(
        [check.head.word(0), check.head.word(1), &check.body],
        ["POST", "/%61/./b?c=%64", "e=f"]
    );
    for (name, value) in [
        ("host", "admin.test"),
        ("x-a", "1"),
        ("x-forwarded-for", "192.0.2.7"),
        ("x-real-ip", "192.0.2.7"),
        ("x-received-x-forwarded-for", "10.0.0.1, 192.0.2.7"),
        ("x-received-x-real-ip", "10.0.0.2"),
    ] {
        assert_eq!(check.head.header(name), Some(value), "{name}");
    }
    assert_eq!(origin.journal().last().unwrap().body_hash, hash(b"e=f"));
}

#[test]
fn the_firewall_also_gets_each_header_as_an_application_may_read_it() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::http();
    let proxy = start(firewall.add_to(config(&origin, &[("/**", ENFORCE)]), ""));

    let fields = ["User_Agent: a", "X.Note: b", "Content_Length: 7", "Transfer_Encoding: chunked"];
    assert_eq!(get(&proxy, "/", &fields).status, 200);

    let check = firewall.last();
    for (name, value) in [
        ("user_agent", Some("a")),
        ("user-agent", Some("a")),
        ("x-note", Some("b")),
        ("content-length", None),
        ("transfer-encoding", None),
    ] {
        assert_eq!(check.head.header(name), value, "{name}");
    }

    // nginx rejects some fields if they occur twice.
    get(&proxy, "/", &["If_None_Match: a", "If-None-Match: a"]);
    assert_eq!(
        firewall
            .last()
            .head
            .headers
            .iter()
            .filter(|(name, _)| name.eq_ignore_ascii_case("if-none-match"))
            .count(),
        1
    );
}

#[test]
fn check_live_warns_of_a_prefix_that_the_firewall_does_not_check() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::http();
    let keys = "test_path = '/?a=marmalade'";
    let proxy = start(firewall.add_to(config(&origin, &[("/**", ENFORCE)]), keys));

    let output = run_cli_on(&proxy, &["check", "--live", proxy.config_path().to_str().unwrap()]);
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(output.stderr.contains("it allows /healthz-x/?a=marmalade"), "{output:?}");
    assert_eq!(output.stderr.matches("reach the application unchecked").count(), 1);
}

#[test]
fn appsec_gets_its_headers_and_neither_side_gets_those_of_a_client() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::appsec();
    let files = TempDir::new();
    let proxy =
        start(firewall.add_to(config(&origin, &[("/**", ENFORCE)]), &crowdsec(&files, KEY)));

    let forged = ["X-Crowdsec-Appsec-Ip: 10.0.0.1", "x_crowdsec_appsec_uri: /b", "user-agent: own"];
    assert_eq!(get(&proxy, "/%61?b", &forged).status, 200);

    let head = firewall.last().head;
    let own = head.headers.iter().filter(|(name, _)| name.to_lowercase().contains("appsec"));
    let own: Vec<_> = own.map(|(_, value)| value.as_str()).collect();
    assert_eq!(own, ["127.0.0.1", "GET", "/%61?b", "admin.test", "11", KEY, "own"]);
    assert_eq!([head.word(0), head.word(1)], ["GET", "/"]);

    let at_target = format!("{:?}", origin.journal().last().unwrap().head).to_lowercase();
    assert!(!at_target.contains("appsec") && !at_target.contains(KEY), "{at_target}");
    assert_eq!(received(&origin, "user-agent"), ["own"]);

    assert_eq!(post(&proxy, "/", FORM, &format!("a={WORD}")).status_and_reason(), DENIED);
    assert_eq!(firewall.last().head.word(0), "POST");
    assert_eq!(get(&proxy, "/teapot", &[]).status, 418);
    assert_eq!(origin.journal().len(), 1);
}

#[test]
fn only_a_rejection_counts_towards_a_ban() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::appsec();
    let files = TempDir::new();
    let config = config(&origin, &[("/**", ENFORCE)])
        .listener("ban = { after = '1/h', on = 'firewall-denied' }");
    let proxy = start(firewall.add_to(config, &crowdsec(&files, KEY)));
    let from =
        |client: &str, path: &str| get(&proxy, path, &[&format!("x-forwarded-for: {client}")]);

    for _ in 0..3 {
        let page = from("192.0.2.1", "/challenge");
        assert_eq!((page.status, page.text().as_str()), (200, "<p>wait</p>"));
        assert_eq!(page.header("content-type"), Some("text/html"));
        assert_eq!(page.header("set-cookie"), Some("a=1"));
    }
    assert!(origin.journal().is_empty());

    for (client, path) in [("192.0.2.2", format!("/{WORD}")), ("192.0.2.3", "/teapot".to_owned())] {
        wait_until("the ban", WAIT_TIMEOUT, || {
            from(client, &path).header("x-evenkeel-reason") == Some("client-banned")
        });
    }
    assert_eq!(from("192.0.2.1", "/").status, 200);
}

#[test]
fn padding_carries_no_form_or_json_past_the_firewall() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::http();
    let routes = [("/**", ENFORCE), ("/import", HEAD_OF_LARGE)];
    let proxy = start(firewall.add_to(config(&origin, &routes), "body_bytes = 2000"));

    let padded = |bytes: usize| format!("{}{WORD}", " ".repeat(bytes - WORD.len()));
    for post in [post, post_chunked] {
        for media_type in [FORM, JSON, "text/xml"] {
            assert_eq!(post(&proxy, "/", media_type, &padded(2000)).status_and_reason(), DENIED);
            assert_eq!(post(&proxy, "/", media_type, &padded(2001)).status_and_reason(), TOO_LARGE);
        }
        let form = upload(&padded(3000), 10);
        assert_eq!(post(&proxy, "/", MULTIPART, &form).status_and_reason(), TOO_LARGE);
    }

    // The chunks have extensions, so few bytes of the body fit into the buffer.
    let chunk = |byte: char| format!("1;{}\r\n{byte}\r\n", "a".repeat(100));
    let chunks: String = padded(200).chars().map(chunk).collect();
    let fields = format!("content-type: {JSON}\r\ntransfer-encoding: chunked");
    let response = send(&proxy, "/", &fields, &format!("{chunks}0\r\n\r\n"));
    assert!((400..500).contains(&response.status), "{response:?}");
    assert!(origin.journal().is_empty());

    assert_eq!(post(&proxy, "/import", JSON, &padded(2001)).status, 200);
    assert_eq!(mark(&proxy, "/import").as_deref(), Some("head-only"));

    let head = firewall.last().head;
    assert_eq!(head.header("content-type"), None);
    assert_eq!(head.header("x-received-content-type"), Some(JSON));
}

#[test]
fn large_uploads_pass_only_where_a_route_allows_it_and_are_marked_in_the_log() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::http();
    let routes = [("/**", HEAD_OF_LARGE), ("/strict", ENFORCE)];
    let proxy = start(firewall.add_to(config(&origin, &routes), "body_bytes = 2000"));

    let large = upload("text", 100_000);
    for (path, media_type, body, checked_bytes, expected) in [
        ("/small", MULTIPART, &upload("text", 1000), upload("text", 1000).len(), None),
        ("/form", MULTIPART, &large, 2000, Some("body-cut")),
        ("/file", "image/png", &large, 0, Some("head-only")),
    ] {
        assert_eq!(post(&proxy, path, media_type, body).status, 200, "{path}");
        assert_eq!(origin.journal().last().unwrap().body_hash, hash(body.as_bytes()), "{path}");
        assert_eq!(firewall.last().body.len(), checked_bytes, "{path}");
        assert_eq!(mark(&proxy, path).as_deref(), expected, "{path}");
    }
    assert!(firewall.checks()[1].body.ends_with("\r\n--edge--\r\n"));

    for post in [post, post_chunked] {
        for media_type in [MULTIPART, "image/png"] {
            let response = post(&proxy, "/strict", media_type, &upload("text", 3000));
            assert_eq!(response.status_and_reason(), TOO_LARGE, "{media_type}");
        }
    }
}

#[test]
fn a_websocket_is_checked_by_its_handshake() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::http();
    let proxy = start(firewall.add_to(config(&origin, &[("/**", ENFORCE)]), ""));

    let mut socket = WebSocket::connect(proxy.web(), "/", WAIT_TIMEOUT).unwrap();
    socket.send(WORD).unwrap();
    assert_eq!(socket.receive().unwrap(), WORD);
    assert!(WebSocket::connect(proxy.web(), &format!("/{WORD}"), WAIT_TIMEOUT).is_err());

    // Asking for an upgrade does not hide a body.
    let fields = format!("connection: upgrade\r\nupgrade: a\r\ncontent-length: {}", WORD.len());
    assert_eq!(send(&proxy, "/", &fields, WORD).status_and_reason(), DENIED);
}

#[test]
fn a_failure_rejects_unless_on_error_says_otherwise_and_both_are_problems() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::http();
    let with = |keys| firewall.add_to(config(&origin, &[("/**", ENFORCE)]), keys);
    let proxy = start(with("timeout = '100ms'"));

    for path in ["/broken", &format!("/{STALL}")] {
        assert_eq!(get(&proxy, path, &[]).status_and_reason(), (503, "firewall-failed"));
    }
    problem(&proxy, "firewall-failing", "requests are rejected: pool firewall gives no response");
    assert!(origin.journal().is_empty());

    let proxy = start(with("on_error = 'pass'"));
    assert_eq!(get(&proxy, "/broken", &[]).status, 200);
    assert_eq!(mark(&proxy, "/broken").as_deref(), Some("unchecked"));
    problem(&proxy, "firewall-failing", "requests pass unchecked: it responds with status 500");
    assert_eq!(get(&proxy, &format!("/{WORD}"), &[]).status_and_reason(), DENIED);
}

#[test]
fn check_live_shows_whether_the_firewall_rejects_something() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::appsec();
    let files = TempDir::new();
    let with = |key, test_path: &str| {
        let keys = format!("{}\ntest_path = '{test_path}'", crowdsec(&files, key));
        firewall.add_to(config(&origin, &[("/**", ENFORCE)]), &keys)
    };
    let proxy = start(with("wrong", "/"));

    assert_eq!(get(&proxy, "/", &[]).status_and_reason(), (503, "firewall-failed"));
    problem(&proxy, "firewall-failing", "it does not accept the key");

    for (key, test_path, is_ok, text) in [
        ("wrong", "/?a=marmalade", false, "it does not accept the key"),
        (KEY, "/?a=jam", false, "it does not reject /?a=jam"),
        (KEY, "/?a=marmalade", true, "it allows / and rejects /?a=marmalade"),
    ] {
        proxy.write_config(with(key, test_path));
        let output =
            run_cli_on(&proxy, &["check", "--live", proxy.config_path().to_str().unwrap()]);
        assert!(output.stderr.contains(text), "{output:?}");
        assert_eq!(output.code == Some(0), is_ok, "{output:?}");
    }

    // A reload reads the key again.
    proxy.admin.reload();
    assert_eq!(get(&proxy, "/", &[]).status, 200);
}

#[test]
fn an_observed_request_does_not_wait() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::http();
    let proxy = start(firewall.add_to(config(&origin, &[("/**", OBSERVE)]), "timeout = '1h'"));

    assert_eq!(get(&proxy, &format!("/{STALL}"), &[]).status, 200);
    assert_eq!(post(&proxy, "/", FORM, STALL).status, 200);
    wait_until("both checks", WAIT_TIMEOUT, || firewall.checks().len() == 2);

    assert_eq!(get(&proxy, "/broken", &[]).status, 200);
    problem(&proxy, "firewall-failing", "requests pass unchecked");
}

#[test]
fn status_lists_what_would_be_rejected_by_route_and_client() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::http();
    let with = |keys: &str| {
        let [shop, blog] =
            ["shop", "blog"].map(|name| format!("name = '{name}'\n{OBSERVE}\n{keys}"));
        firewall
            .add_to(config(&origin, &[("/**", &shop), ("/blog/**", &blog)]), "body_bytes = 2000")
    };
    let proxy = start(with(""));
    let from = |client: u8, path: &str| {
        assert_eq!(get(&proxy, path, &[&format!("x-forwarded-for: 192.0.2.{client}")]).status, 200);
    };

    for (media_type, body) in
        [(FORM, WORD), (JSON, &" ".repeat(3000)), (MULTIPART, &upload(WORD, 9000))]
    {
        assert_eq!(post_chunked(&proxy, "/blog/new", media_type, body).status, 200);
        assert_eq!(origin.journal().last().unwrap().body_hash, hash(body.as_bytes()));
    }
    for client in 1..=5 {
        from(client, &format!("/search?q={WORD}"));
    }

    let kind = "firewall-would-reject";
    problem(
        &proxy,
        kind,
        "On route blog, the firewall main would have rejected 3 requests of 1 client",
    );
    let shop = problem(
        &proxy,
        kind,
        "On route shop, the firewall main would have rejected 5 requests of 5 clients",
    );
    assert_eq!(shop.severity, Severity::Notice);
    problem(&proxy, kind, "The path /search was requested by 5 clients");

    // The record survives a change of other keys.
    proxy.reload(with("security_headers = true"));
    for client in (1..=5).chain(1..=5) {
        from(client, "/");
    }
    let shop = problem(&proxy, kind, "It allows most other requests of 5 clients");
    assert_eq!(shop.severity, Severity::Warning);
}

#[test]
fn sites_snippets_other_guards_and_explain_know_the_firewall() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::http();
    let config = Config::http().without_default_pool().target(&origin).append(format!(
        "[snippet.guarded]
        {ENFORCE}
        [site.'admin.test']
        listener = 'web'
        pool = 'app'
        snippets = 'guarded'
        route = [
            {{ when.path = '/open', skip_guards = 'firewall' }},
            {{ when.path = '/closed', allow = [] }},
            {{ when.path = '/own', respond.status = 200 }},
        ]"
    ));
    let proxy = start(firewall.add_to(config, ""));

    for (path, status, checks) in
        [("/open", 200, 0), ("/closed", 403, 0), ("/", 403, 1), ("/own", 403, 2)]
    {
        assert_eq!(get(&proxy, &format!("{path}?{WORD}"), &[]).status, status, "{path}");
        assert_eq!(firewall.checks().len(), checks, "{path}");
    }

    let url = format!("http://admin.test:{}/", proxy.web().port());
    let explained = run_cli_on(&proxy, &["explain", "--live", "GET", &url]).expect_success();
    assert!(explained.contains("main in the pool firewall decides"), "{explained}");
    assert_eq!(firewall.checks().len(), 2);
}

#[test]
fn responses_are_shared_by_the_cache_and_hits_are_checked() {
    let origin = Origin::start("a");
    origin.set(|origin| origin.headers = vec![("cache-control".into(), "max-age=600".into())]);
    let firewall = MockFirewall::http();
    let keys = format!("{ENFORCE}\ncache = true");
    let proxy = start(firewall.add_to(config(&origin, &[("/**", &keys)]), ""));

    wait_until("a hit", WAIT_TIMEOUT, || {
        let before = origin.journal().len();
        get(&proxy, "/", &[]).status == 200 && origin.journal().len() == before
    });
    assert_eq!(get(&proxy, "/", &[&format!("x-a: {WORD}")]).status_and_reason(), DENIED);
}

#[test]
fn a_request_that_is_handed_over_is_checked_once_and_keeps_its_body() {
    let [first, second] = ["first", "second"].map(Origin::start);
    first.set(|origin| origin.status = 404);

    for keys in [ENFORCE, OBSERVE] {
        let firewall = MockFirewall::http();
        let config = config(&first, &[("/**", &format!("{keys}\nnext_route.404 = 'next'"))])
            .route("handed_over = true", format!("name = 'next'\npool = 'second'\n{keys}"))
            .add_pool("second", [&second], "");
        let proxy = start(firewall.add_to(config, ""));

        let mut client = Client::connect(proxy.web());
        client.send_request("PUT", "a", b"text");
        assert_eq!(client.response("PUT").origin(), "second", "{keys}");
        assert_eq!(second.journal().last().unwrap().body_hash, hash(b"text"));

        wait_until("the check", WAIT_TIMEOUT, || !firewall.checks().is_empty());
        drop(client);
        proxy.admin.assert_idle();
        assert_eq!(firewall.checks().len(), 1, "{keys}");
    }
}

#[test]
fn a_client_that_the_firewalls_queue_sheds_is_no_failure() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::http();
    let limits = "limits = { connections = 1, fair = true, queue_timeout = '10ms' }";
    let config = config(&origin, &[("/**", ENFORCE)]);
    let proxy = start(firewall.add_with_pool_keys(config, "timeout = '1h'", limits));

    let mut stalled = Client::connect(proxy.web());
    stalled.send(format!("GET /{STALL} HTTP/1.1\r\nhost: admin.test\r\n\r\n"));
    wait_until("the first check", WAIT_TIMEOUT, || firewall.checks().len() == 1);

    assert_eq!(get(&proxy, "/", &[]).status_and_reason(), (503, "queue-shed"));
    assert!(origin.journal().is_empty());
    assert!(proxy.admin.status().problems.iter().all(|own| own.kind != "firewall-failing"));
}

#[test]
fn a_limit_of_the_firewall_below_body_bytes_is_named() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::http();

    for (body_bytes, is_too_large) in [("1MiB", false), ("2MiB", true)] {
        let keys = format!("body_bytes = '{body_bytes}'\ntest_path = '/{WORD}'\ntimeout = '1h'");
        let proxy = start(firewall.add_to(config(&origin, &[("/**", HEAD_OF_LARGE)]), &keys));

        let response = post(&proxy, "/", MULTIPART, &upload("text", 1_500_000));
        assert_eq!(response.status, if is_too_large { 413 } else { 200 });
        assert_eq!(response.header("x-evenkeel-reason") == Some(TOO_LARGE.1), is_too_large);

        let output =
            run_cli_on(&proxy, &["check", "--live", proxy.config_path().to_str().unwrap()]);
        assert_eq!(output.code, Some(0), "{output:?}");
        assert_eq!(output.stderr.contains("harmless JSON"), is_too_large, "{output:?}");
    }
}

#[test]
fn a_url_that_appsec_cannot_parse_is_rejected_and_is_no_failure() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::appsec();
    let files = TempDir::new();
    let keys = format!("{}\non_error = 'pass'\npath = '/appsec'", crowdsec(&files, KEY));
    let proxy = start(firewall.add_to(config(&origin, &[("/**", ENFORCE)]), &keys));

    assert_eq!(get(&proxy, "//a:b/", &[]).status, 400);
    wait_until("the reason", WAIT_TIMEOUT, || proxy.admin.requests_ended("firewall-denied") == 1);
    assert_eq!(firewall.last().head.word(1), "/appsec");
    assert!(origin.journal().is_empty());
    assert!(proxy.admin.status().problems.iter().all(|own| own.kind != "firewall-failing"));
}

#[test]
fn a_challenge_of_appsec_keeps_its_own_policy() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::appsec();
    let files = TempDir::new();

    for rule in ["set", "add"] {
        let keys = format!("{ENFORCE}\nheaders.response.{rule}.content-security-policy = 'site'");
        let config = config(&origin, &[("/**", &keys)]);
        let proxy = start(firewall.add_to(config, &crowdsec(&files, KEY)));

        for (path, expected) in [("/challenge", "own"), ("/", "site")] {
            let headers = get(&proxy, path, &[]).headers;
            let is_policy = |name: &str| name.eq_ignore_ascii_case("content-security-policy");
            let policies = headers.iter().filter(|(name, _)| is_policy(name));
            assert_eq!(policies.map(|(_, value)| value).collect::<Vec<_>>(), [expected], "{rule}");
        }
    }
}
