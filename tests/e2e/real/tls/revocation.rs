//! Revocation lists as `openssl ca` writes them, with nginx as the reference.

use std::fs;
use std::net::SocketAddr;

use evenkeel_testkit::{
    Config, Nginx, Origin, TempDir, TestCa, WAIT_TIMEOUT, need, reserve_port, wait_until,
};

use super::pem_files::{NEW_KEY, check, is_served, openssl, read, serve};
use crate::support::start;

const KEYS: &str =
    "tls = { certificates = '{dir}/server.pem', client_ca = '{dir}/ca', client_crl = '{dir}/crl' }";
const OLD: &str = "-crl_lastupdate 20200101000000Z";
const NEW: &str = "-crl_lastupdate 20200102000000Z";
const AUTHORITY: &str = "-addext basicConstraints=critical,CA:TRUE";
const CLIENT: &str = "-addext basicConstraints=CA:FALSE";
const OPENSSL_CONFIG: &str = "\
[ca]\ndefault_ca = v2
[v1]\ndatabase = index
[v2]\ndatabase = index\ncrlnumber = number\ncrl_extensions = usual
[usual]\nauthorityKeyIdentifier = keyid
[delta]\n2.5.29.27 = critical,DER:020101
[unknown]\n1.2.3.4 = critical,DER:0500
[indirect]\nissuingDistributionPoint = critical,indirectCRL:TRUE
[reasons]\nissuingDistributionPoint = critical,onlysomereasons:keyCompromise
[users]\nissuingDistributionPoint = critical,onlyuser:TRUE
[cas]\nissuingDistributionPoint = critical,onlyCA:TRUE
[shard1]\nissuingDistributionPoint = critical,fullname:URI:http://ca.test/1
[shard2]\nissuingDistributionPoint = critical,fullname:URI:http://ca.test/2
";

/// A folder in which each certificate and each list is `NAME.pem`.
struct Pki(TempDir);

impl Pki {
    /// `root` has issued `anna`, `bert` and `middle`, which has issued `carl`. The lists `root-ok`
    /// and `middle-ok` are old and empty.
    fn new() -> Self {
        let pki = Self(TempDir::new());
        pki.0.write("ca.cnf", OPENSSL_CONFIG);
        pki.0.write("number", "01\n");
        pki.create("root", AUTHORITY);
        pki.issue("server", "root", &format!("{CLIENT} -addext subjectAltName=DNS:a.test"));
        pki.0.write("server.pem", &(pki.join("server") + &read(&pki.0, "server.key")));
        pki.issue("middle", "root", AUTHORITY);
        for (name, issuer) in [("anna", "root"), ("bert", "root"), ("carl", "middle")] {
            pki.issue(name, issuer, CLIENT);
        }
        pki.list("root-ok", "root", "", OLD);
        pki.list("middle-ok", "middle", "", OLD);
        pki
    }

    fn create(&self, name: &str, options: &str) {
        let files = format!("-config ca.cnf -keyout {name}.key -out {name}.pem");
        openssl(&self.0, &format!("req -x509 {NEW_KEY} -subj /CN={name} {files} {options}"));
    }

    fn issue(&self, name: &str, issuer: &str, options: &str) {
        self.create(name, &format!("-CA {issuer}.pem -CAkey {issuer}.key {options}"));
    }

    fn list(&self, name: &str, issuer: &str, revoked: &str, options: &str) {
        self.0.write("index", "");
        let ca = format!("ca -config ca.cnf -md sha256 -cert {issuer}.pem -keyfile {issuer}.key");
        for name in revoked.split_whitespace() {
            openssl(&self.0, &format!("{ca} -revoke {name}.pem"));
        }
        openssl(&self.0, &format!("{ca} -gencrl -crldays 9 -out {name}.pem {options}"));
    }

    fn join(&self, names: &str) -> String {
        names.split(' ').map(|name| read(&self.0, &format!("{name}.pem"))).collect()
    }

    fn install(&self, authorities: &str, lists: &str) {
        self.0.write("ca", &self.join(authorities));
        self.0.write("crl", &self.join(lists));
    }

    /// Whether a client that sends these certificates is served.
    fn admits(&self, web: SocketAddr, chain: &str) -> bool {
        let key = read(&self.0, &format!("{}.key", chain.split(' ').next().unwrap()));
        let file = self.0.write("client", &(self.join(chain) + &key));
        is_served(&self.0, web, "a.test", &["--cert", file.to_str().unwrap()])
    }

    #[track_caller]
    fn expect(&self, authorities: &str, lists: &str, clients: &[(&str, bool)]) {
        self.install(authorities, lists);
        let origin = Origin::start("a");
        let proxy = serve(&self.0, &origin, KEYS);
        for (chain, expected) in clients {
            assert_eq!(self.admits(proxy.web(), chain), *expected, "{chain}");
        }
    }

    #[track_caller]
    fn expect_like_nginx(&self, authorities: &str, lists: &str, clients: &[(&str, bool)]) {
        self.expect(authorities, lists, clients);
        let port = reserve_port();
        let tls = self.0.expand(
            "ssl_certificate {dir}/server.pem; ssl_certificate_key {dir}/server.pem; \
             ssl_verify_client on; ssl_verify_depth 5; \
             ssl_client_certificate {dir}/ca; ssl_crl {dir}/crl;",
        );
        let http = format!("access_log off; server {{ listen {port} ssl; {tls} return 200; }}");
        let _nginx = Nginx::start(&http, port.addr());
        for (chain, expected) in clients {
            assert_eq!(self.admits(port.addr(), chain), *expected, "nginx: {chain}");
        }
    }

    #[track_caller]
    fn expect_hint(&self, hint: &str) {
        let (is_ok, printed) = check(&self.0, KEYS);
        assert!(is_ok && printed.contains(hint), "{printed}");
    }
}

#[test]
#[ignore = "needs nginx"]
fn the_newest_list_counts_in_any_order() {
    need!("openssl", "curl", "nginx");
    let pki = Pki::new();
    pki.list("old", "root", "bert", OLD);
    pki.list("new", "root", "anna", NEW);
    pki.list(
        "future",
        "root",
        "",
        "-crl_lastupdate 21000101000000Z -crl_nextupdate 21010101000000Z",
    );
    pki.list("expired", "root", "", &format!("{OLD} -crl_nextupdate 20200103000000Z"));
    for lists in ["old new", "new old", "future new", "expired new"] {
        pki.expect_like_nginx("root", lists, &[("anna", false), ("bert", true)]);
    }
    assert!(!check(&pki.0, KEYS).1.contains("out of date"));
    // Within one second, the number decides.
    pki.list("newer", "root", "bert", NEW);
    pki.expect("root", "new newer", &[("anna", true), ("bert", false)]);
    pki.expect("root", "expired", &[("anna", true)]);
    pki.expect_hint("out of date");
}

#[test]
#[ignore = "needs curl"]
fn a_newer_list_in_another_file_takes_effect_without_a_reload() {
    need!("openssl", "curl");
    let pki = Pki::new();
    pki.install("root middle", "root-ok middle-ok");
    let der = |name| openssl(&pki.0, &format!("crl -in {name}.pem -outform der"));
    let file = pki.0.path().join("der");
    fs::write(&file, der("root-ok")).unwrap();
    let origin = Origin::start("a");
    let keys = pki.0.expand(&KEYS.replace("'{dir}/crl'", "['{dir}/crl', '{dir}/der']"));
    let proxy = start(Config::http().target(&origin).listener(keys).access_log());
    assert!(pki.admits(proxy.web(), "carl"));
    pki.list("new", "root", "middle", NEW);
    fs::write(&file, [der("root-ok"), der("new")].concat()).unwrap();
    wait_until("the revocation", WAIT_TIMEOUT, || !pki.admits(proxy.web(), "carl"));
    wait_until("its cause in the log", WAIT_TIMEOUT, || {
        proxy.access_log().iter().any(|line| line["fault"] == "the authority \"middle\" is revoked")
    });
}

#[test]
#[ignore = "needs nginx"]
fn clients_of_a_revoked_authority_are_rejected() {
    need!("openssl", "curl", "nginx");
    let pki = Pki::new();
    pki.issue("lower", "middle", AUTHORITY);
    pki.issue("dora", "lower", CLIENT);
    pki.list("lower-ok", "lower", "", OLD);
    pki.list("revoked", "root", "middle", NEW);
    for (list, is_good) in [("root-ok", true), ("revoked", false)] {
        let lists = format!("{list} middle-ok lower-ok");
        let clients = [
            ("anna", true),
            ("carl middle", is_good),
            ("dora lower middle", is_good),
            ("carl", is_good),
            ("dora", is_good),
        ];
        pki.expect_like_nginx("root", &lists, &clients[..3]);
        pki.expect_like_nginx("lower root middle", &lists, &clients);
        // nginx admits no client without a root.
        pki.expect("middle carl", &lists, &clients[1..4]);
    }
    pki.expect_hint("the authority \"middle\" is revoked");
    pki.list("own", "root", "root", NEW);
    pki.expect_like_nginx("root", "own", &[("anna", false)]);
    pki.issue("renewed", "root", &format!("{AUTHORITY} -subj /CN=middle -key middle.key"));
    pki.expect("root middle renewed", "revoked middle-ok", &[("carl", true)]);
    assert!(!check(&pki.0, KEYS).1.contains("rejected"));
}

#[test]
#[ignore = "needs nginx"]
fn every_authority_of_a_chain_needs_a_list() {
    need!("openssl", "curl", "nginx");
    let pki = Pki::new();
    pki.expect_like_nginx("root middle", "middle-ok", &[("carl", false)]);
    pki.expect_hint("issued by \"middle\" are rejected: client_crl lacks a list from \"root\"");
    pki.expect_like_nginx("root middle", "root-ok", &[("carl", false), ("anna", true)]);
    pki.expect("middle", "middle-ok", &[("carl", true)]);
}

#[test]
#[ignore = "needs nginx"]
fn clients_of_an_expired_authority_are_rejected() {
    need!("openssl", "curl", "nginx");
    let pki = Pki::new();
    let expired = TestCa::with("Old", |params| params.not_after = rcgen::date_time_ymd(2021, 1, 1));
    pki.0.write("old.pem", &expired.pem());
    pki.0.write("old-ok.pem", &expired.revoke(&[]));
    expired.issue(&["dora"]).write_separately(pki.0.path(), "dora");
    pki.expect_like_nginx("old root", "old-ok root-ok", &[("dora", false), ("anna", true)]);
    pki.expect_hint("the authority \"Old\" has expired");
}

#[test]
#[ignore = "needs nginx"]
fn version_1_lists_work() {
    need!("openssl", "curl", "nginx");
    let pki = Pki::new();
    pki.list("empty", "root", "", &format!("{OLD} -name v1"));
    pki.list("new", "root", "anna", &format!("{NEW} -name v1"));
    assert!(
        String::from_utf8_lossy(&openssl(&pki.0, "crl -in new.pem -text")).contains("Version 1")
    );
    pki.expect_like_nginx("root", "empty new", &[("anna", false), ("bert", true)]);
}

#[test]
#[ignore = "needs nginx"]
fn an_authority_with_two_keys_has_a_list_for_each() {
    need!("openssl", "curl", "nginx");
    let pki = Pki::new();
    openssl(&pki.0, "genrsa -out rsa.key 2048");
    pki.create("next", &format!("{AUTHORITY} -subj /CN=root -key rsa.key"));
    pki.issue("dora", "next", CLIENT);
    pki.list("old", "root", "anna", OLD);
    pki.list("new", "next", "", NEW);
    pki.expect_like_nginx(
        "root next",
        "new old",
        &[("anna", false), ("bert", true), ("dora", true)],
    );
}

#[test]
#[ignore = "needs nginx"]
fn a_list_counts_only_within_its_scope() {
    need!("openssl", "curl", "nginx");
    let pki = Pki::new();
    pki.list("users", "root", "anna", &format!("{OLD} -crlexts users"));
    pki.list("cas", "root", "", &format!("{NEW} -crlexts cas"));
    pki.expect_like_nginx("root", "cas users", &[("anna", false), ("bert", true)]);
    pki.expect_like_nginx("root", "cas", &[("bert", false)]);
    for (name, shard) in [("anna", 1), ("bert", 2), ("dora", 3)] {
        pki.issue(
            name,
            "root",
            &format!("{CLIENT} -addext crlDistributionPoints=URI:http://ca.test/{shard}"),
        );
    }
    pki.list("one", "root", "anna", &format!("{OLD} -crlexts shard1"));
    pki.list("two", "root", "", &format!("{NEW} -crlexts shard2"));
    pki.expect_like_nginx(
        "root",
        "cas two one",
        &[("anna", false), ("bert", true), ("dora", false)],
    );
}

#[test]
#[ignore = "needs nginx"]
fn a_list_with_a_bad_signature_is_not_skipped() {
    need!("openssl", "curl", "nginx");
    let pki = Pki::new();
    pki.list("new", "root", "anna", NEW);
    openssl(&pki.0, "crl -in new.pem -badsig -out bad.pem");
    pki.expect_like_nginx("root", "root-ok bad", &[("anna", false), ("bert", false)]);
    pki.expect_hint("the signature of the list from \"root\" is invalid");
}

#[test]
#[ignore = "needs openssl"]
fn an_unsupported_list_is_rejected_with_its_cause() {
    need!("openssl");
    let pki = Pki::new();
    let line = pki.join("root-ok").lines().count() + 1;
    for (section, cause) in [
        ("delta", "is a delta list"),
        ("indirect", "is an indirect list"),
        ("reasons", "covers only some reasons"),
        ("unknown", "has the unsupported critical extension 1.2.3.4"),
    ] {
        pki.list("new", "root", "", &format!("-crlexts {section}"));
        pki.install("root", "root-ok new");
        let (is_ok, printed) = check(&pki.0, KEYS);
        assert!(!is_ok && printed.contains(&format!("in line {line} {cause}")), "{printed}");
    }
}
