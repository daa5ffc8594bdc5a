//! Files that have become unusable.

use std::fs;
use std::io::Write;

use evenkeel_testkit::{
    Config, Evenkeel, Origin, Stream, TempDir, TestCa, TlsClient, TlsTerminator, WAIT_TIMEOUT,
    read_response, wait_until,
};

use super::{Apply, get};
use crate::support::start;

/// The status of a request over TLS; `None` if the handshake fails.
fn status_over_tls(proxy: &Evenkeel, client: &TlsClient, host: &str) -> Option<u16> {
    let stream = Stream::connect(&proxy.web().into(), WAIT_TIMEOUT).unwrap();
    let mut tls = client.connect(stream, host).ok()?;
    write!(tls, "GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n").ok()?;
    Some(read_response(&mut tls, "GET").ok()?.status)
}

pub(super) fn broken_certificate_files_keep_their_content(apply: Apply) {
    let authority = TestCa::new("Test");
    let files = TempDir::new();
    let at = |name: &str| files.path().join(name);
    let origin = Origin::start("a");
    let target = TlsTerminator::with_client_auth(
        origin.addr().clone(),
        &authority.issue(&["app.test"]),
        &authority,
    );
    for folder in ["sites", "moved"] {
        fs::create_dir(at(folder)).unwrap();
    }
    let whole = ["whole.pem", "sites/site.pem", "moved/moved.pem", "pool.pem"];
    for (file, host) in whole.iter().zip(["whole.test", "site.test", "moved.test", "lb.test"]) {
        authority.issue(&[host]).write(&at(file));
    }
    let pair = authority.issue_rsa(&["pair.test"]);
    files.write("pair.crt", &pair.cert);
    files.write("pair.key", &pair.key);
    files.write("ca.pem", &authority.pem());
    files.write("ca.crl", &authority.revoke(&[7]));
    let config = |more: &str| {
        let tls = format!(
            "tls.certificates = ['{{dir}}/whole.pem', {{ cert = '{{dir}}/pair.crt', key = '{{dir}}/pair.key' }}, \
             {{ directory = '{{dir}}/sites' }}, {{ directory = '{{dir}}/moved' }}, {more}]\n\
             tls.client_ca = '{{dir}}/ca.pem'\ntls.client_crl = '{{dir}}/ca.crl'"
        );
        let to_target = "tls = { ca = '{dir}/ca.pem', certificate = '{dir}/pool.pem', server_name = 'app.test' }";
        Config::http().target(&target).listener(files.expand(&tls)).pool(files.expand(to_target))
    };
    let proxy = start(config(""));

    for file in ["whole.pem", "sites/site.pem", "pool.pem", "ca.pem", "ca.crl"] {
        files.write(file, "nonsense");
    }
    files.write("pair.key", &authority.issue(&["other.test"]).key);
    fs::rename(at("moved"), at("elsewhere")).unwrap();
    let _new = apply.to(&proxy);

    let anonymous = || TlsClient::trusting(&authority).without_tickets();
    let with_serial = |serial: u64| {
        let own =
            authority.issue_with(&["anna.test"], |own| own.serial_number = Some(serial.into()));
        anonymous().with_certificate(&own)
    };
    for host in ["whole.test", "pair.test", "site.test", "moved.test"] {
        assert_eq!(status_over_tls(&proxy, &with_serial(8), host), Some(200), "{host}");
    }
    assert_eq!(status_over_tls(&proxy, &with_serial(7), "whole.test"), None, "it is revoked");
    assert_eq!(status_over_tls(&proxy, &anonymous(), "whole.test"), None);
    let environment = fs::read(format!("/proc/{}/environ", proxy.admin.status().pid)).unwrap();
    assert!(!String::from_utf8_lossy(&environment).contains("PRIVATE KEY"));

    // A broken file that was never valid is a mistake in the configuration.
    proxy.write_config(config("'{dir}/new.pem'"));
    for operation in ["/api/v1/reload", "/api/v1/upgrade"] {
        assert_ne!(proxy.admin.request("POST", operation, "").status, 200, "{operation}");
    }
}

pub(super) fn an_expired_certificate_does_not_replace_a_valid_one(apply: Apply) {
    let authority = TestCa::new("Test");
    let files = TempDir::new();
    let origin = Origin::start("a");
    let file = files.path().join("a.pem");
    authority.issue(&["a.test"]).write(&file);
    let tls = files.expand("tls = { certificates = '{dir}/a.pem' }");
    let proxy = start(Config::http().target(&origin).listener(tls));
    let expired = authority.issue_with(&["a.test"], |own| {
        own.not_before = rcgen::date_time_ymd(2019, 1, 1);
        own.not_after = rcgen::date_time_ymd(2020, 1, 1);
    });
    expired.write(&file);
    let _new = apply.to(&proxy);
    assert_eq!(status_over_tls(&proxy, &TlsClient::trusting(&authority), "a.test"), Some(200));
}

pub(super) fn logs_that_cannot_be_reopened_stay_open(apply: Apply) {
    let origin = Origin::start("a");
    let files = TempDir::new();
    fs::create_dir(files.path().join("logs")).unwrap();
    let access_log = files.expand("[access_log]\npath = '{dir}/logs/access.log'");
    let admin = format!(
        "[admin]\nbind = 'unix:{{dir}}/admin.sock'\n{}",
        files.expand("audit_log = '{dir}/logs/audit.log'")
    );
    let proxy = start(Config::http().target(&origin).append(access_log).append(admin));
    fs::rename(files.path().join("logs"), files.path().join("moved")).unwrap();
    let _new = apply.to(&proxy);
    assert_eq!(get(proxy.web()).status, 200);
    proxy.admin.add_target("app", "127.0.0.1:1");
    for (log, text) in [("access.log", "GET"), ("audit.log", "127.0.0.1:1")] {
        let path = files.path().join("moved").join(log);
        wait_until(log, WAIT_TIMEOUT, || fs::read_to_string(&path).unwrap().contains(text));
    }
}
