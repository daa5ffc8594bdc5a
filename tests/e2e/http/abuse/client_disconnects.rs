//! Rule 9: a client may disappear at any moment without leaving anything behind: no lease, no
//! connection, no incomplete request.

use std::cell::RefCell;
use std::time::Duration;

use evenkeel_admin_api::connection_path;
use evenkeel_testkit::timing::{TimedStep, retry_if_late};
use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, Origin, ResponseStyle, TempDir, WAIT_TIMEOUT, get,
    wait_until,
};

use crate::support::start;

/// The state of a request when its client disappears.
#[derive(Debug, Clone, Copy, PartialEq)]
enum RequestStage {
    Connected,
    InHead,
    InBody,
    InChunk,
    Waiting,
    WaitingWithMoreSent,
    InResponseHead,
    InResponse,
    InStalledResponse,
    Switched,
    Idle,
}

const STAGES: [RequestStage; 11] = [
    RequestStage::Connected,
    RequestStage::InHead,
    RequestStage::InBody,
    RequestStage::InChunk,
    RequestStage::Waiting,
    RequestStage::WaitingWithMoreSent,
    RequestStage::InResponseHead,
    RequestStage::InResponse,
    RequestStage::InStalledResponse,
    RequestStage::Switched,
    RequestStage::Idle,
];

/// Brings a client to this stage.
fn client_at(stage: RequestStage, proxy: &Evenkeel, origin: &Origin) -> Client {
    let mut client = Client::connect(proxy.web());
    let before = origin.journal().len();
    let hang = |hang| origin.set(|b| b.hang = hang);
    match stage {
        RequestStage::Connected => {}
        RequestStage::InHead => {
            client.send("GET / HTTP/1.1\r\nhos");
        }
        RequestStage::InBody => {
            client.send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 100000\r\n\r\nabc");
            origin.wait_requests(before + 1);
        }
        RequestStage::InChunk => {
            client.send("POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhe");
            origin.wait_requests(before + 1);
        }
        RequestStage::Waiting | RequestStage::WaitingWithMoreSent => {
            hang(Some(HangPoint::Respond));
            client.send(get("/"));
            if stage == RequestStage::WaitingWithMoreSent {
                client.send(get("/pipelined").repeat(3));
            }
            origin.wait_requests(before + 1);
        }
        RequestStage::InResponseHead => {
            origin.once(|b| {
                b.interim = vec![103];
                b.delay_head = Duration::from_secs(60);
            });
            client.send(get("/"));
            assert_eq!(client.reader().head().unwrap().word(1), "103");
        }
        RequestStage::InResponse => {
            client.send("GET / HTTP/1.1\r\nhost: a\r\nx-answer-bytes: 50000000\r\n\r\n");
            client.reader().read_some().unwrap();
        }
        RequestStage::InStalledResponse => {
            origin.once(|b| b.delay_body = Duration::from_secs(60));
            client.send("GET / HTTP/1.1\r\nhost: a\r\nx-answer-bytes: 10000\r\n\r\n");
            client.reader().read_some().unwrap();
        }
        RequestStage::Switched => {
            client
                .send("GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n");
            assert_eq!(client.response("GET").status, 101);
        }
        RequestStage::Idle => {
            assert_eq!(client.get("/").status, 200);
        }
    }
    client
}

#[test]
fn rule_09_a_client_may_reset_at_any_stage() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    Client::connect(proxy.web()).assert_usable();
    let descriptors = proxy.fd_count();
    for stage in STAGES {
        let clients: Vec<Client> = (0..5).map(|_| client_at(stage, &proxy, &origin)).collect();
        clients.into_iter().for_each(Client::reset);
        println!("rule 9: reset, {stage:?}");
        proxy.admin.assert_idle();
        origin.reset_behaviour();
        // Connections to the target that are still usable are kept: one per worker served them all.
        let last = RefCell::new(Vec::new());
        wait_until(&format!("descriptors back, {stage:?}"), WAIT_TIMEOUT, || {
            let open = proxy.descriptors();
            let few = open.len() <= descriptors + 4;
            if *last.borrow() != open {
                println!("{} descriptors, {descriptors} at first: {}", open.len(), open.join(" "));
                last.replace(open);
            }
            few
        });
        Client::connect(proxy.web()).assert_usable();
    }
    assert_eq!(proxy.admin.status().panics, 0);
}

#[test]
fn rule_09_a_client_may_close_at_any_stage() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    for stage in STAGES {
        // At these stages the close looks like a half-close, after which a client may still want
        // its response; that it is gone shows only when we write to it.
        if matches!(
            stage,
            RequestStage::Waiting
                | RequestStage::WaitingWithMoreSent
                | RequestStage::InResponseHead
                | RequestStage::InStalledResponse
        ) {
            continue;
        }
        println!("rule 9: closed, {stage:?}");
        drop((0..5).map(|_| client_at(stage, &proxy, &origin)).collect::<Vec<_>>());
        proxy.admin.assert_idle();
        origin.reset_behaviour();
        Client::connect(proxy.web()).assert_usable();
    }
}

#[test]
fn rule_09_queue_slot_is_released_on_disconnect() {
    let origin = Origin::start("a");
    let proxy = start(
        Config::http()
            .target(&origin)
            .pool("limits = { connections = 1, pending = 5, queue_timeout = '1m' }"),
    );
    let mut first = client_at(RequestStage::Waiting, &proxy, &origin);
    let queued: Vec<Client> = (0..5)
        .map(|_| {
            let mut client = Client::connect(proxy.web());
            client.send(get("/queued"));
            client
        })
        .collect();
    let waiting = || proxy.admin.pool("app").waiting;
    wait_until("a full queue", WAIT_TIMEOUT, || waiting() == 5);
    queued.into_iter().for_each(Client::reset);
    wait_until("an empty queue", WAIT_TIMEOUT, || waiting() == 0);
    origin.reset_behaviour();
    assert_eq!(first.response("GET").status, 200);
    drop(first);
    proxy.admin.assert_idle();
    Client::connect(proxy.web()).assert_usable();
}

#[test]
fn rule_09_reload_removal_and_forced_close_mid_request_leak_nothing() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let config = Config::http().target(&a).target(&b);
    let proxy = start(&config);
    for change in 0..3 {
        let mut clients: Vec<Client> = (0..4).map(|_| Client::connect(proxy.web())).collect();
        for client in &mut clients {
            client.send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 200000\r\n\r\n");
            client.send(vec![b'x'; 100_000]);
        }
        wait_until("four leases", WAIT_TIMEOUT, || proxy.admin.pool("app").in_flight == 4);
        match change {
            0 => {
                proxy.reload(config.clone().pool("algorithm = 'random'"));
            }
            1 => {
                proxy.admin.remove_target("app", &b);
            }
            _ => {
                for connection in proxy.admin.connections() {
                    proxy.admin.change("DELETE", &connection_path(&connection.id), "");
                }
                for client in &mut clients {
                    client.assert_closed();
                }
                proxy.admin.assert_idle();
                continue;
            }
        }
        for client in &mut clients {
            client.send(vec![b'x'; 100_000]);
            assert_eq!(
                client.response("POST").status,
                200,
                "change {change}: what was begun is finished"
            );
        }
        drop(clients);
        proxy.admin.assert_idle();
    }
}

#[test]
fn rule_09_connection_churn_leaks_nothing() {
    let origin = Origin::start("a");
    origin.set(|b| b.response_style = ResponseStyle::Chunked);
    let proxy = start(Config::http().target(&origin));
    Client::connect(proxy.web()).assert_usable();
    let descriptors = proxy.fd_count();
    let threads = proxy.threads();
    let request = "GET / HTTP/1.1\r\nhost: a\r\nx-answer-bytes: 300000\r\n\r\n".as_bytes();
    for n in 0..400 {
        let mut client = Client::connect(proxy.web());
        // Every prefix of a request, and then part of the response.
        client.send(&request[..request.len().min(n / 4 + 1)]);
        if n % 3 == 0 {
            client.reset();
        }
    }
    // Temporary threads, such as the one that checks files, may run at any moment. Those for calls of
    // the admin API stay for ten seconds, so the calls come afterwards.
    Client::connect(proxy.web()).assert_usable();
    wait_until("all threads back", 3 * WAIT_TIMEOUT, || proxy.threads() <= threads);

    proxy.admin.assert_idle();
    wait_until("all descriptors back", WAIT_TIMEOUT, || proxy.fd_count() <= descriptors + 8);
    Client::connect(proxy.web()).assert_usable();
}

#[test]
fn rule_09_queued_request_of_a_disconnected_client_is_not_executed() {
    let origin = Origin::start("a");
    let limits = "limits = { connections = 1, pending = 2, queue_timeout = '20s' }";
    let proxy = start(Config::http().target(&origin).pool(limits));
    let waiting = |count| {
        wait_until("the queue", WAIT_TIMEOUT, || proxy.admin.pool("app").waiting == count);
    };
    origin.set(|b| b.hang = Some(HangPoint::Respond));
    let mut first = Client::connect(proxy.web());
    first.send(get("/first"));
    wait_until("the first request", WAIT_TIMEOUT, || origin.journal().len() == 1);
    // The second request is larger than what is read ahead.
    let ghosts = [2, 100_000].map(|size| {
        let mut client = Client::connect(proxy.web());
        let body = "x".repeat(size);
        client.send(format!(
            "POST /ghost HTTP/1.1\r\nhost: a\r\ncontent-length: {size}\r\n\r\n{body}"
        ));
        client
    });
    waiting(2);
    assert_eq!(Client::connect(proxy.web()).get("/").status_and_reason(), (503, "queue-full"));
    ghosts.into_iter().for_each(Client::reset);
    waiting(0);
    let mut last = Client::connect(proxy.web());
    last.send(get("/last"));
    waiting(1);
    origin.set(|b| b.hang = None);
    assert_eq!((first.response("GET").status, last.response("GET").status), (200, 200));
    let paths: Vec<String> =
        origin.journal().entries().into_iter().map(|entry| entry.path).collect();
    assert_eq!(paths, ["/first", "/last"], "nobody waits for the others any more");
}

/// Over a unix socket, a close is distinguishable from a half-close: the response can no longer be
/// read.
#[test]
fn rule_09_closing_a_unix_socket_leaves_the_queue() {
    for config in [Config::http(), Config::tcp()] {
        let origin = Origin::start("a");
        let limits = "limits = { connections = 1, pending = 2, queue_timeout = '1m' }";
        let proxy = start(config.bind(["unix:{dir}/web.sock"]).target(&origin).pool(limits));
        let socket_path = proxy.dir().join("web.sock");
        let waiting = |count| {
            wait_until("the queue", WAIT_TIMEOUT, || proxy.admin.pool("app").waiting == count);
        };
        origin.set(|b| b.hang = Some(HangPoint::Respond));
        let mut first = Client::connect(socket_path.clone());
        first.send(get("/first"));
        wait_until("the first request", WAIT_TIMEOUT, || origin.journal().len() == 1);
        let ghosts = [(); 2].map(|()| {
            let mut client = Client::connect(socket_path.clone());
            client.send("POST /ghost HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\nhi");
            client
        });
        waiting(2);
        drop(ghosts);
        waiting(0);
        origin.reset_behaviour();
        assert_eq!(first.response("GET").status, 200);
        assert_eq!(origin.journal().len(), 1, "nothing is done for those who have left");
    }
}

#[test]
fn disconnect_during_password_verification_ends_the_request() {
    retry_if_late(|| {
        let origin = Origin::start("a");
        let dir = TempDir::new();
        // This hash takes seconds, and the test ends long before.
        let users = dir
            .write("users", "anna:$2y$15$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW\n");
        let auth = format!("pool = 'app'\nbasic_auth.users = '{}'", users.display());
        let config = Config::http().target(&origin).listener("abort_on_close = true");
        let proxy = start(config.route("path = '/staff'", auth));
        let mut client = Client::connect(proxy.web());
        let hurry = TimedStep::within(Duration::from_millis(500));
        client.send(
            "GET /staff HTTP/1.1\r\nhost: a\r\nauthorization: Basic YW5uYTpzZWNyZXQ=\r\n\r\n",
        );
        // Unlike a reset, this cannot overtake the request.
        client.half_close();
        drop(hurry);
        assert_eq!(String::from_utf8_lossy(&client.read_to_end().0), "", "there is no verdict");
        assert!(origin.journal().is_empty());
    });
}

#[test]
fn an_open_connection_follows_abort_on_close_after_a_reload() {
    let origin = Origin::start("a");
    let config = |aborts: bool| {
        Config::http().target(&origin).listener(format!("abort_on_close = {aborts}"))
    };
    let proxy = start(config(false));
    for aborts in [true, false] {
        let mut client = Client::idle(proxy.web());
        proxy.reload(config(aborts));
        origin.set(|b| b.hang = Some(HangPoint::Respond));
        let path = format!("/aborts-{aborts}");
        client.send(get(&path));
        client.half_close();
        if aborts {
            // The target never responds, so only the half-close can end the request.
            client.assert_closed();
            origin.reset_behaviour();
        } else {
            let has_arrived =
                || origin.journal().entries().iter().any(|request| request.path == path);
            wait_until("the request", WAIT_TIMEOUT, has_arrived);
            origin.reset_behaviour();
            assert_eq!(client.response("GET").status, 200);
        }
    }
}
