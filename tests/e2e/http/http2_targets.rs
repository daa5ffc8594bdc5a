//! Pools with `protocol = "http2"`, in front of servers with their own limits.

use std::net::IpAddr;

use evenkeel_testkit::{Client, Config, Origin, WAIT_TIMEOUT, wait_until};

use crate::support::start;

#[test]
fn each_client_has_its_own_proxy_header() {
    let origin = Origin::start("a");
    let keys = "http.h2c = true\ntrusted = '127.0.0.1'\nproxy_protocol = 'require'";
    let target = start(Config::http().target(&origin).listener(keys));
    let keys = "protocol = 'http2'\nsend_proxy_protocol = 'v2'";
    let proxy = start(Config::http().target(target.web()).pool(keys));
    let mut clients = [2, 3]
        .map(|host| IpAddr::from([127, 0, 0, host]))
        .map(|ip| (ip, Client::connect_from(ip, ([127, 0, 0, 1], proxy.web().port()).into())));
    for _ in 0..3 {
        for (ip, client) in &mut clients {
            assert_eq!(client.get("/").status, 200);
            let request = origin.journal().last().unwrap();
            assert_eq!(request.header("x-forwarded-for"), Some(&*ip.to_string()));
        }
    }
    assert_eq!(target.admin.listener("web").open, 2);
    drop(clients);
    wait_until("both to close", WAIT_TIMEOUT, || target.admin.listener("web").open == 0);
}
