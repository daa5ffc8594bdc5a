//! The summaries with which nodes compare their routes: a header, and then the objects.
//!
//! The header's version is `FORMAT RELEASE SCHEMA`. Nodes compare their summaries only if all three
//! parts are equal, so the values of digests are not frozen.

use std::io::{Read, Write};

use evenkeel_testkit::{TempDir, WAIT_TIMEOUT, wait_until};
use serde_json::Value;

use super::{Node, frame, receive_text};
use crate::json::plain;
use crate::release::in_netns;

const DRIFT: u8 = 4;
const BANS: u8 = 3;

#[test]
fn released_summary_is_compared_if_it_has_the_version_of_the_node() {
    in_netns(|| {
        let node = Node::start(TempDir::new());
        let mut channel = connect_as_lb2(&node);
        let own = receive(&mut channel);

        // Only a header with another digest makes the node look at the objects.
        let [mut header, objects] = recorded(&node);
        header["Header"]["version"] = own["Header"]["version"].clone();
        header["Header"]["digest"] = 0.into();
        send(&mut channel, &header);
        send(&mut channel, &objects);

        assert_eq!(titles(&receive(&mut channel)), titles(&objects));
        wait_until("the comparison", WAIT_TIMEOUT, || is_compared(&node));
    });
}

#[test]
fn summary_of_another_version_ends_only_its_topic() {
    in_netns(|| {
        for (part, other) in [(0, "99"), (1, "0.0.0")] {
            let node = Node::start(TempDir::new());
            let mut channel = connect_as_lb2(&node);
            let own = plain(&receive(&mut channel)["Header"]["version"]);
            let mut parts = Vec::from_iter(own.split(' '));
            parts[part] = other;

            let [mut header, objects] = recorded(&node);
            header["Header"]["version"] = parts.join(" ").into();
            send(&mut channel, &header);
            send(&mut channel, &objects);
            node.proxy.wait_stderr("node lb2 runs another version", WAIT_TIMEOUT).unwrap();
            assert_eq!(receive_text(&mut channel, DRIFT), "");

            channel.write_all(&frame(BANS, node.recorded(BANS)[0].as_bytes())).unwrap();
            wait_until("the ban", WAIT_TIMEOUT, || {
                node.proxy.admin.read::<Vec<Value>>("/api/v1/bans").len() == 1
            });
            assert!(!is_compared(&node));
        }
    });
}

/// The recorded node has the name of the one under test, which is in the metric anyway.
fn connect_as_lb2(node: &Node) -> impl Read + Write {
    node.connect_with(|hello| *hello.last_mut().unwrap() = b'2')
}

/// A peer appears in the metric once all objects that its header announces have been read.
fn is_compared(node: &Node) -> bool {
    let metrics = node.proxy.admin.request("GET", "/metrics", "").text();
    metrics.contains("evenkeel_node_config_differences{node=\"lb2\"}")
}

/// The header and the objects.
fn recorded(node: &Node) -> [Value; 2] {
    let messages = node.recorded(DRIFT).into_iter().map(|text| text.parse().unwrap());
    Vec::from_iter(messages).try_into().unwrap()
}

fn titles(message: &Value) -> Vec<String> {
    message["Objects"].as_array().unwrap().iter().map(|object| plain(&object["title"])).collect()
}

fn send(channel: &mut impl Write, message: &Value) {
    channel.write_all(&frame(DRIFT, message.to_string().as_bytes())).unwrap();
}

fn receive(channel: &mut (impl Read + Write)) -> Value {
    receive_text(channel, DRIFT).parse().unwrap()
}
