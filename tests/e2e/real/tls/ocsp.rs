//! OCSP responses that clients would reject are not stapled.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use evenkeel_admin_api::Certificate;
use evenkeel_testkit::timing::{before, retry_if_late};
use evenkeel_testkit::{Evenkeel, Origin, TempDir, TestCa, WAIT_TIMEOUT, need, wait_until};

use super::pem_files::{chain, check, openssl, serve};
use crate::real::helpers::run_ok;

const KEYS: &str = "tls.certificates = { cert = '{dir}/leaf.pem', key = '{dir}/leaf.key' }";
const LIFETIME: Duration = Duration::from_secs(5);

/// Writes `leaf.ocsp`, which says that this issuer's certificate with the leaf's number is good.
fn respond(dir: &TempDir, issuer: &str, signer: &str) {
    let serial = String::from_utf8(openssl(dir, "x509 -in leaf.pem -noout -serial")).unwrap();
    let serial = serial.trim().trim_start_matches("serial=");
    dir.write("index", &format!("V\t491231000000Z\t\t{serial}\tunknown\t/CN=a.test\n"));
    let request = format!("-CA {issuer}.pem -issuer {issuer}.pem -serial 0x{serial}");
    let signer = format!("-rsigner {signer}.pem -rkey {signer}.key");
    openssl(
        dir,
        &format!("ocsp -index index {request} {signer} -ndays 1 -noverify -respout leaf.ocsp"),
    );
}

/// `openssl ocsp` takes no less than a minute. Only clients check the signature that this breaks.
fn shorten_lifetime(dir: &TempDir) {
    let file = dir.path().join("leaf.ocsp");
    let mut response = fs::read(&file).unwrap();
    let next_update = response.windows(4).position(|head| head == b"\xa0\x11\x18\x0f").unwrap() + 4;
    let end = format!("@{}", (UNIX_EPOCH.elapsed().unwrap() + LIFETIME).as_secs());
    let end = run_ok("date", &["-u", "-d", &end, "+%Y%m%d%H%M%SZ"]);
    response[next_update..][..end.len()].copy_from_slice(end.as_bytes());
    fs::write(file, response).unwrap();
}

fn is_stapled(proxy: &Evenkeel) -> bool {
    run_ok("openssl", &["s_client", "-status", "-connect", &proxy.web().to_string()])
        .contains("Cert Status: good")
}

fn expect_expiry(meanwhile: impl Fn(&TempDir), fault: &str) {
    retry_if_late(|| {
        let dir = chain();
        respond(&dir, "middle", "middle");
        let origin = Origin::start("a");
        let proxy = before(LIFETIME, || {
            shorten_lifetime(&dir);
            let proxy = serve(&dir, &origin, KEYS);
            assert!(is_stapled(&proxy));
            proxy
        });
        meanwhile(&dir);
        wait_until("the expiry to be reported", LIFETIME + WAIT_TIMEOUT, || {
            let all: Vec<Certificate> = proxy.admin.read("/api/v1/certificates");
            !all[0].stapled && all[0].fault.as_ref().is_some_and(|text| text.contains(fault))
        });
        assert!(!is_stapled(&proxy));
    });
}

#[test]
#[ignore = "needs openssl"]
fn stapling_ends_when_the_response_expires() {
    need!("openssl");
    expect_expiry(|_| {}, "out of date");
}

#[test]
#[ignore = "needs openssl"]
fn stapling_also_ends_for_a_certificate_whose_file_is_broken() {
    need!("openssl");
    expect_expiry(|dir| drop(dir.write("leaf.pem", "")), "no certificate");
}

#[test]
#[ignore = "needs openssl"]
fn a_response_of_another_issuer_or_an_expired_responder_is_ignored() {
    need!("openssl");
    let dir = chain();
    TestCa::new("Known")
        .issue_with(&[], |params| params.not_after = rcgen::date_time_ymd(2021, 1, 1))
        .write_separately(dir.path(), "expired");
    for (issuer, signer, cause) in
        [("root", "root", "for another certificate"), ("middle", "expired", "out of date")]
    {
        respond(&dir, issuer, signer);
        let (is_ok, printed) = check(&dir, KEYS);
        assert!(is_ok && printed.contains(cause), "{printed}");
    }
}
