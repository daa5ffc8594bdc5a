//! Listeners are added, moved and removed while clients use them.

use std::fmt::Display;
use std::net::{SocketAddr, TcpListener};
use std::thread;
use std::time::Duration;

use evenkeel_testkit::{
    Client, ClientJournal, Config, Evenkeel, Load, LoadPlan, Origin, ReadErrorKind, RequestOutcome,
    Stream, WAIT_TIMEOUT, WebSocket, reconcile, reserve_port, wait_until,
};

use crate::process::helpers::run_cli_on;
use crate::support::start;

/// A listener that stays, and a grace time of five seconds for the connections of one that does
/// not.
fn config(origin: &Origin) -> Config {
    Config::http().top_level("grace = '5s'").target(origin)
}

/// Adds a listener at this address.
fn with_listener(config: Config, name: &str, bind: impl Display) -> Config {
    config.append(format!("[listener.{name}]\nbind = '{bind}'\nprotocol = 'http'\npool = 'app'"))
}

fn assert_not_listening(addr: SocketAddr) {
    assert!(Stream::connect(&addr.into(), WAIT_TIMEOUT).is_err(), "the door at {addr} is open");
}

#[test]
fn f21_a_listener_is_added_moved_and_removed_under_load() {
    let origin = Origin::start("a");
    let ports: [_; 6] = std::array::from_fn(|_| reserve_port());
    let proxy = start(config(&origin));
    let plan = LoadPlan { connections: 4, pause: Duration::from_millis(1), ..LoadPlan::default() };
    let stays = Load::start(proxy.web(), plan.clone());
    let mut all = None;
    for port in &ports {
        let addr = port.addr();
        proxy.reload(with_listener(config(&origin), "moving", addr));
        assert_eq!(proxy.listener_addrs("moving"), [addr]);
        let load = Load::start(addr, plan.clone());
        load.wait_responses(200);
        // Remove it under load.
        proxy.reload(config(&origin));
        wait_until("its last client to be gone", WAIT_TIMEOUT, || {
            proxy.admin.connections().iter().all(|connection| connection.listener != "moving")
        });
        wait_until("the closed door to be met", WAIT_TIMEOUT, || load.failed() > 0);
        let journal = load.stop();
        assert_every_close_was_announced(&journal);
        all = Some(match all {
            None => journal,
            Some(before) => ClientJournal::merge(before, journal),
        });
    }
    let stays = stays.stop();
    assert_eq!(stays.connections(), 4, "the listener that stays closed connections");
    reconcile(&stays, &[origin.journal()]).assert_all_succeeded("F21 the listener that stays");
    reconcile(&all.unwrap(), &[origin.journal()]).assert_none_lost("F21 the listener that leaves");
}

/// Checks that each connection's close was announced in its last response.
fn assert_every_close_was_announced(client: &ClientJournal) {
    for number in 1..=client.records.iter().map(|record| record.connection).max().unwrap_or(0) {
        let last = client.records.iter().rev().find(|record| record.connection == number);
        let is_logged = last.is_some_and(|last| {
            matches!(last.outcome, RequestOutcome::Responded { status: 200, close_seen: true, .. })
        });
        assert!(is_logged, "connection {number} ended with {last:?}");
    }
}

#[test]
fn f21_a_listener_moves_to_another_address_under_load() {
    let origin = Origin::start("a");
    let from = reserve_port();
    let to = reserve_port();
    let proxy = start(config(&origin).bind([&from]));
    let plan = LoadPlan { connections: 4, pause: Duration::from_millis(1), ..LoadPlan::default() };
    let load = Load::start(from.addr(), plan);
    load.wait_responses(200);
    let mut idle = Client::idle(from.addr());
    proxy.reload(config(&origin).bind([&to]));
    assert_eq!(proxy.listener_addrs("web"), [to.addr()]);
    assert_eq!(Client::connect(to.addr()).get("/").status, 200);
    assert_not_listening(from.addr());
    // It is still the same listener, so its connections are kept, whichever address they came in
    // by.
    let responded = load.responses();
    load.wait_responses(200);
    assert!(load.responses() > responded);
    let response = idle.get("/");
    assert!(response.status == 200 && !response.closes(), "{response:?}");
    reconcile(&load.stop(), &[origin.journal()]).assert_all_succeeded("F21 move");
}

#[test]
fn f21_two_listeners_swap_their_addresses() {
    let origin = Origin::start("a");
    let one = reserve_port();
    let two = reserve_port();
    let pair =
        |web: SocketAddr, api: SocketAddr| with_listener(config(&origin).bind([web]), "api", api);
    let proxy = start(pair(one.addr(), two.addr()));
    let plan = LoadPlan { connections: 3, pause: Duration::from_millis(1), ..LoadPlan::default() };
    let loads = [one.addr(), two.addr()].map(|addr| Load::start(addr, plan.clone()));
    for n in 0..10 {
        let (web, api) =
            if n % 2 == 0 { (two.addr(), one.addr()) } else { (one.addr(), two.addr()) };
        proxy.reload(pair(web, api));
        assert_eq!((proxy.web(), proxy.listener_addr("api")), (web, api));
        assert_eq!(Client::connect(web).get("/").status, 200);
    }
    for load in loads {
        reconcile(&load.stop(), &[origin.journal()]).assert_all_succeeded("F21 swap");
    }
}

#[test]
fn f21_idle_client_of_a_removed_listener_gets_one_more_response() {
    let origin = Origin::start("a");
    let proxy = start(with_listener(config(&origin), "old", "127.0.0.1:0"));
    let old = proxy.listener_addr("old");
    let mut clients: Vec<Client> = (0..20).map(|_| Client::idle(old)).collect();
    // Connected, but has not sent anything.
    let mut fresh = Client::connect(old);
    let mut socket = WebSocket::connect(old, "/", Duration::from_secs(20)).unwrap();
    proxy.reload(config(&origin));
    assert_not_listening(old);
    assert!(
        clients.iter_mut().all(|client| !client.is_readable()),
        "an idle client met a closed door"
    );
    for mut client in clients {
        let response = client.get("/");
        assert!(response.status == 200 && response.closes(), "{response:?}");
        client.assert_closed_cleanly();
    }
    let response = fresh.get("/");
    assert!(response.status == 200 && response.closes(), "{response:?}");
    socket.send("still there?").unwrap();
    assert_eq!(socket.receive().unwrap(), "still there?");
}

#[test]
fn removed_listener_closes_remaining_connections_after_the_grace_period() {
    let origin = Origin::start("a");
    let config = Config::http().top_level("grace = '300ms'").target(&origin);
    let proxy = start(with_listener(config.clone(), "old", "127.0.0.1:0"));
    let mut socket = WebSocket::connect(proxy.listener_addr("old"), "/", WAIT_TIMEOUT).unwrap();
    let mut stays = WebSocket::connect(proxy.web(), "/", WAIT_TIMEOUT).unwrap();
    proxy.reload(config);
    assert!(matches!(socket.receive(), Err(ReadErrorKind::Closed | ReadErrorKind::Reset)));
    stays.send("and I?").unwrap();
    assert_eq!(stays.receive().unwrap(), "and I?");
}

#[test]
fn a_removed_listener_comes_back_on_the_same_address() {
    let origin = Origin::start("a");
    let port = reserve_port();
    let with = with_listener(config(&origin), "old", &port);
    let proxy = start(&with);
    for _ in 0..10 {
        let mut kept = Client::idle(port.addr());
        proxy.reload(config(&origin));
        proxy.reload(&with);
        // The old connection still drains; new ones belong to the new listener.
        let mut new = Client::idle(port.addr());
        assert!(kept.get("/").closes());
        assert!(!new.get("/").closes());
    }
}

#[test]
fn f21_changing_the_backlog_loses_no_connection() {
    let origin = Origin::start("a");
    let port = reserve_port();
    let with =
        |backlog: usize| config(&origin).bind([&port]).listener(format!("backlog = {backlog}"));
    let proxy = start(with(1024));
    // Every request opens a connection: none may be lost between the old sockets and the new ones.
    let plan = LoadPlan { connections: 8, rate: 500, keep_alive: false, ..LoadPlan::default() };
    let load = Load::start(port.addr(), plan);
    let mut kept = Client::idle(port.addr());
    for n in 0..30 {
        proxy.reload(with(100 + n));
        load.wait_responses(20);
    }
    let response = kept.get("/");
    assert!(response.status == 200 && !response.closes(), "{response:?}");
    reconcile(&load.stop(), &[origin.journal()]).assert_all_succeeded("F21 backlog");
}

#[test]
fn a_listener_changes_its_protocol() {
    let origin = Origin::start("a");
    let port = reserve_port();
    let with = |config: Config| config.bind([&port]).target(&origin);
    let proxy = start(with(Config::http()));
    let mut before = Client::idle(port.addr());
    proxy.reload(with(Config::tcp()));
    assert_eq!(proxy.admin.listener("web").protocol, "tcp");
    // The bytes pass unchanged: the origin receives a path that an HTTP listener would reject.
    let mut raw = Client::connect(port.addr());
    raw.send("GET /a\x01b HTTP/1.1\r\nhost: test.example\r\n\r\n");
    assert_eq!(raw.response("GET").status, 200);
    assert_eq!(origin.journal().last().unwrap().path, "/a\x01b");
    let last = before.get("/");
    assert_eq!(last.status, 200, "a connection of before was lost");
    assert!(last.closes(), "no reload would ever reach it");
    proxy.reload(with(Config::http()));
    let mut strict = Client::connect(port.addr());
    strict.send("GET /a\x01b HTTP/1.1\r\nhost: test.example\r\n\r\n");
    assert_eq!(strict.response("GET").status, 400);
    assert_eq!(raw.get("/").status, 200, "a connection of before was lost");
}

#[test]
fn unix_listener_creates_and_removes_its_socket_file() {
    let origin = Origin::start("a");
    let proxy = start(config(&origin));
    let path = proxy.dir().join("app.sock");
    let with_app = || with_listener(config(&origin), "app", "unix:{dir}/app.sock");
    proxy.reload(with_app());
    let mut client = Client::idle(path.clone());
    assert_eq!(client.get("/").status, 200);
    proxy.reload(with_app().append("backlog = 77"));
    assert_eq!(Client::connect(path.clone()).get("/").status, 200);
    assert!(!client.get("/").closes());
    proxy.reload(config(&origin));
    assert!(client.get("/").closes());
    assert!(!path.exists(), "the socket's file is left behind");
}

/// Checks that nothing changed, and that the message has the address, the cause and the remedy.
fn assert_bind_refused(proxy: &Evenkeel, before: &str, addr: &str) {
    let error = run_cli_on(proxy, &["reload"]).expect_failure(1);
    for word in
        ["bind-failed", addr, "another process is listening on it", "choose another address"]
    {
        assert!(error.contains(word), "{word:?} is missing in {error}");
    }
    let response = proxy.admin.request("POST", "/api/v1/reload", "");
    assert_eq!(response.status_and_reason(), (409, "bind-failed"), "{}", response.text());
    assert!(response.text().contains("\"bind-failed\""), "{}", response.text());
    assert_eq!(proxy.admin.config(), before, "the configuration was changed");
    let is_logged = proxy.reload_by_sighup();
    assert_eq!(
        (is_logged.reason.as_str(), is_logged.adopted),
        ("bind-failed", Some(false)),
        "{is_logged:?}"
    );
}

#[test]
fn port_in_use_fails_the_reload_and_changes_nothing() {
    let origin = Origin::start("a");
    let proxy = start(config(&origin));
    let addr = proxy.web();
    let before = proxy.admin.config();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let other = taken.local_addr().unwrap();
    // The first new listener could be bound: it must neither accept connections nor remain.
    let free = reserve_port();
    let three = with_listener(with_listener(config(&origin), "fine", &free), "taken", other);
    proxy.write_config(&three);
    thread::scope(|scope| {
        let rejections = scope.spawn(|| assert_bind_refused(&proxy, &before, &other.to_string()));
        while !rejections.is_finished() {
            assert_not_listening(free.addr());
        }
    });
    assert_eq!((proxy.web(), proxy.admin.listeners().len()), (addr, 1));
    assert_not_listening(free.addr());
    drop(taken);
    proxy.reload(three);
    assert_eq!(Client::connect(other).get("/").status, 200);
}

#[test]
fn port_shared_by_another_process_fails_the_reload() {
    let origin = Origin::start("a");
    let proxy = start(config(&origin));
    let before = proxy.admin.config();
    let sharing = sharing_listener();
    let other = sharing.local_addr().unwrap();
    proxy.write_config(with_listener(config(&origin), "taken", other));
    assert_bind_refused(&proxy, &before, &other.to_string());
    // If the port were shared, some of these would have gone to the balancer.
    for _ in 0..20 {
        let _client = Stream::connect(&other.into(), WAIT_TIMEOUT).unwrap();
        sharing.accept().unwrap();
    }
}

/// A socket that lets others share its port, like one of another balancer.
fn sharing_listener() -> TcpListener {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.set_reuse_port(true).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    socket.listen(128).unwrap();
    socket.into()
}

#[test]
fn rejected_reload_leaves_a_unix_listener_reachable() {
    let origin = Origin::start("a");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let other = taken.local_addr().unwrap();
    let config = config(&origin).bind(["unix:{dir}/app.sock"]);
    let proxy = start(&config);
    let path = proxy.dir().join("app.sock");
    let before = proxy.admin.config();
    assert_eq!(Client::connect(path.clone()).get("/").status, 200);
    // The new backlog needs a new socket, and the second listener cannot be bound.
    proxy.write_config(with_listener(config.listener("backlog = 77"), "taken", other));
    assert_bind_refused(&proxy, &before, &other.to_string());
    assert_eq!(Client::connect(path).get("/").status, 200);
}
