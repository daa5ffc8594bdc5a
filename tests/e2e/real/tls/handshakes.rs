//! Peers with few key exchanges or signature schemes, and unusual server names.

use evenkeel_testkit::{
    Client, Config, Evenkeel, ExternalProcess, Origin, ReadyCheck, TempDir, TestCa, TlsTerminator,
    need, reserve_port,
};

use super::pem_files::openssl;
use crate::real::helpers::{run_with, stderr_of, stdout_of};
use crate::support::start;

/// Sends a request with `openssl s_client`, which must be served. Returns what that prints.
#[track_caller]
fn visit(proxy: &Evenkeel, args: &str) -> String {
    let all = format!("s_client -connect {} -ign_eof {args}", proxy.web());
    let request = b"GET / HTTP/1.1\r\nhost: b.test\r\nconnection: close\r\n\r\n";
    let output = run_with("openssl", &all.split_whitespace().collect::<Vec<_>>(), request);
    let printed = stdout_of(&output) + &stderr_of(&output);
    assert!(printed.contains("HTTP/1.1 200"), "{args}: {printed}");
    printed
}

#[test]
#[ignore = "needs openssl"]
fn clients_with_only_a_large_curve_are_served() {
    need!("openssl");
    let dir = TempDir::new();
    TestCa::new("Known").issue_rsa(&["b.test"]).write(&dir.path().join("own.pem"));
    let origin = Origin::start("a");
    let proxy = start(
        Config::http().target(&origin).listener(dir.expand("tls.certificates = '{dir}/own.pem'")),
    );
    for version in ["-tls1_2", "-tls1_3"] {
        for (groups, expected) in [
            ("P-384", "secp384r1"),
            ("P-521", "secp521r1"),
            ("X448:P-384", "secp384r1"),
            ("X25519:P-384:P-521", "X25519"),
        ] {
            let printed = visit(&proxy, &format!("{version} -groups {groups}"));
            let key = printed.lines().find(|line| line.contains("Temp Key")).unwrap();
            assert!(key.contains(expected), "{version} {groups}: {key}");
        }
    }
}

#[test]
#[ignore = "needs openssl"]
fn targets_with_only_a_large_curve_are_reached() {
    need!("openssl");
    let dir = TempDir::new();
    for (version, group) in [("-tls1_3", "P-384"), ("-tls1_3", "P-521"), ("-tls1_2", "P-521")] {
        openssl(
            &dir,
            &format!(
                "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:{group} -nodes -subj /CN=target -addext subjectAltName=IP:127.0.0.1 -keyout own.key -out own.pem"
            ),
        );
        let port = reserve_port();
        let args = dir.expand(&format!("s_server -accept {port} -cert {{dir}}/own.pem -key {{dir}}/own.key -www {version} -groups {group}"));
        let args: Vec<&str> = args.split(' ').collect();
        let _server =
            ExternalProcess::start("openssl", &args, &ReadyCheck::Accepts(port.addr().into()));
        let proxy =
            start(Config::http().target(&port).pool(dir.expand("tls.ca = '{dir}/own.pem'")));
        let response = Client::connect(proxy.web()).get("/");
        assert_eq!(response.status_and_reason(), (200, "-"), "{version} {group}");
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_client_gets_a_certificate_that_it_can_use() {
    need!("openssl");
    let dir = TempDir::new();
    let known = TestCa::new("Known");
    let names = "-subj /CN=b.test -addext subjectAltName=DNS:a.b.test,DNS:b.test";
    let curve = "-newkey ec -pkeyopt ec_paramgen_curve:P-384 -nodes";
    openssl(&dir, &format!("req -x509 {curve} {names} -days 900 -keyout p384.key -out p384.pem"));
    known.issue_rsa(&["*.b.test", "b.test"]).write(&dir.path().join("rsa.pem"));
    openssl(
        &dir,
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=b.test -days 90 -keyout p256.key -out p256.pem",
    );
    let origin = Origin::start("a");
    let keys = dir.expand("tls.certificates = { directory = '{dir}' }");
    let proxy = start(Config::http().target(&origin).listener(keys));
    for (args, bits) in [
        ("a.b.test", 384),
        ("a.b.test -sigalgs rsa_pss_rsae_sha256", 2048),
        ("a.b.test -tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256", 2048),
        ("b.test -tls1_2 -groups P-256", 256),
        ("b.test -tls1_2 -groups P-384", 384),
        ("b.test -tls1_2 -groups X25519", 2048),
        ("b.test -tls1_3 -groups X25519", 384),
        ("b.test -tls1_3 -sigalgs ecdsa_secp256r1_sha256", 256),
    ] {
        let printed = visit(&proxy, &format!("-servername {args}"));
        assert!(printed.contains(&format!("Server public key is {bits} bit")), "{args}: {printed}");
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_port_or_a_final_dot_in_the_server_name_is_ignored() {
    need!("openssl");
    let dir = TempDir::new();
    let known = TestCa::new("Known");
    dir.write("ca.pem", &known.pem());
    for name in ["a.test", "b.test", "client"] {
        known.issue(&[name]).write(&dir.path().join(format!("{name}.pem")));
    }
    let origin = Origin::start("a");
    let keys = "tls = { certificates = ['{dir}/a.test.pem', '{dir}/b.test.pem'], client_ca = '{dir}/ca.pem' }";
    let proxy = start(Config::http().target(&origin).listener(dir.expand(keys)));
    let visit = |args: &str| {
        let common = "-CAfile {dir}/ca.pem -verify_return_error -cert {dir}/client.pem";
        visit(&proxy, &dir.expand(&format!("{common} {args}")))
    };
    // The key share for X448 causes a second hello.
    for options in ["-tls1_2", "-tls1_3 -groups X25519", "-tls1_3 -groups X448:X25519"] {
        let args = format!("{options} -servername b.test:443 -verify_hostname b.test");
        visit(&format!("{args} -sess_out {{dir}}/session"));
        let again = visit(&format!("{args} -sess_in {{dir}}/session"));
        assert!(again.contains("Reused, TLS"), "{options}: {again}");
        visit(&format!("{options} -servername [::1]:443 -verify_hostname a.test"));
    }
    for (name, expected) in [
        ("b.test.", "b.test"),
        ("B.test.:8443", "b.test"),
        ("127.0.0.1", "a.test"),
        ("127.0.0.1:443", "a.test"),
    ] {
        visit(&format!("-servername {name} -verify_hostname {expected}"));
    }
}

#[test]
#[ignore = "needs openssl"]
fn passthrough_ignores_a_port_in_the_server_name() {
    need!("openssl");
    let origin = Origin::start("b");
    let target = TlsTerminator::start(origin.addr(), &TestCa::new("Known").issue(&["b.test"]));
    let dir = TempDir::new();
    TestCa::new("Known").issue(&["b.test"]).write(&dir.path().join("own.pem"));
    // The target of the route must accept such a name too.
    let inner = start(
        Config::http().target(&origin).listener(dir.expand("tls.certificates = '{dir}/own.pem'")),
    );
    let config = Config::tcp().target(target.addr()).route("host = 'b.test'", "pool = 'named'");
    let proxy = start(config.add_pool("named", [inner.web()], ""));
    for name in ["b.test:443", "b.test.", "B.TEST.:8443"] {
        visit(&proxy, &format!("-servername {name}"));
    }
    assert!(target.handshakes().is_empty());
}
