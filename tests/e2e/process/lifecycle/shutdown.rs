//! F29: shutdown. Accepted requests are completed, no client finds a closed port, and the exit code
//! reports the outcome.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::time::{Duration, Instant};

use evenkeel_testkit::timing::{TimedStep, retry_if_late};
use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, Load, LoadPlan, Origin, ReadErrorKind, RequestOutcome,
    Response, Stream, TempDir, WAIT_TIMEOUT, WebSocket, assert_timed_out, get, reconcile, signal,
    wait_until,
};

use crate::process::helpers::logged_problems;
use crate::support::{launch, start};

/// The exit code if everything drained: every close was announced, and the process ended by itself.
const EXIT_DRAINED: Option<i32> = Some(0);
const EXIT_GRACE_EXPIRED: Option<i32> = Some(3);
const EXIT_INTERRUPTED: Option<i32> = Some(130);

/// A configuration with this grace time; most tests only need it not to expire.
fn with_grace(grace: &str, origin: &Origin) -> Config {
    Config::http().top_level(format!("grace = '{grace}'")).target(origin)
}

fn ready(proxy: &Evenkeel) -> Response {
    proxy.admin.request("GET", "/ready", "")
}

/// Sends SIGTERM, and waits until it has been handled.
fn terminate(proxy: &Evenkeel) {
    proxy.signal(signal::SIGTERM);
    wait_until("/ready to say 503", WAIT_TIMEOUT, || ready(proxy).status == 503);
}

#[test]
fn f29_sigterm_under_load_finishes_every_request_and_ends_with_0() {
    for stop in [signal::SIGTERM, signal::SIGINT] {
        let a = Origin::start("a");
        let b = Origin::start("b");
        let proxy = start(with_grace("20s", &a).target(&b));
        let plan = LoadPlan {
            connections: 8,
            methods: vec!["GET", "POST"],
            body_bytes: 1000,
            pause: Duration::from_millis(1),
            ..LoadPlan::default()
        };
        let load = Load::start(proxy.web(), plan);
        load.wait_responses(1_500);
        proxy.signal(stop);
        let sent_at = Instant::now();
        assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), EXIT_DRAINED, "{}", proxy.stderr());
        println!("F29: drained in {:?}", sent_at.elapsed());
        let client = load.stop();
        let is_logged = |number: u64| {
            let last = client.records.iter().rfind(|record| record.connection == number);
            last.is_some_and(|last| {
                matches!(last.outcome, RequestOutcome::Responded { close_seen: true, .. })
            })
        };
        let untold: Vec<u64> =
            (1..=client.connections() as u64).filter(|number| !is_logged(*number)).collect();
        assert!(untold.is_empty(), "connections {untold:?} ended without a word");
        reconcile(&client, &[a.journal(), b.journal()]).assert_none_lost("F29");
    }
}

#[test]
fn f29_slow_requests_and_streams_are_finished_before_the_end() {
    let origin = Origin::start("a");
    origin.set(|behaviour| behaviour.delay_head = Duration::from_millis(700));
    let proxy = start(with_grace("20s", &origin).add_listener("db", "tcp", "app", ""));
    let plan = LoadPlan {
        connections: 10,
        requests: Some(10),
        methods: vec!["POST"],
        body_bytes: 9,
        ..LoadPlan::default()
    };
    let load = Load::start(proxy.web(), plan);
    let mut stream = Client::connect(proxy.listener_addr("db"));
    stream.send(get("/tcp"));
    origin.wait_requests(11);
    terminate(&proxy);
    assert_eq!(stream.response("GET").status, 200);
    origin.reset_behaviour();
    assert_eq!(stream.get("/again").status, 200, "a TCP stream goes on until it ends by itself");
    assert!(proxy.exited().is_none(), "it ended with a stream open");
    drop(stream);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), EXIT_DRAINED, "{}", proxy.stderr());
    reconcile(&load.finish(), &[origin.journal()]).assert_all_succeeded("F29 slow");
}

#[test]
fn f29_idle_clients_get_one_more_response_and_ready_turns_503() {
    let origin = Origin::start("a");
    let proxy = start(with_grace("20s", &origin).workers(1));
    let web = proxy.web();
    let busy = std::cell::RefCell::new(Client::idle(web));
    let mut clients: Vec<Client> = (0..20).map(|_| Client::idle(web)).collect();
    let mut fresh = Client::connect(web);
    assert_eq!(ready(&proxy).status, 200);
    terminate(&proxy);
    assert_eq!(ready(&proxy).status_and_reason(), (503, "draining"));
    assert_eq!(proxy.admin.request("GET", "/health", "").status, 200, "it lives, though it drains");
    assert!(proxy.admin.status().draining);
    wait_until("the worker to drain", WAIT_TIMEOUT, || busy.borrow_mut().get("/").closes());
    drop(busy);
    assert!(Stream::connect(&web.into(), WAIT_TIMEOUT).is_err());
    assert!(
        clients.iter_mut().all(|client| !client.is_readable()),
        "an idle client met a closed door"
    );
    for mut client in clients {
        let response = client.get("/");
        assert!(response.status == 200 && response.closes(), "{response:?}");
        client.assert_closed_cleanly();
    }
    let response = fresh.get("/");
    assert!(response.status == 200 && response.closes(), "{response:?}");
    drop(fresh);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), EXIT_DRAINED, "{}", proxy.stderr());
}

#[test]
fn f29_expired_grace_period_closes_connections_and_sets_the_exit_code() {
    let origin = Origin::start("a");
    let proxy = start(with_grace("500ms", &origin));
    origin.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
    let mut hung = Client::connect(proxy.web());
    hung.send(get("/"));
    origin.wait_requests(1);
    let sent_at = Instant::now();
    proxy.signal(signal::SIGTERM);
    let code = proxy.wait_exit(WAIT_TIMEOUT).code();
    assert_timed_out(sent_at, Duration::from_millis(500));
    assert_eq!(code, EXIT_GRACE_EXPIRED, "{}", proxy.stderr());
    let end = hung.try_response("GET").unwrap_err();
    assert!(matches!(end.cause, ReadErrorKind::Reset | ReadErrorKind::Closed), "{end:?}");
    let line = proxy.wait_stderr("grace period has expired", WAIT_TIMEOUT).unwrap_or_default();
    assert!(line.contains("closing 1 remaining connection"), "{}", proxy.stderr());
}

#[test]
fn f29_a_websocket_lives_until_the_grace_time_is_over() {
    let origin = Origin::start("a");
    let proxy = start(with_grace("1s", &origin));
    let mut socket = WebSocket::connect(proxy.web(), "/", 6 * WAIT_TIMEOUT).unwrap();
    let sent_at = Instant::now();
    proxy.signal(signal::SIGTERM);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), EXIT_GRACE_EXPIRED, "{}", proxy.stderr());
    assert!(sent_at.elapsed() >= Duration::from_secs(1), "it was cut early");
    assert!(matches!(socket.receive(), Err(ReadErrorKind::Closed | ReadErrorKind::Reset)));
}

#[test]
fn f29_websocket_that_closes_in_time_allows_a_clean_exit() {
    let origin = Origin::start("a");
    let proxy = start(with_grace("1h", &origin));
    let mut socket = WebSocket::connect(proxy.web(), "/", 6 * WAIT_TIMEOUT).unwrap();
    terminate(&proxy);
    socket.send("still there?").unwrap();
    assert_eq!(socket.receive().unwrap(), "still there?");
    socket.close().unwrap();
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), EXIT_DRAINED, "{}", proxy.stderr());
}

#[test]
fn a_second_signal_stops_at_once_with_a_code_of_its_own() {
    for second in [signal::SIGTERM, signal::SIGINT] {
        let origin = Origin::start("a");
        origin.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
        let proxy = start(with_grace("1h", &origin));
        let mut hung = Client::connect(proxy.web());
        hung.send(get("/"));
        origin.wait_requests(1);
        let sent_at = Instant::now();
        terminate(&proxy);
        assert!(!hung.is_readable(), "the first signal cut a request");
        // A second signal counts only if it comes half a second after the first.
        wait_until("the second wish to be heard", WAIT_TIMEOUT, || {
            proxy.signal(second);
            proxy.exited().is_some()
        });
        assert!(sent_at.elapsed() >= Duration::from_millis(500), "the same wish was taken for two");
        assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), EXIT_INTERRUPTED, "{}", proxy.stderr());
        assert!(hung.try_response("GET").is_err());
    }
}

#[test]
fn duplicate_signal_does_not_force_shutdown() {
    retry_if_late(|| {
        let origin = Origin::start("a");
        origin.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
        let proxy = start(with_grace("1h", &origin));
        let mut client = Client::connect(proxy.web());
        client.send(get("/"));
        origin.wait_requests(1);
        // On a busy machine, they may arrive far enough apart to count as two.
        let hurry = TimedStep::within(Duration::from_millis(500));
        proxy.signal(signal::SIGTERM);
        assert!(proxy.wait_stderr("stopping: ", WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
        proxy.signal(signal::SIGTERM);
        proxy.signal(signal::SIGINT);
        origin.reset_behaviour();
        let status = client.try_response("GET").ok().map(|response| response.status);
        drop(client);
        let code = proxy.wait_exit(WAIT_TIMEOUT).code();
        drop(hurry);
        assert_eq!((status, code), (Some(200), EXIT_DRAINED), "{}", proxy.stderr());
    });
}

#[test]
fn an_idle_process_ends_at_once() {
    let origin = Origin::start("a");
    for config in [Config::http(), Config::tcp()] {
        let config = config.target(&origin).top_level("grace = '1h'");
        // The five seconds that clients have for one more request would show in every run, a busy
        // machine only in some.
        wait_until("an end that waits for no client", 3 * WAIT_TIMEOUT, || {
            let proxy = start(&config);
            let sent_at = Instant::now();
            proxy.signal(signal::SIGTERM);
            assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), EXIT_DRAINED, "{}", proxy.stderr());
            assert!(!proxy.dir().join("admin.sock").exists(), "the admin socket is left behind");
            sent_at.elapsed() < Duration::from_secs(4)
        });
    }
}

#[test]
fn stopping_process_reports_its_open_connections() {
    let origin = Origin::start("a");
    for (open, expected) in
        [(1, "stopping: 1 connection open"), (3, "stopping: 3 connections open")]
    {
        let proxy = start(with_grace("20s", &origin));
        drop(Client::idle(proxy.web()));
        let _clients: Vec<Client> = (0..open).map(|_| Client::idle(proxy.web())).collect();
        wait_until("the closed one to be gone", WAIT_TIMEOUT, || {
            proxy.admin.connections().len() == open
        });
        proxy.signal(signal::SIGTERM);
        let line = proxy.wait_stderr("stopping: ", WAIT_TIMEOUT).unwrap_or_default();
        assert!(line.contains(expected), "{}", proxy.stderr());
    }
}

#[test]
fn closing_only_idle_connections_is_a_clean_exit() {
    let origin = Origin::start("a");
    let proxy = start(with_grace("500ms", &origin));
    let mut idle = Client::idle(proxy.web());
    wait_until("its request to have ended", WAIT_TIMEOUT, || {
        proxy.admin.connections()[0].target.is_none()
    });
    proxy.signal(signal::SIGTERM);
    // The client sent no further request, so nothing was lost.
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), EXIT_DRAINED, "{}", proxy.stderr());
    assert_eq!(
        logged_problems(&proxy),
        [""; 0],
        "nothing was cut, so there is nothing to complain about"
    );
    idle.assert_closed();
}

#[test]
fn idle_clients_do_not_delay_shutdown_for_the_whole_grace_period() {
    let origin = Origin::start("a");
    let proxy = start(with_grace("1h", &origin));
    let mut idle = Client::idle(proxy.web());
    proxy.signal(signal::SIGTERM);
    assert_eq!(proxy.wait_exit(Duration::from_secs(20)).code(), EXIT_DRAINED, "{}", proxy.stderr());
    idle.assert_closed_cleanly();
}

#[test]
fn pid_file_exists_while_the_process_runs() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).top_level("pid_file = '{dir}/evenkeel.pid'"));
    let path = proxy.dir().join("evenkeel.pid");
    assert_eq!(fs::read_to_string(&path).unwrap().trim(), proxy.pid().to_string());
    proxy.signal(signal::SIGTERM);
    proxy.wait_exit(WAIT_TIMEOUT);
    assert!(!path.exists(), "the pid file is left behind");
}

#[test]
fn unwritable_pid_file_is_reported_with_its_cause() {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin).top_level("pid_file = '{dir}/absent/evenkeel.pid'");
    let failed = launch(config).try_start().unwrap_err();
    assert_eq!(failed.status.and_then(|status| status.code()), Some(1), "{failed}");
    assert!(
        failed.stderr.contains("absent/evenkeel.pid") && failed.stderr.contains("folder"),
        "{failed}"
    );
    assert_eq!(failed.stderr.lines().count(), 1, "{failed}");
}

/// The next message to the service manager, as `KEY=VALUE` lines.
fn next_notification(manager: &UnixDatagram) -> Vec<String> {
    let mut bytes = [0; 4096];
    let read = manager.recv(&mut bytes).expect("a message to the service manager");
    String::from_utf8_lossy(&bytes[..read]).lines().map(str::to_owned).collect()
}

#[test]
fn systemd_is_notified_of_start_reload_and_stop() {
    let dir = TempDir::new();
    let path = dir.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let origin = Origin::start("a");
    let launch =
        launch(Config::http().target(&origin)).env("NOTIFY_SOCKET", path.to_str().unwrap());
    let proxy = launch.start();
    assert_eq!(next_notification(&manager), ["READY=1"]);
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
    for broken in [false, true] {
        if broken {
            fs::write(proxy.config_path(), "[").unwrap();
        }
        proxy.signal(signal::SIGHUP);
        let reloading = next_notification(&manager);
        // systemd.service(5), Type=notify-reload: both in one message.
        let stamp = reloading.iter().find_map(|line| line.strip_prefix("MONOTONIC_USEC="));
        assert!(
            reloading.contains(&"RELOADING=1".to_owned())
                && stamp.is_some_and(|n| n.parse::<u64>().is_ok())
        );
        assert_eq!(next_notification(&manager), ["READY=1"]);
    }
    proxy.signal(signal::SIGTERM);
    assert_eq!(next_notification(&manager), ["STOPPING=1"]);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), EXIT_DRAINED);
}

#[test]
fn missing_notify_socket_is_harmless() {
    let origin = Origin::start("a");
    let launch = launch(Config::http().target(&origin)).env("NOTIFY_SOCKET", "/nowhere/notify");
    let proxy = launch.start();
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
}
