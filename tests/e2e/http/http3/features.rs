//! `Alt-Svc`, logs, counters, certificates and access rules.

use std::io::Write;

use evenkeel_testkit::{Stream, read_response, wait_until};

use super::client::Failure;
use super::*;
use crate::process::helpers::run_cli_on;

/// All `Alt-Svc` values of a response over TCP.
fn alt_svc(site: &Site, host: &str) -> Vec<String> {
    let mut stream = site
        .tls()
        .connect(Stream::connect(&site.address().into(), WAIT_TIMEOUT).unwrap(), "a.test")
        .unwrap();
    write!(stream, "GET / HTTP/1.1\r\nhost: {host}\r\n\r\n").unwrap();
    let raw = String::from_utf8(read_response(&mut stream, "GET").unwrap().raw).unwrap();
    raw.lines().filter_map(|line| line.strip_prefix("alt-svc: ")).map(str::to_owned).collect()
}

#[test]
fn alt_svc_names_the_port_that_the_client_has_used() {
    let site = Site::new();
    site.origin.set(|origin| origin.headers.push(("alt-svc".into(), "h3=\":1\"".into())));
    let proxy = start(site.https());
    assert_eq!(alt_svc(&site, "a.test"), ["h3=\":1\""]);
    let respond = "respond = { status = 403 }";
    for (config, host, expected) in [
        (site.config(), "a.test", "h3=\":443\"; ma=86400"),
        (site.config(), "a.test:8443", "h3=\":8443\"; ma=86400"),
        (site.config(), "[::1]", "h3=\":443\"; ma=86400"),
        (site.config().route("path = '/'", respond), "a.test", "h3=\":443\"; ma=86400"),
        (site.https().listener("http3.advertise = 7"), "a.test:8443", "h3=\":7\"; ma=86400"),
        (site.config().listener("headers.response.set.alt-svc = 'clear'"), "a.test", "clear"),
    ] {
        proxy.reload(config);
        assert_eq!(alt_svc(&site, host), [expected]);
    }
}

#[test]
fn optional_client_certificates_withdraw_the_advertisement() {
    let site = Site::new();
    site.origin.set(|origin| origin.headers.push(("alt-svc".into(), "h3=\":1\"".into())));
    let tls = "tls.client_ca = '{dir}/ca.pem'\ntls.client_certificate = 'optional'";
    let _proxy = start(site.config().listener(site.files.expand(tls)));

    assert_eq!(alt_svc(&site, "a.test"), [""; 0]);
    run(async {
        let (_, fields, _) = site.connect().await.get("/", &[]).await.unwrap();
        assert_eq!(Vec::from_iter(fields.get_all("alt-svc")), ["clear"]);
    });
}

#[test]
fn requests_are_logged_and_counted() {
    let site = Site::new();
    let proxy = start(site.config().access_log());
    run(async {
        let client = site.connect().await;
        let (status, fields, body) = client
            .get("/a?b", &[("cookie", "a=1"), ("cookie", "b=2"), ("x-answer-bytes", "7000")])
            .await
            .unwrap();
        assert_eq!((status, fields["x-origin"].as_bytes(), body.len()), (200, &b"a"[..], 7_000));
        let seen = site.origin.journal().last().unwrap();
        let names = ["host", "cookie", "x-forwarded-for", "x-forwarded-proto", "transfer-encoding"];
        assert_eq!(
            names.map(|name| seen.header(name)),
            [Some("a.test"), Some("a=1; b=2"), Some("127.0.0.1"), Some("https"), None]
        );
        assert_eq!(seen.path, "/a?b");
        let listeners = run_cli_on(&proxy, &["status", "listeners"]).expect_success();
        assert!(listeners.contains("HTTP/3 on 1 of 1 connections"), "{listeners}");
        client.close().await;
    });
    assert_eq!(proxy.admin.metric("evenkeel_listener_http3_connections_total", &[]), 1.0);
    wait_until("the log", WAIT_TIMEOUT, || !proxy.access_log().is_empty());
    let line = &proxy.access_log()[0];
    assert_eq!(
        (line["protocol"].as_str(), line["status"].as_u64()),
        (Some("http3"), Some(200)),
        "{line}"
    );
    proxy.admin.assert_idle();
    assert_eq!(proxy.admin.connections_ended("finished"), 1);
}

#[test]
fn guards_files_and_compression_apply() {
    let site = Site::new();
    site.files.write("page.txt", &"text ".repeat(100_000));
    let config = site
        .config()
        .route("path = '/denied'", "pool = 'app'\ndeny = '127.0.0.0/8'")
        .route("path = '/limited'", "pool = 'app'\nrate_limit = { rate = '1/h', burst = 1 }")
        .route(
            "path = '/page.txt'",
            format!("files.root = '{}'\ncompress = true", site.files.path().display()),
        );
    let _proxy = start(config);
    run(async {
        let client = site.connect().await;
        for (path, expected) in [
            ("/denied", 403),
            ("/x/../denied", 403),
            ("/limited", 200),
            ("/limited", 429),
            ("/a b", 400),
        ] {
            assert_eq!(client.get(path, &[]).await.unwrap().0, expected, "{path}");
        }
        assert_eq!(client.get("/page.txt", &[]).await.unwrap().2.len(), 500_000);
        let (_, fields, body) =
            client.get("/page.txt", &[("accept-encoding", "gzip")]).await.unwrap();
        assert!(fields["content-encoding"] == "gzip" && body.len() < 10_000);
        let mut head = client.request("HEAD", "/page.txt", &[]).await.unwrap();
        head.finish();
        assert_eq!(head.head().await.unwrap().1["content-length"], "500000");
        assert!(head.is_at_end().await);
    });
}

#[test]
fn client_certificates_are_verified() {
    let site = Site::new();
    let proxy = start(
        site.config()
            .listener(site.files.expand("tls.client_ca = '{dir}/ca.pem'"))
            .listener("ban = { after = '1/h', on = 'client-certificate-refused' }"),
    );
    run(async {
        let anna = site.tls().with_certificate(&site.authority.issue(&["anna.test"]));
        let client = H3Client::connect(site.address(), &anna).await.unwrap();
        assert_eq!(status(&client).await, 200);
        assert!(
            site.origin
                .journal()
                .last()
                .unwrap()
                .header("x-forwarded-client-cert")
                .unwrap()
                .ends_with("DNS=anna.test")
        );
        assert_eq!(client.get("/", &[("host", "b.test")]).await.unwrap().0, 421);
        let stranger = site.tls().with_certificate(&TestCa::new("Other").issue(&["x.test"]));
        for (tls, reason) in
            [(site.tls(), "client-certificate-missing"), (stranger, "client-certificate-refused")]
        {
            // A client's part of the handshake ends before the server has checked it.
            if let Ok(client) = H3Client::connect(site.address(), &tls).await {
                assert_eq!(client.get("/", &[]).await.err(), Some(Failure::Connection));
            }
            wait_until(reason, WAIT_TIMEOUT, || proxy.admin.connections_ended(reason) == 1);
        }
        wait_until("a ban", WAIT_TIMEOUT, || proxy.admin.metric("evenkeel_bans", &[]) == 1.0);
    });
}

#[test]
fn automatic_certificates_are_served() {
    let site = Site::new();
    let config = Config::http()
        .bind([&site.address])
        .target(&site.origin)
        .top_level(site.files.expand("state_dir = '{dir}/state'"));
    let _proxy = start(
        config.listener("http3 = true\ntls.automatic = { names = 'a.test', issuers = 'local' }"),
    );
    let root = site.files.path().join("state/certificates/local/root.pem");
    wait_until("the local CA", WAIT_TIMEOUT, || root.exists());
    let tls = TlsClient::trusting_pem(&std::fs::read_to_string(root).unwrap());
    // This handshake waits for the certificate.
    tls.connect(Stream::connect(&site.address().into(), WAIT_TIMEOUT).unwrap(), "a.test").unwrap();
    run(async {
        assert_eq!(status(&H3Client::connect(site.address(), &tls).await.unwrap()).await, 200);
    });
}
