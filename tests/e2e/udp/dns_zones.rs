//! `protocol = "dns"`: `dig` queries the balancer itself.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use evenkeel_admin_api::{TargetState, drain_path};
use evenkeel_testkit::{
    ALGORITHMS, Client, Config, Evenkeel, Origin, WAIT_TIMEOUT, command, need, wait_until,
};

use crate::support::{binary, start};
use crate::udp::helpers::{EchoServer, UdpClient, non_ephemeral_address, wait_ended};

/// A of `www.lb.test`.
const QUERY: &[u8] = b"id\0\0\0\x01\0\0\0\0\0\0\x03www\x02lb\x04test\0\0\x01\0\x01";
const TWO_TARGETS: &str = "targets = ['192.0.2.1:80', '192.0.2.2:80']";
const UNLIMITED: &str = "responses_per_second = 0";

fn config(at: &str, dns: &str, pool: &str) -> String {
    format!(
        "[listener.web]\nbind = '{at}'\nprotocol = 'dns'\n[listener.web.dns]\nzones = 'lb.test'\n\
         nameservers = 'ns.test'\nnames = {{ 'www.lb.test' = 'app', '_sip._udp.lb.test' = 'app' }}\n{dns}\n\
         [pool.app]\n{pool}\n"
    )
}

pub(super) fn serve(dns: &str, pool: &str) -> Evenkeel {
    start(config(&non_ephemeral_address(), dns, pool))
}

/// What `dig` prints, with single spaces between all words.
pub(super) fn dig(proxy: &Evenkeel, words: &str) -> String {
    let mut dig = command("dig");
    // From another address, for the reason given in `dns.rs`.
    dig.args([
        "-r",
        "-b",
        "127.0.0.2",
        "@127.0.0.1",
        "-p",
        &proxy.web().port().to_string(),
        "+time=10",
    ]);
    let output = dig.args(words.split_whitespace()).output().unwrap();
    String::from_utf8(output.stdout).unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The distinct addresses in six responses, sorted.
fn addresses(proxy: &Evenkeel, options: &str) -> String {
    let all = dig(proxy, &format!("+short {options} {}", "www.lb.test ".repeat(6)));
    Vec::from_iter(all.split(' ').collect::<BTreeSet<_>>()).join(" ")
}

#[track_caller]
fn assert_dig_prints(proxy: &Evenkeel, words: &str, parts: &[&str]) {
    let output = dig(proxy, words);
    assert!(parts.iter().all(|part| output.contains(part)), "{words}: {parts:?} in {output}");
}

#[test]
#[ignore = "needs dig"]
fn every_query_type_works_over_udp_and_tcp() {
    need!("dig");
    let pool = "algorithm = 'first'\ntargets = ['192.0.2.1:443', '[2001:db8::]:8443']\n[access_log]\npath = '{dir}/access.log'";
    let proxy = serve("max_answers = 2\nttl = '7s'\nhttps = 'www.lb.test'\nalpn = 'h2'", pool);
    let soa = "lb.test. 7 IN SOA ns.test. hostmaster.lb.test. 1 86400 7200 3600000 7";
    let no_data = ["NOERROR", "qr aa rd;", "ANSWER: 0", soa];
    for (words, parts) in [
        (
            "wWw.Lb.test A",
            &["qr aa rd;", "ANSWER: 1", "wWw.Lb.test. 7 IN A 192.0.2.1", "udp: 1232"][..],
        ),
        ("www.lb.test AAAA +noedns", &["ANSWER: 1", "IN AAAA 2001:db8:: ", "ADDITIONAL: 0"]),
        (
            "_sip._udp.lb.test SRV",
            &["SRV 1 0 443 ip-192-0-2-1.lb.test.", "SRV 2 0 8443", "7 IN A 192.0.2.1"],
        ),
        (
            "www.lb.test HTTPS",
            &[
                "1 . alpn=\"h2\" ipv4hint=192.0.2.1",
                "2 ip-2001-db8--0.lb.test. alpn=\"h2\" port=8443",
            ],
        ),
        ("ip-192-0-2-1.lb.test A", &["IN A 192.0.2.1"]),
        ("ip-2001-db8--0.lb.test AAAA", &["IN AAAA 2001:db8:: "]),
        ("ip-192-0-2-9.lb.test A", &["NXDOMAIN"]),
        ("lb.test SOA", &["ANSWER: 1", soa]),
        ("lb.test NS", &["IN NS ns.test."]),
        ("lb.test A", &no_data),
        ("www.lb.test MX", &no_data),
        ("_udp.lb.test A", &no_data),
        ("_sip._udp.lb.test HTTPS", &no_data),
        ("ww.lb.test A", &["NXDOMAIN", "qr aa rd;", soa]),
        ("www.bulb.test A", &["REFUSED", "qr rd;", "ANSWER: 0, AUTHORITY: 0"]),
        ("www.lb.test +edns=1 +noednsnegotiation", &["BADVERS", "ANSWER: 0"]),
    ] {
        assert_dig_prints(&proxy, words, parts);
        assert_dig_prints(&proxy, &format!("+tcp {words}"), parts);
    }
    wait_ended(&proxy, "name-unknown", 4);
    wait_ended(&proxy, "zone-unknown", 2);
    wait_until("the line", WAIT_TIMEOUT, || {
        proxy
            .access_log()
            .iter()
            .any(|line| line["record"] == "AAAA" && line["target"] == "[2001:db8::]:8443")
    });
}

#[test]
fn log_metrics_and_status_agree_on_the_bytes_of_queries() {
    let proxy =
        serve(UNLIMITED, &format!("{TWO_TARGETS}\n[access_log]\npath = '{{dir}}/access.log'"));
    let client = UdpClient::new(proxy.web());
    client.send(QUERY);
    let over_udp = (QUERY.len() as u64, client.receive().len() as u64);

    let mut stream = TcpStream::connect(proxy.web()).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let framed = [&[0, QUERY.len() as u8], QUERY].concat();
    stream.write_all(&framed.repeat(2)).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let over_tcp = (framed.len() as u64, stream.read_to_end(&mut Vec::new()).unwrap() as u64 / 2);

    wait_until("the lines", WAIT_TIMEOUT, || proxy.access_log().len() == 3);
    let mut logged = Vec::new();
    for line in proxy.access_log() {
        logged.push((line["bytes_in"].as_u64().unwrap(), line["bytes_out"].as_u64().unwrap()));
    }
    logged.sort_unstable();
    assert_eq!(logged, [over_udp, over_tcp, over_tcp]);
    let all = (over_udp.0 + 2 * over_tcp.0, over_udp.1 + 2 * over_tcp.1);
    wait_until("the same in the status", WAIT_TIMEOUT, || {
        let listener = proxy.admin.listener("web");
        (listener.bytes_in, listener.bytes_out) == all
    });
    let metric =
        |way: &str| proxy.admin.metric(&format!("evenkeel_listener_bytes_{way}_total"), &[]) as u64;
    assert_eq!((metric("in"), metric("out")), all);
}

#[test]
#[ignore = "needs dig"]
fn weights_hold_within_each_family_and_backups_stay_out() {
    need!("dig");
    let pool = "targets = ['192.0.2.1:80', { address = '192.0.2.2:80', weight = 3 }, '[fd00::1]:80', \
                '[fd00::2]:80', { address = '192.0.2.3:80', priority = 9 }]";
    let at = non_ephemeral_address();
    let proxy = start(config(&at, UNLIMITED, pool));
    let output = dig(&proxy, &format!("+short {}", "www.lb.test A www.lb.test AAAA ".repeat(20)));
    let counts =
        ["192.0.2.1", "192.0.2.2", "fd00::1", "fd00::2"].map(|ip| output.matches(ip).count());
    assert_eq!(counts, [5, 15, 10, 10], "{output}");
    for algorithm in ALGORITHMS {
        proxy.reload(config(&at, "max_answers = 9", &format!("algorithm = '{algorithm}'\n{pool}")));
        assert_eq!(addresses(&proxy, ""), "192.0.2.1 192.0.2.2", "{algorithm}");
    }
}

#[test]
#[ignore = "needs dig"]
fn dead_and_drained_targets_are_left_out_of_responses() {
    need!("dig");
    let [a, b, c] = [1, 2, 3].map(|host| EchoServer::at(([127, 0, 0, host], 0).into(), "x"));
    let health = "health = { check = 'udp', send = 'hi', expect.body = 'hi', interval = '1s', timeout = '1s' }";
    let at = non_ephemeral_address();
    let pool = format!("targets = ['{a}', '{b}', '{c}']\n{health}");
    let proxy = start(config(&at, "", &pool));
    let wait = |target: usize, state| {
        wait_until("the verdict", 3 * WAIT_TIMEOUT, || {
            proxy.admin.targets("app")[target].state == state
        });
    };
    (0..3).for_each(|target| wait(target, TargetState::Up));
    assert_eq!(addresses(&proxy, ""), "127.0.0.1 127.0.0.2 127.0.0.3");
    let _a = a.fall_silent();
    wait(0, TargetState::Down);
    assert_eq!(addresses(&proxy, ""), "127.0.0.2 127.0.0.3");
    let drain = || proxy.admin.change("POST", &drain_path("app", &c.to_string()), "");
    drain();
    assert_eq!(addresses(&proxy, ""), "127.0.0.2");
    let _b = b.fall_silent();
    wait(1, TargetState::Down);
    assert_eq!(dig(&proxy, "+short www.lb.test"), "127.0.0.1 127.0.0.2");
    for (policy, parts) in
        [("last-known", ["ANSWER: 1", "A 127.0.0.2"]), ("servfail", ["ANSWER: 0", "SERVFAIL"])]
    {
        proxy.reload(config(&at, &format!("on_all_down = '{policy}'"), &pool));
        drain();
        assert_dig_prints(&proxy, "www.lb.test", &parts);
    }
}

#[test]
#[ignore = "needs dig"]
fn a_network_keeps_its_target_until_that_drains() {
    need!("dig");
    for by in ["algorithm = 'rendezvous'", "affinity.by = 'client-ip'"] {
        let proxy = serve(UNLIMITED, &format!("{TWO_TARGETS}\n{by}"));
        let seen = || {
            Vec::from_iter(
                (0..8)
                    .map(|net| addresses(&proxy, &format!("+subnet=10.0.{net}.0/24")))
                    .collect::<BTreeSet<_>>(),
            )
        };
        assert_eq!(seen(), ["192.0.2.1", "192.0.2.2"], "{by}");
        assert_eq!(proxy.admin.pool("app").clients.unwrap_or(0), 0, "networks displace no client");
        assert!(
            ["192.0.2.1", "192.0.2.2"].contains(&&*addresses(&proxy, "")),
            "by the resolver's address"
        );
        assert_dig_prints(&proxy, "www.lb.test +subnet=10.0.0.0/24", &["10.0.0.0/24/24"]);
        proxy.admin.change("POST", &drain_path("app", "192.0.2.1:80"), "");
        assert_eq!(seen(), ["192.0.2.2"], "{by}");
    }
    assert_dig_prints(
        &serve("", TWO_TARGETS),
        "www.lb.test +subnet=10.0.0.0/24",
        &["10.0.0.0/24/0"],
    );
}

#[test]
#[ignore = "needs dig"]
fn the_target_with_the_least_load_is_named() {
    need!("dig");
    let a = Origin::start("a");
    let b = Origin::start("b");
    let relay = "[listener.tcp]\nbind = '127.0.0.1:0'\nprotocol = 'tcp'\npool = 'app'";
    let proxy =
        serve("", &format!("algorithm = 'least-connections'\ntargets = ['{a}', '{b}']\n{relay}"));
    let _busy = Client::idle(proxy.listener_addr("tcp"));
    let served_by = || proxy.admin.connections().pop()?.target;
    wait_until("its target", WAIT_TIMEOUT, || served_by().is_some());
    let idle = if served_by() == Some(a.to_string()) { b.to_string() } else { a.to_string() };
    let record = format!(" {} ip-", idle.rsplit(':').next().unwrap());
    (0..4).for_each(|_| assert_dig_prints(&proxy, "www.lb.test SRV", &[&record]));
}

#[test]
#[ignore = "needs dig"]
fn response_too_large_for_udp_is_truncated_and_served_over_tcp() {
    need!("dig");
    let targets =
        (1..=50).flat_map(|host| [format!("192.0.2.{host}:80"), format!("[fd00::{host}]:80")]);
    let proxy = serve("max_answers = 64", &format!("targets = {:?}", Vec::from_iter(targets)));
    for cut in ["A +noedns", "A +bufsize=800", "AAAA +bufsize=4096"] {
        assert_dig_prints(&proxy, &format!("www.lb.test {cut} +ignore"), &[" tc ", "ANSWER: 0"]);
        assert_dig_prints(&proxy, &format!("www.lb.test {cut}"), &["ANSWER: 50"]);
    }
    assert_dig_prints(&proxy, "www.lb.test A +ignore", &["ANSWER: 50"]);
}

#[test]
#[ignore = "needs dig"]
fn spoofed_query_flood_is_not_amplified() {
    need!("dig");
    let proxy = serve("responses_per_second = 1", TWO_TARGETS);
    let begun = std::time::Instant::now();
    let victims: Vec<_> =
        (1..=100).map(|host| UdpClient::from(&format!("127.0.0.{host}:0"), proxy.web())).collect();
    victims.iter().for_each(|victim| victim.send(QUERY));
    let ended = |reason| proxy.admin.requests_ended(reason);
    wait_until("all queries", WAIT_TIMEOUT, || ended("finished") + ended("rate-limited") == 100);
    let responded = ended("finished");
    assert!(responded <= 1 + begun.elapsed().as_secs());
    assert_dig_prints(&proxy, "www.lb.test +tcp", &["ANSWER: 1"]);
    assert_dig_prints(&proxy, "-b 127.0.1.1 www.lb.test +ignore", &["ANSWER: 1"]);
    let heard = victims.iter().filter_map(|victim| victim.receive_within(WAIT_TIMEOUT / 1000));
    let (cut, whole): (Vec<_>, Vec<_>) = heard.partition(|response| response[2] & 2 != 0);
    assert!(whole.len() as u64 <= responded && (1..90).contains(&cut.len()), "{}", cut.len());
    assert!(cut.iter().all(|response| response.len() == QUERY.len()));
}

#[test]
fn garbage_does_not_affect_other_clients() {
    let proxy = serve(UNLIMITED, TWO_TARGETS);
    let attacker = UdpClient::new(proxy.web());
    let client = UdpClient::new(proxy.web());
    for n in 0..500_usize {
        let len = if n % 100 == 99 { 65_507 } else { n };
        attacker.send(&(0..len).map(|at| (at * n + 7 * at + n / 3) as u8).collect::<Vec<_>>());
        client.send(QUERY);
        assert_eq!(client.receive()[..8], *b"id\x84\0\0\x01\0\x01");
        wait_ended(&proxy, "bad-query", n as u64 + 1);
    }
    // Two queries at once, the first byte apart, and then a length that none has.
    let mut stream = TcpStream::connect(proxy.web()).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let framed = [&[0, QUERY.len() as u8], QUERY].concat();
    stream.write_all(&framed[..1]).unwrap();
    stream.write_all(&[&framed[1..], &framed, b"\xff\xff"].concat()).unwrap();
    assert_eq!(stream.read_to_end(&mut Vec::new()).unwrap(), 2 * (framed.len() + 16));
    wait_until("the reason", WAIT_TIMEOUT, || proxy.admin.connections_ended("bad-query") == 1);
}

#[test]
fn a_reload_turns_a_relay_into_a_name_server_and_back() {
    let at = non_ephemeral_address();
    let server = EchoServer::start("a");
    let relay = || Config::udp().bind([&at]).target(&server);
    let proxy = start(relay());
    let client = UdpClient::new(proxy.web());
    assert_eq!(client.server_name(), "a");
    proxy.reload(config(&at, "", TWO_TARGETS));
    client.send(QUERY);
    assert!(client.receive().ends_with(&[192, 0, 2, 1]));
    let explained = command(binary())
        .arg("explain")
        .arg(proxy.config_path())
        .args(["udp", &at])
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&explained.stderr).contains("answers DNS queries itself"),
        "{explained:?}"
    );
    assert_eq!(proxy.listener_addrs("web"), [at.parse().unwrap()]);
    proxy.reload(relay());
    assert_eq!(client.server_name(), "a");
}
