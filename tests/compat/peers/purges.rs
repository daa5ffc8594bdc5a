//! Purges of the cache. A message is a version byte, followed by JSON.
//!
//! A node purges everything if it does not understand a message, so the tests also check which
//! responses remain.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::thread;

use evenkeel_testkit::{Client, Origin, TempDir};
use serde_json::{Value, json};

use super::{Node, frame, receive_text};
use crate::json::{assert_contains, plain};
use crate::release::in_netns;

const PURGES: u8 = 5;
const TAGGED: &str = "b.test/product";
const URLS: [&str; 7] = [
    "a.test/news?page=2",
    "a.test/news",
    "a.test/everywhere",
    "b.test/everywhere",
    "a.test/assets/app.js",
    "b.test/assets/app.js",
    TAGGED,
];
/// What each recorded purge removes: a URL, a path on all hosts, a prefix, a tag, and everything.
const REMOVED: [&[&str]; 5] = [
    &["a.test/news?page=2"],
    &["a.test/everywhere", "b.test/everywhere"],
    &["a.test/assets/app.js"],
    &[TAGGED],
    &URLS,
];

#[test]
fn released_purges_remove_exactly_their_responses() {
    with_full_cache(|node, origin| {
        let mut channel = node.connect();
        let purges = recorded(node, "purge");
        assert_eq!(purges.len(), REMOVED.len());

        for (purge, removed) in purges.iter().zip(REMOVED) {
            apply(&mut channel, purge);
            assert_eq!(refill(origin), removed, "{purge}");
        }
    });
}

#[test]
fn purges_are_sent_and_confirmed_as_by_the_release() {
    with_full_cache(|node, _| {
        let mut channel = node.connect();
        let [none_applied, first_applied] = &recorded(node, "applied")[..] else { panic!() };
        assert_contains(&parse(&receive_text(&mut channel, PURGES)), &parse(none_applied), "start");
        send(&mut channel, none_applied);

        for released in recorded(node, "purge").iter().map(|text| parse(text)) {
            let request = json!({ plain(&released["kind"]): released["text"] }).to_string();
            let response = thread::scope(|scope| {
                let purge = || node.proxy.admin.change("POST", "/api/v1/cache/purge", &request);
                let purge = scope.spawn(purge);
                assert_contains(&parse(&receive_text(&mut channel, PURGES)), &released, "purge");

                let number = format!(":{}", released["number"]);
                send(&mut channel, &first_applied.replace(":1", &number));
                purge.join().unwrap()
            });

            let expected = json!({ "confirmed_nodes": ["lb1"], "unconfirmed_nodes": 0 });
            assert_contains(&response.text().parse().unwrap(), &expected, &request);
        }
    });
}

#[test]
fn unknown_version_or_kind_purges_everything() {
    with_full_cache(|node, origin| {
        let mut channel = node.connect();
        let purges = recorded(node, "purge");

        apply(&mut channel, &purges[0].replace("\"url\"", "\"later\""));
        assert_eq!(refill(origin), URLS);

        // This one is not confirmed, but messages are handled in order.
        send(&mut channel, &purges[1].replacen('\x01', "\x02", 1));
        apply(&mut channel, &purges[2]);
        assert_eq!(refill(origin), URLS);
    });
}

/// A later release keeps the format of the topics that it shares with this one.
#[test]
fn hello_of_an_unknown_version_is_accepted() {
    with_full_cache(|node, origin| {
        let mut channel = node.connect_with(|hello| hello[..2].copy_from_slice(&[2, u8::MAX]));
        apply(&mut channel, &recorded(node, "purge")[0]);
        assert_eq!(refill(origin), REMOVED[0]);
    });
}

/// Runs a test with a node that has stored the responses of all [`URLS`].
fn with_full_cache(test: impl Fn(&Node, &Origin) + Sync) {
    in_netns(|| {
        let origin = Origin::start_on("a", SocketAddr::from(([127, 0, 0, 1], 8001)), 16);
        let node = Node::start(TempDir::new());
        assert_eq!(refill(&origin), URLS);
        assert!(refill(&origin).is_empty());
        test(&node, &origin);
    });
}

/// Requests all [`URLS`], and returns those that were not in the cache.
fn refill(origin: &Origin) -> Vec<&'static str> {
    let mut client = Client::connect(SocketAddr::from(([127, 0, 0, 1], 8081)));
    let mut missed = Vec::new();
    for url in URLS {
        let tag = if url == TAGGED { "product-42" } else { "other" };
        origin.set(|behaviour| behaviour.headers = vec![("cache-tag".into(), tag.into())]);

        let (host, path) = url.split_once('/').unwrap();
        client.send(format!("GET /{path} HTTP/1.1\r\nhost: {host}\r\n\r\n"));
        let response = client.response("GET");
        assert_eq!(response.status, 200);
        if !response.header("cache-status").unwrap().contains("; hit") {
            missed.push(url);
        }
    }
    missed
}

/// The recorded messages of one type.
fn recorded(node: &Node, message_type: &str) -> Vec<String> {
    let mut messages = node.recorded(PURGES);
    messages.retain(|text| parse(text)["type"] == message_type);
    messages
}

/// Sends a purge, and waits until the node confirms it.
fn apply(channel: &mut (impl Read + Write), purge: &str) {
    send(channel, purge);
    while parse(&receive_text(channel, PURGES))["number"] != parse(purge)["number"] {}
}

fn send(channel: &mut impl Write, message: &str) {
    channel.write_all(&frame(PURGES, message.as_bytes())).unwrap();
}

fn parse(message: &str) -> Value {
    message.strip_prefix('\x01').expect("version 1").parse().unwrap()
}
