//! TLS to targets: which certificates are trusted, how others are reported, and when connections
//! are reused.

use std::io::{Read, Write};
use std::path::PathBuf;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    Client, Config, Evenkeel, IssuedCert, Load, LoadPlan, Origin, ResponseStyle, ScriptedServer,
    TempDir, TestCa, TlsTerminator, WAIT_TIMEOUT, reconcile, wait_until,
};
use rcgen::date_time_ymd;

use crate::support::{launch, start};
use crate::targets::helpers::{get, target_events, wait_state};

/// The name in the certificates: the targets of these tests are configured by address.
const LOCAL_HOSTS: &[&str] = &["127.0.0.1"];

/// An authority, and a folder with its certificate as `ca.pem`.
struct TrustedCa {
    dir: TempDir,
    ca: TestCa,
}

impl TrustedCa {
    fn new() -> Self {
        let dir = TempDir::new();
        let ca = TestCa::new("Known");
        dir.write("ca.pem", &ca.pem());
        Self { dir, ca }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Makes the pool trust this authority.
    fn pool(&self, config: Config) -> Config {
        config.pool(format!("tls.ca = '{}'", self.path("ca.pem").display()))
    }
}

fn expired() -> impl FnOnce(&mut rcgen::CertificateParams) {
    |params| {
        (params.not_before, params.not_after) =
            (date_time_ymd(2020, 1, 1), date_time_ymd(2021, 2, 3));
    }
}

/// The target's TLS error, once the status has it.
#[track_caller]
fn tls_error(proxy: &Evenkeel, target: &TlsTerminator) -> String {
    proxy.admin.target("app", target).fault.unwrap_or_default()
}

#[test]
fn target_with_an_invalid_certificate_is_rejected_with_the_cause() {
    let trust = TrustedCa::new();
    let stranger = TestCa::new("Stranger");
    let origin = Origin::start("a");
    let good = trust.ca.issue(LOCAL_HOSTS);
    let front = TlsTerminator::start(origin.addr(), &good);
    // Each request needs a new connection, and a failure must not eject the target before the next
    // test.
    let proxy =
        start(trust.pool(Config::http().target(&front).pool("max_idle = 0\npassive = false")));
    let later = trust.ca.issue_with(LOCAL_HOSTS, |params| {
        (params.not_before, params.not_after) =
            (date_time_ymd(2990, 5, 6), date_time_ymd(2999, 1, 1));
    });
    for (shown, what) in [
        (trust.ca.issue_with(LOCAL_HOSTS, expired()), "its certificate expired on 2021-02-03"),
        (later, "its certificate is not valid before 2990-05-06"),
        (
            trust.ca.issue(&["other.test", "10.0.0.9"]),
            "is for other.test, 10.0.0.9, not for 127.0.0.1",
        ),
        (stranger.issue(LOCAL_HOSTS), "its certificate has an unknown issuer: CN=Stranger"),
        (IssuedCert::self_signed(LOCAL_HOSTS), "is self-signed, and not among the trusted ones"),
    ] {
        front.set_certificate(&good);
        assert_eq!((get(proxy.web()).status, tls_error(&proxy, &front)), (200, String::new()));
        wait_state(&proxy, &front, TargetState::Up);
        front.set_certificate(&shown);
        let rejected = get(proxy.web());
        assert_eq!(rejected.status_and_reason(), (502, "tls-verify-failed"), "{what}");
        assert!(tls_error(&proxy, &front).contains(what), "{what}: {}", tls_error(&proxy, &front));
        let reported = proxy
            .admin
            .wait_event(what, |event| event.lines.iter().any(|line| line.contains(what)));
        assert_eq!(
            (reported.reason.as_str(), reported.to),
            ("tls-verify-failed", Some(TargetState::Up))
        );
        assert!(proxy.wait_stderr(what, WAIT_TIMEOUT).is_some());
        // Logged once, not for every request.
        get(proxy.web());
        let times = proxy
            .admin
            .events()
            .iter()
            .filter(|e| e.lines.iter().any(|l| l.contains(what)))
            .count();
        assert_eq!(times, 1, "{what}");
    }
    assert_eq!(origin.journal().len(), 5);
}

/// CVE-2025-66220: a name that a comparison in C would take for another.
#[test]
fn a_close_without_close_notify_ends_only_a_close_delimited_response() {
    let trust = TrustedCa::new();
    let origin = Origin::start("a");
    let front = TlsTerminator::start(origin.addr(), &trust.ca.issue(LOCAL_HOSTS));
    front.omit_close_notify();
    for lenient in [false, true] {
        let proxy =
            start(trust.pool(Config::http().target(&front).pool(format!("lenient = {lenient}"))));
        let request = || {
            let mut client = Client::connect(proxy.web());
            client.send("GET / HTTP/1.1\r\nhost: a\r\nx-answer-bytes: 100000\r\n\r\n");
            client.try_response("GET").map(|response| response.body.len()).ok()
        };
        origin.set(|o| o.response_style = ResponseStyle::UntilClose);
        assert_eq!([(); 4].map(|()| request()), [Some(100_000); 4]);
        assert_eq!(proxy.admin.target("app", &front).failures, 0);
        origin.set(|o| o.response_style = ResponseStyle::LengthTooLarge(1));
        assert_eq!(request(), None);
    }
}

#[test]
fn only_the_whole_name_in_a_certificate_counts() {
    let trust = TrustedCa::new();
    let origin = Origin::start("a");
    let front = TlsTerminator::start(origin.addr(), &trust.ca.issue(LOCAL_HOSTS));
    let pool = "tls.server_name = 'xn--bcher-kva.shop.test'\nmax_idle = 0\npassive = false";
    let proxy = start(trust.pool(Config::http().target(&front).pool(pool)));
    for (name, status) in [
        ("xn--bcher-kva.shop.test\0.evil.test", 502),
        ("xn--bcher-kva.shop.test.evil.test", 502),
        ("bucher.shop.test", 502),
        ("*.test", 502),
        ("127.0.0.1", 502),
        ("*.shop.test", 200),
        ("XN--BCHER-KVA.shop.test", 200),
    ] {
        front.set_certificate(&trust.ca.issue(&[name]));
        assert_eq!(get(proxy.web()).status, status, "{name:?}");
    }
}

/// CVE-2025-66491: a setting that says "verify" but turns it off.
#[test]
fn every_trust_setting_verifies_as_configured() {
    let trust = TrustedCa::new();
    let origin = Origin::start("a");
    let itself = IssuedCert::self_signed(&["itself.test"]);
    trust.dir.write("itself.pem", &itself.cert);
    let vouched = TlsTerminator::start(origin.addr(), &trust.ca.issue(&["127.0.0.1", "app.test"]));
    let alone = TlsTerminator::start(origin.addr(), &itself);
    let (ca, own) = ("ca = '{trust}/ca.pem'", "ca = '{trust}/itself.pem'");
    for (tls, is_vouched, is_alone) in [
        // For this process, the system trusts the same authority.
        ("true", true, false),
        ("{ verify = true }", true, false),
        ("{ verify = false }", true, true),
        (&format!("{{ {ca} }}"), true, false),
        (&format!("{{ {ca}, verify = true }}"), true, false),
        (&format!("{{ {ca}, server_name = 'app.test' }}"), true, false),
        (&format!("{{ {ca}, server_name = 'itself.test' }}"), false, false),
        // Its own certificate makes a server trusted, but only for the hosts in it.
        (&format!("{{ {own} }}"), false, false),
        (&format!("{{ {own}, server_name = 'itself.test' }}"), false, true),
        ("{ server_name = 'itself.test' }", false, false),
        ("{ server_name = 'itself.test', verify = false }", true, true),
    ] {
        let tls = tls.replace("{trust}", &trust.dir.path().display().to_string());
        let config = Config::http().target(&vouched).pool(format!("tls = {tls}\npassive = false"));
        let config = config.add_pool("alone", [&alone], &format!("tls = {tls}\npassive = false"));
        let config = config.route("path = '/alone'", "pool = 'alone'");
        let proxy =
            launch(config).env("SSL_CERT_FILE", trust.path("ca.pem").to_str().unwrap()).start();
        let is_served = |path| Client::connect(proxy.web()).get(path).status == 200;
        assert_eq!((is_served("/"), is_served("/alone")), (is_vouched, is_alone), "tls = {tls}");
    }
}

/// With TLS passthrough, clients see a target's certificate and the proxy does not; only its probes
/// do.
#[test]
fn tls_probe_detects_a_certificate_that_clients_would_reject() {
    let trust = TrustedCa::new();
    let origin = Origin::start("a");
    let good = trust.ca.issue(&["app.test"]);
    let front = TlsTerminator::start(origin.addr(), &good);
    let lines = "interval = '1s', timeout = '1s', rise = 1, fall = 1, host = 'app.test'";
    let ca = trust.path("ca.pem").display().to_string();
    let health = format!("health = {{ check = 'tls', ca = '{ca}', {lines} }}");
    let proxy = start(Config::tcp().target(&front).pool(health));
    for _ in 0..2 {
        wait_state(&proxy, &front, TargetState::Up);
        front.set_certificate(&trust.ca.issue_with(&["app.test"], expired()));
        let down = wait_state(&proxy, &front, TargetState::Down);
        assert_eq!(down.reason.as_deref(), Some("tls-verify-failed"));
        assert_eq!(tls_error(&proxy, &front), "its certificate expired on 2021-02-03");
        front.set_certificate(&good);
    }
    wait_state(&proxy, &front, TargetState::Up);
    assert_eq!(tls_error(&proxy, &front), "");
}

#[test]
fn plaintext_target_is_distinguished_from_a_silent_one() {
    let plain = ScriptedServer::start(|mut call| {
        let _ = call.stream.read(&mut [0; 64]);
        let _ = call.stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
    });
    let silent = ScriptedServer::start(|mut call| {
        drop(std::io::copy(&mut call.stream, &mut std::io::sink()));
    });
    let lines = |timeout: &str| {
        format!("tls.verify = false\npassive = false\nconnect_timeout = '{timeout}'")
    };
    let config = Config::http().target(&plain).pool(lines("10s")).add_pool(
        "silent",
        [&silent],
        &lines("300ms"),
    );
    let proxy = start(config.route("path = '/silent'", "pool = 'silent'"));
    let rejected = |path| Client::connect(proxy.web()).get(path);
    assert_eq!(rejected("/").status_and_reason(), (502, "tls-handshake-failed"));
    assert_eq!(
        proxy.admin.target("app", &plain).fault.as_deref(),
        Some("it does not use TLS; remove `tls` from the pool, or replace https:// with http://")
    );
    assert_eq!(rejected("/silent").status_and_reason(), (504, "connect-timeout"));
    let reported = proxy.admin.target("silent", &silent).fault.unwrap();
    assert!(reported.contains("did not finish the TLS handshake"), "{reported}");
}

#[test]
fn requests_of_all_kinds_pass_over_few_connections_and_fewer_full_handshakes() {
    let trust = TrustedCa::new();
    let origin = Origin::start("a");
    let front = TlsTerminator::start(origin.addr(), &trust.ca.issue(LOCAL_HOSTS));
    let config = trust.pool(Config::http().workers(1).target(&front));
    let proxy = start(config.clone());
    let plan = LoadPlan {
        connections: 4,
        methods: vec!["GET", "POST", "HEAD", "PUT"],
        body_bytes: 70_000,
        response_bytes: 50_000,
        requests: Some(400),
        ..LoadPlan::default()
    };

    // A POST reuses connections once the target is known to keep them.
    let gets = LoadPlan { connections: 1, requests: Some(3), ..LoadPlan::default() };
    let client = Load::run(proxy.web(), gets).merge(Load::run(proxy.web(), plan.clone()));
    reconcile(&client, &[origin.journal()]).assert_all_succeeded("over TLS to a target");
    let kept = front.handshakes().len();
    assert!(kept <= 4, "each connection is used again: {kept}");
    assert_eq!(
        front.handshakes()[0].server_name,
        None,
        "an address is no name to ask for (RFC 6066 §3)"
    );
    // With a new connection for each request, all but the first one resume its session.
    proxy.reload(config.pool("max_idle = 0"));
    let client = Load::run(proxy.web(), LoadPlan { connections: 1, requests: Some(50), ..plan });
    reconcile(&client, &[origin.journal()]).assert_none_lost("resumed");
    let all = front.handshakes();
    let resumed = all[kept..].iter().filter(|handshake| handshake.is_resumed).count();
    // The first requests may still use kept connections.
    assert!(resumed >= 40 && all.len() <= kept + resumed + 2, "{resumed} of {}", all.len() - kept);
}

#[test]
fn connections_with_old_tls_settings_are_not_reused_after_a_reload() {
    let trust = TrustedCa::new();
    let origin = Origin::start("a");
    let front = TlsTerminator::start(
        origin.addr(),
        &trust.ca.issue(&["127.0.0.1", "one.test", "two.test"]),
    );
    let config = |name: &str| {
        let config = trust.pool(Config::http().workers(1).target(&front));
        if name.is_empty() { config } else { config.pool(format!("tls.server_name = '{name}'")) }
    };
    let proxy = start(config("one.test"));
    let load = Load::start(
        proxy.web(),
        LoadPlan {
            connections: 4,
            body_bytes: 100,
            methods: vec!["GET", "POST"],
            ..LoadPlan::default()
        },
    );
    for name in ["two.test", "one.test", "", "two.test"] {
        load.wait_responses(200);
        let before = front.handshakes().len();
        let plan = proxy.reload(config(name));
        assert!(!plan.needs_restart, "{plan:?}");
        load.wait_responses(200);
        let renewed = || {
            let since = front.handshakes().split_off(before);
            since
                .iter()
                .filter(|agreed| agreed.server_name.as_deref().unwrap_or_default() == name)
                .count()
        };
        // The last of them may come long after the others; after it, no further one is needed.
        wait_until(&format!("a connection to {name:?} for each client"), WAIT_TIMEOUT, || {
            renewed() >= 4
        });
        let after = renewed();
        // Reloading the same again changes nothing, and no connection is closed.
        assert!(proxy.admin.reload().changes.is_empty());
        load.wait_responses(100);
        assert_eq!(renewed(), after, "{name:?}");
    }
    // Other certificates in a file of the same name are a change.
    let other = TestCa::new("Other");
    trust.dir.write("ca.pem", &format!("{}{}", trust.ca.pem(), other.pem()));
    let changes = proxy.admin.reload().changes;
    assert!(changes.len() == 1 && changes[0].contains("tls.ca renewed"), "{changes:?}");
    load.wait_responses(100);
    reconcile(&load.stop(), &[origin.journal()]).assert_all_succeeded("reloads of [pool.app.tls]");
}

#[test]
fn request_is_retried_when_a_target_certificate_is_invalid() {
    let trust = TrustedCa::new();
    let bad = Origin::start("bad");
    let good = Origin::start("good");
    let ended = TlsTerminator::start(bad.addr(), &trust.ca.issue_with(LOCAL_HOSTS, expired()));
    let fine = TlsTerminator::start(good.addr(), &trust.ca.issue(LOCAL_HOSTS));
    let proxy =
        start(trust.pool(Config::http().target(&ended).target(&fine).pool("algorithm = 'first'")));
    let plan = LoadPlan {
        methods: vec!["GET", "POST"],
        body_bytes: 100,
        requests: Some(100),
        ..LoadPlan::default()
    };
    let client = Load::run(proxy.web(), plan);
    reconcile(&client, &[bad.journal(), good.journal()])
        .assert_all_succeeded("an expired certificate of one target");
    assert_eq!(bad.journal().len(), 0);
    let out = wait_state(&proxy, &ended, TargetState::Ejected);
    assert_eq!(out.reason.as_deref(), Some("connect-errors"));
    let events = target_events(&proxy, &ended);
    let reported = events.iter().find(|event| event.to == Some(TargetState::Ejected)).unwrap();
    assert_eq!(reported.lines, ["its certificate expired on 2021-02-03"]);
}

#[test]
fn probes_detect_an_expired_certificate_and_its_renewal() {
    let trust = TrustedCa::new();
    let origin = Origin::start("a");
    let good = trust.ca.issue(LOCAL_HOSTS);
    let bad = trust.ca.issue_with(LOCAL_HOSTS, expired());
    for check in ["tcp", "http"] {
        let front = TlsTerminator::start(origin.addr(), &good);
        let health = format!(
            "health = {{ check = '{check}', interval = '1s', timeout = '1s', fall = 1, rise = 1 }}"
        );
        let proxy = start(trust.pool(Config::http().target(&front).pool(health)));
        wait_state(&proxy, &front, TargetState::Up);
        assert_eq!(get(proxy.web()).status, 200);
        front.set_certificate(&bad);
        let down = wait_state(&proxy, &front, TargetState::Down);
        assert_eq!(down.reason.as_deref(), Some("tls-verify-failed"), "{check}");
        assert_eq!(down.fault.as_deref(), Some("its certificate expired on 2021-02-03"));
        let status = wait_state(&proxy, &front, TargetState::Down);
        assert_eq!(status.fault.as_deref(), Some("its certificate expired on 2021-02-03"));
        assert!(
            proxy
                .wait_stderr("→ down (tls-verify-failed): its certificate expired", WAIT_TIMEOUT)
                .is_some()
        );
        front.set_certificate(&good);
        wait_state(&proxy, &front, TargetState::Up);
        assert!(front.handshakes().iter().filter(|handshake| handshake.is_resumed).count() <= 1);
    }
    // A port that is only for probes may have no TLS.
    let front = TlsTerminator::start(origin.addr(), &good);
    let evenkeel_testkit::Addr::Tcp(plain) = origin.addr() else { panic!("{origin}") };
    let lines = format!("health = {{ check = 'http', port = {}, tls = false }}", plain.port());
    let proxy = start(trust.pool(Config::http().target(&front).pool(lines)));
    wait_until("a good probe", WAIT_TIMEOUT, || !target_events(&proxy, &front).is_empty());
    wait_state(&proxy, &front, TargetState::Up);
}

#[test]
fn client_certificate_is_presented_to_targets_that_require_one() {
    let trust = TrustedCa::new();
    let origin = Origin::start("a");
    // A client certificate need not name a host.
    trust
        .ca
        .issue_with(&[], |params| params.distinguished_name = rcgen::DistinguishedName::new())
        .write(&trust.path("us.pem"));
    let front =
        TlsTerminator::with_client_auth(origin.addr(), &trust.ca.issue(LOCAL_HOSTS), &trust.ca);
    let config =
        trust.pool(Config::http().target(&front).pool("passive = false\nretry.attempts = 0"));
    let proxy = start(config.clone());
    let rejected = get(proxy.web());
    assert_eq!(rejected.status_and_reason(), (502, "tls-broken"));
    assert!(
        tls_error(&proxy, &front).contains("it rejects our certificate, or requires one"),
        "{}",
        tls_error(&proxy, &front)
    );
    proxy.reload(config.pool(format!("tls.certificate = '{}'", trust.path("us.pem").display())));
    assert_eq!((get(proxy.web()).status, tls_error(&proxy, &front)), (200, String::new()));
    assert!(front.handshakes().iter().all(|handshake| handshake.has_client_cert));
    // A reload reads a new certificate; this one has a host name, but no subject.
    trust.ca.issue(&["us.test"]).write(&trust.path("us.pem"));
    let changes = proxy.admin.reload().changes;
    assert!(changes.len() == 1 && changes[0].contains("tls.certificate renewed"), "{changes:?}");
    assert_eq!(get(proxy.web()).status, 200);
}

#[test]
fn a_renewed_client_certificate_is_presented_without_a_reload() {
    let trust = TrustedCa::new();
    let origin = Origin::start("a");
    let own = trust.path("us.pem");
    TrustedCa::new().ca.issue(&["us.test"]).write(&own);
    let front =
        TlsTerminator::with_client_auth(origin.addr(), &trust.ca.issue(LOCAL_HOSTS), &trust.ca);
    let pool = format!("passive = false\ntls.certificate = {own:?}");
    let proxy = start(trust.pool(Config::http().target(&front).pool(pool)));
    assert_eq!(get(proxy.web()).status, 502);

    trust.ca.issue(&["us.test"]).write(&own);
    wait_until("the new certificate", WAIT_TIMEOUT, || get(proxy.web()).status == 200);
}

#[test]
fn ca_name_constraints_are_enforced() {
    let dir = TempDir::new();
    let origin = Origin::start("a");
    let narrow = TestCa::with("Narrow", |params| {
        let permitted_subtrees = vec![rcgen::GeneralSubtree::DnsName("inside.test".to_owned())];
        params.name_constraints =
            Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    });
    let ca = dir.write("ca.pem", &narrow.pem());
    for (name, result) in
        [("a.inside.test", (200, "-")), ("outside.test", (502, "tls-verify-failed"))]
    {
        let front = TlsTerminator::start(origin.addr(), &narrow.issue(&[name]));
        let proxy = start(
            Config::http()
                .target(&front)
                .pool(format!("tls = {{ ca = {ca:?}, server_name = '{name}' }}")),
        );
        assert_eq!(get(proxy.web()).status_and_reason(), result);
    }
}
