//! Unbound, behind the balancer and in front of it.

use std::collections::HashSet;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{Evenkeel, ExternalProcess, WAIT_TIMEOUT, wait_until};

use super::ExampleHost;

/// The example's third server needs IPv6.
const TWO_SERVERS: (&str, &str) = (", \"[2001:db8::53]:53\"", "");
const ZONE: &str = "local-zone: example.com redirect\nlocal-data: 'example.com A 192.0.2.1'";

fn unbound(site: &ExampleHost, host: &str, lines: &str) -> ExternalProcess {
    let alone = "username: ''\nchroot: ''\npidfile: ''\nuse-syslog: no\nmodule-config: iterator";
    let conf =
        format!("server:\n{alone}\ninterface: {host}\naccess-control: 10.0.0.0/8 allow\n{lines}\n");
    site.serve(host, 53, &format!("unbound -dc {}", site.dir.write(host, &conf).display()))
}

fn resolvers(site: &ExampleHost, lines: &str) -> [ExternalProcess; 2] {
    ["10.0.0.53", "10.0.1.53"].map(|host| unbound(site, host, &format!("{ZONE}\n{lines}")))
}

/// Queries `0.example.com` and so on, each once; returns the numbers that got no response.
fn dnsperf(site: &ExampleHost, count: u64, options: &str) -> Vec<u64> {
    site.dir
        .write("queries", &(0..count).map(|n| format!("{n}.example.com A\n")).collect::<String>());
    let output =
        site.run(&format!("dnsperf -s 10.0.0.10 -p 5353 -d queries -n 1 -c 4 -Q 400 -v {options}"));
    let number = |line: &str| line.strip_prefix("> NOERROR ")?.split('.').next()?.parse().ok();
    let responded: HashSet<u64> = output.lines().filter_map(number).collect();
    (0..count).filter(|n| !responded.contains(n)).collect()
}

fn state(proxy: &Evenkeel, pool: &str, target: usize) -> TargetState {
    proxy.admin.targets(pool)[target].state
}

/// A target that fails its very first probe, as one that is still starting may, is down at once;
/// later, it takes three in a row.
fn are_up(proxy: &Evenkeel) -> bool {
    [0, 1].map(|target| state(proxy, "resolvers", target)) == [TargetState::Up; 2]
}

#[test]
#[ignore = "needs dnsperf"]
fn dnsperf_loses_nothing_once_a_killed_server_is_noticed() {
    let site = site!("unbound", "dnsperf");
    let [dies, _lives] = resolvers(&site, "");
    let proxy = site.balance("dns", &[TWO_SERVERS]);
    wait_until("the first probes", 3 * WAIT_TIMEOUT, || are_up(&proxy));
    let requests = || proxy.admin.listener("dns").requests;
    std::thread::scope(|scope| {
        let load = scope.spawn(|| dnsperf(&site, 1_000, ""));
        wait_until("some queries", WAIT_TIMEOUT, || requests() > 100);
        drop(dies);
        wait_until("the verdict", 3 * WAIT_TIMEOUT, || {
            matches!(state(&proxy, "resolvers", 0), TargetState::Down | TargetState::Ejected)
        });
        let noticed = requests();
        let lost = load.join().unwrap();
        // Up to 100 queries are on their way, and different workers count them in any order.
        assert!(lost.len() < 100 && lost.iter().all(|n| *n < noticed + 100), "{noticed}: {lost:?}");
    });
}

#[test]
#[ignore = "needs dnsperf"]
fn f45_nothing_is_lost_but_what_the_network_loses() {
    let site = site!("unbound", "dnsperf", "nft");
    let _servers = resolvers(&site, "");
    let proxy = site.balance("dns", &[TWO_SERVERS]);
    wait_until("the first probes", WAIT_TIMEOUT, || are_up(&proxy));
    // Every 19th packet, on both sides and in both directions.
    let chain = "type filter hook input priority 0; numgen inc mod 19 0 counter drop;";
    site.run(&format!("nft 'table ip lossy {{ chain input {{ {chain} }}; }}'"));
    let lost = dnsperf(&site, 200, "").len();
    let rules = site.run("nft list ruleset");
    let dropped = rules.split_whitespace().skip_while(|word| *word != "packets").nth(1).unwrap();
    assert!((1..=dropped.parse().unwrap()).contains(&lost), "{lost} lost\n{rules}");
    assert!(are_up(&proxy));
    assert_eq!(dnsperf(&site, 100, "-m tcp -t 40"), [0_u64; 0]);
}

#[test]
#[ignore = "needs dig"]
fn unbound_learns_the_client_from_our_proxy_header() {
    let site = site!("unbound", "dig");
    let _servers = resolvers(&site, "proxy-protocol-port: 53\naccess-control: 10.0.0.66/32 refuse");
    let every = ("udp.answers", "udp.proxy_header = 'every'\nudp.answers");
    let proxy = site.balance(
        "dns",
        &[TWO_SERVERS, every, ("targets =", "send_proxy_protocol = 'v2'\ntargets =")],
    );
    wait_until("a probe to pass", WAIT_TIMEOUT, || {
        state(&proxy, "resolvers", 0) == TargetState::Up
    });
    for (client, status) in [("10.0.0.65", "NOERROR"), ("10.0.0.66", "REFUSED")] {
        let output = site.run(&format!("dig -b {client} @10.0.0.10 -p 5353 example.com"));
        assert!(output.contains(status), "{output}");
    }
}

#[test]
#[ignore = "needs dig"]
fn a_resolver_finds_the_site_that_works() {
    let site = site!("unbound", "dig", "socat");
    site.net.ip(&["address", "add", "192.0.2.10/32", "dev", "lo"]).unwrap();
    let _web = site.serve("192.0.2.10", 443, "socat TCP-LISTEN:443,bind=192.0.2.10,fork /dev/null");
    let proxy =
        site.balance("dns-balancing", &[(":53", "10.0.0.10:53"), ("\"tcp\"", "'tcp', fall = 1")]);
    let stub = "use-caps-for-id: yes\nstub-zone:\nname: lb.example.com\nstub-addr: 10.0.0.10";
    let _resolver = unbound(&site, "10.0.0.53", stub);
    wait_until("the verdict", WAIT_TIMEOUT, || state(&proxy, "web", 1) == TargetState::Down);
    assert_eq!(site.run("dig +short @10.0.0.53 www.lb.example.com"), "192.0.2.10");
    assert!(site.run("dig @10.0.0.53 ftp.lb.example.com").contains("NXDOMAIN"));
}
