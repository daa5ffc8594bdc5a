//! F35: no file descriptors left. Nothing spins, existing connections continue, the admin API
//! works, and accepting resumes by itself.

use std::cell::Cell;
use std::io::Write as _;
use std::time::{Duration, Instant};

use evenkeel_admin_api::{Event, TargetState};
use evenkeel_testkit::{
    Addr, Client, Config, Evenkeel, Load, LoadPlan, Origin, Stream, TempDir, WAIT_TIMEOUT,
    WebSocket, need, reconcile, reserve_port, wait_until,
};

use crate::process::helpers::run_cli_on;
use crate::support::launch;

const FD_LIMIT: usize = 64;
/// The descriptors that workers leave to the control plane with such a low limit.
const RESERVED_FDS: usize = 24;

/// One worker, so that most descriptors are left for connections; sets both the soft and the hard
/// limit, since the process raises the soft one.
fn start(config: Config) -> Evenkeel {
    // Silent clients keep their descriptors, however long a test takes.
    let config =
        config.workers(1).listener("timeouts.header = '1h'").add_listener("db", "tcp", "app", "");
    launch(config).wrap(&["prlimit", &format!("--nofile={FD_LIMIT}:{FD_LIMIT}")]).start()
}

/// How many of the descriptors that workers may use are in use.
fn used(proxy: &Evenkeel) -> usize {
    let open = std::fs::read_dir(format!("/proc/{}/fd", proxy.pid())).unwrap().flatten();
    let number =
        |entry: std::fs::DirEntry| entry.file_name().to_string_lossy().parse::<usize>().ok();
    open.filter_map(number).filter(|number| *number < FD_LIMIT - RESERVED_FDS).count()
}

/// Waits until all descriptors stay in use: one that the admin API borrowed comes back, and is used
/// for the next client within 50 ms. Counts polls instead of time, which also passes while the
/// machine stalls.
fn wait_until_exhausted(proxy: &Evenkeel) {
    let looks = Cell::new(0);
    wait_until("every descriptor to be taken", WAIT_TIMEOUT, || {
        looks.set(if used(proxy) < FD_LIMIT - RESERVED_FDS { 0 } else { looks.get() + 1 });
        looks.get() > 30
    });
}

/// Waits until the listener has accepted so many clients, of which so many are left. Those that
/// have left while they were in the kernel's queue take all descriptors once more, for a moment.
#[track_caller]
fn wait_until_gone(proxy: &Evenkeel, accepted: u64, open: u64) {
    wait_until("the others to have come and gone", WAIT_TIMEOUT, || {
        let web = proxy.admin.listener("web");
        web.accepted == accepted && web.open == open
    });
}

/// Opens connections without sending anything; the kernel accepts them whether we do or not.
fn flood(addr: &Addr, connections: usize) -> Vec<Stream> {
    (0..connections).map(|_| Stream::connect(addr, WAIT_TIMEOUT).unwrap()).collect()
}

#[test]
fn f35_descriptor_exhaustion_causes_no_spin_and_keeps_existing_connections() {
    need!("prlimit");
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let web: Addr = proxy.web().into();
    let mut socket = WebSocket::connect(&web, "/", Duration::from_secs(60)).unwrap();
    let mut stream = Client::idle(proxy.listener_addr("db"));
    // It connects last, so that the idle connection to the target is left to it.
    let mut kept = Client::idle(&web);
    let flood = flood(&web, 300);
    wait_until_exhausted(&proxy);

    // What is wasted while nothing can be done shows only over time.
    let before = proxy.cpu_seconds();
    let sent_at = Instant::now();
    let mut responses = 0;
    while sent_at.elapsed() < Duration::from_secs(2) {
        assert_eq!(kept.get("/").status, 200, "a kept connection");
        socket.send("x").unwrap();
        assert_eq!(socket.receive().unwrap(), "x", "a WebSocket");
        assert_eq!(stream.get("/").status, 200, "a TCP stream");
        responses += 3;
        std::thread::sleep(Duration::from_millis(20));
    }
    let burnt = proxy.cpu_seconds() - before;
    println!(
        "F35: {responses} answers over what stood, {burnt:.2} s of CPU in {:?}",
        sent_at.elapsed()
    );
    assert!(burnt < 0.5, "it spins: {burnt} s of CPU in {:?}", sent_at.elapsed());
    assert_eq!(used(&proxy), FD_LIMIT - RESERVED_FDS);

    drop(flood);
    wait_until_gone(&proxy, 302, 2);
    let plan = LoadPlan { connections: 4, requests: Some(200), ..LoadPlan::default() };
    reconcile(&Load::run(&web, plan), &[origin.journal()]).assert_all_succeeded("F35 after");
    let rejected = proxy.admin.metric("evenkeel_accept_errors_total", &[r#"listener="web""#]);
    assert!(rejected >= 1.0, "nobody counted that accepting failed");
    // It pauses for 50 ms after each failed attempt; more attempts than that would mean a busy
    // loop.
    assert!(rejected < 2_000.0, "{rejected} vain tries");
    let state = proxy.admin.target("app", &origin).state;
    assert_eq!(state, TargetState::Up, "our shortage, not the target's");
    wait_until("the descriptors to be given back", WAIT_TIMEOUT, || used(&proxy) < FD_LIMIT / 2);
}

/// Sends an incomplete head on each of these connections.
fn half_heads(addr: &Addr, connections: usize) -> Vec<Stream> {
    let mut streams = flood(addr, connections);
    for stream in &mut streams {
        // A rejected connection may be closed already.
        let _ = stream.write_all(b"GET / HTTP/1.1\r\nhost:");
    }
    streams
}

#[test]
fn f35_descriptor_exhaustion_is_logged_and_the_admin_api_works() {
    need!("prlimit");
    let origin = Origin::start("a");
    let config = Config::http().target(&origin).listener("timeouts.header = '1h'");
    let begun = Instant::now();
    let proxy = launch(&config).wrap(&["prlimit", "--nofile=128:128"]).start();
    let _clients = half_heads(&proxy.web().into(), 300);
    // And the same at the API, by clients without any permission.
    let _strangers = half_heads(proxy.admin.addr(), 100);
    assert!(proxy.wait_stderr("LimitNOFILE", WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());

    for n in 1..=20 {
        assert_eq!(proxy.admin.request("GET", "/health", "").status, 200);
        assert!(proxy.admin.status().listeners_count > 0);
        // A reload reads a file, and opens a socket per worker and one more.
        let more = config.clone().add_listener(format!("more-{n}"), "http", "app", "");
        assert!(!proxy.reload(more).changes.is_empty());
        assert!(!run_cli_on(&proxy, &["status"]).expect_success().is_empty());
    }
    let logged =
        proxy.stderr().lines().filter(|line| line.contains("descriptors is reached")).count();
    assert!(
        logged as u64 <= 1 + begun.elapsed().as_secs() / 60,
        "more than once a minute: {}",
        proxy.stderr()
    );
    // Clients in the kernel's queue count neither as connections nor as ended ones.
    let web = proxy.admin.listener("web");
    assert!(web.open < 128 && web.connections_ended.is_empty(), "{web:?}");
}

#[test]
fn f35_accepting_resumes_when_some_connections_end() {
    need!("prlimit");
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let web: Addr = proxy.web().into();
    let mut flood = flood(&web, 200);
    wait_until_exhausted(&proxy);
    // Clients in the kernel's queue are admitted one by one as others leave.
    let mut late = flood.split_off(190);
    drop(flood);
    let sent_at = Instant::now();
    wait_until_gone(&proxy, 200, 10);
    let mut client = Client::connect(&web);
    assert_eq!(client.get("/").status, 200);
    println!("F35: accepted again after {:?}", sent_at.elapsed());
    let mut last = Client::from(late.pop().unwrap());
    assert_eq!(last.get("/").status, 200, "one that waited through the shortage");
}

#[test]
fn f35_dial_failure_from_descriptor_exhaustion_is_a_503() {
    need!("prlimit");
    let a = Origin::start("a");
    let b = Origin::start("b");
    let config = Config::http().target(&a).pool("passive = { connect_errors = 1 }");
    let proxy = start(config.add_pool("b", [&b], ""));
    let web: Addr = proxy.web().into();
    // The first clients are admitted, and leave no descriptor for a connection to a target.
    let mut clients: Vec<Client> = (0..2 * FD_LIMIT).map(|_| Client::connect(&web)).collect();
    wait_until_exhausted(&proxy);
    for client in &mut clients[..5] {
        let response = client.get("/");
        assert_eq!(response.status_and_reason(), (503, "overloaded"), "{response:?}");
    }
    clients.truncate(3);
    wait_until_gone(&proxy, 2 * FD_LIMIT as u64, 3);
    wait_until("descriptors to be free", WAIT_TIMEOUT, || {
        used(&proxy) < FD_LIMIT - RESERVED_FDS - 10
    });
    assert_eq!(clients[0].get("/").status, 200);
    let seen = proxy.admin.target("app", &a);
    let is_used = matches!(seen.state, TargetState::Up | TargetState::Unknown);
    assert!(is_used && seen.failures_in_a_row == 0, "{seen:?}");
    let is_ejection = |event: &&Event| event.to == Some(TargetState::Ejected);
    assert_eq!(
        proxy.admin.events().iter().filter(is_ejection).count(),
        0,
        "our own shortage was held against a target"
    );
}

#[test]
fn unauthenticated_peers_cannot_use_up_the_reserved_descriptors() {
    need!("prlimit");
    for table in ["[sync]\npeers = '127.0.0.1:1'\nsecret.env = 'KEY'", "[cluster]\nkey.env = 'KEY'"]
    {
        let origin = Origin::start("a");
        let port = reserve_port();
        let config =
            Config::http().workers(1).target(&origin).append(format!("{table}\nbind = '{port}'"));
        let proxy = launch(config)
            .env("KEY", "abcdefghijklmnopqrstuvwxyz0123456789ABCDEFG")
            .wrap(&["prlimit", &format!("--nofile={FD_LIMIT}:{FD_LIMIT}")])
            .start();
        let mut silent = Vec::new();
        for n in 0..120_u8 {
            silent.push(Client::connect_from([127, 0, 0, 1 + n % 16].into(), port.addr()));
            assert!(
                proxy.fd_count() <= FD_LIMIT - RESERVED_FDS / 2,
                "{table}: {:?}",
                proxy.descriptors()
            );
        }
        assert_eq!(proxy.admin.request("GET", "/health", "").status, 200);
        assert!(proxy.admin.reload().changes.is_empty());
    }
}

#[test]
fn idle_connections_of_all_workers_give_way_to_requests_and_clients() {
    need!("prlimit");
    evenkeel_net::raise_descriptor_limit().unwrap();
    let origins: Vec<_> = (0..150).map(|_| Origin::start("a")).collect();
    let config = Config::http().workers(8).targets(&origins).pool("keep_alive_timeout = '1h'");
    let proxy = launch(config).wrap(&["prlimit", "--nofile=512:512"]).start();
    let web = proxy.web();

    // The clients stay connected, which spreads them over the workers.
    let mut clients = Vec::new();
    for _ in 0..40 {
        let mut client = Client::connect(web);
        for _ in 0..30 {
            assert_eq!(client.get("/").status, 200);
        }
        clients.push(client);
    }
    assert!(proxy.wait_stderr("LimitNOFILE", WAIT_TIMEOUT).is_some());

    clients.extend((0..150).map(|_| Client::idle(web)));
}

#[test]
fn the_last_idle_connection_gives_way_to_a_request_but_not_to_a_flood() {
    need!("prlimit");
    let [a, b] = ["a", "b"].map(Origin::start);
    let config =
        Config::http().target(&a).route("path = '/b'", "pool = 'b'").add_pool("b", [&b], "");
    let proxy = start(config);
    let web: Addr = proxy.web().into();
    let mut client = Client::idle(&web);
    let _flood = flood(&web, 100);
    wait_until_exhausted(&proxy);

    for path in ["/b", "/"].repeat(20) {
        assert_eq!(client.get(path).status, 200, "{path}");
    }
}

#[test]
fn idle_connections_give_way_to_a_file() {
    need!("prlimit");
    let origins = ["a"; 4].map(Origin::start);
    let files = TempDir::new();
    files.write("file", "text");
    let config = Config::http().targets(&origins).pool("algorithm = 'round-robin'");
    let proxy = start(config.route("path = '/file'", format!("files.root = {:?}", files.path())));
    let web: Addr = proxy.web().into();

    let mut clients = Vec::new();
    while used(&proxy) < FD_LIMIT - RESERVED_FDS {
        clients.push(Client::idle(&web));
    }
    assert_eq!(clients[0].get("/file").text(), "text");
}
