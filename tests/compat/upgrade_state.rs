//! Upgrades from the last release, played from the recording of `record_upgrade.py`.
//!
//! The recorded addresses are fixed, so each test runs in its own network namespace.

use std::fs::{self, File};
use std::io::{IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::process::{Child, Command};

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{AdminClient, Client, Origin, TempDir, WAIT_TIMEOUT, wait_until};
use serde_json::Value;
use socket2::{Domain, MsgHdr, Socket, Type};

use crate::json::{assert_contains, elements, plain};
use crate::release::{Release, in_netns, read_last_release};
use crate::{binary, command, stdout};

#[test]
fn released_upgrade_state_is_taken_over() {
    in_netns(|| {
        // Port 8004 accepts connections now, so only the inherited state keeps that target down.
        let _origins = [8001, 8002, 8003, 8004]
            .map(|port| Origin::start_on(&port.to_string(), local(port), 16));
        let observed = observed();
        let mut replay = Replay::run();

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

#[test]
fn what_a_reload_preserves_is_taken_over() {
    after_upgrade(|_, observed| {
        let admin = AdminClient::new(local(9900), None);
        for (path, before) in observed["api"].as_object().unwrap() {
            assert_contains(&admin.read(path), before, path);
        }
        assert_eq!(Client::connect(local(8083)).get("/limited").status, 429);
        // The issuer of this token does not respond any more.
        let mut client = Client::connect(local(8083));
        let token = plain(&observed["token"]);
        client.send(format!(
            "GET /private HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {token}\r\n\r\n"
        ));
        assert_eq!(client.response("GET").status, 204);
    });
}

#[test]
fn deployments_and_pauses_are_taken_over() {
    in_netns(|| {
        let _origins =
            [8001, 8002].map(|port| Origin::start_on(&port.to_string(), local(port), 16));
        let replay = Replay::run();

        // The new process starts without this file, so all of its content was handed over.
        let path = replay.dir.path().join("state/deployments/pools.json");
        wait_until("the deployments to be stored", WAIT_TIMEOUT, || path.exists());
        let stored = fs::read_to_string(path).unwrap().parse().unwrap();
        let released = Release::LAST.read("state/deployments.json").parse().unwrap();
        assert_contains(&stored, &released, "deployments");
        assert_eq!(Client::connect(local(8085)).get("/").origin(), "8002");

        // The pause holds a request for one second. The default would exceed the client's timeout.
        let held = Client::connect(local(8086)).get("/");
        assert_eq!(held.status_and_reason(), (503, "paused"));
    });
}

#[test]
fn the_scripts_of_revisions_are_taken_over() {
    after_upgrade(|replay, _| {
        // Only the inherited revision has the code of its script.
        assert!(!replay.dir.path().join("old.lua").exists());
        stdout(&mut command(&["rollback", "--api", "127.0.0.1:9900"]));

        let metrics = AdminClient::new(local(9900), None).request("GET", "/metrics", "").text();
        assert!(metrics.contains("script=\"old\""), "{}", replay.log());
    });
}

#[test]
fn fetched_lists_are_taken_over() {
    after_upgrade(|_, _| {
        // The new process has no stored list, and its server does not respond any more.
        let statuses = [[127, 0, 2, 1], [127, 0, 9, 1]].map(|source| {
            let mut client = Client::connect_from(source.into(), local(8087));
            client.send("GET / HTTP/1.1\r\nhost: working.test\r\n\r\n");
            client.response("GET").status
        });
        assert_eq!(statuses, [403, 200]);
    });
}

#[test]
fn sent_notifications_are_not_repeated() {
    after_upgrade(|replay, observed| {
        let admin = AdminClient::new(local(9900), None);
        let is_notified = |problem: &Value| {
            elements(&observed["notified"])
                .any(|old| old["kind"] == problem["kind"] && old["subject"] == problem["subject"])
        };
        wait_until("a problem of the old process", WAIT_TIMEOUT, || {
            elements(&admin.read::<Value>("/api/v1/status")["problems"]).any(is_notified)
        });

        // A repeated problem would be sent no later than this new one.
        replay.dir.write("upgrade.toml", "unknown_key = 1");
        assert_eq!(admin.request("POST", "/api/v1/reload", "").status, 422);
        wait_until("the notification", 3 * WAIT_TIMEOUT, || {
            replay.notified().iter().any(|problem| problem["kind"] == "reload-rejected")
        });

        let mut repeated = replay.notified();
        repeated.retain(|problem| problem["event"] == "begun" && is_notified(problem));
        assert_eq!(repeated, [Value::Null; 0]);
    });
}

#[test]
fn relays_are_resumed() {
    after_upgrade(|replay, observed| {
        let admin = AdminClient::new(local(9900), None);
        let relays = observed["relays"].as_array().unwrap();
        assert_eq!((relays.len(), replay.relay_ends.len()), (2, 4));
        for (relay, ends) in relays.iter().zip(replay.relay_ends.chunks(2)) {
            // The bytes that were in transit arrive ahead of new ones. These two end the frame that
            // the WebSocket's target had begun.
            ends.iter().for_each(|mut end| end.write_all(b"!!").unwrap());
            for (mut end, side) in ends.iter().zip(["to_client", "to_target"]) {
                let expected = plain(&relay[side]) + "!!";
                let mut received = vec![0; expected.len()];
                end.read_exact(&mut received).unwrap();
                assert_eq!(String::from_utf8_lossy(&received), expected);
            }
            let logged = &relay["log"];
            assert_eq!(admin.targets(&plain(&logged["pool"]))[0].in_flight, 1);
            let id = plain(&logged["connection"]);
            admin.change("DELETE", &format!("/api/v1/connections/{id}"), "");
            if logged["status"] == 101 {
                let mut opcode = [0];
                (&ends[0]).read_exact(&mut opcode).unwrap();
                assert_eq!(opcode, [0x88], "a close frame");
            }
            ends.iter().for_each(|end| drop(end.shutdown(Shutdown::Both)));

            wait_until("the relay's log line", WAIT_TIMEOUT, || {
                replay.access_log_line(&id).is_some()
            });
            let line = replay.access_log_line(&id).unwrap();
            assert_contains(&line, logged, "access log");
            assert_eq!(line["bytes_in"], relay["bytes_in"].as_u64().unwrap() + 2);
        }
    });
}

fn after_upgrade(check: impl FnOnce(&Replay, &Value) + Send) {
    in_netns(|| check(&Replay::run(), &observed()));
}

fn observed() -> Value {
    serde_json::from_str(&read_last_release("upgrade-observed.json")).unwrap()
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
    /// The client's and the target's end of each relay, in turn.
    relay_ends: Vec<TcpStream>,
}

impl Replay {
    /// Starts the new process, and plays the whole recording.
    fn run() -> Self {
        let mut replay = Self::start();
        for line in read_last_release("upgrade.jsonl").lines() {
            replay.play(&serde_json::from_str(line).unwrap());
        }
        assert!(!replay.log().contains("upgrade:"), "{}", replay.log());
        replay
    }

    fn start() -> Self {
        let dir = TempDir::new();
        dir.write("upgrade.toml", &read_last_release("upgrade.toml"));
        // Only the inherited state has the discovered targets, the certificate and the log.
        dir.write("a.pem", "damaged");
        fs::create_dir(dir.path().join("access.log")).unwrap();
        let (channel, stdin) = Socket::pair(Domain::UNIX, Type::SEQPACKET, None).unwrap();
        channel.set_read_timeout(Some(3 * WAIT_TIMEOUT)).unwrap();
        let mut command = Command::new(binary());
        command
            .args(["run", "-c", "upgrade.toml"])
            .current_dir(dir.path())
            .env("EVENKEEL_TAKES_OVER", "1");
        command.stdin(OwnedFd::from(stdin)).stderr(File::create(dir.path().join("log")).unwrap());
        Self {
            process: command.spawn().unwrap(),
            channel,
            dir,
            idle_clients: Vec::new(),
            relay_ends: Vec::new(),
        }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    fn access_log_line(&self, connection: &str) -> Option<Value> {
        let log = fs::read_to_string(self.dir.path().join("inherited.log")).unwrap();
        log.lines()
            .flat_map(serde_json::from_str::<Value>)
            .find(|line| line["connection"] == connection)
    }

    /// The problems in the messages that the configured command has appended to a file.
    fn notified(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.dir.path().join("notifications")).unwrap_or_default();
        let messages = Vec::from_iter(text.lines().flat_map(str::parse::<Value>));
        messages.iter().flat_map(|message| elements(&message["problems"])).cloned().collect()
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

    /// Creates a socket or file like the recorded one.
    fn open(&mut self, recorded: &Value) -> OwnedFd {
        if recorded["kind"] == "file" {
            return File::create(self.dir.path().join("inherited.log")).unwrap().into();
        }
        let address = recorded["local"].as_str().unwrap();
        let socket: Socket = match recorded["kind"].as_str().unwrap() {
            "listener" => TcpListener::bind(address).unwrap().into(),
            "udp" => UdpSocket::bind(address).unwrap().into(),
            "relay" => {
                let listener = TcpListener::bind(local(0)).unwrap();
                let end = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
                end.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
                self.relay_ends.push(end);
                listener.accept().unwrap().0.into()
            }
            _ => {
                let listener = TcpListener::bind(local(0)).unwrap();
                self.idle_clients.push(Client::connect(listener.local_addr().unwrap()));
                listener.accept().unwrap().0.into()
            }
        };
        socket.set_nonblocking(true).unwrap();
        socket.into()
    }
}

impl Drop for Replay {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A Linux control message that passes one descriptor; see cmsg(3).
fn scm_rights(socket: &OwnedFd) -> Vec<u8> {
    const SOL_SOCKET: i32 = 1;
    const SCM_RIGHTS: i32 = 1;
    let fields = [SOL_SOCKET, SCM_RIGHTS, socket.as_raw_fd()].map(i32::to_ne_bytes).concat();
    [&(size_of::<usize>() + fields.len()).to_ne_bytes()[..], &fields].concat()
}
