//! TLS to common servers.

use std::fs;

use evenkeel_testkit::{
    Client, Config, ExternalProcess, Load, LoadPlan, Nginx, Origin, ReadyCheck, TempDir, TestCa,
    WAIT_TIMEOUT, need, reconcile, reserve_port, signal, wait_until,
};

use crate::support::start;

const LOCAL_HOSTS: &[&str] = &["127.0.0.1"];

#[test]
#[ignore = "needs openssl"]
fn openssl_target_works_in_every_version_and_is_rejected_below_the_minimum() {
    need!("openssl");
    let known = TestCa::new("Known");
    let dir = TempDir::new();
    dir.write("ca.pem", &known.pem());
    known.issue(LOCAL_HOSTS).write(&dir.path().join("own.pem"));
    let ca = dir.path().join("ca.pem");
    let own = dir.path().join("own.pem");
    for (version, least, expected) in [
        ("-tls1_2", "1.2", (200, "-")),
        ("-tls1_3", "1.3", (200, "-")),
        ("-tls1_2", "1.3", (502, "tls-handshake-failed")),
    ] {
        let port = reserve_port();
        let to = port.to_string();
        let args = ["s_server", "-accept", &to, "-cert", own.to_str().unwrap(), "-www", version];
        let _server =
            ExternalProcess::start("openssl", &args, &ReadyCheck::Accepts(port.addr().into()));
        let tls = format!("tls = {{ ca = '{}', min_version = '{least}' }}", ca.display());
        let proxy = start(Config::http().target(&port).pool(tls));
        let response = Client::connect(proxy.web()).get("/");
        assert_eq!(response.status_and_reason(), expected, "{version}");
        if expected.0 == 200 {
            assert!(response.text().contains("Secure Renegotiation"), "{}", response.text());
        } else {
            let error = proxy.admin.target("app", &port).fault.unwrap();
            assert!(
                error.starts_with("it supports no TLS version or cipher suite that we support"),
                "{error}"
            );
        }
    }
}

#[test]
#[ignore = "needs nginx"]
fn nothing_is_lost_while_nginx_reloads_and_renews_its_certificate() {
    need!("nginx");
    let known = TestCa::new("Known");
    let dir = TempDir::new();
    let port = reserve_port();
    let origin = Origin::start("app");
    dir.write("ca.pem", &known.pem());
    let ca = dir.path().join("ca.pem");
    let own = dir.path().join("own.pem");
    let us = dir.path().join("us.pem");
    known.issue(LOCAL_HOSTS).write(&own);
    known.issue(&["us.test"]).write(&us);
    let http = format!(
        "access_log off; keepalive_requests 50;\n\
         server {{\n\
           listen {port} ssl; ssl_certificate {0}; ssl_certificate_key {0};\n\
           ssl_client_certificate {1}; ssl_verify_client on;\n\
           location / {{ proxy_pass http://{origin}; proxy_set_header x-client $ssl_client_verify; }}\n\
         }}",
        own.display(),
        ca.display(),
    );
    let nginx = Nginx::start(&http, port.addr());
    let tls = format!("tls = {{ ca = '{}', certificate = '{}' }}", ca.display(), us.display());
    let proxy = start(Config::http().target(&port).pool(tls));
    let plan = LoadPlan {
        connections: 8,
        methods: vec!["GET", "PUT"],
        body_bytes: 3_000,
        response_bytes: 20_000,
        ..LoadPlan::default()
    };
    let load = Load::start(proxy.web(), plan);
    for _ in 0..3 {
        load.wait_responses(300);
        known.issue(LOCAL_HOSTS).write(&own);
        let before = fs::read_to_string(nginx.dir().join("nginx.pid")).unwrap();
        let workers = nginx.process_tree();
        nginx.signal(signal::SIGHUP);
        wait_until("the old workers to be gone", WAIT_TIMEOUT, || {
            let now = nginx.process_tree();
            now.len() >= 3 && now.iter().filter(|pid| workers.contains(pid)).count() == 1
        });
        assert_eq!(fs::read_to_string(nginx.dir().join("nginx.pid")).unwrap(), before);
    }
    load.wait_responses(300);
    reconcile(&load.stop(), &[origin.journal()])
        .assert_all_succeeded("nginx renews its certificate");
    assert_eq!(origin.journal().last().unwrap().header("x-client"), Some("SUCCESS"));
    let seen = proxy.admin.target("app", &port);
    assert!(
        seen.reused > 10 * seen.connects,
        "{} connections, {} reused",
        seen.connects,
        seen.reused
    );
}
