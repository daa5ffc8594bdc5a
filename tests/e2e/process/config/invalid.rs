//! F23, F24, F25: configurations that are invalid, half-written, empty, or very large. The old one
//! stays active.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_admin_api::{Event, EventKind};
use evenkeel_testkit::{
    AdminClient, Config, Evenkeel, Load, LoadPlan, Origin, Response, TempDir, WAIT_TIMEOUT,
    reconcile, signal, wait_until,
};

use crate::process::helpers::{run_cli, run_cli_on, wait_served};
use crate::support::{launch, start};

/// Constant, light load. A configuration is checked at a low priority, so more than this would
/// starve it on a busy machine.
fn light_load() -> LoadPlan {
    LoadPlan { connections: 4, pause: Duration::from_millis(25), ..LoadPlan::default() }
}

/// An invalid text, the position of its error, and a word from the message.
const INVALID_CONFIGS: [(&str, &str, &str); 12] = [
    ("[listener.web\nbind = \"127.0.0.1:0\"\n", "1:14", "]"),
    ("[listener.web]\nbind = \"127.0.0.1:0\"\nprotocol = \"ht", "3:15", "string"),
    (
        "[listener.web]\nbind = \"127.0.0.1:0\"\nprotocol = \"http\"\npool = 7\n[pool.app]\ntargets = []\n",
        "4:8",
        "pool",
    ),
    (
        "[listener.web]\nbind = \"127.0.0.1:0\"\nprotcol = \"http\"\npool = \"app\"\n[pool.app]\ntargets = []\n",
        "3:1",
        "protocol",
    ),
    (
        "grace = 30\n[listener.web]\nbind = \"127.0.0.1:0\"\nprotocol = \"http\"\npool = \"app\"\n[pool.app]\ntargets = []\n",
        "1:9",
        "30s",
    ),
    (
        "[listener.web]\nbind = \"127.0.0.1:0\"\nprotocol = \"http\"\npool = \"nowhere\"\n[pool.app]\ntargets = []\n",
        "4:8",
        "nowhere",
    ),
    (
        "[listener.web]\nbind = \"127.0.0.1\"\nprotocol = \"http\"\npool = \"app\"\n[pool.app]\ntargets = []\n",
        "2:8",
        "port",
    ),
    (
        "[listener.web]\nbind = \"127.0.0.1:0\"\nprotocol = \"http\"\npool = \"app\"\n[pool.app]\ntargets = [\"10.0.0.1:80\", \"10.0.0.1:80\"]\n",
        "6:27",
        "twice",
    ),
    (
        "[listener.web]\nbind = \"127.0.0.1:0\"\nprotocol = \"http\"\npool = \"app\"\n[pool.app]\ntargets = [{ address = \"10.0.0.1:80\", weight = 1001 }]\n",
        "6:48",
        "1000",
    ),
    (
        "[listener.web]\nbind = \"127.0.0.1:0\"\nprotocol = \"http\"\npool = \"app\"\n[pool.app]\ntargets = []\nalgorithm = \"round-robbin\"\n",
        "7:13",
        "round-robin",
    ),
    (
        "[listener.web]\nbind = \"127.0.0.1:0\"\nprotocol = \"http\"\npool = \"app\"\n[pool.app]\ntargets = []\n[pool.app]\n",
        "7:7",
        "twice",
    ),
    (
        "include = \"absent.toml\"\n[listener.web]\nbind = \"127.0.0.1:0\"\nprotocol = \"http\"\npool = \"app\"\n[pool.app]\ntargets = []\n",
        "1:11",
        "absent.toml",
    ),
];

#[test]
fn f23_invalid_file_is_rejected_with_its_position_and_the_old_config_stays() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let load = Load::start(proxy.web(), light_load());
    wait_served(&proxy);
    let before = proxy.admin.config();
    let served = proxy.admin.status().generation;
    let file = proxy.config_path().display().to_string();
    for (text, place, word) in INVALID_CONFIGS {
        fs::write(proxy.config_path(), text).unwrap();
        let at = format!("{file}:{place}: ");
        let error = run_cli_on(&proxy, &["reload"]).expect_failure(78);
        let is_logged = error.lines().any(|line| line.contains(&at) && line.contains(word));
        assert!(
            is_logged && error.contains("bad-config"),
            "{at:?} and {word:?} in\n{error}\nfor\n{text}"
        );
        let response = proxy.admin.request("POST", "/api/v1/reload", "");
        let body = response.text();
        assert!(
            response.status_and_reason() == (422, "bad-config") && body.contains(&at),
            "{body}"
        );
        assert!(body.contains("\"bad-config\""), "{body}");
        // `check` reports the same without a running process.
        let alone = run_cli(&["check", &file]).expect_failure(78);
        assert!(alone.contains(&format!("{file}:{place}")) && alone.contains(word), "{alone}");
        let last = proxy.reload_by_sighup();
        assert_eq!((last.reason.as_str(), last.adopted), ("bad-config", Some(false)), "{last:?}");
        assert!(proxy.wait_stderr(&at, WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
    }
    assert_eq!(
        (proxy.admin.config(), proxy.admin.status().generation),
        (before, served),
        "something was changed"
    );
    let client = load.stop();
    assert_eq!(client.connections(), 4);
    reconcile(&client, &[origin.journal()]).assert_all_succeeded("F23");
}

#[test]
fn f23_all_problems_are_reported_together() {
    let dir = TempDir::new();
    let path = dir.write(
        "c.toml",
        "grace = \"soon\"\n[listener.web]\nbind = \"nowhere\"\nprotocol = \"gopher\"\npool = \"app\"\nprotcol = 1\n[pool.app]\ntargets = [\"a\"]\n",
    );
    let error = run_cli(&["check", path.to_str().unwrap()]).expect_failure(78);
    for place in [":1:9", ":3:8", ":4:12", ":6:1", ":8:12"] {
        assert!(
            error.contains(&format!("{}{place}", path.display())),
            "{place} is missing in\n{error}"
        );
    }
    assert!(error.trim_end().ends_with("5 problems"), "{error}");
}

#[test]
fn f23_a_process_does_not_start_with_a_broken_file() {
    for (text, place, word) in INVALID_CONFIGS {
        // What the test kit appends must not repair or move the error.
        let text = format!("{text}\n[admin]\nbind = \"unix:{{dir}}/admin.sock\"\n");
        let failed = launch(text).try_start().unwrap_err();
        assert_eq!(failed.status.and_then(|status| status.code()), Some(78), "{failed}");
        let at = format!("evenkeel.toml:{place}");
        assert!(
            failed.stderr.contains(&at) && failed.stderr.contains(word),
            "{at:?} and {word:?} in\n{failed}"
        );
        assert!(failed.stdout.is_empty(), "{failed}");
    }
}

#[test]
fn missing_config_file_is_reported_by_name() {
    let failed = launch("").args(&["run", "-c", "{dir}/absent.toml"]).try_start().unwrap_err();
    assert_eq!(failed.status.and_then(|status| status.code()), Some(78), "{failed}");
    assert!(
        failed.stderr.contains("absent.toml") && failed.stderr.contains("no such file"),
        "{failed}"
    );
    assert_eq!(failed.stderr.lines().count(), 1, "{failed}");
    let error = run_cli(&["check", "/nowhere/absent.toml"]).expect_failure(78);
    assert!(error.contains("/nowhere/absent.toml") && error.contains("no such file"), "{error}");
}

#[test]
fn reload_of_a_deleted_file_is_rejected_and_the_old_config_stays() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let before = proxy.admin.config();
    fs::remove_file(proxy.config_path()).unwrap();
    let error = run_cli_on(&proxy, &["reload"]).expect_failure(78);
    assert!(error.contains("evenkeel.toml") && error.contains("no such file"), "{error}");
    assert_eq!(proxy.admin.config(), before);
}

/// The sequence number of the latest configuration event, and whether the configuration was
/// applied.
fn last_config_event(proxy: &Evenkeel) -> (u64, bool) {
    let last = proxy.admin.events().into_iter().rfind(|event| event.kind == EventKind::Config);
    last.map_or((0, true), |event| (event.sequence, event.adopted == Some(true)))
}

/// Waits for the next configuration event, and returns whether the configuration was applied.
fn next_config_applied(proxy: &Evenkeel, after: u64) -> bool {
    wait_until("a verdict about the changed file", WAIT_TIMEOUT, || {
        last_config_event(proxy).0 > after
    });
    last_config_event(proxy).1
}

#[test]
fn f24_a_file_that_is_rewritten_in_place_never_takes_the_routes_away() {
    let origin = Origin::start("a");
    let config = |n: u32| {
        let config = Config::http().without_default_pool().top_level("watch = true");
        let config = config.listener(format_args!("max_connections = {}", 1000 + n));
        let config = config.route("path = '/**'", format_args!("pool = 'p{}'", n % 40));
        (0..40).fold(config, |config, pool| config.add_pool(format_args!("p{pool}"), [&origin], ""))
    };
    let proxy = start(config(0));
    let whole = |n: u32| {
        config(n).append(format_args!("[admin]\nbind = '{}'", proxy.admin.addr())).to_string()
    };
    let load = Load::start(proxy.web(), light_load());
    for n in 1..=4 {
        let text = whole(n);
        let adopted = |written: &str| {
            let (before, _) = last_config_event(&proxy);
            // Truncating first would be a change of its own, with its own event if the test were
            // slow to continue.
            let mut file = fs::File::options().write(true).open(proxy.config_path()).unwrap();
            file.write_all(written.as_bytes()).unwrap();
            file.set_len(written.len() as u64).unwrap();
            drop(file);
            next_config_applied(&proxy, before)
        };
        // A slow writer: nothing yet, a part, the whole. The part ends within a word.
        assert!(!adopted(""), "an empty file was adopted");
        assert_eq!(proxy.admin.listener("web").max_connections, 1000 + n - 1);
        let part = &text[..text.len() * n as usize / 5];
        let part = &part[..part.rfind("pool = ").map_or(part.len(), |at| at + 6)];
        assert!(!adopted(part), "half a file was adopted:\n{part}");
        assert!(adopted(&text), "the whole file was refused");
        assert_eq!(proxy.admin.listener("web").max_connections, 1000 + n);
        load.wait_responses(50);
    }
    let client = load.stop();
    assert_eq!(client.connections(), 4);
    reconcile(&client, &[origin.journal()]).assert_all_succeeded("F24");
}

#[test]
fn f24_empty_or_missing_included_file_is_rejected() {
    let origin = Origin::start("a");
    let shared = TempDir::new();
    let pool = format!("[pool.app]\ntargets = [\"{}\"]\n", origin.addr());
    let path = shared.write("pools.toml", &pool);
    let listener = "[listener.web]\nbind = '127.0.0.1:0'\nprotocol = 'http'\npool = 'app'";
    let proxy = start(format!("include = '{}'\n{listener}\n", path.display()));
    let before = proxy.admin.config();
    let load = Load::start(proxy.web(), light_load());
    for text in ["", " \n", "# to be written\n", "[pool.app]\ntarg"] {
        fs::write(&path, text).unwrap();
        let error = run_cli_on(&proxy, &["reload"]).expect_failure(78);
        assert!(error.contains("pools.toml") || error.contains("\"app\""), "{error}");
    }
    fs::remove_file(&path).unwrap();
    run_cli_on(&proxy, &["reload"]).expect_failure(78);
    assert_eq!(proxy.admin.config(), before);
    fs::write(&path, &pool).unwrap();
    assert_eq!(run_cli_on(&proxy, &["reload"]).expect_success(), "nothing changed\n");
    reconcile(&load.stop(), &[origin.journal()]).assert_all_succeeded("F24 include");
}

/// `pools` pools that share all these targets, and as many routes.
fn large(origin: &Origin, pools: usize, targets: usize, routes: usize) -> Config {
    let mut config = Config::http().target(origin);
    for route in 0..routes {
        let when = match route % 4 {
            0 => format!("host = 'h{route}.example.com'"),
            1 => format!("path = '/r{route}/**'"),
            2 => format!("host = '*.w{route}.example.com', path = '/a/*/b'"),
            _ => format!("path = '/q{route}', method = ['POST'], header = {{ x-n = '{route}' }}"),
        };
        config = config.route(when, format_args!("pool = 'p{}'", route % pools));
    }
    let address = |n: usize| format!("10.{}.{}.{}:80", n / 62500, n / 250 % 250, n % 250 + 1);
    (0..pools).fold(config, |config, pool| {
        let mine = (0..targets).filter(|target| target % pools == pool);
        config.add_pool(format_args!("p{pool}"), mine.map(address), "")
    })
}

#[test]
#[ignore = "takes long"]
fn f25_two_thousand_pools_and_five_thousand_targets_are_served() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let load = Load::start(proxy.web(), light_load());
    proxy.write_config(large(&origin, 2_000, 5_000, 100));
    run_cli_on(&proxy, &["reload"]).expect_success();
    let status = proxy.admin.status();
    assert_eq!((status.pools_count, status.targets_total), (2_001, 5_001));
    let metrics = proxy.admin.request("GET", "/metrics", "");
    assert!(
        metrics.status == 200 && metrics.text().contains("pool=\"p1999\""),
        "{}",
        metrics.status
    );
    let glance = run_cli_on(&proxy, &["status"]).expect_success();
    assert!(glance.contains("1 of 5001 targets up, 5000 unknown"), "{glance}");
    // And back to the original one.
    proxy.write_config(Config::http().target(&origin));
    run_cli_on(&proxy, &["reload"]).expect_success();
    assert_eq!(proxy.admin.status().pools_count, 1);
    reconcile(&load.stop(), &[origin.journal()]).assert_all_succeeded("F25 pools");
}

/// CPU time of the threads with this name prefix, in ticks of 10 ms.
fn ticks(proxy: &Evenkeel, name: &str) -> u64 {
    let threads = fs::read_dir(format!("/proc/{}/task", proxy.pid())).unwrap().flatten();
    let stat = |thread: fs::DirEntry| fs::read_to_string(thread.path().join("stat")).ok();
    // `tid (name) state …`; fields 14 and 15 are user and system time (proc_pid_stat(5)).
    let of = |stat: String| -> Option<u64> {
        let (start, rest) = stat.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split(' ').collect();
        let is_one = start.split_once('(')?.1.starts_with(name);
        is_one.then(|| fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap())
    };
    let found: Vec<u64> = threads.filter_map(stat).filter_map(of).collect();
    assert!(!found.is_empty(), "no thread is called {name}");
    found.iter().sum()
}

#[test]
#[ignore = "takes long"]
fn f25_a_reload_of_ten_thousand_routes_stalls_no_request() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let reload = |routes: usize| {
        proxy.write_config(large(&origin, 10, 20, routes));
        let begun = Instant::now();
        run_cli_on(&proxy, &["reload"]).expect_success();
        let took = begun.elapsed();
        assert_eq!(proxy.admin.listener("web").routes, routes);
        took
    };
    let load = Load::start(proxy.web(), light_load());
    let quickest = [10_000, 9_999, 10_000].map(reload).into_iter().min().unwrap();
    let result = reconcile(&load.stop(), &[origin.journal()]);
    result.assert_all_succeeded("F25 routes");
    let median = result.latency(50.0);
    let p99 = result.latency(99.0);
    println!("F25: latency p50 {median:?} p99 {p99:?}, and {quickest:?} for a reload");
    assert!(median < quickest, "half of the requests took {median:?}, and a reload {quickest:?}");
    // On two cores that other tests use, too, tail latency means little. Requests would stall if a
    // worker did the work of the reload, so check without any load which threads do it.
    let before = (ticks(&proxy, "evenkeel"), ticks(&proxy, "worker-"));
    for routes in [9_999, 10_000, 9_999] {
        reload(routes);
    }
    let control = ticks(&proxy, "evenkeel") - before.0;
    let workers = ticks(&proxy, "worker-") - before.1;
    println!("F25: {control} ticks of CPU on the control side, {workers} on the workers");
    assert!(
        control > 0 && workers * 5 <= control,
        "{control} ticks on the control side, {workers} on the workers"
    );
}

#[test]
#[ignore = "takes long"]
fn f25_configuration_beyond_a_limit_is_rejected_quickly_and_the_old_one_stays() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let before = proxy.admin.config();
    let load = Load::start(proxy.web(), light_load());
    let base = || Config::http().target(&origin);
    let address = |n: usize| format!("10.0.{}.{}:{}", n / 250 % 250, n % 250 + 1, 80 + n / 62_500);
    let pools =
        (0..10_001).fold(base(), |config, n| config.add_pool(format_args!("p{n}"), [""; 0], ""));
    let beyond = [
        ("pools", pools, "10000"),
        ("targets", base().add_pool("p", (0..50_001).map(address), ""), "50000"),
        ("routes", large(&origin, 1, 1, 20_001), "20000"),
        ("duplicates", base().add_pool("p", ["10.0.0.1:80"; 5_000], ""), "twice"),
        ("bytes", base().append("#".repeat(17 << 20)), "16384"),
    ];
    for (what, config, word) in beyond {
        proxy.write_config(config);
        let error = run_cli_on(&proxy, &["reload"]).expect_failure(78);
        let plain = error.replace([',', '_'], "");
        assert!(
            plain.contains(word),
            "{what}: {word:?} is missing in {}",
            &error[..error.len().min(2_000)]
        );
        assert!(error.lines().count() <= 110, "{what}: {} lines", error.lines().count());
    }
    assert_eq!(proxy.admin.config(), before);
    reconcile(&load.stop(), &[origin.journal()]).assert_all_succeeded("F25 limits");
    let events = proxy.admin.events();
    let rejections: Vec<&Event> =
        events.iter().filter(|event| event.adopted == Some(false)).collect();
    assert_eq!(rejections.len(), 5);
    assert!(rejections.iter().all(|rejection| rejection.reason == "bad-config"), "{rejections:?}");
}

/// Has the API check a configuration, without applying it.
fn dry_run(admin: &AdminClient, text: &str) -> Response {
    let fields = [("host", "localhost"), ("content-type", "application/toml")];
    admin.request_with("PUT", "/api/v1/config?dry_run=true", &fields, text.as_bytes())
}

#[test]
fn including_a_fifo_blocks_neither_the_api_nor_shutdown() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let pipe = proxy.dir().join("pipe.toml");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let text = Config::http().target(&origin).top_level(format!("include = {pipe:?}")).to_string();
    let response = dry_run(&proxy.admin, &text);
    assert!(
        response.status_and_reason() == (422, "bad-config")
            && response.text().contains("it is a pipe"),
        "{response:?}"
    );
    assert_eq!(proxy.admin.request("GET", "/health", "").status, 200);
    proxy.signal(signal::SIGTERM);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(0), "{}", proxy.stderr());
}

/// The folders in `/proc` of the threads that are checking a configuration.
fn checker_threads(proxy: &Evenkeel) -> Vec<PathBuf> {
    let threads = fs::read_dir(format!("/proc/{}/task", proxy.pid())).unwrap().flatten();
    let checks =
        |thread: &PathBuf| fs::read(thread.join("comm")).is_ok_and(|name| name == b"watch-files\n");
    threads.map(|thread| thread.path()).filter(checks).collect()
}

/// Nothing can hold a check up, since it waits for no file. So checks are repeated until one has
/// outlasted a whole call.
#[test]
fn api_responds_while_it_checks_a_configuration() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let admin = &proxy.admin;
    let others = checker_threads(&proxy);
    // Invalid, so that nothing follows the check.
    let text = large(&origin, 1, 1, 500).route("path = '/last'", "pool = 'absent'").to_string();
    let outlasts_a_call = |checker: &PathBuf| {
        !others.contains(checker)
            && admin.request("GET", "/health", "").status == 200
            && checker.exists()
    };
    wait_until("an answer during a check", 3 * WAIT_TIMEOUT, || {
        thread::scope(|scope| {
            let check = scope.spawn(|| {
                assert_eq!(dry_run(admin, &text).status_and_reason(), (422, "bad-config"));
            });
            while !check.is_finished() {
                if checker_threads(&proxy).iter().any(outlasts_a_call) {
                    return true;
                }
                thread::sleep(Duration::from_millis(2));
            }
            false
        })
    });
}
