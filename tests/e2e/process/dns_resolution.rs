//! F42, end to end: a target whose name has no address yet, and later gets one.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::{Duration, Instant};

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::dns::{A, NameServer, Query, a};
use evenkeel_testkit::{
    Addr, BlackHole, Client, Config, Evenkeel, Load, LoadPlan, Origin, TempDir, WAIT_TIMEOUT,
    reconcile, skip, wait_until,
};

use crate::process::helpers::run_cli_on;
use crate::support::{launch, start};

/// There is no such name (NXDOMAIN).
fn nxdomain(query: &Query) -> Vec<Vec<u8>> {
    vec![query.empty_response(3)]
}

/// This machine, with a TTL of one second.
fn localhost(query: &Query) -> Vec<Vec<u8>> {
    vec![query.response(&[a(1, "127.0.0.1")])]
}

/// No response.
fn no_response(_: &Query) -> Vec<Vec<u8>> {
    vec![]
}

fn port(origin: &Origin) -> u16 {
    match origin.addr() {
        Addr::Tcp(addr) => addr.port(),
        Addr::Unix(path) => panic!("{}", path.display()),
    }
}

/// Uses this name server, with this timeout.
fn config(server: &NameServer, timeout: &str) -> Config {
    let resolver = format!("nameservers = '{}'\ntimeout = '{timeout}'", server.addr);
    Config::http().append(format!("[resolver]\n{resolver}\nmin_ttl = '100ms'"))
}

/// Whether every target of the pool has an address.
fn is_resolved(proxy: &Evenkeel) -> bool {
    proxy.admin.targets("app").iter().all(|target| !target.resolved.is_empty())
}

fn response_counts(proxy: &Evenkeel, a: &Origin, b: &Origin, name: &str) -> [usize; 2] {
    let plan = LoadPlan { connections: 2, requests: Some(100), ..LoadPlan::default() };
    let client = Load::run(proxy.web(), plan);
    reconcile(&client, &[a.journal(), b.journal()]).assert_all_succeeded(name);
    ["a", "b"].map(|origin| client.responses_from(origin))
}

#[test]
fn f42_target_is_marked_unresolved_until_its_name_resolves() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let server = NameServer::new(nxdomain);
    let name = format!("app.evenkeel.internal:{}", port(&a));
    // That it becomes ready at all proves that it does not wait for the name.
    let proxy = start(config(&server, "200ms").target(&name).target(&b));
    let seen = proxy.admin.target("app", &name);
    assert_eq!(
        (seen.state, seen.reason.as_deref()),
        (TargetState::Unresolved, Some("not-resolved")),
        "{seen:?}"
    );
    assert_eq!(
        proxy.admin.target("app", &b).state,
        TargetState::Unknown,
        "nobody was served by it yet"
    );
    assert_eq!(response_counts(&proxy, &a, &b, "F42 unresolved"), [0, 100]);
    assert!(run_cli_on(&proxy, &["status"]).expect_success().contains("not-resolved"));

    server.set_responder(localhost);
    wait_until("the name to resolve", WAIT_TIMEOUT, || is_resolved(&proxy));
    assert_eq!(proxy.admin.target("app", &name).resolved, [a.to_string()]);
    let event = proxy.admin.wait_event("the event", |event| event.reason == "resolved");
    assert_eq!(
        (event.target.as_ref(), event.to),
        (Some(&name), Some(TargetState::Unknown)),
        "{event:?}"
    );
    assert_eq!(response_counts(&proxy, &a, &b, "F42 resolved"), [50, 50]);

    // A server that stops responding does not remove any address.
    server.set_responder(no_response);
    let resolver = server.queries().len();
    wait_until("several look-ups in vain", WAIT_TIMEOUT, || server.queries().len() >= resolver + 6);
    assert_eq!(proxy.admin.target("app", &name).state, TargetState::Up);
    assert_eq!(response_counts(&proxy, &a, &b, "F42 silence"), [50, 50]);
}

#[test]
fn f42_silent_name_server_does_not_delay_startup() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let server = NameServer::new(no_response);
    // If the start waited for the server, it would take a minute, and the test kit would give up.
    let config = config(&server, "1m").target(format!("app.evenkeel.internal:{}", port(&a)));
    let proxy = start(config.target(&b));
    assert_eq!(response_counts(&proxy, &a, &b, "F42 silent server"), [0, 100]);
}

#[test]
fn f42_missing_response_for_one_address_family_delays_nothing() {
    let a = Origin::start("a");
    let server = NameServer::new(|query| match query.record_type {
        A => localhost(query),
        _ => no_response(query),
    });
    let name = format!("app.evenkeel.internal:{}", port(&a));
    // Waiting for the other address family would take a minute.
    let proxy = start(config(&server, "1m").target(&name));
    wait_until("the name to resolve", WAIT_TIMEOUT, || is_resolved(&proxy));
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
}

#[test]
fn f42_pool_of_unresolved_names_returns_503_until_one_resolves() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let server = NameServer::new(nxdomain);
    let name = format!("app.evenkeel.internal:{}", port(&a));
    let proxy = start(config(&server, "200ms").target(name));
    let response = Client::connect(proxy.web()).get("/");
    assert_eq!(response.status_and_reason(), (503, "no-target"), "{response:?}");
    server.set_responder(localhost);
    wait_until("the name to resolve", WAIT_TIMEOUT, || is_resolved(&proxy));
    assert_eq!(response_counts(&proxy, &a, &b, "F42 names alone"), [100, 0]);
}

#[test]
fn f42_vanished_name_is_reported_until_it_resolves_again() {
    let a = Origin::start("a");
    let server = NameServer::new(localhost);
    let name = format!("app.evenkeel.internal:{}", port(&a));
    let keeping = |timeout| {
        let text = config(&server, timeout).target(&name).to_string();
        text.replace("[resolver]", "[resolver]\non_nxdomain = 'keep'")
    };
    let proxy = start(keeping("200ms"));
    let target = || proxy.admin.target("app", &name);
    wait_until("the name to resolve", WAIT_TIMEOUT, || is_resolved(&proxy));
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
    wait_until("it to be proved", WAIT_TIMEOUT, || target().state == TargetState::Up);
    let cases = [
        (nxdomain as fn(&Query) -> _, "name-gone", "300ms"),
        (no_response, "name-unanswered", "200ms"),
    ];
    for (response, reason, timeout) in cases {
        server.set_responder(response);
        wait_until("that to be told", WAIT_TIMEOUT, || {
            target().stale_reason.as_deref() == Some(reason)
        });
        assert_eq!(target().state, TargetState::Up, "the last good address stays in use");
        assert!(target().stale_since.is_some());
        assert!(run_cli_on(&proxy, &["status"]).expect_success().contains("stale since 2"));
        let stale = &[&format!("target=\"{name}\"")[..]];
        assert_eq!(proxy.admin.metric("evenkeel_target_stale", stale), 1.0);
        let event = proxy.admin.wait_event("the event", |event| event.reason == reason);
        assert_eq!(
            (event.from, event.to),
            (Some(TargetState::Up), Some(TargetState::Up)),
            "{event:?}"
        );
        let line = format!(
            "warn: pool app: target {name} stays up, with its last known addresses ({reason})"
        );
        assert!(proxy.wait_stderr(&line, WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
        server.set_responder(localhost);
        // Changed settings resolve every name at once, however long it has failed.
        proxy.reload(keeping(timeout));
        wait_until("it to be fresh again", WAIT_TIMEOUT, || target().stale_since.is_none());
        proxy
            .admin
            .wait_event("its end", |event| event.reason == "resolved" && event.from == event.to);
    }
}

#[test]
fn vanished_name_drains_its_target_if_configured() {
    let a = Origin::start("a");
    let server = NameServer::new(localhost);
    let settings =
        format!("nameservers = '{}'\nmin_ttl = '100ms'\non_nxdomain = 'drop'", server.addr);
    let name = format!("app.evenkeel.internal:{}", port(&a));
    let proxy = start(Config::tcp().append(format!("[resolver]\n{settings}")).target(&name));
    wait_until("the name to resolve", WAIT_TIMEOUT, || is_resolved(&proxy));
    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/").status, 200);
    server.set_responder(nxdomain);
    wait_until("the target to go", WAIT_TIMEOUT, || {
        proxy.admin.target("app", &name).state == TargetState::Unresolved
    });
    assert_eq!(client.get("/").status, 200, "what it has goes on");
    let event = proxy.admin.wait_event("the event", |event| event.reason == "not-resolved");
    assert_eq!(event.to, Some(TargetState::Unresolved));
}

#[test]
fn address_whose_dial_timed_out_is_dialled_last() {
    // The dead address comes first in the order of addresses.
    let dead = BlackHole::new();
    let live = SocketAddr::from((Ipv4Addr::new(127, 0, 0, 2), dead.addr().port()));
    let live = Origin::start_on("live", live, 1024);
    let server =
        NameServer::new(|query| vec![query.response(&[a(60, "127.0.0.1"), a(60, "127.0.0.2")])]);
    let name = format!("app.evenkeel.internal:{}", dead.addr().port());
    // Every request connects anew, and a dead address may take half of the timeout.
    let config = config(&server, "5s").pool("connect_timeout = '4s'").pool("max_idle = 0");
    let proxy = start(config.target(&name));
    wait_until("the name to resolve", WAIT_TIMEOUT, || is_resolved(&proxy));
    assert_eq!(proxy.admin.target("app", &name).resolved, [dead.to_string(), live.to_string()]);
    let get = || assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
    get();
    let begun = Instant::now();
    (0..10).for_each(|_| get());
    assert!(
        begun.elapsed() < Duration::from_secs(10 * 2),
        "each waited for the dead address again"
    );
}

/// A name server on port 53, and a command prefix that starts a program with this server and a
/// search list in its `/etc/resolv.conf`.
fn with_search_list(
    dir: &TempDir,
    response: fn(&Query) -> Vec<Vec<u8>>,
) -> Result<(NameServer, Vec<String>), String> {
    let [.., high, low] = std::process::id().to_be_bytes();
    let addr = SocketAddr::from((Ipv4Addr::new(127, 53, high, low), 53));
    let server = NameServer::at(addr, response).map_err(|error| format!("{addr}: {error}"))?;
    let text = format!("nameserver {}\nsearch corp.internal\noptions ndots:5\n", addr.ip());
    let file = dir.write("resolv.conf", &text).display().to_string();
    let mount = "mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"";
    let words = ["unshare", "--mount", "sh", "-c", mount, &file].map(str::to_owned).to_vec();
    let tried = Command::new(&words[0]).args(&words[1..]).arg("true").output();
    let tried = tried.map_err(|error| format!("unshare: {error}"))?;
    match tried.status.success() {
        true => Ok((server, words)),
        false => Err(String::from_utf8_lossy(&tried.stderr).into_owned()),
    }
}

#[test]
fn a_final_dot_keeps_a_name_out_of_the_search_list() {
    let dir = TempDir::new();
    // The search domain has a wildcard record.
    let response = |query: &Query| match query.name.strip_suffix(".corp.internal") {
        Some(_) => vec![query.response(&[a(60, "127.0.0.66")])],
        None => vec![query.response(&[a(60, "127.0.0.1")])],
    };
    let (server, words) = match with_search_list(&dir, response) {
        Ok(searching) => searching,
        Err(error) => skip!("no resolv.conf of its own: {error}"),
    };
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let config = Config::http().target("API.ns.internal.:80").target("other.ns.internal:80");
    let proxy = launch(config).wrap(&words).start();
    let resolved = |target: &str| proxy.admin.target("app", target).resolved;
    wait_until("both names to resolve", WAIT_TIMEOUT, || is_resolved(&proxy));
    assert_eq!(resolved("api.ns.internal.:80"), ["127.0.0.1:80"]);
    assert_eq!(
        resolved("other.ns.internal:80"),
        ["127.0.0.66:80"],
        "without a dot, the list comes first"
    );
    assert_eq!(server.count("api.ns.internal.corp.internal"), 0);
}
