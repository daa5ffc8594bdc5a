//! An upgrade between processes that cannot work together fails, and the old one keeps serving.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use evenkeel_testkit::{Client, Config, Evenkeel, Origin, TempDir, need};

use crate::binary;

/// Stands in for the new program: checks the first message, then runs the real binary with another one.
const OTHER_VERSION_SHIM: &str = r#"#!/usr/bin/env python3
import os, socket, sys
assert os.read(0, 65536) == b"version\n1\nrelays-1\ncontrol-1"
ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
ours.send(b"{message}")
if os.fork() == 0:
    theirs.close()
    os.write(0, ours.recv(65536))
    os._exit(0)
os.dup2(theirs.fileno(), 0)
os.execv("{binary}", sys.argv)
"#;

/// Stands in for a new program that has no control channels.
const OLD_PROGRAM: &str = r#"#!/usr/bin/env python3
import os
while os.read(0, 65536) != b"end": pass
os.write(0, b"prepared\nrelays-1")
"#;

#[test]
#[ignore = "needs python3"]
fn an_old_process_with_another_protocol_is_told_to_restart() {
    need!("python3");
    for (message, expected) in [
        (r"version\n2", "upgrade format version 2, but this program supports only version 1"),
        (r"version\n1\nrelays-1", "the old process is older than 0.9.0"),
        ("activated", "the old process is older than 0.9.0"),
    ] {
        let shim = OTHER_VERSION_SHIM.replace("{binary}", binary());
        let error = failed_upgrade(&shim.replace("{message}", message));
        assert!(error.contains(expected) && error.contains("needs a restart"), "{error}");
    }
}

#[test]
#[ignore = "needs python3"]
fn a_new_program_with_an_older_protocol_needs_a_restart() {
    need!("python3");
    let error = failed_upgrade(OLD_PROGRAM);
    assert!(error.contains("older than 0.9.0") && error.contains("needs a restart"), "{error}");
}

/// The response to an upgrade to this script.
fn failed_upgrade(script: &str) -> String {
    let origin = Origin::start("a");
    let dir = TempDir::new();
    let program = dir.path().join("evenkeel");
    symlink(binary(), &program).unwrap();
    let proxy = Evenkeel::start(&program, Config::http().target(&origin));
    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/").status, 200);

    let script = dir.write("script", script);
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    fs::rename(script, &program).unwrap();
    let response = proxy.admin.request("POST", "/api/v1/upgrade", "").text();

    assert!(response.contains("upgrade-failed"), "{response}");
    assert_eq!(proxy.admin.status().pid, proxy.pid());
    assert_eq!(client.get("/").status, 200);
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
    response
}
