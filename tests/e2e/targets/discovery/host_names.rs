//! A host name that replaces another is resolved, whichever source lists it.

use std::io::Write;
use std::sync::{Arc, Mutex};

use evenkeel_testkit::dns::{A, NameServer, SRV, a, srv};
use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, ScriptedServer, TempDir, WAIT_TIMEOUT, wait_until,
};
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
