//! Rare but harmless requests, and what the standard says about them.

use std::net::TcpStream;

use evenkeel_testkit::{
    Addr, AfterScript, Client, Config, HangPoint, Origin, ResponseStyle, TempDir, WAIT_TIMEOUT,
    get, signal, wait_until,
};

use crate::support::start;

#[test]
fn max_forwards_is_decremented_for_options_and_handled_locally_at_zero() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let mut client = Client::connect(proxy.web());
    for (method, sent, seen) in
        [("OPTIONS", "3", "2"), ("OPTIONS", "1", "0"), ("GET", "3", "3"), ("GET", "0", "0")]
    {
        client.send(format!("{method} / HTTP/1.1\r\nhost: a\r\nmax-forwards: {sent}\r\n\r\n"));
        assert_eq!(client.response(method).status, 200);
        assert_eq!(
            origin.journal().last().unwrap().header("max-forwards"),
            Some(seen),
            "{method} {sent}"
        );
    }
    let before = origin.journal().len();
    client.send("OPTIONS / HTTP/1.1\r\nhost: a\r\nmax-forwards: 0\r\n\r\n");
    assert!((200..300).contains(&client.response("OPTIONS").status));
    assert_eq!(origin.journal().len(), before, "it was answered here");
}

#[test]
fn date_header_is_added_only_if_missing() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let mut client = Client::connect(proxy.web());
    let own = "Sun, 06 Nov 1994 08:49:37 GMT";
    for (field, kept) in [(String::new(), false), (format!("date: {own}\r\n"), true)] {
        let script = format!("HTTP/1.1 200 OK\r\n{field}content-length: 0\r\n\r\n");
        origin.once(|b| {
            b.response_style = ResponseStyle::Script(script.into_bytes(), AfterScript::KeepAlive);
        });
        let response = client.get("/");
        let date = response.header("date").expect("a date");
        assert_eq!(date == own, kept, "{date}");
        assert!(date.len() == own.len() && date.ends_with(" GMT"), "{date}");
    }
}

#[test]
fn response_during_shutdown_has_connection_close() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).workers(1));
    let web = proxy.web();
    let mut idle = Client::idle(web);
    origin.journal().take();
    let mut client = Client::connect(web);
    origin.set(|b| b.hang = Some(HangPoint::Respond));
    client.send(get("/"));
    wait_until("the request", WAIT_TIMEOUT, || origin.journal().len() == 1);
    proxy.signal(signal::SIGTERM);
    // Listening sockets close before connections begin to drain, so a refused connection is too
    // early a sign. The end of an idle connection shows that the worker drains.
    idle.assert_closed();
    assert!(TcpStream::connect(web).is_err());
    origin.set(|b| b.hang = None);
    let response = client.response("GET");
    assert!(response.status == 200 && response.closes());
    client.assert_closed();
}

#[test]
fn a_path_as_received_reaches_the_target_unchanged() {
    let origin = Origin::start("a");
    for (form, seen) in [("as-received", "/%7Eb/%61?q=%7e"), ("canonical", "/~b/a?q=%7e")] {
        let proxy = start(Config::http().target(&origin).listener(format!("http.path = '{form}'")));
        assert_eq!(Client::connect(proxy.web()).get("/%7Eb/%61?q=%7e").status, 200);
        assert_eq!(origin.journal().last().unwrap().path, seen, "{form}");
    }
}

#[test]
fn a_socket_path_as_host_is_localhost_only_on_a_unix_socket() {
    let origin = Origin::start("a");
    let dir = TempDir::new();
    let socket = dir.path().join("web.sock");
    let config = Config::http().target(&origin).access_log();
    let _unix = start(config.bind([format!("unix:{}", socket.display())]));
    let tcp = start(Config::http().target(&origin));
    let send = |address: Addr, hosts: &str| {
        let mut client = Client::connect(address);
        client.send(format!("GET / HTTP/1.1\r\nhost: {hosts}\r\n\r\n"));
        client.response("GET").status
    };
    for host in ["/var/run/docker.sock", "run%2Fweb.sock", "@web", ""] {
        assert_eq!(send(Addr::Unix(socket.clone()), host), 200, "{host}");
        assert_eq!(origin.journal().last().unwrap().header("host"), Some("localhost"));
        assert_eq!(send(tcp.web().into(), host), 400, "{host}");
    }
    for hosts in ["a,b", "/\r\nhost: /"] {
        assert_eq!(send(Addr::Unix(socket.clone()), hosts), 400, "{hosts}");
    }
}
