//! The reports with which nodes agree on who sends a notification, and the notification in JSON.

use std::fs;
use std::io::Write;

use evenkeel_testkit::{WAIT_TIMEOUT, wait_until};
use serde_json::Value;

use super::{Node, frame, receive_text, storage};
use crate::json::elements;
use crate::release::{Release, in_netns, read_last_release};

const NOTIFICATIONS: u8 = 6;
const KIND: &str = "reload-rejected";

#[test]
fn problem_that_a_released_node_has_sent_is_not_sent_again() {
    in_netns(|| {
        let node = Node::start(storage(Release::LAST));
        let mut channel = node.connect();
        let released = node.recorded(NOTIFICATIONS).pop().unwrap();
        channel.write_all(&frame(NOTIFICATIONS, released.as_bytes())).unwrap();
        reject_reload(&node);

        // The node reports the problem as sent after its own message, or after that of its peer.
        let released: Value = released.parse().unwrap();
        while receive_text(&mut channel, NOTIFICATIONS).parse::<Value>().unwrap() != released {}
        assert_eq!(notification(&node), None);
    });
}

#[test]
fn beside_a_report_of_an_unknown_version_the_node_sends_what_the_release_has_sent() {
    in_netns(|| {
        let node = Node::start(storage(Release::LAST));
        let mut channel = node.connect();
        let mut later: Value = node.recorded(NOTIFICATIONS).pop().unwrap().parse().unwrap();
        later["version"] = 2.into();
        channel.write_all(&frame(NOTIFICATIONS, later.to_string().as_bytes())).unwrap();
        while !receive_text(&mut channel, NOTIFICATIONS).is_empty() {}
        reject_reload(&node);

        wait_until("the notification", 3 * WAIT_TIMEOUT, || notification(&node).is_some());
        let sent = notification(&node).unwrap();
        let released: Value = read_last_release("notification.json").parse().unwrap();
        for pointer in ["/version", "/node", "/problems/0/event", "/problems/0/severity"] {
            assert_eq!(sent.pointer(pointer), released.pointer(pointer), "{pointer}");
        }
    });
}

fn reject_reload(node: &Node) {
    node.proxy.write_config("unknown_key = 1");
    node.proxy.reload_by_sighup();
}

/// The message about the rejected reload, which the configured command has appended to a file.
fn notification(node: &Node) -> Option<Value> {
    let text = fs::read_to_string(node.proxy.dir().join("notifications")).ok()?;
    let mut messages = text.lines().flat_map(str::parse::<Value>);
    messages.find(|message| elements(&message["problems"]).any(|one| one["kind"] == KIND))
}
