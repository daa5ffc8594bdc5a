//! A valid certificate serves until a better one exists.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use evenkeel_testkit::{
    ChildProcess, TempDir, TestCa, TlsClient, WAIT_TIMEOUT, has_network_capabilities, reserve_port,
    skip, wait_until,
};

use super::helpers::{site, visit, wait_renewed, wait_state};
use super::scripted_ca::ScriptedCa;
use crate::support::{binary, start};

#[test]
fn a_host_keeps_its_certificate_until_a_new_wildcard_has_one() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    let closed = reserve_port();
    let config = |names: &str, hook: &str| {
        let dns = format!(
            "dns = {{ propagation_delay = '0', command = '{hook}', propagation_timeout = '0' }}"
        );
        site(&state, &format!("names = [{names}]"))
            .top_level(format!("resolver.nameservers = '{closed}'"))
            .append(ca.issuer("main") + &dns)
    };
    let proxy = start(config("'www.a.example'", "false"));
    let own = visit(&proxy, &ca.client(), "www.a.example").unwrap();

    proxy.reload(config("'www.a.example', '*.a.example'", "false"));
    wait_state(&proxy, "*.a.example", "missing");
    assert_eq!(visit(&proxy, &ca.client(), "www.a.example").unwrap(), own);

    proxy.reload(config("'*.a.example'", "true"));
    wait_renewed(&proxy, &ca.client(), "www.a.example", &own);
}

#[test]
fn a_file_that_is_about_to_expire_gets_a_replacement() {
    const DAY: Duration = Duration::from_secs(86_400);
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    let own = TestCa::new("Own");
    let now = rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap();
    let file = own.issue_with(&["a.example"], |params| {
        params.not_before = now - 80 * DAY;
        params.not_after = now + 10 * DAY;
    });
    file.write(&state.path().join("file.pem"));

    let config = site(&state, "names = 'a.example'").append(ca.issuer("main")).to_string();
    let keys = state.expand("tls.certificates = '{dir}/file.pem'\ntls.timeout");
    let proxy = start(config.replace("tls.timeout", &keys));

    wait_state(&proxy, "a.example", "valid");
    visit(&proxy, &TlsClient::trusting(&own), "a.example").unwrap();
}

#[test]
fn a_new_user_gets_the_certificates_of_root_or_an_error() {
    if !has_network_capabilities() {
        skip!("needs root");
    }
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    fs::set_permissions(state.path(), fs::Permissions::from_mode(0o700)).unwrap();
    let config = site(&state, "names = 'a.example'").append(ca.issuer("main"));
    let first = visit(&start(&config), &ca.client(), "a.example").unwrap();

    let outside = TempDir::new();
    let linked = ["symbolic", "hard"].map(|name| outside.write(name, ""));
    symlink(&linked[0], state.path().join("certificates/.locks/symbolic")).unwrap();
    fs::hard_link(&linked[1], state.path().join("certificates/.locks/hard")).unwrap();

    let admin = reserve_port();
    let config = config.append(format!("[privileges]\nuser = 'nobody'\n[admin]\nbind = '{admin}'"));
    assert_eq!(visit(&start(&config), &ca.client(), "a.example").unwrap(), first);
    assert_eq!(linked.map(|file| file.metadata().unwrap().uid()), [0, 0]);

    // Root's private folder with other content stays private.
    state.write("evenkeel.toml", &config.to_string());
    chown(state.path(), Some(0), None).unwrap();
    fs::set_permissions(state.path(), fs::Permissions::from_mode(0o700)).unwrap();
    let mut command = Command::new(binary());
    command.arg("run").current_dir(state.path());
    let process = ChildProcess::spawn(command).unwrap();
    let is_ok = process.wait_exit(WAIT_TIMEOUT).success();
    let printed = process.stderr();
    assert!(!is_ok && printed.contains("cannot read the certificates in"), "{printed}");
}

#[test]
fn imported_certificates_are_served_without_an_order() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    let other = TestCa::new("Other client");
    let now = rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap();
    let key_and_chain = |(host, age_days): (&str, u32)| {
        const DAY: Duration = Duration::from_secs(86_400);
        let issued = other.issue_with(&[host], |params| {
            params.not_before = now - age_days * DAY;
            params.not_after = params.not_before + 90 * DAY;
        });
        issued.key + &issued.cert
    };

    let config = site(&state, "names = ['a.example', 'b.example', 'due.example']");
    let config = config.append(ca.issuer("main")).to_string();
    let input = [("a.example", 1), ("b.example", 50), ("due.example", 80)].map(key_and_chain);

    let mut import = Command::new(binary());
    import.args(["certificate", "import", "-c"]).arg(state.write("import.toml", &config));
    import.stdin(fs::File::open(state.write("input.pem", &input.concat())).unwrap());
    let output = import.output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let proxy = start(config);
    wait_until("the renewal that is due", WAIT_TIMEOUT, || {
        visit(&proxy, &ca.client(), "due.example").is_ok()
    });
    for host in ["a.example", "b.example"] {
        visit(&proxy, &TlsClient::trusting(&other), host).unwrap();
    }
    assert_eq!(ca.issued().len(), 1);
}
