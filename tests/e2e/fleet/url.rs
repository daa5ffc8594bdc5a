//! A shared configuration at a URL.

use std::io::Write as _;
use std::sync::{Arc, Mutex};

use evenkeel_testkit::ScriptedServer;

use super::*;

/// Sends whatever it has been given to those who have the token `hello`.
struct Publisher {
    server: ScriptedServer,
    response: Arc<Mutex<String>>,
}

impl Publisher {
    fn start() -> Self {
        let response = Arc::<Mutex<String>>::default();
        let current = Arc::clone(&response);
        let server = ScriptedServer::start(move |connection| {
            let mut reader = connection.into_reader();
            let Ok(request) = reader.head() else { return };

            let mut response = current.lock().unwrap().clone();
            if request.header("authorization") != Some("Bearer hello") {
                response = "401 No\r\ncontent-length: 0\r\n\r\n".into();
            } else if request.header("if-none-match").is_some_and(|tag| response.contains(tag)) {
                response = "304 Same\r\n\r\n".into();
            }
            let _ = write!(reader.stream(), "HTTP/1.1 {response}");
        });
        Self { server, response }
    }

    fn keys(&self) -> String {
        format!("url = 'http://{}/shared.toml?key=signed'\ninterval = '100ms'\n", self.server)
    }

    fn publish(&self, config: &str) {
        let (length, tag) = (config.len(), evenkeel_testkit::hash(config.as_bytes()));
        self.send(&format!(
            "200 OK\r\netag: \"{tag}\"\r\ncontent-length: {length}\r\n\r\n{config}"
        ));
    }

    fn send(&self, response: &str) {
        *self.response.lock().unwrap() = response.to_owned();
    }
}

#[test]
fn a_node_follows_a_url_and_keeps_its_last_valid_copy() {
    let (publisher, [a, b]) = (Publisher::start(), ["a", "b"].map(Origin::start));
    publisher.publish(&shared(&[&a]));

    let mut node = Node::start("n0", &publisher.keys());
    assert!(!node.is_ready() && node.problems().contains("401"));
    node.write(&(publisher.keys() + "token.env = 'GREETING'"));
    node.admin.reload();
    node.wait_origin("a");
    wait_until("readiness", WAIT_TIMEOUT, || node.is_ready());

    node.dir.write("token", "hello");
    node.write(&(publisher.keys() + "token.file = 'token'"));
    node.admin.reload();
    publisher.publish(&format!("\u{feff}{}", shared(&[&b]).replace('\n', "\r\n")));
    wait_until("the change", WAIT_TIMEOUT, || node.fleet().nodes[0].revision == 2);

    for (response, expected) in [
        ("500 No\r\ncontent-length: 0\r\n\r\n".to_owned(), "status 500"),
        ("200 OK\r\ncontent-length: 1\r\n\r\n\n".to_owned(), "is empty"),
        (format!("200 OK\r\ncontent-length: 999\r\n\r\n{}", responding(200)), "cannot be read"),
        (format!("200 OK\r\n\r\n{}", responding(200)), "may be incomplete"),
    ] {
        publisher.send(&response);
        wait_problem(&node, expected);
    }
    for (config, expected) in [
        ("<html>", "not TOML"),
        ("[pool.a]\nhealth.command = 'true'", "may not use `command`"),
        ("site.'a.test'.files.root = '/'", "does not allow the path"),
    ] {
        publisher.publish(config);
        wait_problem(&node, expected);
    }
    assert!(node.origin() == "b" && !node.log().contains("signed"));

    node.restart();
    assert!(node.is_ready() && node.origin() == "b");
    assert!(node.apply(&responding(200), &[]).expect_failure(1).contains("change it there"));

    for command in [&["rollback"][..], &["reload", "--confirm", "10s"]] {
        assert!(node.run(command).expect_failure(1).contains("this is a node of a fleet"));
    }

    // Without a store, this is a change of one node.
    node.run(&["maintenance", "on", "app"]).expect_success();
    assert_eq!(node.status_of("/"), 503);
}

#[test]
fn a_text_that_fails_requests_is_withdrawn_until_it_changes() {
    let (publisher, [a, b]) = (Publisher::start(), ["a", "b"].map(Origin::start));
    publisher.publish(&shared(&[&a]));
    let keys = publisher.keys() + "token.env = 'GREETING'\ntrial = ";
    let mut node = Node::start("n0", &format!("{keys}'0s'"));
    node.write(&format!("{keys}'3s'"));
    node.admin.reload();

    let load = load_on(&node);
    publisher.publish(&responding(500));
    wait_problem(&node, "requests failed, against 0 of");
    node.wait_origin("a");
    drop(load);

    node.restart();
    assert_eq!(node.origin(), "a");
    wait_problem(&node, "requests failed");
    assert_eq!(node.origin(), "a");

    publisher.publish(&shared(&[&b]));
    node.wait_origin("b");
}

#[test]
fn an_invalid_text_at_the_start_is_logged() {
    let publisher = Publisher::start();
    publisher.publish("site.'a.test'.files.root = '/'");

    let node = Node::start("n0", &(publisher.keys() + "token.env = 'GREETING'"));
    wait_until("the log", WAIT_TIMEOUT, || node.log().contains("revision 1 of the fleet: "));
    assert!(!node.is_ready() && node.log().contains("does not allow the path"));
}

#[test]
fn a_balancer_that_begins_to_follow_a_url_keeps_its_deployments() {
    let (publisher, [old, new]) = (Publisher::start(), ["old", "new"].map(Origin::start));
    publisher.publish(&shared(&[&old]));
    let mut node = joining::start_deployed("n0", &old, &new);

    node.write(&(publisher.keys() + "token.env = 'GREETING'"));
    node.restart();
    assert_eq!(node.origin(), "new");
}

#[test]
fn a_text_that_has_changed_while_a_node_was_stopped_gets_its_trial() {
    let (publisher, origin) = (Publisher::start(), Origin::start("a"));
    publisher.publish(&shared(&[&origin]));
    let mut node = Node::start("n0", &(publisher.keys() + "token.env = 'GREETING'\ntrial = '3s'"));

    node.kill();
    publisher.publish(&responding(500));
    node.restart();

    let _load = load_on(&node);
    wait_problem(&node, "requests failed");
    node.wait_origin("a");
}
