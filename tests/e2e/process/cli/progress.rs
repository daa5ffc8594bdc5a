//! Long work shows a bar on a terminal, and plain lines elsewhere.

use std::process::Command;

use evenkeel_testkit::{
    ChildProcess, Client, Config, HangPoint, Origin, TempDir, WAIT_TIMEOUT, command, need,
    wait_until,
};

use crate::support::{binary, start};

#[test]
fn a_drain_has_a_bar_on_a_terminal() {
    need!("script");
    let origin = Origin::start("a");
    let dir = TempDir::new();
    let proxy = start(Config::http().target(&origin));
    origin.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
    let mut client = Client::connect(proxy.web());
    client.send("GET / HTTP/1.1\r\nhost: a\r\n\r\n");
    origin.wait_requests(1);
    let binary = binary();
    let line = format!(
        "'{binary}' target drain app {origin} --force --wait --timeout 1h --api {}",
        proxy.admin.addr()
    );
    let mut terminal = command("script");
    let file = dir.write("screen", "");
    terminal
        .args(["-qefc", &line])
        .arg(&file)
        .env("TERM", "xterm")
        .env("SHELL", "/bin/sh")
        .env_remove("NO_COLOR");
    let terminal = ChildProcess::spawn(terminal).unwrap();
    let screen = || std::fs::read_to_string(&file).unwrap();
    wait_until("the bar", WAIT_TIMEOUT, || {
        screen().contains("draining [") && screen().contains("1 in flight, at most ")
    });
    origin.reset_behaviour();
    assert!(terminal.wait_exit(WAIT_TIMEOUT).success());
    assert!(
        screen().contains(&format!("\x1b[2Kdrained {origin} in app")),
        "the bar is erased first: {:?}",
        screen()
    );
}

#[test]
fn a_slow_upgrade_writes_plain_lines_to_a_pipe() {
    let api = Origin::start("api");
    api.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
    let mut upgrade = Command::new(binary());
    upgrade.args(["upgrade", "--api", &format!("http://{api}")]);
    let upgrade = ChildProcess::spawn(upgrade).unwrap();
    assert!(
        upgrade.wait_stderr("waiting for the new process: ", 3 * WAIT_TIMEOUT).is_some(),
        "{}",
        upgrade.stderr()
    );
    assert!(!upgrade.stderr().contains(['\x1b', '\r']));
}
