//! Format versions of the targets file and of the upgrade state.
//!
//! The fixtures in `v0.1.0/state` come from the released binary; see `record_upgrade.py`. Their addresses are fixed, so
//! the test that sends traffic to them runs in its own network namespace.

use std::fs::{self, File};
use std::io::{IoSlice, Read};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::{Child, Command};

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    AdminClient, Client, Config, Evenkeel, Netns, Origin, TempDir, TestCa, WAIT_TIMEOUT, need,
    skip, wait_until,
};
use serde_json::Value;
use socket2::{Domain, MsgHdr, Socket, Type};

use crate::{binary, fixture};

fn read_fixture(name: &str) -> String {
    fs::read_to_string(fixture("state").join(name)).unwrap()
}

/// Starts a proxy with this `state_dir`. Its discovery source, `targets.toml`, does not exist yet.
fn start_with_state(state: &TempDir) -> Evenkeel {
    let config = Config::http().top_level(state.expand("state_dir = '{dir}'"));
    Evenkeel::start(
        binary(),
        config.pool("discover = { file = 'targets.toml', interval = '20ms' }"),
    )
}

/// Lists one target in the discovery source, waits until it is stored, and returns the new targets file.
fn discover_target(proxy: &Evenkeel, state: &TempDir) -> Value {
    let origin = Origin::start("a");
    fs::write(proxy.dir().join("targets.toml"), format!("targets = ['{origin}']")).unwrap();
    let stored = || fs::read_to_string(state.path().join("app.targets.json")).unwrap_or_default();
    wait_until("the target to be stored", WAIT_TIMEOUT, || stored().contains(&origin.to_string()));
    serde_json::from_str(&stored()).unwrap()
}

#[track_caller]
fn wait_log(proxy: &Evenkeel, text: &str) {
    assert!(proxy.wait_stderr(text, WAIT_TIMEOUT).is_some(), "no {text:?} in:\n{}", proxy.stderr());
}

#[test]
fn released_targets_file_is_read_and_rewritten_compatibly() {
    let state = TempDir::new();
    let released = read_fixture("discovered.targets.json");
    state.write("app.targets.json", &released);
    let proxy = start_with_state(&state);
    let targets = proxy.admin.targets("app");
    let targets: Vec<_> = targets
        .iter()
        .map(|one| (one.address.as_str(), one.weight, one.priority, one.max_connections))
        .collect();
    assert_eq!(targets, [("127.0.0.1:8001", 1, 0, None), ("127.0.0.1:8002", 3, 1, Some(7))]);

    // The release ignores unknown members at the top level, but rejects them in a target.
    let written = discover_target(&proxy, &state);
    let released = serde_json::from_str::<Value>(&released).unwrap();
    let target_keys =
        |file: &Value| file["targets"][0].as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    assert_eq!(written["version"], 1);
    assert_eq!(written["feed"], released["feed"]);
    assert_eq!(target_keys(&written), target_keys(&released));
    assert!(!state.path().join("app.targets.json.1.bak").exists());
}

#[test]
fn unusable_targets_files_are_logged_and_kept() {
    let state = TempDir::new();
    let released = read_fixture("discovered.targets.json");
    let cases = [
        (released.replacen('{', r#"{"version":2,"#, 1), "the file has format version 2"),
        (released.replacen('{', r#"{"version":"x","#, 1), "the file is damaged (`version` is not"),
        (released[..40].to_owned(), "the file is damaged (it is not JSON"),
        (released.replace(":8001", ""), "the file is damaged (the port is missing"),
        (String::new(), "the file is damaged (it is not JSON"),
    ];
    for (content, cause) in &cases {
        let path = state.write("app.targets.json", content);
        let proxy = start_with_state(&state);
        wait_log(
            &proxy,
            &format!("pool app: the stored targets in {} are not used: {cause}", path.display()),
        );
        assert!(proxy.admin.targets("app").is_empty());
        assert_eq!(fs::read_to_string(&path).unwrap(), *content);
        discover_target(&proxy, &state);
        wait_log(&proxy, &format!("{0} was renamed to {0}.", path.display()));
    }
    for (number, (content, _)) in (1..).zip(&cases) {
        let backup = state.path().join(format!("app.targets.json.{number}.bak"));
        assert_eq!(fs::read_to_string(backup).unwrap(), *content);
    }
}

#[test]
fn unreadable_targets_file_is_logged_and_kept() {
    // File permissions do not apply to root, but no user can read a directory as a file.
    let state = TempDir::new();
    fs::create_dir(state.path().join("app.targets.json")).unwrap();
    let proxy = start_with_state(&state);
    wait_log(
        &proxy,
        "app.targets.json are not used: the file cannot be read (it is not a regular file)",
    );
    discover_target(&proxy, &state);
    assert!(state.path().join("app.targets.json.1.bak").is_dir());
}

#[test]
fn newer_targets_file_written_while_running_is_kept() {
    let state = TempDir::new();
    let newer = r#"{"version":2}"#;
    let proxy = start_with_state(&state);
    discover_target(&proxy, &state);
    state.write("app.targets.json", newer);
    discover_target(&proxy, &state);
    assert_eq!(fs::read_to_string(state.path().join("app.targets.json.1.bak")).unwrap(), newer);
}

/// Stands in for the new program: checks the first message, then runs the real binary with version 2 in its place.
const VERSION_2_SHIM: &str = r#"#!/usr/bin/env python3
import os, socket, sys
assert os.read(0, 65536) == b"version\n1\nrelays-1"
ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
ours.send(b"version\n2")
os.set_inheritable(ours.fileno(), True)
os.set_inheritable(os.dup(0), True)
os.dup2(theirs.fileno(), 0)
os.execv("{binary}", sys.argv)
"#;

#[test]
fn unknown_upgrade_version_fails_and_the_old_process_keeps_serving() {
    need!("python3");
    let origin = Origin::start("a");
    let dir = TempDir::new();
    let program = dir.path().join("evenkeel");
    symlink(binary(), &program).unwrap();
    let proxy = Evenkeel::start(&program, Config::http().target(&origin));
    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/").status, 200);
    let shim = dir.write("shim", &VERSION_2_SHIM.replace("{binary}", binary()));
    fs::set_permissions(&shim, fs::Permissions::from_mode(0o755)).unwrap();
    fs::rename(shim, &program).unwrap();

    let response = proxy.admin.request("POST", "/api/v1/upgrade", "");
    assert!(response.text().contains("upgrade-failed"), "{}", response.text());
    wait_log(&proxy, "upgrade format version 2, but this program supports only version 1");
    assert_eq!(proxy.admin.status().pid, proxy.pid());
    assert_eq!(client.get("/").status, 200);
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
}

#[test]
fn released_upgrade_state_is_taken_over() {
    let Ok(netns) = Netns::new() else { skip!("no network namespaces") };
    netns.enter(|| {
        // Port 8004 accepts connections now, so only the inherited state keeps that target down.
        let _origins = [8001, 8002, 8003, 8004]
            .map(|port| Origin::start_on(&port.to_string(), local(port), 16));
        let observed: Value = serde_json::from_str(&read_fixture("upgrade-observed.json")).unwrap();
        let mut replay = Replay::start();
        read_fixture("upgrade.jsonl")
            .lines()
            .for_each(|line| replay.play(&serde_json::from_str(line).unwrap()));
        assert!(!replay.log().contains("upgrade:"), "{}", replay.log());

        let admin = AdminClient::new(local(9900), None);
        assert_eq!(admin.status().pid, replay.process.id());
        assert_eq!((admin.listener("web").requests, admin.requests_ended("finished")), (12, 12));
        let targets = admin.targets("app");
        assert_eq!(targets.iter().map(|target| target.answers.successful).sum::<u64>(), 12);
        assert_eq!(targets.iter().map(|target| target.latency.count).sum::<u64>(), 12);
        let states: Vec<_> = admin.targets("probed").iter().map(|target| target.state).collect();
        assert_eq!(
            states,
            [TargetState::Up, TargetState::Disabled, TargetState::Draining, TargetState::Down]
        );
        assert_eq!(admin.target("failing", "127.0.0.1:8009").state, TargetState::Ejected);

        for (client, port) in observed["clients"].as_object().unwrap() {
            let response = Client::connect_from(client.parse().unwrap(), local(8080)).get("/");
            assert_eq!(response.origin(), port.to_string(), "affinity of {client}");
        }
        // The cookie is the same only if the key was inherited.
        let response = replay.idle_clients[0].get("/");
        assert_eq!(response.header("set-cookie"), observed["set_cookie"].as_str());

        let [target, client] = [8053, 7000].map(|port| UdpSocket::bind(local(port)).unwrap());
        target.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        client.send_to(b"ping", local(5353)).unwrap();
        assert_eq!(observed["udp_mapping"], target.recv_from(&mut [0; 8]).unwrap().1.to_string());

        replay.play(&serde_json::json!({ "text": "added-later\nsecret" }));
        wait_until("a warning", WAIT_TIMEOUT, || {
            replay.log().contains("message `added-later` from the old process")
        });
    });
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// Plays the old process of an upgrade from a recording, against the binary under test.
struct Replay {
    process: Child,
    channel: Socket,
    dir: TempDir,
    /// The client ends of the connections that were handed over.
    idle_clients: Vec<Client>,
}

impl Replay {
    fn start() -> Self {
        let dir = TempDir::new();
        dir.write("upgrade.toml", &read_fixture("upgrade.toml"));
        dir.write("targets.toml", "targets = ['127.0.0.1:8001']");
        TestCa::new("Test").issue(&["a.test"]).write(&dir.path().join("a.pem"));
        let (channel, stdin) = Socket::pair(Domain::UNIX, Type::SEQPACKET, None).unwrap();
        channel.set_read_timeout(Some(3 * WAIT_TIMEOUT)).unwrap();
        let mut command = Command::new(binary());
        command
            .args(["run", "-c", "upgrade.toml"])
            .current_dir(dir.path())
            .env("EVENKEEL_TAKES_OVER", "1");
        command.stdin(OwnedFd::from(stdin)).stderr(File::create(dir.path().join("log")).unwrap());
        Self { process: command.spawn().unwrap(), channel, dir, idle_clients: Vec::new() }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    /// Sends a recorded message, or waits for a recorded reply.
    fn play(&mut self, line: &Value) {
        if let Some(expected) = line["reply"].as_str() {
            let mut reply = [0; 64];
            let length = self.channel.read(&mut reply).unwrap_or(0);
            assert_eq!(String::from_utf8_lossy(&reply[..length]), expected, "{}", self.log());
            return;
        }
        let mut message = line["text"].as_str().unwrap().as_bytes().to_vec();
        let hex = line["hex"].as_str().unwrap_or_default();
        message.extend(
            (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()),
        );
        // The recording has one worker, and therefore at most one socket per message.
        let socket = line["sockets"].get(0).map(|socket| self.open(socket));
        let control = socket.as_ref().map(scm_rights).unwrap_or_default();
        let buffers = [IoSlice::new(&message)];
        self.channel
            .sendmsg(&MsgHdr::new().with_buffers(&buffers).with_control(&control), 0)
            .unwrap();
    }

    /// Creates a socket like the recorded one.
    fn open(&mut self, recorded: &Value) -> Socket {
        let address = recorded["local"].as_str().unwrap();
        let socket: Socket = match recorded["kind"].as_str().unwrap() {
            "listener" => TcpListener::bind(address).unwrap().into(),
            "udp" => UdpSocket::bind(address).unwrap().into(),
            _ => {
                let listener = TcpListener::bind(local(0)).unwrap();
                self.idle_clients.push(Client::connect(listener.local_addr().unwrap()));
                listener.accept().unwrap().0.into()
            }
        };
        socket.set_nonblocking(true).unwrap();
        socket
    }
}

impl Drop for Replay {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A Linux control message that passes one descriptor; see cmsg(3).
fn scm_rights(socket: &Socket) -> Vec<u8> {
    const SOL_SOCKET: i32 = 1;
    const SCM_RIGHTS: i32 = 1;
    let fields = [SOL_SOCKET, SCM_RIGHTS, socket.as_raw_fd()].map(i32::to_ne_bytes).concat();
    [&(size_of::<usize>() + fields.len()).to_ne_bytes()[..], &fields].concat()
}
