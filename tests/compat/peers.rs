//! The peer channel of the last release, and stored certificates, from the recordings of `record_peers.py`.
//!
//! A CA's folder is named after its address, so each test runs in its own network namespace. The CA
//! does not run there, so a certificate can only come from the recording.

mod drift;
mod notifications;
mod purges;

use std::io::{Read, Write};

use data_encoding::HEXLOWER;
use evenkeel_testkit::{
    Client, Evenkeel, Stream, TempDir, TestCa, TlsClient, WAIT_TIMEOUT, wait_until,
};
use serde_json::{Value, json};

use crate::binary;
use crate::json::{assert_contains, elements, plain};
use crate::release::{Release, in_netns, read_last_release};
use crate::stored::certificates::storage;

const CERTIFICATES: u8 = 1;
const HEARTBEAT: u8 = 255;

#[test]
fn released_messages_take_effect() {
    in_netns(|| {
        let node = Node::start(TempDir::new());
        let mut channel = node.connect();

        let frames = elements(&node.recording["frames"]).flat_map(|recorded| {
            let text = recorded["text"].as_str().map(Vec::from);
            let message = text.unwrap_or_else(|| unhex(&recorded["hex"]));
            frame(recorded["topic"].as_u64().unwrap().try_into().unwrap(), &message)
        });
        channel.write_all(&Vec::from_iter(frames)).unwrap();

        let barrier = node.last_message("/body/barrier");
        while receive(&mut channel)["body"]["acknowledgement"] != barrier["body"]["barrier"] {}
        node.wait_certificate();

        let bans = || node.proxy.admin.read::<Vec<Value>>("/api/v1/bans");
        wait_until("both bans", WAIT_TIMEOUT, || bans().len() == 2);
        let mut bans = bans();
        bans.sort_by_key(|ban| plain(&ban["network"]));
        let expected = json!([
            { "network": "192.0.2.0/24", "listener": null, "shared": true },
            { "network": "2001:db8::/48", "listener": "web", "shared": true },
        ]);
        assert_contains(&bans.into(), &expected, "bans");

        // The first two clients have used their budgets at the recorded node, before the bans.
        let statuses = [1, 2, 3].map(|number| {
            Client::connect_from([127, 0, 1, number].into(), node.proxy.web()).get("/").status
        });
        assert_eq!(statuses, [429, 429, 204]);
    });
}

#[test]
fn stored_certificate_and_account_are_read_and_sent_as_by_the_release() {
    in_netns(|| {
        let node = Node::start(storage(Release::LAST));
        node.wait_certificate();
        let mut channel = node.connect();

        for pointer in ["/body/account", "/body/records"] {
            let released = node.last_message(pointer);
            let key = &released["key"];
            let fetch = json!({ "key": key, "names": [key], "body": "fetch" });
            channel.write_all(&frame(CERTIFICATES, fetch.to_string().as_bytes())).unwrap();

            let mut replies = std::iter::repeat_with(|| receive(&mut channel));
            let reply = replies.find(|reply| reply.pointer(pointer).is_some()).unwrap();
            assert_contains(&reply, &released, pointer);
        }
    });
}

#[test]
fn the_stored_certificate_of_each_release_is_served() {
    for release in Release::since(Release::V0_3_0) {
        in_netns(|| {
            let node = Node::start(storage(release));
            wait_until("the certificate", WAIT_TIMEOUT, || node.certificate()["ends"].is_string());

            let released = release.read("certificate.json").parse().unwrap();
            assert_contains(&node.certificate(), &released, release.folder());
        });
    }
}

#[test]
fn released_revocation_is_adopted() {
    in_netns(|| {
        let node = Node::start(TempDir::new());
        let mut channel = node.connect();

        // The recorded node ends its order before it has replaced the revoked certificate.
        let messages = node.recorded(CERTIFICATES);
        let revoked = messages.iter().position(|text| text.contains("\"revoked_at\"")).unwrap();
        let end = node.last_message("/body/signal").to_string();
        for message in messages[..=revoked].iter().chain([&end]) {
            channel.write_all(&frame(CERTIFICATES, message.as_bytes())).unwrap();
        }

        let released: Value = messages[revoked].parse().unwrap();
        let key = &released["key"];
        let fetch = json!({ "key": key, "names": [key], "body": "fetch" });
        let issued = "/body/records/records/0/1/issued";

        // The node adopts records in the background. The channel's deadline bounds this loop.
        let reply = loop {
            channel.write_all(&frame(CERTIFICATES, fetch.to_string().as_bytes())).unwrap();
            let reply = receive(&mut channel).pointer(issued).cloned().unwrap_or_default();
            if reply["revoked_at"].is_number() {
                break reply;
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
        };
        assert_contains(&reply, released.pointer(issued).unwrap(), issued);
    });
}

/// The binary under test, with the configuration of a recording.
struct Node {
    proxy: Evenkeel,
    client: TlsClient,
    recording: Value,
    _state: TempDir,
}

impl Node {
    fn start(state: TempDir) -> Self {
        let authority = TestCa::new("nodes");
        let certificate = authority.issue(&["nodes.test"]);
        certificate.write(&state.path().join("node.pem"));
        state.write("ca.pem", &authority.pem());

        let config = read_last_release("node.toml").replace("{state}", &state.expand("{dir}"));
        Self {
            proxy: Evenkeel::start(binary(), config),
            client: TlsClient::trusting(&authority).with_certificate(&certificate),
            recording: serde_json::from_str(&read_last_release("channel.json")).unwrap(),
            _state: state,
        }
    }

    /// Opens the peer channel with the recorded hello.
    fn connect(&self) -> impl Read + Write {
        self.connect_with(|_| {})
    }

    /// The same, after a change of the hello.
    fn connect_with(&self, change: fn(&mut [u8])) -> impl Read + Write {
        // A node ignores the records of names that it does not manage yet.
        wait_until("the name to be managed", WAIT_TIMEOUT, || self.certificate().is_object());

        let address = std::net::SocketAddr::from(([127, 0, 0, 1], 7946));
        let mut stream = Stream::connect(&address.into(), WAIT_TIMEOUT).unwrap();
        stream.set_deadline(Some(std::time::Instant::now() + 3 * WAIT_TIMEOUT));
        stream.write_all(b"EVKL1 P\n").unwrap();
        let mut channel = self.client.clone().connect(stream, "nodes.test").unwrap();

        let released = unhex(&self.recording["hello"]);
        let mut hello = vec![0; released.len()];
        let mut sent = released.clone();
        change(&mut sent);
        channel.write_all(&sent).unwrap();
        channel.read_exact(&mut hello).unwrap();
        assert_eq!(hello[1] & released[1], released[1], "the topics");
        assert_eq!(hello[10..], released[10..], "the name");
        channel
    }

    fn certificate(&self) -> Value {
        self.proxy.admin.read::<Value>("/api/v1/certificates")[0].clone()
    }

    fn wait_certificate(&self) {
        wait_until("the certificate", WAIT_TIMEOUT, || self.certificate()["ends"].is_string());
        assert_contains(&self.certificate(), &self.recording["certificate"], "certificate");
    }

    /// The recorded messages of a topic that has text.
    fn recorded(&self, topic: u8) -> Vec<String> {
        let frames = elements(&self.recording["frames"]).filter(|one| one["topic"] == topic);
        frames.map(|one| plain(&one["text"])).collect()
    }

    /// The last recorded message about certificates that has a value at this JSON pointer.
    fn last_message(&self, pointer: &str) -> Value {
        let texts = self.recorded(CERTIFICATES);
        let mut messages = texts.iter().map(|text| text.parse::<Value>().unwrap());
        messages.rfind(|message| message.pointer(pointer).is_some()).unwrap()
    }
}

fn frame(topic: u8, message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).unwrap();
    [&[topic][..], &length.to_be_bytes(), message].concat()
}

/// The next message about certificates.
fn receive(channel: &mut (impl Read + Write)) -> Value {
    serde_json::from_str(&receive_text(channel, CERTIFICATES)).unwrap()
}

/// The next message of a topic. It is empty if the node has ended the topic.
fn receive_text(channel: &mut (impl Read + Write), awaited: u8) -> String {
    loop {
        let mut header = [0; 5];
        channel.read_exact(&mut header).unwrap();
        let [topic, length @ ..] = header;
        let mut message = vec![0; u32::from_be_bytes(length) as usize];
        channel.read_exact(&mut message).unwrap();

        if topic == awaited {
            return String::from_utf8(message).unwrap();
        }
        channel.write_all(&frame(HEARTBEAT, &[])).unwrap();
    }
}

fn unhex(text: &Value) -> Vec<u8> {
    HEXLOWER.decode(plain(text).as_bytes()).unwrap()
}
