//! The examples for TLS and HTTP/2 serve curl. Only their addresses and files are replaced.

use std::fmt::Display;
use std::fs;

use evenkeel_testkit::{Config, Origin, TempDir, TestCa, TlsTerminator, need};

use crate::real::helpers::run_ok;
use crate::support::start;

/// An example whose listeners are on loopback, and whose pools all have this target.
pub(crate) fn example(name: &str, target: impl Display) -> String {
    let text =
        fs::read_to_string(format!("{}/../examples/{name}.toml", env!("CARGO_MANIFEST_DIR")))
            .unwrap();
    let local = |line: &str| match line.split(' ').next() {
        Some("bind") => "bind = '127.0.0.1:0'\n".to_owned(),
        Some("targets") => format!("targets = ['{target}']\n"),
        _ => format!("{line}\n"),
    };
    text.lines().map(local).collect()
}

#[test]
#[ignore = "needs curl"]
fn every_tls_example_serves_curl() {
    need!("curl");
    let authority = TestCa::new("Known");
    let files = TempDir::new();
    let origin = Origin::start("a");
    let own = authority.issue(&["127.0.0.1"]);
    let dir = files.path().display();
    own.write_separately(files.path(), "a");
    fs::create_dir(files.path().join("sites")).unwrap();
    files.write("ca.pem", &authority.pem());
    files.write("b.pem", &authority.pem());
    files.write("ca.crl", &authority.revoke(&[]));
    let secured = TlsTerminator::with_client_auth(origin.addr().clone(), &own, &authority);
    let h2c = start(Config::http().target(&origin).listener("http.h2c = true"));
    let plain = &origin.to_string();
    let secured = &secured.to_string();
    let h2c = &h2c.web().to_string();
    for (name, target, listener, scheme, expected) in [
        ("https", plain, "secure", "https", "200 2"),
        ("https", plain, "plain", "http", "308 1.1"),
        ("https-many", plain, "web", "https", "200 2"),
        ("client-certificates", plain, "internal", "https", "200 2"),
        ("http2", plain, "secure", "https", "200 2"),
        ("http2-to-targets", h2c, "web", "http", "200 1.1"),
        ("tls-to-targets", secured, "web", "https", "200 2"),
        ("tls-passthrough", secured, "secure", "https", "200 1.1"),
    ] {
        let proxy = start(example(name, target).replace("\"tls/", &format!("\"{dir}/")));
        let url = format!("{scheme}://{}/", proxy.listener_addr(listener));
        let [ca, cert, key] = ["ca.pem", "a.pem", "a.key"].map(|file| format!("{dir}/{file}"));
        let shown = "%{http_code} %{http_version}";
        let output = run_ok(
            "curl",
            &["-sSo/dev/null", "-w", shown, "--cacert", &ca, "--cert", &cert, "--key", &key, &url],
        );
        assert_eq!(output, expected, "{name}");
    }
}
