//! Certificate files are reloaded automatically, since renewals happen without an operator.

use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use evenkeel_admin_api::{Certificate, EventKind};
use evenkeel_testkit::{Config, IssuedCert, Origin, TempDir, TestCa, WAIT_TIMEOUT, wait_until};
use inotify::{EventMask, Inotify, WatchMask};
use rcgen::date_time_ymd;

use super::TicketClient;
use crate::process::helpers::run_cli_on;
use crate::support::{binary, launch, need_linux, start};

#[test]
fn new_certificate_files_are_loaded_and_broken_ones_keep_the_last_valid_version() {
    let authority = TestCa::new("Test Authority");
    let files = TempDir::new();
    let origin = Origin::start("a");
    let dir = files.path();
    authority.issue(&["first.test"]).write_separately(dir, "first");
    fs::create_dir(dir.join("sites")).unwrap();
    authority.issue(&["a.test"]).write_separately(&dir.join("sites"), "a");
    let places = format!(
        "tls.certificates = [{{ cert = '{0}/first.pem', key = '{0}/first.key' }}, {{ directory = '{0}/sites' }}]",
        dir.display()
    );
    let proxy = start(Config::http().target(&origin).listener(places));
    let person = TicketClient::new(&authority, None);
    let web = proxy.web();
    person.visit(web, "a.test").unwrap();
    person.visit(web, "b.test").unwrap_err();
    let all = || -> Vec<Certificate> { proxy.admin.read("/api/v1/certificates") };
    let state = |file: &str| all().into_iter().find(|one| one.file.ends_with(file));

    // A new one, as ACME clients store it.
    fs::create_dir(dir.join("sites/b.test")).unwrap();
    let new = authority.issue(&["b.test"]);
    fs::write(dir.join("sites/b.test/privkey.pem"), &new.key).unwrap();
    fs::write(dir.join("sites/b.test/fullchain.pem"), &new.cert).unwrap();
    proxy.admin.wait_event("the new certificate", |event| {
        event.kind == EventKind::Certificate && event.reason == "certificate-renewed"
    });
    person.visit(web, "b.test").unwrap();

    // A certificate that becomes invalid, inside the folder or outside, stays in use and is
    // reported.
    for (name, host) in [("sites/a.pem", "a.test"), ("first.pem", "first.test")] {
        let good = fs::read(dir.join(name)).unwrap();
        fs::write(dir.join(name), "nonsense").unwrap();
        proxy.admin.wait_event("the broken certificate", |event| {
            let is_named = event.file.as_ref().is_some_and(|file| file.ends_with(name));
            is_named && event.reason == "certificate-broken"
        });
        let broken = state(name).unwrap();
        assert!(broken.fault.unwrap().contains("it contains no certificate"));
        assert_eq!(
            (&broken.names[..], &broken.listeners[..]),
            (&[host.to_owned()][..], &["web".to_owned()][..])
        );
        assert_eq!(proxy.admin.metric("evenkeel_certificate_broken", &[]), 1.0);
        person.visit(web, host).unwrap();
        fs::write(dir.join(name), good).unwrap();
        wait_until("it to be mended", WAIT_TIMEOUT, || state(name).unwrap().fault.is_none());
    }
    assert!(proxy.admin.metric("evenkeel_certificate_expires_days", &["name=\"a.test\""]) > 365.0);
    fs::remove_file(dir.join("sites/a.pem")).unwrap();
    wait_until("it to be gone", WAIT_TIMEOUT, || state("sites/a.pem").is_none());
    person.visit(web, "a.test").unwrap_err();
}

#[test]
fn a_log_beside_the_certificates_does_not_cause_them_to_be_read_again() {
    let authority = TestCa::new("Test Authority");
    let files = TempDir::new();
    let origin = Origin::start("a");
    let dir = files.path();
    authority.issue(&["kept.test"]).write_separately(dir, "kept");
    authority.issue(&["a.test"]).write(&dir.join("renewed.pem"));
    let places = "tls.certificates = [{ cert = '{dir}/kept.pem', key = '{dir}/kept.key' }, '{dir}/renewed.pem']";
    let proxy = start(Config::http().target(&origin).listener(files.expand(places)));
    let person = TicketClient::new(&authority, None).without_tickets();
    let renew = |host: &str| {
        authority.issue(&[host]).write(&dir.join("renewed.pem"));
        wait_until("the new certificate", WAIT_TIMEOUT, || person.visit(proxy.web(), host).is_ok());
    };
    // After this, the files are certainly watched.
    renew("b.test");

    let mut uses = Inotify::init().unwrap();
    // The kernel merges equal events, unless another one is between them.
    uses.watches().add(dir.join("kept.key"), WatchMask::OPEN | WatchMask::CLOSE_NOWRITE).unwrap();
    for line in 0..15 {
        files.write("access.log", &line.to_string());
        // Longer than the debounce time, so that each write is evaluated separately.
        thread::sleep(Duration::from_millis(120));
    }
    renew("c.test");

    let mut buffer = [0; 4096];
    let opens = uses
        .read_events(&mut buffer)
        .unwrap()
        .filter(|event| event.mask.contains(EventMask::OPEN))
        .count();
    // Twice for the renewal, before and after the new file is watched. Each renewal may cause one
    // more, if it came during a scan.
    assert!((1..=4).contains(&opens), "the key was read {opens} times");
}

#[test]
fn emptied_certificate_folder_keeps_the_loaded_certificates() {
    let authority = TestCa::new("Test Authority");
    let files = TempDir::new();
    let origin = Origin::start("a");
    authority.issue(&["a.test"]).write(&files.path().join("a.pem"));
    let place = format!("tls.certificates = {{ directory = '{}' }}", files.path().display());
    let proxy = start(Config::http().target(&origin).listener(place));
    fs::remove_file(files.path().join("a.pem")).unwrap();
    proxy.admin.wait_event("the empty folder", |event| event.reason == "certificate-broken");
    TicketClient::new(&authority, None).visit(proxy.web(), "a.test").unwrap();
}

#[test]
fn a_broken_certificate_file_does_not_prevent_the_removal_of_a_target() {
    let authority = TestCa::new("Test Authority");
    let files = TempDir::new();
    let a = Origin::start("a");
    let b = Origin::start("b");
    authority.issue(&["a.test"]).write_separately(files.path(), "a");
    let path = files.path().display();
    let shown = format!("tls.certificates = {{ cert = '{path}/a.pem', key = '{path}/a.key' }}");
    let config = Config::http().listener(shown).target(&a);
    let proxy = start(config.clone().target(&b));
    fs::write(files.path().join("a.key"), "nonsense").unwrap();
    let plan = proxy.reload(config);
    assert_eq!(plan.changes.len(), 1, "{plan:?}");
    assert!(plan.changes[0].contains(&b.to_string()), "{plan:?}");
    assert!(plan.hints[0].ends_with("its last valid content stays in use"), "{plan:?}");
    assert!(matches!(&plan.certificate_errors[..], [only] if only.contains("a.key")), "{plan:?}");
    let person = TicketClient::new(&authority, None);
    for _ in 0..4 {
        person.visit(proxy.web(), "a.test").unwrap();
    }
    assert_eq!((a.journal().len(), b.journal().len()), (4, 0));
    // A check has no last valid version to fall back on.
    let check = Command::new(binary()).arg("check").arg(proxy.config_path()).output().unwrap();
    assert_eq!(check.status.code(), Some(78), "{check:?}");
}

#[test]
fn f43_broken_tls_files_neither_lock_out_nor_admit_clients() {
    let authority = TestCa::new("Test Authority");
    let files = TempDir::new();
    let origin = Origin::start("a");
    let dir = files.path();
    let good = authority.issue(&["a.test"]);
    let restore = || {
        good.write(&dir.join("a.pem"));
        files.write("ca.pem", &authority.pem());
    };
    restore();
    let tls =
        format!("tls = {{ certificates = '{0}/a.pem', client_ca = '{0}/ca.pem' }}", dir.display());
    let expired =
        authority.issue_with(&["a.test"], |params| params.not_after = date_time_ymd(2001, 1, 1));
    let wrong_key = IssuedCert { key: authority.issue(&["a.test"]).key, ..good.clone() };
    let faults: [(&str, &dyn Fn()); 4] = [
        ("an expired certificate", &|| expired.write(&dir.join("a.pem"))),
        ("a wrong key", &|| wrong_key.write(&dir.join("a.pem"))),
        ("an empty file of authorities", &|| fs::write(dir.join("ca.pem"), "").unwrap()),
        ("no file of authorities", &|| fs::remove_file(dir.join("ca.pem")).unwrap()),
    ];
    let known =
        TicketClient::new(&authority, Some(&authority.issue(&["anna.test"]))).without_tickets();
    for (fault, cause) in faults {
        let proxy = start(Config::http().target(&origin).listener(&tls));
        cause();
        let output = proxy.admin.request("POST", "/api/v1/reload", "").text();
        assert!(output.contains("a.pem"), "{fault}: the file is not named in {output}");
        assert_eq!(proxy.admin.metric("evenkeel_certificate_broken", &[]), 1.0, "{fault}");
        known.visit(proxy.web(), "a.test").expect(fault);
        TicketClient::new(&authority, None).visit(proxy.web(), "a.test").expect_err(fault);
        restore();
    }
}

/// A certificate that expires after this time.
fn expiring_in(authority: &TestCa, time: Duration, hosts: &[&str]) -> IssuedCert {
    let end = SystemTime::now().duration_since(UNIX_EPOCH).unwrap() + time;
    authority.issue_with(hosts, |params| params.not_after = date_time_ymd(1970, 1, 1) + end)
}

#[test]
fn certificate_expiry_is_logged_once_per_threshold() {
    const HOUR: Duration = Duration::from_secs(60 * 60);
    let authority = TestCa::new("Test Authority");
    let files = TempDir::new();
    let origin = Origin::start("a");
    let dir = files.path();
    let path = dir.display();
    authority.issue(&["good.test"]).write_separately(dir, "good");
    expiring_in(&authority, HOUR * 24 * 5 + HOUR, &["soon.test"]).write_separately(dir, "soon");
    expiring_in(&authority, HOUR * 24 * 20 + HOUR, &["own.test"]).write_separately(dir, "own");
    let pair = |name: &str| format!("{{ cert = '{path}/{name}.pem', key = '{path}/{name}.key' }}");
    let shown = format!("tls.certificates = [{}, {}]", pair("good"), pair("soon"));
    let own = format!(
        "tls = {{ verify = false, certificate = '{path}/own.pem', key = '{path}/own.key' }}"
    );
    let config = Config::http().target(&origin).listener(shown).pool(own);
    let proxy = start(&config);
    let output = || -> Vec<String> {
        let all =
            proxy.admin.events().into_iter().filter(|event| event.reason == "certificate-expires");
        all.flat_map(|event| event.lines).collect()
    };
    wait_until("both to be told", WAIT_TIMEOUT, || output().len() == 2);
    let soon = format!("{path}/soon.pem: the certificate for soon.test expires in 5 days");
    assert_eq!(
        output(),
        [soon.clone(), format!("{path}/own.pem: the certificate for own.test expires in 20 days")]
    );
    assert!(proxy.wait_stderr(&format!("warn: {soon}"), WAIT_TIMEOUT).is_some());
    // The client certificate that we present to targets expires, too.
    let all: Vec<Certificate> = proxy.admin.read("/api/v1/certificates");
    let ours = all.iter().find(|one| one.file.ends_with("own.pem")).unwrap();
    assert_eq!((ours.days_left, &ours.pools[..]), (Some(20), &["app".to_owned()][..]));

    proxy.reload(config.pool("keep_alive_timeout = '29s'"));
    expiring_in(&authority, HOUR * 5 + HOUR / 2, &["soon.test"]).write_separately(dir, "soon");
    let next = format!("{path}/soon.pem: the certificate for soon.test expires in 5 hours");
    wait_until("the next step to be told", WAIT_TIMEOUT, || output().contains(&next));
    assert_eq!(output().len(), 3, "the others are not told again: {:?}", output());
}

#[test]
fn files_are_polled_while_inotify_is_exhausted() {
    need_linux!("inotify");
    if !Command::new("unshare").args(["-Ur", "true"]).status().is_ok_and(|status| status.success())
    {
        evenkeel_testkit::skip!("no user namespaces");
    }
    for limit in ["instances", "watches"] {
        let authority = TestCa::new("Test Authority");
        let files = TempDir::new();
        let origin = Origin::start("a");
        authority.issue(&["a.test"]).write(&files.path().join("a.pem"));
        let config = (Config::http().target(&origin).top_level("watch = true"))
            .listener(files.expand("tls.certificates = { directory = '{dir}' }"));
        // The limit applies only within the new user namespace.
        let script = format!("echo 0 > /proc/sys/user/max_inotify_{limit} && exec \"$@\"");
        let proxy = launch(&config).wrap(&["unshare", "-Ur", "sh", "-c", &script, "sh"]).start();
        let person = TicketClient::new(&authority, None).without_tickets();
        for (file, host) in [("a.pem", "b.test"), ("a.pem", "c.test"), ("new.pem", "d.test")] {
            authority.issue(&[host]).write(&files.path().join(file));
            wait_until(host, WAIT_TIMEOUT, || person.visit(proxy.web(), host).is_ok());
        }
        proxy.write_config(config.target("127.0.0.1:1"));
        wait_until("the reload", WAIT_TIMEOUT, || proxy.admin.targets("app").len() == 2);
        assert!(proxy.stderr().contains("polling instead"), "{}", proxy.stderr());
    }
}

#[test]
fn saving_a_route_or_a_target_reads_no_certificate() {
    let authority = TestCa::new("Test Authority");
    let files = TempDir::new();
    let origin = Origin::start("a");
    let path = files.path().join("a.pem");
    authority.issue(&["a.test"]).write(&path);
    let place = files.expand("tls.certificates = { directory = '{dir}' }");
    let proxy = start(Config::http().target(&origin).listener(place));
    let mut uses = Inotify::init().unwrap();
    uses.watches().add(&path, WatchMask::OPEN | WatchMask::CLOSE_NOWRITE).unwrap();
    for n in 1..=3 {
        for command in [
            format!("route add web r{n} when.path=/{n} pool=app --save"),
            format!("target add app 127.0.0.1:{n} --priority 1 --save"),
        ] {
            run_cli_on(&proxy, &command.split(' ').collect::<Vec<_>>()).expect_success();
        }
    }
    let mut buffer = [0; 4096];
    let events = uses.read_events(&mut buffer).into_iter().flatten();
    let opens = events.filter(|event| event.mask.contains(EventMask::OPEN)).count();
    // The watcher's first scan, which reads twice, may have been late.
    assert!(opens <= 2, "it was read {opens} times");
    assert_eq!(proxy.admin.status().problems, []);
    TicketClient::new(&authority, None).visit(proxy.web(), "a.test").unwrap();
}
