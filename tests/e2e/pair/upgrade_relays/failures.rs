//! Upgrades that fail, or are interrupted.

use std::fs;
use std::os::unix::fs::symlink;

use evenkeel_testkit::{
    Config, Evenkeel, TempDir, WAIT_TIMEOUT, command, need, signal, wait_until,
};

use super::{assert_echoes, config, connect, echo_server};
use crate::pair::helpers::{UdpClient, udp_target, upgrade};
use crate::process::helpers::run_cli_on;
use crate::support::{binary, start};

/// Starts a balancer through a link, which [`install`] replaces.
fn start_linked(config: Config) -> (Evenkeel, TempDir) {
    let dir = TempDir::new();
    symlink(binary(), dir.path().join("program")).unwrap();
    (Evenkeel::start(dir.path().join("program"), config), dir)
}

/// Another process writes the file, since one that a forked test still has open cannot be run.
fn install(dir: &TempDir, script: &str) {
    let [from, to] = [dir.write("script", script), dir.path().join("program")];
    fs::remove_file(&to).unwrap();
    assert!(command("install").args([from, to]).status().unwrap().success());
}

fn real_program(before: &str) -> String {
    format!("#!/bin/sh\n{before}\nexec {:?} \"$@\"", binary())
}

#[test]
#[ignore = "needs python3"]
fn the_old_process_serves_again_if_the_new_one_dies_in_the_handover() {
    need!("python3");
    let config = config(echo_server()).add_listener("udp", "udp", "udp", "");
    let (proxy, dir) = start_linked(config.add_pool("udp", [udp_target()], ""));
    let [tcp, udp] = ["tcp", "udp"].map(|name| proxy.listener_addr(name));
    for (last, then) in [
        ("end", "pass"),
        ("note", "pass"),
        ("relay-part", "pass"),
        ("relay-part", "time.sleep(600)"),
    ] {
        let script = format!(
            "#!/usr/bin/env python3
import os, time
def wait(label):
    while not os.read(0, 1 << 16).startswith(label): pass
wait(b'end'); os.write(0, b'prepared\\nrelays-1\\ncontrol-1')
wait(b'end'); os.write(0, b'ready')
wait(b'{last}'); {then}
os.kill(os.getpid(), 9)"
        );
        install(&dir, &script);
        let mut open = connect(tcp);
        assert_echoes(&mut open, b"before");
        UdpClient::new(1).send(udp).receive();
        let error = run_cli_on(&proxy, &["upgrade"]).expect_failure(1);
        assert!(error.contains(if then == "pass" { "SIGKILL" } else { "was stopped" }), "{error}");
        assert_echoes(&mut open, b"after");
        for client in 0..8 {
            assert_echoes(&mut connect(tcp), b"new");
            UdpClient::new(client).send(udp).receive();
        }
        assert_eq!(proxy.admin.status().pid, proxy.pid());
    }
    install(&dir, &real_program(""));
    let _serving = upgrade(&proxy);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(0));
    assert_echoes(&mut connect(tcp), b"new");
}

#[test]
fn a_failed_upgrade_prints_the_error_of_the_new_process() {
    let target = echo_server();
    let proxy = start(config(target));
    for (next, expected) in [
        (config(target).pool("algoritm = 'first'"), "algoritm".to_owned()),
        (config(target).bind([target]), target.to_string()),
        (config(target).top_level("pid_file = 'missing/pid'"), "pid file".to_owned()),
    ] {
        proxy.write_config(next);
        let error = run_cli_on(&proxy, &["upgrade"]).expect_failure(1);
        assert!(error.contains(&expected), "{error}");
    }
    let (proxy, dir) = start_linked(config(target));
    install(&dir, "#!/bin/sh\necho 'libc.so.6: version not found' >&2\nexit 127");
    let error = run_cli_on(&proxy, &["upgrade"]).expect_failure(1);
    assert!(error.contains("libc.so.6: version not found"), "{error}");
}

/// Begins an upgrade whose new process runs this command first.
fn begin_slow_upgrade(before: &str) -> (Evenkeel, TempDir) {
    let (proxy, dir) = start_linked(config(echo_server()));
    install(&dir, &real_program(&format!("touch starting; {before}")));
    proxy.signal(signal::SIGUSR2);
    wait_until("the new process", WAIT_TIMEOUT, || proxy.dir().join("starting").exists());
    (proxy, dir)
}

#[test]
fn a_stop_during_an_upgrade_leaves_no_process() {
    for before in ["sleep 1", "exec sleep 600"] {
        let (proxy, _dir) = begin_slow_upgrade(before);
        proxy.signal(signal::SIGTERM);
        wait_until("all to end", 2 * WAIT_TIMEOUT, || proxy.process_tree().is_empty());
    }
}

#[test]
fn a_change_during_an_upgrade_reaches_the_new_process() {
    let (proxy, _dir) = begin_slow_upgrade("sleep 1");
    run_cli_on(&proxy, &["target", "add", "app", "127.0.0.1:1"]).expect_success();
    proxy.wait_exit(WAIT_TIMEOUT);
    assert_eq!(proxy.admin.targets("app").len(), 2);
}
