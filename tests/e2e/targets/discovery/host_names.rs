//! A host name that replaces another is resolved, whichever source lists it.

use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_testkit::dns::{A, NameServer, SRV, a, srv};
use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, ScriptedServer, TempDir, WAIT_TIMEOUT, wait_until,
};
use evenkeel_tests::common::udp::{EchoServer, UdpClient};
use serde_json::json;

use crate::support::start;

/// Lists `a.test` and then `b.test`, by an SRV record and by `list`, which gets a host and a port.
pub(super) fn assert_follows_names(config: Config, list: impl Fn(&Evenkeel, &str, u16)) {
    let name_server = NameServer::new(|query| vec![query.empty_response(0)]);
    let resolver = format!("nameservers = '{}'\nmin_ttl = '50ms'", name_server.addr);
    let proxy = start(config.append(format!("[resolver]\n{resolver}")));
    for origin in &["a", "b"].map(Origin::start) {
        let host = format!("{}.test", origin.name());
        let port = origin.to_string().rsplit(':').next().unwrap().parse().unwrap();
        let address = format!("{host}:{port}");
        name_server.set_responder(move |query| match query.record_type {
            A => vec![query.response(&[a(300, "127.0.0.1")])],
            SRV => vec![query.response(&[srv(0, 0, 1, &address)])],
            _ => vec![query.empty_response(0)],
        });
        list(&proxy, &host, port);
        wait_until(&format!("a response from {host}"), WAIT_TIMEOUT, || {
            let response = Client::connect(proxy.web()).get("/");
            response.status == 200 && response.origin() == origin.name()
        });
    }
}

/// For a source that requests its list from a server.
fn assert_follows_server(key: &str, body: fn(&str, u16) -> serde_json::Value) {
    let list = Arc::new(Mutex::new(json!([])));
    let served = Arc::clone(&list);
    let server = ScriptedServer::start(move |connection| {
        let mut reader = connection.into_reader();
        if reader.head().is_ok() {
            let body = served.lock().unwrap().to_string();
            let _ = write!(reader.stream(), "HTTP/1.1 200 OK\r\nx-consul-index: 1\r\n\r\n{body}");
        }
    });
    let discover = format!("discover = {{ {key} = 'http://{server}/web', interval = '50ms' }}");
    assert_follows_names(Config::http().pool(discover), |_, host, port| {
        *list.lock().unwrap() = body(host, port);
    });
}

#[test]
fn srv_record() {
    assert_follows_names(Config::http().pool("discover.dns = '_web._tcp.test'"), |_, _, _| {});
}

#[test]
fn targets_file() {
    let dir = TempDir::new();
    let discover = dir.expand("discover = { file = '{dir}/targets.json', interval = '10ms' }");
    assert_follows_names(Config::http().pool(discover), |_, host, port| {
        dir.write("targets.json", &format!(r#"["{host}:{port}"]"#));
    });
}

#[test]
fn http_list() {
    assert_follows_server("http", |host, port| json!([format!("{host}:{port}")]));
}

#[test]
fn consul() {
    assert_follows_server(
        "consul",
        |host, port| json!([{ "Service": { "Address": host, "Port": port } }]),
    );
}

#[test]
fn admin_api() {
    assert_follows_names(Config::http(), |proxy, host, port| {
        proxy.admin.add_target("app", &format!("{host}:{port}"));
    });
}

/// One origin on each of two addresses, with the same port, and a name server that lists the first.
fn moving_name() -> ([Origin; 2], u16, NameServer) {
    let first = Origin::start("first");
    let port = first.to_string().rsplit(':').next().unwrap().parse().unwrap();
    let second = Origin::start_on("second", ([127, 0, 0, 2], port).into(), 128);
    let name_server = NameServer::with_records(|| vec![a(600, "127.0.0.1")]);
    ([first, second], port, name_server)
}

fn with_named_pools(port: u16, name_server: &NameServer) -> Config {
    Config::http()
        .target(format!("app.test:{port}"))
        .route("path = '/listed'", "pool = 'listed'")
        .route("path = '/idle'", "pool = 'idle'")
        .append(format!(
            "[pool.listed]\ndiscover.dns = 'listed.test:{port}'\n\
             [pool.idle]\ntargets = ['idle.test:{port}']\n\
             [resolver]\nnameservers = '{}'",
            name_server.addr
        ))
}

#[test]
fn the_first_client_after_a_pause_gets_the_new_address_whatever_the_ttl() {
    let (origins, port, name_server) = moving_name();
    let servers = [1, 2].map(|host| ([127, 0, 0, host], port).into());
    let _servers = [EchoServer::at(servers[0], "first"), EchoServer::at(servers[1], "second")];
    let config = with_named_pools(port, &name_server).add_listener("udp", "udp", "udp", "");
    let proxy = start(config.add_pool("udp", [format!("udp.test:{port}")], ""));
    let served_by = || {
        let [named, listed] = ["/", "/listed"].map(|path| Client::connect(proxy.web()).get(path));
        let datagram = UdpClient::new(proxy.listener_addr("udp")).server_name();
        [named.origin().to_owned(), listed.origin().to_owned(), datagram]
    };
    assert_eq!(served_by(), ["first"; 3]);
    let idle_queries = name_server.count("idle.test");

    name_server.set_responder(|query| vec![query.response(&[a(600, "127.0.0.2")])]);
    origins[0].close_connections();
    std::thread::sleep(Duration::from_millis(5_200));
    assert_eq!(served_by(), ["second"; 3]);
    assert_eq!(name_server.count("idle.test"), idle_queries);
}

#[test]
fn a_vanished_name_loses_its_address_but_a_failing_name_server_changes_nothing() {
    const SERVFAIL: u8 = 2;
    const NXDOMAIN: u8 = 3;
    let (_origins, port, name_server) = moving_name();
    let proxy = start(with_named_pools(port, &name_server));
    let statuses = || ["/", "/listed"].map(|path| Client::connect(proxy.web()).get(path).status);

    name_server.set_responder(|query| vec![query.empty_response(SERVFAIL)]);
    let before = name_server.count("listed.test");
    wait_until("several lookups have failed", WAIT_TIMEOUT, || {
        assert_eq!(statuses(), [200; 2]);
        name_server.count("listed.test") >= before + 6
    });

    name_server.set_responder(|query| vec![query.empty_response(NXDOMAIN)]);
    wait_until("the addresses have ended", WAIT_TIMEOUT, || statuses() == [503; 2]);
    name_server.set_responder(|query| vec![query.response(&[a(600, "127.0.0.1")])]);
    wait_until("the names are back", WAIT_TIMEOUT, || statuses() == [200; 2]);
}
