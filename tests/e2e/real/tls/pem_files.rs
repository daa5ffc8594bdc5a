//! Certificates and keys as OpenSSL, ACME clients and `cat` write them.

use std::fs;
use std::net::SocketAddr;

use evenkeel_admin_api::Certificate;
use evenkeel_testkit::{
    Client, Config, Evenkeel, IssuedCert, Origin, TempDir, TestCa, WAIT_TIMEOUT, command, need,
    wait_until,
};

use crate::real::helpers::{run, stderr_of, stdout_of};
use crate::support::{run_in, start};

pub(super) const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// Runs `openssl` in a folder.
#[track_caller]
pub(super) fn openssl(dir: &TempDir, args: &str) -> Vec<u8> {
    let output = command("openssl").args(args.split(' ')).current_dir(dir.path()).output().unwrap();
    assert!(output.status.success(), "openssl {args}: {}", stderr_of(&output));
    output.stdout
}

pub(super) fn read(dir: &TempDir, name: &str) -> String {
    fs::read_to_string(dir.path().join(name)).unwrap()
}

/// Writes `root`, `middle` and `leaf`, each as `.pem` and `.key`. The intermediate expires first.
pub(super) fn chain() -> TempDir {
    let dir = TempDir::new();
    let new = format!("req -x509 {NEW_KEY}");
    openssl(&dir, &format!("{new} -subj /CN=Root -days 900 -keyout root.key -out root.pem"));
    openssl(
        &dir,
        &format!(
            "{new} -subj /CN=Middle -days 5 -CA root.pem -CAkey root.key -keyout middle.key -out middle.pem"
        ),
    );
    issue_leaf(&dir, "a.test");
    dir
}

fn issue_leaf(dir: &TempDir, host: &str) {
    openssl(
        dir,
        &format!(
            "req -x509 {NEW_KEY} -subj /CN={host} -days 90 -CA middle.pem -CAkey middle.key -keyout leaf.key -out leaf.pem \
         -addext subjectAltName=DNS:{host} -addext basicConstraints=CA:FALSE"
        ),
    );
}

/// Whether curl, which trusts only the root, is served.
pub(super) fn is_served(dir: &TempDir, web: SocketAddr, host: &str, more: &[&str]) -> bool {
    let resolve = format!("{host}:{}:{}", web.port(), web.ip());
    let url = format!("https://{host}:{}/", web.port());
    let root = dir.expand("{dir}/root.pem");
    let args = [
        "-s",
        "-o",
        "/dev/null",
        "-w",
        "%{http_code}",
        "--cacert",
        &root,
        "--resolve",
        &resolve,
        &url,
    ];
    stdout_of(&run("curl", &[&args, more].concat())) == "200"
}

pub(super) fn serve(dir: &TempDir, origin: &Origin, keys: &str) -> Evenkeel {
    start(Config::http().target(origin).listener(dir.expand(keys)))
}

/// Checks a configuration whose listener has these keys, from line 5 on.
pub(super) fn check(dir: &TempDir, keys: &str) -> (bool, String) {
    let listener = "[listener.web]\nbind = '127.0.0.1:8443'\nprotocol = 'http'\npool = 'app'";
    dir.write(
        "check.toml",
        &format!("{listener}\n{keys}\n[pool.app]\ntargets = ['127.0.0.1:2']\n"),
    );
    run_in(dir.path(), &["check", "check.toml"])
}

#[test]
#[ignore = "needs curl"]
fn a_chain_joined_without_line_breaks_keeps_its_intermediate_also_at_a_renewal() {
    need!("openssl", "curl");
    let dir = chain();
    let join = || {
        let parts =
            ["leaf.pem", "middle.pem", "leaf.key"].map(|name| read(&dir, name).trim().to_owned());
        fs::rename(dir.write("new", &parts.concat()), dir.path().join("all.pem")).unwrap();
    };
    join();
    let origin = Origin::start("a");
    let proxy = serve(&dir, &origin, "tls.certificates = '{dir}/all.pem'");
    assert!(is_served(&dir, proxy.web(), "a.test", &[]));
    issue_leaf(&dir, "b.test");
    join();
    wait_until("the renewal", WAIT_TIMEOUT, || is_served(&dir, proxy.web(), "b.test", &[]));
}

#[test]
#[ignore = "needs curl"]
fn a_reversed_chain_is_served_and_expires_with_its_intermediate() {
    need!("openssl", "curl");
    let dir = chain();
    dir.write(
        "all.pem",
        &["root.pem", "middle.pem", "leaf.pem"].map(|name| read(&dir, name)).concat(),
    );
    let keys = "tls.certificates = { cert = '{dir}/all.pem', key = '{dir}/leaf.key' }";
    let origin = Origin::start("a");
    let proxy = serve(&dir, &origin, keys);
    assert!(is_served(&dir, proxy.web(), "a.test", &[]));
    let days = proxy.admin.metric("evenkeel_certificate_expires_days", &[]);
    assert!((4.0..=5.0).contains(&days), "{days}");
    let (is_ok, printed) = check(&dir, keys);
    let warning = "the intermediate certificate \"Middle\" in the chain for a.test expires in";
    assert!(is_ok && printed.contains(warning), "{printed}");
}

#[test]
#[ignore = "needs curl"]
fn a_version_1_certificate_is_served_with_a_hint() {
    need!("openssl", "curl");
    let dir = TempDir::new();
    openssl(&dir, &format!("req -new {NEW_KEY} -subj /CN=a.test -keyout old.key -out old.csr"));
    openssl(&dir, "x509 -req -in old.csr -signkey old.key -days 90 -out root.pem");
    if !openssl(&dir, "x509 -in root.pem -noout -text")
        .windows(10)
        .any(|text| text == b"Version: 1")
    {
        evenkeel_testkit::skip!("this openssl writes version 3");
    }
    let keys = "tls.certificates = { cert = '{dir}/root.pem', key = '{dir}/old.key' }";
    let (is_ok, printed) = check(&dir, keys);
    assert!(is_ok && printed.contains("is an X.509 version 1 certificate"), "{printed}");
    let origin = Origin::start("a");
    let proxy = serve(&dir, &origin, keys);
    assert!(is_served(&dir, proxy.web(), "a.test", &[]));
}

#[test]
#[ignore = "needs openssl"]
fn other_formats_are_named_at_the_key_that_names_the_file() {
    need!("openssl");
    let dir = chain();
    openssl(&dir, "x509 -in leaf.pem -outform der -out cert.der");
    openssl(&dir, "pkey -in leaf.key -outform der -out key.der");
    openssl(&dir, "pkcs12 -export -in leaf.pem -inkey leaf.key -passout pass: -out all.pfx");
    openssl(&dir, "crl2pkcs7 -nocrl -certfile leaf.pem -out chain.p7b");
    openssl(&dir, "ec -in leaf.key -aes128 -passout pass:secret -out locked.key");
    openssl(
        &dir,
        "req -x509 -newkey rsa:1024 -nodes -subj /CN=a.test -keyout weak.key -out weak.pem",
    );
    dir.write("cut.pem", &read(&dir, "root.pem")[..100]);
    let files =
        |cert, key| format!("[listener.web.tls.certificates]\ncert = '{cert}'\nkey = '{key}'");
    let clients =
        |keys| format!("{keys}\ntls.certificates = {{ cert = 'leaf.pem', key = 'leaf.key' }}");
    let pool = |keys| format!("[pool.other]\ntargets = []\n{keys}");
    for (keys, line, expected) in [
        (
            files("cert.der", "leaf.key"),
            6,
            "cert.der: it is a certificate in DER format; convert it to PEM: openssl x509",
        ),
        (files("leaf.pem", "key.der"), 7, "key.der: it is a private key in DER format"),
        (files("all.pfx", "all.pfx"), 6, "all.pfx: it is a PKCS#12 archive (.pfx, .p12)"),
        (files("chain.p7b", "leaf.key"), 6, "chain.p7b: it is a PKCS#7 bundle"),
        (files("leaf.pem", "locked.key"), 7, "locked.key: its private key has a passphrase"),
        (files("leaf.pem", "missing.key"), 7, "missing.key cannot be read"),
        (files("weak.pem", "weak.key"), 7, "weak.key: its RSA key has fewer than 2048 bits"),
        (files("leaf.key", "leaf.pem"), 6, "are swapped"),
        (clients("tls.client_ca = 'cert.der'"), 5, "in DER format"),
        (clients("tls.client_ca = 'cut.pem'"), 5, "in line 1 has no matching `END`"),
        (
            clients("tls.client_ca = 'root.pem'\ntls.client_crl = 'leaf.pem'"),
            6,
            "leaf.pem: it contains no valid revocation list",
        ),
        (pool("tls.ca = 'cert.der'"), 7, "in DER format"),
        (pool("tls.certificate = 'all.pfx'"), 7, "PKCS#12"),
        (
            pool("tls.certificate = 'leaf.pem'\ntls.key = 'key.der'"),
            8,
            "a private key in DER format",
        ),
        ("jwt.public_key = 'cert.der'".to_owned(), 5, "in DER format"),
    ] {
        let (is_ok, printed) = check(&dir, &keys);
        let is_located = printed.contains(&format!("check.toml:{line}:"));
        assert!(!is_ok && is_located && printed.contains(expected), "{keys}\n{printed}");
    }
}

#[test]
fn a_folder_may_hold_what_acme_clients_store_beside_certificates() {
    let authority = TestCa::new("Test Authority");
    let dir = TempDir::new();
    for (host, cert, key) in [
        ("lego.test", "lego.test.crt", "lego.test.key"),
        ("mkcert.test", "mkcert.test.pem", "mkcert.test-key.pem"),
        ("haproxy.test", "haproxy.pem", "haproxy.pem.key"),
        ("certbot.test", "fullchain.pem", "privkey.pem"),
    ] {
        let issued = authority.issue(&[host]);
        dir.write(cert, &(issued.cert.clone() + &authority.pem()));
        dir.write(key, &issued.key);
        dir.write("cert.pem", &issued.cert);
    }
    for name in ["lego.test.issuer.crt", "chain.pem", "rootCA.pem"] {
        dir.write(name, &authority.pem());
    }
    let origin = Origin::start("a");
    let proxy = serve(&dir, &origin, "tls.certificates = { directory = '{dir}' }");
    let all: Vec<Certificate> = proxy.admin.read("/api/v1/certificates");
    assert_eq!(all.iter().filter(|one| one.names.len() == 1).count(), 4, "{all:?}");
    assert_eq!(proxy.admin.metric("evenkeel_certificate_broken", &[]), 0.0);

    dir.write("keyless.crt", &IssuedCert::self_signed(&["keyless.test"]).cert);
    wait_until("a certificate without its key to be reported", WAIT_TIMEOUT, || {
        proxy.admin.metric("evenkeel_certificate_broken", &[]) == 1.0
    });
}

#[test]
#[ignore = "needs curl"]
fn a_pinned_client_certificate_is_accepted_and_no_other() {
    need!("openssl", "curl");
    let dir = TempDir::new();
    let authority = TestCa::new("Test Authority");
    dir.write("root.pem", &authority.pem());
    authority.issue(&["a.test"]).write(&dir.path().join("own.pem"));
    for (name, more) in
        [("pinned", ""), ("stranger", ""), ("server", " -addext extendedKeyUsage=serverAuth")]
    {
        openssl(
            &dir,
            &format!("req -x509 {NEW_KEY} -subj /CN=anna -keyout {name}.key -out {name}.pem{more}"),
        );
    }
    let unknown = TestCa::new("Unknown");
    unknown.issue(&["issued"]).write_separately(dir.path(), "issued");
    let expire =
        |params: &mut rcgen::CertificateParams| params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    unknown.issue_with(&["expired"], expire).write_separately(dir.path(), "expired");
    let number = |params: &mut rcgen::CertificateParams| params.serial_number = Some(7.into());
    authority.issue_with(&["revoked"], number).write_separately(dir.path(), "revoked");
    dir.write("crl.pem", &authority.revoke(&[7]));
    let listed = ["pinned", "server", "issued", "expired", "revoked"];
    dir.write("clients.pem", &listed.map(|name| read(&dir, &format!("{name}.pem"))).concat());
    let origin = Origin::start("a");
    let keys = "tls = { certificates = '{dir}/own.pem', client_ca = '{dir}/clients.pem', client_crl = '{dir}/crl.pem' }";
    let proxy = serve(&dir, &origin, keys);
    for (name, expected) in [
        ("stranger", false),
        ("server", false),
        ("expired", false),
        ("revoked", false),
        ("issued", true),
        ("pinned", true),
    ] {
        let [cert, key] = ["pem", "key"].map(|kind| dir.expand(&format!("{{dir}}/{name}.{kind}")));
        for version in ["1.2", "1.3"] {
            let args = ["--cert", &cert, "--key", &key, "--tls-max", version];
            assert_eq!(is_served(&dir, proxy.web(), "a.test", &args), expected, "{name} {version}");
        }
    }
    let seen = origin.journal().last().unwrap();
    assert!(seen.header("x-forwarded-client-cert").unwrap().contains("CN=anna"));
}

#[test]
#[ignore = "needs openssl"]
fn public_key_takes_a_certificate_and_pkcs1() {
    need!("openssl");
    let dir = TempDir::new();
    openssl(
        &dir,
        "req -x509 -newkey rsa:2048 -nodes -subj /CN=issuer -keyout key.pem -out cert.pem",
    );
    openssl(&dir, "rsa -in key.pem -RSAPublicKey_out -out pkcs1.pem");
    // {"alg":"RS256"} and {"exp":4102444800}.
    let signed = "eyJhbGciOiJSUzI1NiJ9.eyJleHAiOjQxMDI0NDQ4MDB9";
    dir.write("signed", signed);
    openssl(&dir, "dgst -sha256 -sign key.pem -out signature signed");
    let signature = String::from_utf8(openssl(&dir, "base64 -A -in signature")).unwrap();
    let signature = signature.trim().replace('+', "-").replace('/', "_").replace('=', "");
    let origin = Origin::start("a");
    for file in ["cert.pem", "pkcs1.pem"] {
        let proxy = serve(&dir, &origin, &format!("jwt.public_key = '{{dir}}/{file}'"));
        let mut client = Client::connect(proxy.web());
        client.send(format!(
            "GET / HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {signed}.{signature}\r\n\r\n"
        ));
        assert_eq!(client.response("GET").status, 200, "{file}");
    }
}
