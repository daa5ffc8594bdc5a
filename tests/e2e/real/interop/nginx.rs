//! nginx as the origin behind the HTTP proxy.

use std::collections::HashSet;
use std::fs;
use std::time::Duration;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Load, LoadPlan, Nginx, Origin, ReservedPort, Response, WAIT_TIMEOUT,
    have, need, reconcile, reserve_port, signal, wait_until,
};

use crate::real::helpers::{run_with, stdout_of};
use crate::support::start;

const BIG_BYTES: usize = 30_000_000;

/// An nginx with its own files and, under `/app/`, another server behind it.
fn nginx(port: &ReservedPort, app: &str) -> Nginx {
    let http = format!(
        "access_log {{dir}}/access.log;\n\
         types {{ text/plain txt; }} gzip on; gzip_min_length 100; gzip_types text/plain;\n\
         upstream app {{ server {app}; keepalive 16; }}\n\
         server {{\n\
           listen {port}; root {{dir}};\n\
           location /app/ {{ proxy_pass http://app/; proxy_http_version 1.1; proxy_set_header Connection \"\"; }}\n\
         }}"
    );
    let nginx = Nginx::start(&http, port.addr());
    fs::write(nginx.dir().join("small.txt"), "0123456789\n".repeat(1000)).unwrap();
    fs::write(nginx.dir().join("big.bin"), big()).unwrap();
    nginx
}

fn big() -> Vec<u8> {
    (0..BIG_BYTES).map(|n| ((n as u32).wrapping_mul(2_654_435_761) >> 24) as u8).collect()
}

fn request(client: &mut Client, method: &str, path: &str, fields: &str) -> Response {
    client.send(format!("{method} {path} HTTP/1.1\r\nhost: test.example\r\n{fields}\r\n"));
    let response = client.response(method);
    assert!(response.rest.is_empty(), "{} bytes after the answer", response.rest.len());
    response
}

fn proxy_for(nginx: &ReservedPort) -> Evenkeel {
    start(Config::http().target(nginx))
}

#[test]
#[ignore = "needs nginx"]
fn nginx_serves_every_kind_of_response_over_one_connection() {
    need!("nginx");
    let port = reserve_port();
    let nginx = nginx(&port, "127.0.0.1:1");
    let proxy = proxy_for(&port);
    let mut client = Client::connect(proxy.web());
    let small = "0123456789\n".repeat(1000);

    let plain = request(&mut client, "GET", "/small.txt", "");
    assert_eq!((plain.status, plain.text()), (200, small.clone()));
    assert_eq!(plain.header("content-length"), Some("11000"));
    let etag = plain.header("etag").unwrap();
    let modified = plain.header("last-modified").unwrap();

    let head = request(&mut client, "HEAD", "/small.txt", "");
    assert_eq!(
        (head.status, head.body.len(), head.header("content-length")),
        (200, 0, Some("11000"))
    );

    let part = request(&mut client, "GET", "/small.txt", "range: bytes=5-14\r\n");
    assert_eq!((part.status, part.text().as_str()), (206, "56789\n0123"));
    assert_eq!(part.header("content-range"), Some("bytes 5-14/11000"));

    let parts = request(&mut client, "GET", "/small.txt", "range: bytes=0-1,10-11\r\n");
    assert_eq!(parts.status, 206);
    assert!(parts.header("content-type").unwrap().starts_with("multipart/byteranges"));

    assert_eq!(request(&mut client, "GET", "/small.txt", "range: bytes=99999-\r\n").status, 416);

    for condition in
        [format!("if-none-match: {etag}\r\n"), format!("if-modified-since: {modified}\r\n")]
    {
        let same = request(&mut client, "GET", "/small.txt", &condition);
        assert_eq!((same.status, same.body.len()), (304, 0), "{condition}");
    }

    // nginx sends compressed responses in chunks.
    let zipped = request(&mut client, "GET", "/small.txt", "accept-encoding: gzip\r\n");
    assert_eq!((zipped.status, zipped.header("content-encoding")), (200, Some("gzip")));
    assert_eq!(zipped.header("transfer-encoding"), Some("chunked"));
    assert!(
        zipped.body.len() < 1000 && zipped.body.starts_with(&[0x1f, 0x8b]),
        "{} bytes",
        zipped.body.len()
    );
    if have("gzip") {
        assert_eq!(stdout_of(&run_with("gzip", &["-dc"], &zipped.body)), small);
    }

    let nothing = request(&mut client, "GET", "/missing", "");
    assert_eq!(
        (nothing.status, nothing.header("server").unwrap().starts_with("nginx")),
        (404, true)
    );
    assert_eq!(request(&mut client, "POST", "/small.txt", "content-length: 0\r\n").status, 405);
    let logged = || fs::read_to_string(nginx.dir().join("access.log")).unwrap().lines().count();
    wait_until("nginx to have logged them", WAIT_TIMEOUT, || logged() >= 10);
    assert_eq!(logged(), 10);
    // All of it went over a single connection to nginx.
    let seen = proxy.admin.target("app", &port);
    assert_eq!((seen.connects, seen.reused), (1, 9));
}

#[test]
#[ignore = "needs nginx"]
fn nginx_serves_a_big_file_byte_by_byte() {
    need!("nginx");
    let port = reserve_port();
    let _nginx = nginx(&port, "127.0.0.1:1");
    let proxy = proxy_for(&port);
    let mut client = Client::connect(proxy.web());
    for _ in 0..2 {
        let response = request(&mut client, "GET", "/big.bin", "");
        assert!(response.body == big(), "{} bytes came, or other ones", response.body.len());
    }
    let end = request(&mut client, "GET", "/big.bin", "range: bytes=-1000\r\n");
    assert!(end.body == big()[BIG_BYTES - 1000..]);
}

#[test]
#[ignore = "needs nginx"]
fn nothing_is_lost_while_nginx_reloads_five_times() {
    need!("nginx");
    let port = reserve_port();
    let origin = Origin::start("app");
    let nginx = nginx(&port, &origin.to_string());
    let proxy = proxy_for(&port);
    let plan = LoadPlan {
        connections: 16,
        methods: vec!["GET", "HEAD", "GET", "PUT"],
        body_bytes: 3000,
        response_bytes: 5000,
        path: "/app/x".to_owned(),
        ..LoadPlan::default()
    };
    let load = Load::start(proxy.web(), plan);
    load.wait_responses(500);
    for _ in 0..5 {
        let workers: HashSet<u32> = nginx.process_tree().into_iter().collect();
        nginx.signal(signal::SIGHUP);
        wait_until("the old workers to be gone", WAIT_TIMEOUT, || {
            let now = nginx.process_tree();
            now.len() >= 3 && now.iter().filter(|pid| workers.contains(pid)).count() == 1
        });
        load.wait_responses(300);
    }
    let client = load.stop();
    reconcile(&client, &[origin.journal()]).assert_all_succeeded("nginx reloads 5 times");
}

#[test]
#[ignore = "needs nginx"]
fn nothing_is_lost_when_nginx_closes_idle_connections() {
    need!("nginx");
    let port = reserve_port();
    let origin = Origin::start("app");
    let http = format!(
        "access_log off; keepalive_requests 7; keepalive_timeout 1s;\n\
         server {{ listen {port}; location / {{ proxy_pass http://{origin}; }} }}"
    );
    let _nginx = Nginx::start(&http, port.addr());
    let proxy = proxy_for(&port);
    let addr = proxy.web();
    // POST, too: if a kept connection turns out to be closed, nginx has not read any of the
    // request.
    let plan = LoadPlan {
        connections: 8,
        methods: vec!["GET", "POST"],
        body_bytes: 100,
        requests: Some(1000),
        ..LoadPlan::default()
    };
    let busy = Load::run(addr, plan.clone());
    // And after a pause that is longer than nginx keeps idle connections.
    std::thread::sleep(Duration::from_millis(1200));
    let later = Load::run(addr, LoadPlan { requests: Some(100), ..plan });
    reconcile(&busy.merge(later), &[origin.journal()])
        .assert_all_succeeded("nginx closes idle connections");
}
