//! nginx and HAProxy as targets that speak HTTP/2, with TLS and without.

use std::path::Path;

use evenkeel_admin_api::{Duty, EditTarget, drain_path};
use evenkeel_test_size::test_size;
use evenkeel_testkit::{
    Config, Evenkeel, ExternalProcess, Load, LoadPlan, Nginx, Origin, ReadyCheck, ReservedPort,
    TempDir, TestCa, WAIT_TIMEOUT, hash, need, reconcile, reserve_port, signal, wait_until,
};

use crate::real::helpers::{run_ok, run_with, stderr_of};
use crate::support::start;

const LOCAL_HOSTS: &[&str] = &["127.0.0.1"];

/// Files with a certificate for this machine, and with the authority that has signed it.
struct Certificates {
    dir: TempDir,
}

impl Certificates {
    fn new() -> Self {
        let known = TestCa::new("Known");
        let dir = TempDir::new();
        dir.write("ca.pem", &known.pem());
        known.issue(LOCAL_HOSTS).write(&dir.path().join("own.pem"));
        Self { dir }
    }

    fn own(&self) -> String {
        self.dir.path().join("own.pem").display().to_string()
    }

    /// The pool's keys for a target with this certificate.
    fn pool(&self) -> String {
        format!("tls = {{ ca = '{}' }}", self.dir.path().join("ca.pem").display())
    }
}

/// An nginx that speaks HTTP/2 and passes everything on to an origin.
fn nginx(port: &ReservedPort, origin: &Origin, certificate: Option<&str>, more: &str) -> Nginx {
    let tls = certificate
        .map_or(String::new(), |own| format!("ssl_certificate {own}; ssl_certificate_key {own};"));
    let ssl = if certificate.is_some() { "ssl" } else { "" };
    let http = format!(
        "access_log off; client_max_body_size 0; proxy_request_buffering off; {more}\n\
         server {{ listen {port} {ssl} http2; {tls} \n\
         location / {{ proxy_pass http://{origin}; proxy_set_header x-protocol $server_protocol; }} }}"
    );
    Nginx::start(&http, port.addr())
}

fn bytes(count: u32) -> Vec<u8> {
    (0..count).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect()
}

/// Sends bodies of several sizes both ways with curl, in both versions.
fn exchange_bodies(proxy: &Evenkeel, origin: &Origin, scheme: &str) {
    let url = format!("{scheme}://{}/", proxy.web());
    for version in ["--http1.1", "--http2-prior-knowledge"] {
        for size in [0, 1, 16 << 10, 16 << 20] {
            let sent = bytes(size);
            let wanted = format!("x-answer-bytes: {size}");
            let args = ["-sSk", version, "--data-binary", "@-", "-H", &wanted, &url];
            let output = run_with("curl", &args, &sent);
            // The shortest response of an origin is one line.
            let came = output.stdout.len();
            let is_whole =
                if size < 100 { (1..100).contains(&came) } else { came == size as usize };
            assert!(is_whole, "{version}, {came} of {size} bytes: {}", stderr_of(&output));
            assert_eq!(
                origin.journal().last().unwrap().body_hash,
                hash(&sent),
                "{version}, {size} bytes"
            );
        }
    }
}

#[test]
#[ignore = "needs nginx"]
fn any_mix_of_versions_and_tls_carries_bodies_of_every_size() {
    need!("nginx");
    need!("curl");
    let certificates = Certificates::new();
    let own = certificates.own();
    let listener = format!("tls = {{ certificates = '{own}', alpn = ['h2', 'http/1.1'] }}");
    for (protocol, is_secure) in [("http2", false), ("http2", true), ("auto", true)] {
        let origin = Origin::start("app");
        let port = reserve_port();
        let _nginx = nginx(&port, &origin, is_secure.then_some(&*own), "");
        let tls = if is_secure { certificates.pool() } else { String::new() };
        let config = Config::http().target(&port).pool(format!("protocol = '{protocol}'\n{tls}"));
        let plain = start(config.clone().listener("http.h2c = true"));
        exchange_bodies(&plain, &origin, "http");
        exchange_bodies(&start(config.listener(&listener)), &origin, "https");
        // With HTTP/1, each of the two workers would need a connection for each request in flight,
        // too; but HTTP/2 never opens more than one for requests that follow each other.
        let seen = plain.admin.target("app", &port);
        assert!(
            seen.connects <= 2 && seen.reused >= 6,
            "{} connections, {} reused",
            seen.connects,
            seen.reused
        );
    }
}

#[test]
#[ignore = "needs nginx"]
fn auto_speaks_http_1_to_targets_that_prefer_it() {
    need!("nginx");
    let certificates = Certificates::new();
    let origin = Origin::start("app");
    let port = reserve_port();
    let own = certificates.own();
    let http = format!(
        "access_log off; server {{ listen {port} ssl; ssl_certificate {own}; ssl_certificate_key {own};\n\
         location / {{ proxy_pass http://{origin}; }} }}"
    );
    let _nginx = Nginx::start(&http, port.addr());
    let tls = certificates.pool();
    let proxy =
        start(Config::http().target(&port).pool(format!("protocol = 'auto'\n{tls}")).workers(1));
    let plan = LoadPlan { connections: 4, requests: Some(400), ..LoadPlan::default() };
    reconcile(&Load::run(proxy.web(), plan), &[origin.journal()])
        .assert_all_succeeded("HTTP/1 by ALPN");
    let seen = proxy.admin.target("app", &port);
    assert!(seen.connects <= 4, "{} connections", seen.connects);
}

#[test]
#[ignore = "needs nginx"]
fn nothing_is_lost_while_nginx_reloads_and_sends_goaway_repeatedly() {
    need!("nginx");
    // The last case is for rare races (grpc-go#1387, envoy#39876).
    for (is_secure, requests, unit) in
        [(false, 2_000, 1_000), (true, 2_000, 1_000), (false, test_size(6_000, 100_000), 1)]
    {
        let certificates = Certificates::new();
        let origin = Origin::start("app");
        let port = reserve_port();
        let own = certificates.own();
        // Each connection ends with a GOAWAY after 50 requests.
        let nginx = nginx(&port, &origin, is_secure.then_some(&*own), "keepalive_requests 50;");
        let tls = if is_secure { certificates.pool() } else { String::new() };
        let proxy = start(Config::http().target(&port).pool(format!("protocol = 'http2'\n{tls}")));
        let plan = LoadPlan {
            connections: 16,
            methods: vec!["GET", "POST", "PUT"],
            body_bytes: 3 * unit,
            response_bytes: 20 * unit as u64,
            ..LoadPlan::default()
        };
        let load = Load::start(proxy.web(), plan);
        let wait_a_quarter = || (0..requests / 2_000).for_each(|_| load.wait_responses(500));
        for _ in 0..3 {
            wait_a_quarter();
            let workers = nginx.process_tree();
            nginx.signal(signal::SIGHUP);
            wait_until("the old workers to be gone", WAIT_TIMEOUT, || {
                let now = nginx.process_tree();
                now.len() >= 3 && now.iter().filter(|pid| workers.contains(pid)).count() == 1
            });
        }
        wait_a_quarter();
        reconcile(&load.stop(), &[origin.journal()]).assert_all_succeeded("nginx reloads");
    }
}

#[test]
#[ignore = "needs nginx"]
fn nothing_is_lost_while_the_protocol_changes_and_targets_drain() {
    need!("nginx");
    let certificates = Certificates::new();
    let origins = ["a", "b"].map(Origin::start);
    let own = certificates.own();
    let ports = [reserve_port(), reserve_port()];
    let _nginx = [0, 1].map(|n| nginx(&ports[n], &origins[n], Some(&own), ""));
    let speaking = |protocol: &str| {
        let tls = certificates.pool();
        Config::http().targets(&ports).pool(format!("protocol = '{protocol}'\n{tls}"))
    };
    let proxy = start(speaking("http1"));
    let methods = vec!["GET", "POST"];
    let load = Load::start(
        proxy.web(),
        LoadPlan {
            connections: 8,
            methods,
            body_bytes: 800,
            response_bytes: 20_000,
            ..LoadPlan::default()
        },
    );
    for (protocol, spoken) in
        [("http2", "HTTP/2.0"), ("http1", "HTTP/1.1"), ("auto", "HTTP/2.0"), ("http1", "HTTP/1.1")]
    {
        proxy.reload(speaking(protocol));
        load.wait_responses(300);
        proxy.admin.change("POST", &drain_path("app", &ports[0].to_string()), "");
        wait_until("the drained target to be idle", WAIT_TIMEOUT, || {
            proxy.admin.target("app", &ports[0]).in_flight == 0
        });
        let drained = origins[0].journal().len();
        let other = origins[1].journal();
        assert_eq!(other.last().unwrap().header("x-protocol"), Some(spoken), "{protocol}");
        load.wait_responses(100);
        assert_eq!(origins[0].journal().len(), drained, "{protocol}: it is drained");
        let enabled = EditTarget { state: Some(Duty::Enabled), ..EditTarget::default() };
        proxy.admin.edit_target("app", &ports[0], &enabled);
    }
    reconcile(&load.stop(), &origins.each_ref().map(Origin::journal))
        .assert_all_succeeded("changes of protocol");
}

/// HAProxy with HTTP/2 on this port, without TLS.
fn haproxy(dir: &TempDir, port: &ReservedPort, origin: &Origin) -> ExternalProcess {
    let conf = format!(
        "defaults\n mode http\n timeout connect 2s\n timeout client 30s\n timeout server 30s\n\
         frontend f\n bind {port} proto h2\n default_backend b\n\
         backend b\n server a {origin}\n"
    );
    let conf = dir.write(&format!("{port}.cfg"), &conf);
    ExternalProcess::start(
        "haproxy",
        &["-db", "-f", path(&conf)],
        &ReadyCheck::Accepts(port.addr().into()),
    )
}

fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
#[ignore = "needs h2load"]
fn requests_of_one_connection_are_spread_over_haproxies_and_survive_the_end_of_one() {
    need!("haproxy");
    need!("h2load");
    let a = Origin::start("a");
    let b = Origin::start("b");
    let dir = TempDir::new();
    let ports = [reserve_port(), reserve_port()];
    let [first, _second] = [haproxy(&dir, &ports[0], &a), haproxy(&dir, &ports[1], &b)];
    let config =
        Config::http().targets(&ports).pool("protocol = 'http2'").listener("http.h2c = true");
    let proxy = start(config.workers(1));
    let url = format!("http://{}/", proxy.web());
    let output = run_ok("h2load", &["-n", "2000", "-c", "1", "-m", "32", &url]);
    assert!(output.contains("2000 succeeded, 0 failed"), "{output}");
    assert_eq!((a.journal().len(), b.journal().len()), (1000, 1000));
    let load = Load::start(proxy.web(), LoadPlan { connections: 8, ..LoadPlan::default() });
    load.wait_responses(500);
    first.signal(signal::SIGKILL);
    load.wait_responses(1000);
    reconcile(&load.stop(), &[a.journal(), b.journal()])
        .assert_all_succeeded("an HTTP/2 target is killed");
}
