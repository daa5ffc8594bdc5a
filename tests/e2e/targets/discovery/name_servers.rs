//! Several name servers and search domains, compared with glibc.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::dns::{A, NameServer, Query, a, srv};
use evenkeel_testkit::{Config, Netns, TempDir, WAIT_TIMEOUT, command, need, skip, wait_until};

use super::wait_addresses;
use crate::support::{launch, start};

/// The first label of a name says what each server does, as in `slow-servfail`.
fn respond(query: &Query, server: usize) -> Vec<Vec<u8>> {
    let (label, domain) = query.name.split_once('.').unwrap_or((&query.name, ""));
    let behaviour = match (label, domain) {
        ("searched", "a.test") => "servfail",
        ("searched", "b.test") => "ok",
        (_, "test") => label.split('-').nth(server).unwrap(),
        _ => "nxdomain",
    };
    if behaviour == "slow" && query.record_type == A {
        thread::sleep(Duration::from_millis(40));
    }
    vec![match behaviour {
        "servfail" => query.empty_response(2),
        "nxdomain" => query.empty_response(3),
        "notimp" => query.empty_response(4),
        "refused" => query.empty_response(5),
        _ => query.response(&[a(3600, &format!("127.0.1.{}", server + 1))]),
    }]
}

#[test]
fn names_resolve_as_with_glibc() {
    need!("getent", "unshare");
    let Ok(netns) = Netns::new() else { skip!("no network namespace") };
    let _servers = [0, 1].map(|server| {
        let address = SocketAddr::from(([127, 0, 0, server + 1], 53));
        netns.enter(|| NameServer::at(address, move |query| respond(query, server.into()))).unwrap()
    });
    let dir = TempDir::new();
    let text =
        "nameserver 127.0.0.1\nnameserver 127.0.0.2\nsearch a.test b.test\noptions timeout:30\n";
    let file = dir.write("resolv.conf", text).display().to_string();
    let mount = "mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"";
    let wrap = [&netns.wrap()[..], &["unshare", "--mount", "sh", "-c", mount, &file]].concat();
    let cases = [
        ("slow-servfail.test", Some("127.0.1.1")),
        ("slow-refused.test", Some("127.0.1.1")),
        ("slow-nxdomain.test", Some("127.0.1.1")),
        ("slow-ok.test", Some("127.0.1.1")),
        ("servfail-slow.test", Some("127.0.1.2")),
        ("refused-slow.test", Some("127.0.1.2")),
        ("notimp-slow.test", Some("127.0.1.2")),
        ("nxdomain-ok.test", None),
        ("servfail-refused.test", None),
        ("searched", Some("127.0.1.1")),
    ];
    let config = Config::http().targets(cases.map(|(name, _)| format!("{name}:80")));
    let proxy = launch(config.append("[resolver]\ntimeout = '1m'")).wrap(&wrap).start();
    for (name, expected) in cases {
        let glibc = command(wrap[0]).args(&wrap[1..]).args(["getent", "ahosts", name]).output();
        let glibc = String::from_utf8(glibc.unwrap().stdout).unwrap();
        assert_eq!(glibc.split_whitespace().next(), expected, "glibc: {name}");
        let target = || proxy.admin.target("app", &format!("{name}:80"));
        wait_until(name, WAIT_TIMEOUT, || {
            let target = target();
            target.state == TargetState::Unresolved || !target.resolved.is_empty()
        });
        let expected = Vec::from_iter(expected.map(|ip| format!("{ip}:80")));
        assert_eq!(target().resolved, expected, "{name}");
    }
}

#[test]
fn srv_discovery_passes_over_silent_and_failing_name_servers() {
    let silent = NameServer::new(|_| vec![]);
    let refusing = NameServer::new(|query| vec![query.empty_response(5)]);
    let working = NameServer::new(|query| {
        thread::sleep(Duration::from_millis(20));
        vec![query.response(&[srv(60, 0, 1, "localhost:1")])]
    });
    let servers = [&silent, &refusing, &working].map(|server| server.addr.to_string());
    let config = Config::http().pool("discover.dns = '_web._tcp.test'");
    let proxy =
        start(config.append(format!("[resolver]\nnameservers = {servers:?}\ntimeout = '3s'")));
    wait_addresses(&proxy, "app", &["localhost.:1"]);
}
