//! TLS as different clients speak it.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use evenkeel_testkit::{Config, Evenkeel, Origin, TempDir, WAIT_TIMEOUT, hash, need, wait_until};
use rcgen::{CertificateParams, KeyPair, SignatureAlgorithm};

use crate::real::helpers::{run, run_ok, run_with, stderr_of, stdout_of};
use crate::support::start;

/// Writes a self-signed certificate and its key, as `NAME.pem` and `NAME.key`.
fn issue(dir: &Path, name: &str, hosts: &[&str], by: &'static SignatureAlgorithm) {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let key = KeyPair::generate_for(by).unwrap();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    fs::write(dir.join(format!("{name}.pem")), params.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
}

/// Starts a balancer with these certificates, in which `{files}` stands for the folder that `issue`
/// fills.
fn launch(config: Config, certificates: &str, issue: impl Fn(&Path)) -> Evenkeel {
    let files = TempDir::new();
    issue(files.path());
    let certificates = certificates.replace("{files}", &files.path().display().to_string());
    let proxy = start(config.listener(format!("tls.certificates = {certificates}")));
    // They were read at the start, and are not needed any more.
    drop(files);
    proxy
}

fn one(name: &str) -> String {
    format!("[{{ cert = '{{files}}/{name}.pem', key = '{{files}}/{name}.key' }}]")
}

/// Requests `/` of this host from this address, without verifying the certificate.
fn curl(web: SocketAddr, host: &str, args: &[&str]) -> std::process::Output {
    let resolve = format!("{host}:{}:{}", web.port(), web.ip());
    let url = format!("https://{host}:{}/", web.port());
    run("curl", &[&["-sSk", "--resolve", &resolve, &url], args].concat())
}

#[test]
#[ignore = "needs curl"]
fn curl_is_served_over_tls_and_the_origin_sees_the_scheme() {
    need!("curl");
    let origin = Origin::start("a");
    let proxy = launch(Config::http().target(&origin), &one("a"), |dir| {
        issue(dir, "a", &["a.test"], &rcgen::PKCS_ECDSA_P256_SHA256);
    });
    let web = proxy.web();
    for (version, http) in [
        (&["--tls-max", "1.2"][..], "2"),
        (&["--tlsv1.3"], "2"),
        (&["--http1.1"], "1.1"),
        (&["--http1.0"], "1.1"),
        (&["--no-alpn"], "1.1"),
    ] {
        let output = curl(
            web,
            "a.test",
            &[&["-o", "/dev/null", "-w", "%{http_code} %{http_version}"], version].concat(),
        );
        assert_eq!(
            stdout_of(&output),
            format!("200 {http}"),
            "{version:?}: {}",
            stderr_of(&output)
        );
    }
    let seen = origin.journal().last().unwrap();
    assert_eq!(seen.header("x-forwarded-proto"), Some("https"));
    assert!(seen.header("forwarded").unwrap().contains("proto=https"));
    // In both directions, in many records.
    let bytes: Vec<u8> =
        (0..3_000_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let url = format!("https://{web}/");
    let output = run_with(
        "curl",
        &["-sSk", "--data-binary", "@-", "-H", "x-answer-bytes: 3000000", &url],
        &bytes,
    );
    assert_eq!(output.stdout.len(), 3_000_000, "{}", stderr_of(&output));
    assert_eq!(origin.journal().last().unwrap().body_hash, hash(&bytes));
}

#[test]
#[ignore = "needs openssl"]
fn each_host_gets_its_own_certificate_and_new_ones_come_with_a_reload() {
    need!("openssl");
    let origin = Origin::start("a");
    let files = TempDir::new();
    let dir = files.path();
    issue(dir, "first", &["first.test"], &rcgen::PKCS_ECDSA_P256_SHA256);
    issue(dir, "wild", &["*.wild.test"], &rcgen::PKCS_ECDSA_P256_SHA256);
    let entry = |name: &str| {
        format!("{{ cert = '{0}/{name}.pem', key = '{0}/{name}.key' }}", dir.display())
    };
    let list = format!("tls.certificates = [{}, {}]", entry("first"), entry("wild"));
    let proxy = start(Config::http().target(&origin).listener(list));
    let seen = |host: &str| {
        let to = proxy.web().to_string();
        let output = run("openssl", &["s_client", "-connect", &to, "-servername", host]);
        let subject = stdout_of(&output)
            .lines()
            .find_map(|line| line.strip_prefix("subject=").map(str::to_owned));
        subject.unwrap_or_else(|| panic!("{}{}", stdout_of(&output), stderr_of(&output)))
    };
    assert!(seen("first.test").ends_with("first"), "{}", seen("first.test"));
    assert!(seen("a.wild.test").ends_with("wild"));
    assert!(seen("unknown.test").ends_with("first"));
    issue(dir, "new", &["*.wild.test"], &rcgen::PKCS_ECDSA_P256_SHA256);
    fs::rename(dir.join("new.pem"), dir.join("wild.pem")).unwrap();
    fs::rename(dir.join("new.key"), dir.join("wild.key")).unwrap();
    let plan = proxy.admin.reload();
    match &plan.changes[..] {
        [change] => assert!(change.contains("wild.pem renewed"), "{plan:?}"),
        // The files are watched, and that may be faster than the reload.
        [] => assert!(proxy.wait_stderr("wild.pem reloaded", WAIT_TIMEOUT).is_some()),
        _ => panic!("{plan:?}"),
    }
    assert!(seen("a.wild.test").ends_with("new"));
    // A key that does not match changes nothing.
    fs::copy(dir.join("first.key"), dir.join("wild.key")).unwrap();
    let response = proxy.admin.request("POST", "/api/v1/reload", "");
    assert!(
        response.text().contains("wild.key: the private key belongs to another certificate"),
        "{}",
        response.text()
    );
    assert!(seen("a.wild.test").ends_with("new"));
}

#[test]
#[ignore = "needs openssl"]
fn renewed_certificate_is_loaded_automatically() {
    need!("openssl");
    let origin = Origin::start("a");
    let files = TempDir::new();
    let dir = files.path();
    issue(dir, "old", &["a.test"], &rcgen::PKCS_ECDSA_P256_SHA256);
    let list = format!(
        "tls.certificates = [{{ cert = '{0}/old.pem', key = '{0}/old.key' }}]",
        dir.display()
    );
    let proxy = start(Config::http().target(&origin).listener(list));
    let subject =
        || stdout_of(&run("openssl", &["s_client", "-connect", &proxy.web().to_string()]));
    assert!(subject().contains("CN = old"));
    issue(dir, "new", &["a.test"], &rcgen::PKCS_ECDSA_P256_SHA256);
    // The key first: until its certificate arrives the two do not match, and the old ones stay in
    // use.
    fs::rename(dir.join("new.key"), dir.join("old.key")).unwrap();
    fs::rename(dir.join("new.pem"), dir.join("old.pem")).unwrap();
    wait_until("the new certificate", WAIT_TIMEOUT, || subject().contains("CN = new"));
}

#[test]
#[ignore = "needs curl"]
fn plain_http_on_a_tls_port_gets_an_explanatory_error() {
    need!("curl");
    let origin = Origin::start("a");
    let proxy = launch(Config::http().target(&origin), &one("a"), |dir| {
        issue(dir, "a", &["a.test"], &rcgen::PKCS_ED25519);
    });
    let url = format!("http://{}/a?b", proxy.web());
    let output = run_ok("curl", &["-sSi", &url]);
    let location = format!("location: https://{}/a?b\r\n", proxy.web());
    assert!(output.starts_with("HTTP/1.1 307 ") && output.contains(&location), "{output}");

    for option in ["-dsecret", "-HX-Forwarded-For: 192.0.2.1"] {
        let output = run_ok("curl", &["-sSi", option, &url]);
        assert!(
            output.starts_with("HTTP/1.1 400 ")
                && output.contains("x-evenkeel-reason: plain-http-on-tls"),
            "{output}"
        );
    }
}

#[test]
#[ignore = "needs openssl"]
fn session_ticket_resumes_on_any_worker() {
    need!("openssl");
    let origin = Origin::start("a");
    let proxy = launch(Config::http().target(&origin), &one("a"), |dir| {
        issue(dir, "a", &["a.test"], &rcgen::PKCS_RSA_SHA256);
    });
    let to = proxy.web().to_string();
    let session = proxy.dir().join("session").display().to_string();
    let talk = |args: &[&str]| {
        let base = ["s_client", "-connect", &to, "-servername", "a.test", "-ign_eof"];
        let request = b"GET / HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\n\r\n";
        stdout_of(&run_with("openssl", &[&base, args].concat(), request))
    };
    for version in ["-tls1_2", "-tls1_3"] {
        let first = talk(&[version, "-sess_out", &session]);
        assert!(first.contains("New, TLSv1") && first.contains("HTTP/1.1 200"), "{first}");
        // The kernel distributes the connections over both workers.
        for _ in 0..10 {
            let again = talk(&[version, "-sess_in", &session]);
            assert!(again.contains("Reused, TLSv1"), "{again}");
        }
    }
}

#[test]
#[ignore = "needs openssl"]
fn any_protocol_goes_over_tls_to_a_tcp_target() {
    need!("openssl");
    let origin = Origin::start("a");
    let proxy = launch(Config::tcp().target(&origin), &one("a"), |dir| {
        issue(dir, "a", &["a.test"], &rcgen::PKCS_ECDSA_P384_SHA384);
    });
    let to = proxy.web().to_string();
    let request = b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    let output = run_with("openssl", &["s_client", "-quiet", "-connect", &to], request);
    assert!(
        stdout_of(&output).starts_with("HTTP/1.1 200"),
        "{}{}",
        stdout_of(&output),
        stderr_of(&output)
    );
    assert_eq!(origin.journal().last().unwrap().header("x-forwarded-proto"), None);
}

#[test]
#[ignore = "needs openssl"]
fn certificate_is_chosen_by_the_clients_signature_algorithms() {
    need!("openssl");
    let origin = Origin::start("a");
    let files = TempDir::new();
    issue(files.path(), "ecdsa", &["a.test"], &rcgen::PKCS_ECDSA_P256_SHA256);
    issue(files.path(), "rsa", &["a.test"], &rcgen::PKCS_RSA_SHA256);
    let folder = format!("tls.certificates = {{ directory = '{}' }}", files.path().display());
    let ciphers = "tls.ciphers = ['TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256', 'TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256']";
    let proxy = start(Config::http().target(&origin).listener(folder).listener(ciphers));
    let to = proxy.web().to_string();
    let talk = |args: &[&str]| {
        stdout_of(&run(
            "openssl",
            &[&["s_client", "-connect", &to, "-servername", "a.test", "-tls1_2"], args].concat(),
        ))
    };
    for (can, seen) in [("aECDSA", "CN = ecdsa"), ("aRSA", "CN = rsa"), ("ALL", "CN = ecdsa")] {
        let output = talk(&["-cipher", can]);
        assert!(output.contains(seen) && output.contains("-AES128-GCM-SHA256"), "{can}: {output}");
    }
    assert!(
        talk(&["-cipher", "ECDHE-RSA-AES256-GCM-SHA384"]).contains("no peer certificate available")
    );
}

#[test]
#[ignore = "needs openssl"]
fn ocsp_response_beside_a_certificate_is_stapled() {
    need!("openssl");
    let origin = Origin::start("a");
    let proxy =
        start(Config::http().target(&origin).listener(format!("tls.certificates = '{STAPLED}'")));
    let to = proxy.web().to_string();
    let output = stdout_of(&run("openssl", &["s_client", "-status", "-connect", &to]));
    assert!(
        output.contains("OCSP Response Status: successful") && output.contains("Cert Status: good"),
        "{output}"
    );
}

/// A certificate with its key, and an OCSP response beside it in `one.ocsp`.
const STAPLED: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../crates/configuration/config/tests/golden/tls/certs/one.pem"
);

#[test]
#[ignore = "needs gnutls-cli"]
fn curl_and_gnutls_authenticate_with_client_certificates() {
    need!("curl");
    let origin = Origin::start("a");
    let files = TempDir::new();
    let dir = files.path();
    issue(dir, "server", &["a.test"], &rcgen::PKCS_ECDSA_P256_SHA256);
    issue(dir, "anna", &["anna.test"], &rcgen::PKCS_ECDSA_P256_SHA256);
    let file = |name: &str| dir.join(name).display().to_string();
    let tls = format!(
        "tls = {{ certificates = {{ cert = '{}', key = '{}' }}, client_ca = '{}' }}",
        file("server.pem"),
        file("server.key"),
        // A self-signed certificate.
        file("anna.pem"),
    );
    let proxy = start(Config::http().target(&origin).listener(tls));
    let web = proxy.web();
    let own = ["--cert", &file("anna.pem"), "--key", &file("anna.key")];
    for version in [&["--tls-max", "1.2"][..], &["--tlsv1.3"], &["--tlsv1.3", "--http1.1"]] {
        let output = curl(web, "a.test", &[&["-w", "%{http_code}"], &own[..], version].concat());
        assert!(
            stdout_of(&output).ends_with("200"),
            "{version:?}: {}{}",
            stdout_of(&output),
            stderr_of(&output)
        );
        let who =
            origin.journal().last().unwrap().header("x-forwarded-client-cert").map(str::to_owned);
        assert!(who.unwrap().contains("Subject=\"CN=anna\""));
        assert!(
            !curl(web, "a.test", version).status.success(),
            "{version:?} without a certificate"
        );
    }
    need!("gnutls-cli");
    let host = web.ip().to_string();
    let port = web.port().to_string();
    let args = [
        "--insecure",
        "--sni-hostname",
        "a.test",
        "--port",
        &port,
        "--x509certfile",
        own[1],
        "--x509keyfile",
        own[3],
        &host,
    ];
    let request = b"GET / HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\n\r\n";
    let output = run_with("gnutls-cli", &args, request);
    assert!(
        stdout_of(&output).contains("HTTP/1.1 200"),
        "{}{}",
        stdout_of(&output),
        stderr_of(&output)
    );
}

#[test]
#[ignore = "needs curl"]
fn one_command_serves_https() {
    need!("curl");
    let origin = Origin::start("a");
    let files = TempDir::new();
    issue(files.path(), "ours", &["a.test"], &rcgen::PKCS_ECDSA_P256_SHA256);
    for tls in ["self-signed", &format!("{0}/ours.pem,{0}/ours.key", files.path().display())] {
        let args = [
            "http",
            "127.0.0.1:0",
            &origin.to_string(),
            "--tls",
            tls,
            "--admin",
            "unix:{dir}/admin.sock",
        ];
        let proxy = crate::support::launch("").args(&args).start();
        if tls == "self-signed" {
            let listed: serde_json::Value = proxy.admin.read("/api/v1/certificates");
            assert!(matches!(listed[0]["days_left"].as_u64(), Some(364 | 365)), "{listed}");
        }
        let output = curl(
            proxy.listener_addr("main"),
            "a.test",
            &["-v", "-o", "/dev/null", "-w", "%{http_code} %{http_version}"],
        );
        assert_eq!(
            (&*stdout_of(&output), stderr_of(&output).contains("CN=ours")),
            ("200 2", tls != "self-signed"),
            "{}",
            stderr_of(&output)
        );
    }
}
