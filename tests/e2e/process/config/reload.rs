//! F21: the configuration is reloaded again and again, in every possible way, and no client
//! notices.

use std::fs;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use evenkeel_test_size::test_size;
use evenkeel_testkit::{
    ClientJournal, Config, Evenkeel, Load, LoadPlan, Origin, RequestOutcome, TempDir, WAIT_TIMEOUT,
    WebSocket, reconcile, wait_until,
};

use crate::process::helpers::run_cli_on;
use crate::support::{launch, start};

const WEBSOCKETS: usize = 20;

/// The origins behind all listeners; the TCP listener has its own.
struct Origins {
    http: [Origin; 3],
    tcp: Origin,
}

impl Origins {
    fn start() -> Self {
        Self { http: ["a", "b", "c"].map(Origin::start), tcp: Origin::start("tcp") }
    }

    /// The `n`th configuration: `web` and `db` stay, everything else about them changes.
    fn config(&self, n: usize) -> Config {
        const ALGORITHMS: [&str; 6] =
            ["round-robin", "least-connections", "random", "p2c", "maglev", "consistent-hash"];
        let [a, b, c] = &self.http;
        let weight = format!("weight = {}", 1 + n % 5);
        let config = Config::http().listener(format!("max_connections = {}", 1000 + n));
        let config = config.pool(format!("algorithm = '{}'", ALGORITHMS[n % ALGORITHMS.len()]));
        // Origin c is removed and added again with requests in progress.
        let third = (!n.is_multiple_of(3)).then_some(c);
        let mut config = config.target_with(a, &weight).target(b).targets(third);
        config = config.add_listener("db", "tcp", "db", "").add_pool("db", [&self.tcp], "");
        config = config
            .append(format!("[pool.api]\ntargets = ['{b}', {{ address = '{a}', {weight} }}]"));
        // The load's own path is routed explicitly or by default, in turn; other routes come and
        // go.
        for route in 0..n % 4 {
            let path =
                if route == 0 { "/jobs/**".to_owned() } else { format!("/other-{n}-{route}/**") };
            config = config.route(format!("path = '{path}'"), "pool = 'api'");
        }
        let name = format!("extra-{n}");
        for extra in 0..n % 3 {
            config = config.add_listener(format!("extra-{}", (n + extra) % 5), "http", &name, "");
        }
        config.add_pool(name, [c], "")
    }
}

/// WebSockets that constantly exchange messages.
struct WebSocketLoad {
    stop: Arc<AtomicBool>,
    messages: Arc<AtomicU64>,
    threads: Vec<JoinHandle<Result<(), String>>>,
}

impl WebSocketLoad {
    fn start(proxy: &Evenkeel) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let messages = Arc::new(AtomicU64::new(0));
        let web = proxy.web();
        let threads = (0..WEBSOCKETS).map(|number| {
            // This limits the whole life of the connection, and on a busy machine two hundred
            // reloads take a minute.
            let socket = WebSocket::connect(web, "/jobs/socket", Duration::from_secs(600)).unwrap();
            let stop = Arc::clone(&stop);
            let messages = Arc::clone(&messages);
            std::thread::spawn(move || exchange_messages(socket, number, &stop, &messages))
        });
        Self { threads: threads.collect(), stop, messages }
    }

    fn messages(&self) -> u64 {
        self.messages.load(Relaxed)
    }

    /// Checks that each of them closes properly.
    fn finish(self) {
        // All of them exchange one more message after the last reload.
        let more = self.messages() + 2 * WEBSOCKETS as u64;
        wait_until("more messages", WAIT_TIMEOUT, || {
            self.messages() >= more || self.threads.iter().any(JoinHandle::is_finished)
        });
        self.stop.store(true, Relaxed);
        let ends: Vec<_> = self.threads.into_iter().map(|thread| thread.join().unwrap()).collect();
        let cut: Vec<_> = ends.iter().filter(|end| end.is_err()).collect();
        println!("F21: {} of {WEBSOCKETS} WebSockets cut", cut.len());
        assert!(cut.is_empty(), "{cut:?}");
    }
}

fn exchange_messages(
    mut socket: WebSocket,
    number: usize,
    stop: &AtomicBool,
    messages: &AtomicU64,
) -> Result<(), String> {
    let mut count = 0;
    while !stop.load(Relaxed) {
        count += 1;
        let text = format!("message {count} of socket {number}");
        let cut =
            |what: &str, cause| format!("socket {number}: {what} of message {count}: {cause:?}");
        socket.send(&text).map_err(|cause| cut("sending", cause))?;
        let response = socket.receive().map_err(|cause| cut("echo", cause))?;
        if response != text {
            return Err(format!("socket {number}: {response:?} instead of {text:?}"));
        }
        messages.fetch_add(1, Relaxed);
        std::thread::sleep(Duration::from_millis(10));
    }
    socket.close().map_err(|cause| format!("socket {number}: close: {cause:?}"))
}

/// Checks that no connection of the load was closed, announced or not: its listener stays.
fn assert_none_closed(name: &str, plan_connections: usize, client: &ClientJournal) {
    let closing = client
        .count(|outcome| matches!(outcome, RequestOutcome::Responded { close_seen: true, .. }));
    assert_eq!(
        (client.connections(), closing),
        (plan_connections, 0),
        "{name}: connections used, and closed"
    );
}

#[test]
#[ignore = "takes long"]
fn f21_reloads_under_load_lose_no_request_and_cut_no_websocket() {
    let reloads = test_size(40, 200);
    let origins = Origins::start();
    let proxy = start(origins.config(0));
    let plan = LoadPlan {
        connections: 6,
        methods: vec!["GET", "POST"],
        body_bytes: 700,
        path: "/jobs/x".into(),
        pause: Duration::from_millis(1),
        ..LoadPlan::default()
    };
    let http = Load::start(proxy.web(), plan.clone());
    let slower = LoadPlan { connections: 4, pause: Duration::from_millis(5), ..plan };
    let tcp = Load::start(proxy.listener_addr("db"), slower);
    let sockets = WebSocketLoad::start(&proxy);
    let mut requests = 0;
    let mut total = 0.0;
    let started = Instant::now();
    for n in 1..=reloads {
        proxy.write_config(origins.config(n));
        match n % 10 {
            0 => {
                let changes = run_cli_on(&proxy, &["reload"]).expect_success();
                assert!(changes.contains(&format!("extra-{n}")), "{changes}");
            }
            1..=4 => drop(proxy.reload_by_sighup()),
            _ => {
                let changes = proxy.admin.reload().changes;
                assert!(changes.concat().contains(&format!("extra-{n}")), "{changes:?}");
            }
        }
        http.wait_responses(15);
        let web = proxy.admin.listener("web");
        assert_eq!(web.max_connections as usize, 1000 + n, "reload {n} was not adopted");
        let now = web.requests;
        assert!(
            now >= requests,
            "the counter of requests went back from {requests} to {now} at reload {n}"
        );
        requests = now;
        if n % 20 == 0 {
            let metric =
                proxy.admin.metric("evenkeel_listener_requests_total", &[r#"listener="web""#]);
            assert!(
                metric >= total && metric >= requests as f64,
                "{metric} after {total} and {requests}"
            );
            total = metric;
        }
    }
    println!("F21: {reloads} reloads in {:?}", started.elapsed());
    sockets.finish();
    let http = http.stop();
    let tcp = tcp.stop();
    let journals = origins.http.each_ref().map(Origin::journal);
    reconcile(&http, &journals).assert_all_succeeded("F21 HTTP");
    reconcile(&tcp, &[origins.tcp.journal()]).assert_all_succeeded("F21 TCP");
    assert_none_closed("F21 HTTP", 6, &http);
    assert_none_closed("F21 TCP", 4, &tcp);
    // Every single request was counted, across all reloads.
    let all = (http.records.len() + WEBSOCKETS) as f64;
    assert_eq!(proxy.admin.metric("evenkeel_listener_requests_total", &[r#"listener="web""#]), all);
}

#[test]
fn watched_include_can_appear_after_startup() {
    let config = Config::http().target("127.0.0.1:1").top_level("watch = true");
    let proxy = start(config.top_level("include = ['conf.d/*.toml', 'more/*.toml']"));
    let pool = |name: &str| format!("[pool.{name}]\ntargets = [\"127.0.0.1:2\"]\n");
    let has = |name: &str| proxy.admin.pools().iter().any(|pool| pool.name == name);
    let wait = |name: &str| wait_until(name, WAIT_TIMEOUT, || has(name));
    let conf = proxy.dir().join("conf.d");
    // Neither of the folders existed at the start, nor a file in them.
    fs::create_dir(&conf).unwrap();
    fs::write(conf.join("a.toml"), pool("late")).unwrap();
    wait("late");
    let more = proxy.dir().join("more");
    fs::create_dir(&more).unwrap();
    fs::write(more.join("pools.toml"), pool("later")).unwrap();
    wait("later");
    // A folder that was replaced is a new one.
    fs::rename(&conf, proxy.dir().join("old.d")).unwrap();
    wait_until("the old folder's pool to go", WAIT_TIMEOUT, || !has("late"));
    fs::create_dir(&conf).unwrap();
    fs::write(conf.join("b.toml"), pool("again")).unwrap();
    wait("again");
    fs::write(conf.join("c.toml"), pool("another")).unwrap();
    wait("another");
    // So is one that was removed and created again at once, though it may have the same inode.
    fs::remove_dir_all(&conf).unwrap();
    fs::create_dir(&conf).unwrap();
    fs::write(conf.join("d.toml"), pool("fourth")).unwrap();
    wait("fourth");
    fs::write(conf.join("e.toml"), pool("fifth")).unwrap();
    wait("fifth");
}

/// Runs a shell command in the directory of this balancer.
fn shell(proxy: &Evenkeel, line: &str) {
    let done = Command::new("sh").args(["-ec", line]).current_dir(proxy.dir()).output().unwrap();
    assert!(done.status.success(), "{line}: {}", String::from_utf8_lossy(&done.stderr));
}

#[test]
fn watched_file_is_followed_through_links_and_renames() {
    // How the path is prepared, the path itself, and how the file `next` replaces its content.
    let ways = [
        (
            "mkdir real; mv evenkeel.toml real; ln -s real/evenkeel.toml .",
            "evenkeel.toml",
            "cat next > real/evenkeel.toml",
        ),
        // As deployed by Capistrano and many others.
        (
            "mkdir r1; mv evenkeel.toml r1; ln -s r1 current",
            "current/evenkeel.toml",
            "r=r$(date +%N); mkdir $r; mv next $r/evenkeel.toml; ln -s $r new; mv -T new current",
        ),
        // As Kubernetes writes a ConfigMap.
        (
            "mkdir ..1; mv evenkeel.toml ..1; ln -s ..1 ..data; ln -s ..data/evenkeel.toml .",
            "evenkeel.toml",
            "d=..$(date +%N); mkdir $d; mv next $d/evenkeel.toml; ln -s $d ..tmp; mv -T ..tmp ..data",
        ),
        // One file with two names, like one that is mounted into a container.
        ("mkdir other; ln evenkeel.toml other/real", "evenkeel.toml", "cat next > other/real"),
    ];
    for (before, path, change) in ways {
        let config = |n| {
            let config = Config::http().target("127.0.0.1:1").top_level("watch = true");
            config.listener(format!("max_connections = {}", 1000 + n))
        };
        let prepare = format!("set -e; {before}; exec \"$@\"");
        let launch =
            launch(config(0)).args(&["run", "-c", path]).wrap(&["sh", "-c", &prepare, "sh"]);
        let proxy = launch.start();
        // Each change leads to another file than the one before.
        for n in 1..=3 {
            let next = config(n).append(format!("[admin]\nbind = '{}'", proxy.admin.addr()));
            fs::write(proxy.dir().join("next"), next.to_string()).unwrap();
            shell(&proxy, change);
            wait_until(&format!("change {n} by {change:?}"), WAIT_TIMEOUT, || {
                proxy.admin.listener("web").max_connections as usize == 1000 + n
            });
        }
    }
}

#[test]
fn watched_includes_are_followed_through_links() {
    let config = Config::http()
        .target("127.0.0.1:1")
        .top_level("watch = true")
        .top_level("include = ['conf.d/*.toml']");
    let prepare = "mkdir v1 v2 real; ln -s v1 conf.d; exec \"$@\"";
    let proxy = launch(config).wrap(&["sh", "-c", prepare, "sh"]).start();
    let wait = |name: &str| {
        wait_until(name, WAIT_TIMEOUT, || proxy.admin.pools().iter().any(|pool| pool.name == name));
    };
    let pool = |file: &str, name: &str| {
        fs::write(proxy.dir().join(file), format!("[pool.{name}]\ntargets = ['127.0.0.1:2']\n"))
            .unwrap();
    };
    pool("real/a", "first");
    shell(&proxy, "ln -s ../real/a v1/a.toml");
    wait("first");
    // Twice, since the first change may still be noticed by the scan of the new link.
    pool("real/a", "second");
    wait("second");
    pool("real/a", "third");
    wait("third");
    pool("v2/b.toml", "fourth");
    shell(&proxy, "ln -s v2 new; mv -T new conf.d");
    wait("fourth");
    pool("v2/b.toml", "fifth");
    wait("fifth");
}

#[test]
fn constant_writes_beside_a_watched_file_do_not_delay_reloads() {
    let dir = TempDir::new();
    let config = |n| {
        let config = Config::http().target("127.0.0.1:1").top_level("watch = true");
        let config = config.listener(format!("max_connections = {}", 1000 + n));
        config
            .append(format!("[admin]\nbind = 'unix:{}/admin.sock'", dir.path().display()))
            .to_string()
    };
    let path = dir.write("evenkeel.toml", &config(0));
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for writer in 0..3 {
            let files = [0, 1].map(|n| dir.path().join(format!("busy-{writer}-{n}")));
            let stop = &stop;
            scope.spawn(move || {
                while !stop.load(Relaxed) {
                    files.iter().for_each(|file| fs::write(file, "x").unwrap());
                }
            });
        }
        // If something fails here, the writers must be stopped all the same.
        let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let launch = launch(config(0)).args(&["run", "-c", &path.to_string_lossy()]);
            let proxy = launch.timeout(Duration::from_secs(60)).start();
            for n in 1..=2 {
                fs::write(&path, config(n)).unwrap();
                wait_until("the change to be adopted", WAIT_TIMEOUT, || {
                    proxy.admin.listener("web").max_connections as usize == 1000 + n
                });
            }
        }));
        stop.store(true, Relaxed);
        ended.unwrap();
    });
}

#[test]
#[ignore = "takes long"]
fn f21_watched_file_is_applied_under_load() {
    const RELOADS: usize = 8;
    let origins = Origins::start();
    let proxy = start(origins.config(0).top_level("watch = true"));
    let plan = LoadPlan { connections: 4, pause: Duration::from_millis(2), ..LoadPlan::default() };
    let load = Load::start(proxy.web(), plan);
    let sockets = WebSocketLoad::start(&proxy);
    for n in 1..=RELOADS {
        let config = origins.config(n).top_level("watch = true");
        if n % 2 == 0 {
            // Like an editor that rewrites the file in place, in a single write.
            let whole = config.append(format!("[admin]\nbind = '{}'", proxy.admin.addr()));
            fs::write(proxy.config_path(), whole.to_string()).unwrap();
        } else {
            proxy.write_config(config);
        }
        wait_until("the change to be seen", WAIT_TIMEOUT, || {
            proxy.admin.listener("web").max_connections as usize == 1000 + n
        });
    }
    sockets.finish();
    let client = load.stop();
    reconcile(&client, &origins.http.each_ref().map(Origin::journal))
        .assert_all_succeeded("F21 watch");
    assert_none_closed("F21 watch", 4, &client);
}

#[test]
fn reload_without_changes_is_reported_as_such() {
    let origins = Origins::start();
    let proxy = start(origins.config(1));
    assert_eq!(run_cli_on(&proxy, &["reload"]).expect_success(), "nothing changed\n");
    let reported = proxy.reload_by_sighup();
    assert_eq!((reported.adopted, reported.lines.len()), (Some(true), 0), "{reported:?}");
    assert!(proxy.wait_stderr("nothing changed", WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
}

#[test]
fn change_that_needs_a_restart_is_reported_and_the_rest_applied() {
    let origins = Origins::start();
    let proxy = start(origins.config(1));
    proxy.write_config(origins.config(2).workers(3));
    let changes = run_cli_on(&proxy, &["reload"]).expect_success();
    assert!(changes.contains("restart"), "{changes}");
    assert_eq!(proxy.admin.listener("web").max_connections, 1002);
    assert_eq!(proxy.admin.status().workers, 2);
}

#[test]
fn reload_returns_configuration_hints() {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin);
    let proxy = start(&config);
    // The address is in no network (RFC 5737), but might be added later.
    let odd = config.pool("source = '192.0.2.1'");
    let plan = proxy.reload(&odd);
    let place = format!("{}:", proxy.config_path().display());
    let is_logged = |line: &str| line.contains(&place) && line.contains("no address 192.0.2.1");
    assert!(plan.hints.len() == 1 && is_logged(&plan.hints[0]), "{plan:?}");
    let output = run_cli_on(&proxy, &["reload"]);
    assert!(output.stdout == "nothing changed\n" && is_logged(&output.stderr), "{output:?}");
    // Startup logs the hint, too.
    let again = start(&odd);
    assert!(
        again.wait_stderr("no address 192.0.2.1", WAIT_TIMEOUT).is_some(),
        "{}",
        again.stderr()
    );
}
