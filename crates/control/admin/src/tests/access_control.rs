//! Access control: every path with every kind of caller.

use std::io::{Read, Write};
use std::net::TcpStream;

use super::harness::{CONFIG, TestApi};
use super::openapi::{finite, operations};

const TOKEN: &str = "correct-horse-battery-staple";

/// Calls a path with a request that can do no harm.
fn probe(test_api: &TestApi, method: &str, path: &str, headers: &[(&str, &str)]) -> (u16, String) {
    let path = finite(path);
    let response = test_api.call(method, &path, headers, b"");
    (response.status, format!("{}\n{}", response.head, response.body))
}

#[test]
fn every_path_but_the_probes_requires_the_token() {
    let test_api = TestApi::with(CONFIG, Some(TOKEN));
    let right = format!("Bearer {TOKEN}");
    for (method, path) in operations() {
        let is_open = matches!(path.as_str(), "/health" | "/ready");
        for wrong in
            [None, Some("Bearer wrong"), Some("Bearer"), Some(TOKEN), Some("Basic dXNlcjpwdw==")]
        {
            let headers: Vec<_> = wrong.map(|wrong| ("authorization", wrong)).into_iter().collect();
            let response = test_api.call(&method, &path, &headers, b"");
            if is_open {
                assert_eq!(response.status, 200, "{method} {path}");
            } else {
                assert_eq!(
                    (response.status, response.rejection().reason.as_str()),
                    (401, "unauthorized"),
                    "{path}"
                );
                assert_eq!(response.header("www-authenticate"), Some("Bearer"));
            }
        }
        let (status, _) = probe(&test_api, &method, &path, &[("authorization", &right)]);
        assert_ne!(status, 401, "{method} {path}");
    }
    for unknown in ["/dashboard", "/api/v1/secrets", "/healthz", "/metrics/"] {
        assert_eq!(test_api.get(unknown).status, 401, "{unknown}");
    }
    assert_eq!(
        test_api.registry.snapshot().generation,
        1 + 5,
        "with the right token: drain, reload, rollback, removals"
    );
}

#[test]
fn the_second_token_reads_no_credential_in_the_label_of_a_route() {
    for (name, expected) in [("", 403), ("name = 'partner'", 200)] {
        let config = format!(
            "[listener.web]\nbind = ':8080'\nprotocol = 'http'\n[[listener.web.route]]\n{name}\n\
             when.header.x-api-key = 'sesame'\npool = 'app'\n[pool.app]\ntargets = ['127.0.0.1:1']"
        );
        let test_api = TestApi::with(&config, Some(TOKEN));
        test_api.access.set_read_token(Some(evenkeel_config::Secret("reader".to_owned())));
        let read =
            |path: &str| probe(&test_api, "GET", path, &[("authorization", "Bearer reader")]);

        for (_, path) in operations().into_iter().filter(|(method, _)| method == "GET") {
            assert!(!read(&path).1.contains("sesame"), "{path}");
        }
        let statuses = ["/api/v1/overview", "/metrics", "/health"].map(|path| read(path).0);
        assert_eq!(statuses, [expected, expected, 200], "{name}");
    }
}

#[test]
fn the_second_token_changes_nothing_and_reads_all_but_the_configuration() {
    let test_api = TestApi::with(CONFIG, Some(TOKEN));
    test_api.access.set_read_token(Some(evenkeel_config::Secret("reader".to_owned())));

    for (method, path) in operations() {
        let (status, text) =
            probe(&test_api, &method, &path, &[("authorization", "Bearer reader")]);
        let is_change = method != "GET" && path != "/api/v1/explain";
        let is_configuration =
            ["/v1/config", "/fleet/config", "/v1/sites/", "/routes/", "web/routes", "/explain"]
                .iter()
                .any(|part| path.contains(part));
        assert_eq!(
            (status == 403, status == 401),
            (is_change || is_configuration, false),
            "{method} {path}"
        );
        assert!(text.contains("evenkeel-access: read-only"), "{text}");
    }
    assert_eq!(test_api.registry.snapshot().generation, 1);

    test_api.access.set_read_token(None);
    assert_eq!(
        probe(&test_api, "GET", "/api/v1/status", &[("authorization", "Bearer reader")]).0,
        401
    );
}

#[test]
fn metrics_may_be_left_open_and_rules_change_in_place() {
    let test_api = TestApi::with(CONFIG, Some(TOKEN));
    let secret = |text: &str| Some(evenkeel_config::Secret(text.to_owned()));
    assert_eq!(test_api.get("/metrics").status, 401);
    test_api.access.set(secret(TOKEN), true);
    assert_eq!(
        (test_api.get("/metrics").status, test_api.get("/api/v1/status").status),
        (200, 401)
    );
    test_api.access.set(secret("another"), false);
    let old = format!("Bearer {TOKEN}");
    assert_eq!(test_api.call("GET", "/api/v1/status", &[("authorization", &old)], b"").status, 401);
    assert_eq!(
        test_api.call("GET", "/api/v1/status", &[("authorization", "Bearer another")], b"").status,
        200
    );
    test_api.access.set(None, false);
    assert_eq!(
        (test_api.get("/metrics").status, test_api.get("/api/v1/status").status),
        (200, 200)
    );
}

#[test]
fn the_token_is_in_no_output() {
    let test_api = TestApi::with(CONFIG, Some(TOKEN));
    let right = format!("Bearer {TOKEN}");
    let mut everything = String::new();
    for (method, path) in operations() {
        for authorization in [right.as_str(), "Bearer wrong"] {
            everything
                .push_str(&probe(&test_api, &method, &path, &[("authorization", authorization)]).1);
        }
    }
    let authorized = [("authorization", right.as_str()), ("content-type", "application/json")];
    for (method, path, body) in [
        ("POST", "/api/v1/pools/app/targets", r#"{"address": "10.0.0.3:80"}"#),
        ("POST", "/api/v1/pools/app/targets", "{"),
        ("POST", "/api/v1/reload", ""),
        ("PUT", "/api/v1/config", "x"),
        ("GET", "/nowhere", ""),
    ] {
        let response = test_api.call(method, path, &authorized, body.as_bytes());
        everything.push_str(&response.head);
        everything.push_str(&response.body);
    }
    everything.push_str(&test_api.audit_text());
    everything.push_str(&format!("{:?}", test_api.access));
    assert!(everything.contains("evenkeel_build_info") && everything.contains("add-target"));
    assert!(!everything.contains(TOKEN));
}

#[test]
fn pages_of_other_sites_can_neither_change_nor_read() {
    let test_api = TestApi::new();
    let port = test_api.address.port();
    let ours = format!("http://127.0.0.1:{port}");
    let other_port = format!("http://127.0.0.1:{}", port ^ 1);
    let before = test_api.registry.snapshot().generation;
    for (method, path) in operations() {
        for header in [
            ("origin", "http://evil.example"),
            ("origin", "null"),
            ("origin", other_port.as_str()),
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "same-site"),
            ("host", "evil.example"),
            ("host", "127.0.0.1.nip.io"),
        ] {
            let rejected = test_api.call(&method, &path, &[header], b"");
            assert_eq!(rejected.status, 403, "{method} {path} {header:?}");
            assert_eq!(rejected.rejection().reason, "forbidden");
            assert!(rejected.header("access-control-allow-origin").is_none());
        }
    }
    assert_eq!(test_api.registry.snapshot().generation, before);
    for header in [
        ("origin", ours.as_str()),
        ("sec-fetch-site", "same-origin"),
        ("sec-fetch-site", "none"),
        ("host", &format!("localhost:{port}")),
        ("host", "[::1]:1"),
    ] {
        assert_eq!(
            test_api.call("GET", "/api/v1/status", &[header], b"").status,
            200,
            "{header:?}"
        );
    }
}

#[test]
fn a_health_check_in_http_1_0_needs_no_host() {
    let test_api = TestApi::new();
    for (version, expected) in [("1.0", "HTTP/1.0 200"), ("1.1", "HTTP/1.1 403")] {
        let mut stream = TcpStream::connect(test_api.address).unwrap();
        write!(stream, "GET /health HTTP/{version}\r\nconnection: close\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with(expected), "{response}");
    }
}

#[test]
fn forms_and_plain_text_change_nothing() {
    let test_api = TestApi::new();
    let before = test_api.registry.snapshot().generation;
    let body = br#"{"address": "10.0.0.3:80"}"#;
    for content in [
        None,
        Some("text/plain"),
        Some("application/x-www-form-urlencoded"),
        Some("multipart/form-data; boundary=x"),
        Some("application/toml"),
    ] {
        let headers: Vec<_> =
            content.map(|content| ("content-type", content)).into_iter().collect();
        let rejected = test_api.call("POST", "/api/v1/pools/app/targets", &headers, body);
        assert_eq!(
            (rejected.status, rejected.rejection().at.as_deref()),
            (415, Some("content-type")),
            "{content:?}"
        );
    }
    let rejected = test_api.json("PUT", "/api/v1/config", CONFIG);
    assert_eq!((rejected.status, rejected.rejection().at.as_deref()), (415, Some("content-type")));
    assert_eq!(test_api.registry.snapshot().generation, before);
}

#[test]
fn responses_forbid_caching_and_sniffing() {
    let test_api = TestApi::new();
    for path in ["/health", "/api/v1/status", "/api/v1/nowhere", "/metrics"] {
        let response = test_api.get(path);
        assert_eq!(response.header("cache-control"), Some("no-store"), "{path}");
        assert_eq!(response.header("x-content-type-options"), Some("nosniff"), "{path}");
    }
}

#[test]
fn rejections_are_counted() {
    let test_api = TestApi::with(CONFIG, Some(TOKEN));
    test_api.get("/api/v1/status");
    test_api.call("GET", "/health", &[("origin", "null")], b"");
    let right = format!("Bearer {TOKEN}");
    let page = test_api.call("GET", "/metrics", &[("authorization", &right)], b"").body;
    assert!(page.contains("evenkeel_admin_refused_total{reason=\"unauthorized\"} 1\n"), "{page}");
    assert!(page.contains("evenkeel_admin_refused_total{reason=\"forbidden\"} 1\n"), "{page}");
}
