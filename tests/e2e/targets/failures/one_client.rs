//! What one client or one page does must not cost other clients their target.

use std::io::{Read, Write};
use std::time::Duration;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{Client, Config, Origin, ScriptedServer, WAIT_TIMEOUT, get, wait_until};

use crate::support::start;
use crate::targets::helpers::wait_state;

#[test]
fn a_broken_page_ejects_nothing_but_a_broken_target_is_ejected() {
    for (keys, different_urls) in [("", 1), ("affinity.by = 'client-ip'", 40)] {
        let origins = ["a", "b"].map(Origin::start);
        let proxy = start(Config::http().targets(&origins).pool("algorithm = 'first'").pool(keys));
        let mut client = Client::connect(proxy.web());
        assert_eq!(client.get("/").status, 200);
        for origin in &origins {
            origin.set(|behaviour| behaviour.status = 500);
        }
        for round in 0..40 {
            assert_eq!(client.get(&format!("/broken?{}", round % different_urls)).status, 500);
        }
        // Error shares are evaluated periodically.
        std::thread::sleep(Duration::from_millis(2_500));
        origins[1].reset_behaviour();
        assert_eq!(client.get("/broken").status, 500, "{keys}: the client has moved");
        wait_until("the failover", WAIT_TIMEOUT, || {
            Client::connect(proxy.web()).get("/").status == 200
                && proxy.admin.target("app", &origins[0]).state == TargetState::Ejected
        });
    }
}

#[test]
fn a_closed_event_stream_frees_its_slot() {
    let server = ScriptedServer::start(|mut call| {
        let _ = call.stream.read(&mut [0; 4096]);
        let head = "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream; charset=utf-8\r\n\r\n";
        let _ = call.stream.write_all(head.as_bytes());
        let _ = call.stream.read(&mut [0; 1]);
    });
    let proxy = start(Config::http().target(&server));
    let mut client = Client::connect(proxy.web());
    client.send(get("/events"));
    assert_eq!(client.response("HEAD").status, 200);
    assert_eq!(proxy.admin.pool("app").in_flight, 1);
    client.half_close();
    wait_until("the end", WAIT_TIMEOUT, || proxy.admin.requests_ended("client-reset") == 1);
    wait_until("the slot", WAIT_TIMEOUT, || proxy.admin.pool("app").in_flight == 0);
}

#[test]
fn a_page_that_breaks_its_connection_ejects_nothing() {
    for broken in ["", "garbage\r\n\r\n", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf"] {
        let servers = [(); 2].map(|()| {
            ScriptedServer::start(move |call| {
                let mut reader = call.into_reader();
                let works = reader.head().is_ok_and(|head| head.word(1) == "/");
                let good = "HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";
                let _ = reader.stream().write_all(if works { good } else { broken }.as_bytes());
            })
        });
        let proxy = start(Config::http().targets(&servers).workers(1));
        for _ in &servers {
            assert_eq!(Client::connect(proxy.web()).get("/").status, 204);
        }
        for server in &servers {
            wait_state(&proxy, server, TargetState::Up);
        }
        for _ in 0..40 {
            let mut client = Client::connect(proxy.web());
            client.send(get("/broken"));
            assert!(!client.try_response("GET").is_ok_and(|response| response.status != 502));
        }
        for target in proxy.admin.targets("app") {
            assert_eq!(target.state, TargetState::Up, "{broken:?}");
        }
    }
}

#[test]
fn a_page_that_stops_working_everywhere_ejects_nothing() {
    for keys in ["", "affinity.by = 'client-ip'", "algorithm = 'first'"] {
        let origins = ["a", "b"].map(Origin::start);
        let proxy = start(Config::http().targets(&origins).pool(keys));
        let is_ejected =
            || proxy.admin.targets("app").iter().any(|one| one.state == TargetState::Ejected);
        let mut client = Client::connect(proxy.web());
        let paths = ["/", "/cart", "/help", "/news", "/report"];
        assert_eq!(paths.map(|path| client.get(path).status), [200; 5]);
        for origin in &origins {
            origin.set(|behaviour| behaviour.status = 500);
        }
        for _ in 0..80 {
            assert_eq!(client.get("/report").status, 500);
        }
        // Error shares are evaluated periodically.
        std::thread::sleep(Duration::from_millis(2_500));
        assert!(!is_ejected(), "{keys}");
        wait_until("errors of all pages to count", WAIT_TIMEOUT, || {
            assert_eq!(paths.map(|path| Client::connect(proxy.web()).get(path).status), [500; 5]);
            is_ejected()
        });
    }
}
