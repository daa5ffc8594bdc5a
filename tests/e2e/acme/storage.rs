//! No crash, upgrade, full disk or damaged file loses a certificate, or orders a second one.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use evenkeel_testkit::{
    NewProcess, TempDir, TlsClient, command, has_network_capabilities, signal, skip,
};

use super::helpers::{site, visit, wait_state};
use super::scripted_ca::ScriptedCa;
use crate::process::helpers::run_cli_on;
use crate::support::start;

const NAME: &str = "names = 'a.example'";

fn stored_file(state: &TempDir) -> PathBuf {
    let folders = fs::read_dir(state.path().join("certificates")).unwrap();
    folders
        .map(|folder| folder.unwrap().path().join("a.example.json"))
        .find(|file| file.exists())
        .unwrap()
}

#[test]
fn a_kill_at_any_step_ends_with_exactly_one_certificate() {
    for step in [
        "account",
        "new-order",
        "authorization",
        "challenge",
        "order",
        "finalize",
        "certificate",
        "renewal-info",
    ] {
        let ca = ScriptedCa::start();
        let state = TempDir::new();
        ca.state().held_step = Some(step);
        let config = site(&state, NAME).append(ca.issuer("main"));
        let proxy = start(&config);
        ca.wait_calls(step, 1);
        proxy.signal(signal::SIGKILL);
        drop(proxy);
        ca.state().held_step = None;
        visit(&start(&config), &ca.client(), "a.example").unwrap();
        assert_eq!(ca.issued().len(), 1, "{step}");
    }
}

#[test]
fn an_upgrade_continues_the_order() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    ca.state().held_step = Some("finalize");
    let proxy = start(site(&state, NAME).append(ca.issuer("main")));
    ca.wait_calls("finalize", 1);
    run_cli_on(&proxy, &["upgrade"]).expect_success();
    let _new = NewProcess::wait(&proxy.admin, proxy.pid());
    wait_state(&proxy, "a.example", "valid");
    visit(&proxy, &ca.client(), "a.example").unwrap();
    assert_eq!(ca.calls("new-order").len(), 1);
}

/// traefik/traefik#348, #8815
#[test]
fn processes_that_share_the_storage_do_not_order_simultaneously() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    ca.state().held_step = Some("new-order");
    let proxies = [(); 3].map(|()| start(site(&state, NAME).append(ca.issuer("main"))));
    ca.state().held_step = None;
    for proxy in &proxies {
        visit(proxy, &ca.client(), "a.example").unwrap();
    }
    assert_eq!([ca.calls("account").len(), ca.calls("new-order").len()], [1, 1]);
}

/// caddyserver/caddy#7439
#[test]
fn a_damaged_file_breaks_no_handshake_and_loses_no_certificate() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    let config = site(&state, NAME).append(ca.issuer("main"));
    let first = visit(&start(&config), &ca.client(), "a.example").unwrap();
    let file = stored_file(&state);
    let good = fs::read_to_string(&file).unwrap();
    assert!(good.contains("\"version\": 1"));
    let mut changed_signature = good.clone().into_bytes();
    let letter = changed_signature[..good.find("-----END CERT").unwrap() - 12]
        .iter_mut()
        .rfind(|byte| byte.is_ascii_uppercase());
    letter.unwrap().make_ascii_lowercase();
    for damaged in [
        Vec::new(),
        vec![0; good.len()],
        good[..good.len() / 2].into(),
        good.replace("\"renew_at\": ", "\"renew_at\": x").into(),
        good.replace("issued", "issuet").into(),
        changed_signature,
    ] {
        fs::write(&file, &damaged).unwrap();
        assert_eq!(visit(&start(&config), &ca.client(), "a.example").unwrap(), first);
        assert_eq!(fs::read(file.with_added_extension("broken")).unwrap(), damaged);
    }
    for file in fs::read_dir(file.parent().unwrap()).unwrap() {
        assert_eq!(file.unwrap().metadata().unwrap().mode() & 0o777, 0o600);
    }

    let newer = good.replace("\"version\": 1", "\"version\": 2");
    fs::write(&file, &newer).unwrap();
    assert!(
        wait_state(&start(&config), "a.example", "missing")
            .fault
            .unwrap()
            .contains("needs a newer Evenkeel")
    );
    assert_eq!(fs::read_to_string(&file).unwrap(), newer);
    assert_eq!(ca.issued().len(), 1);
}

struct Mount<'m>(&'m Path);

impl Drop for Mount<'_> {
    fn drop(&mut self) {
        let _ = command("umount").arg("-l").arg(self.0).output();
    }
}

#[test]
fn a_full_disk_loses_no_certificate() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    let mounted =
        command("mount").args(["-t", "tmpfs", "-o", "size=1m", "tmpfs"]).arg(state.path()).output();
    if !mounted.is_ok_and(|mount| mount.status.success()) {
        skip!("a small file system cannot be mounted");
    }
    let _mount = Mount(state.path());
    ca.state().held_step = Some("certificate");
    let config = site(&state, NAME).append(ca.issuer("main"));
    let proxy = start(&config);
    ca.wait_calls("certificate", 1);
    fs::write(state.path().join("filler"), vec![0; 2 << 20]).unwrap_err();
    ca.state().held_step = None;
    let first = visit(&proxy, &ca.client(), "a.example").unwrap();
    assert!(wait_state(&proxy, "a.example", "failing").fault.unwrap().contains("No space left"));
    let upgrade = run_cli_on(&proxy, &["upgrade"]);
    assert!(upgrade.stderr.contains("is not stored yet"), "{}", upgrade.stderr);

    // The stored order still leads to the certificate, but no new order begins.
    drop(proxy);
    let proxy = start(site(&state, "names = ['a.example', 'b.example']").append(ca.issuer("main")));
    assert_eq!(visit(&proxy, &ca.client(), "a.example").unwrap(), first);
    assert!(wait_state(&proxy, "b.example", "missing").fault.unwrap().contains("cannot be stored"));
    assert_eq!(ca.calls("new-order").len(), 1);
    fs::remove_file(state.path().join("filler")).unwrap();
    wait_state(&proxy, "a.example", "valid");
    assert!(fs::read_to_string(stored_file(&state)).unwrap().contains("BEGIN CERTIFICATE"));
}

#[test]
fn the_storage_belongs_to_the_user_of_privileges() {
    if !has_network_capabilities() {
        skip!("needs root");
    }
    let state = TempDir::new();
    fs::set_permissions(state.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let admin = evenkeel_testkit::reserve_port();
    let tables =
        format!("[privileges]\nuser = 'nobody'\nseccomp = true\n[admin]\nbind = '{admin}'");
    let proxy = start(site(&state, "names = 'a.test'").append(tables));
    wait_state(&proxy, "a.test", "valid");
    let root = state.path().join("certificates/local/root.pem");
    assert_ne!(fs::metadata(&root).unwrap().uid(), 0);
    visit(&proxy, &TlsClient::trusting_pem(&fs::read_to_string(root).unwrap()), "a.test").unwrap();
}
