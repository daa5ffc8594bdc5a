//! F40: a log that cannot be written, because the disk is full or its reader stalls, loses lines,
//! which are counted, but never delays anything else.

use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use evenkeel_testkit::dns::NameServer;
use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, Load, LoadPlan, Origin, TempDir, WAIT_TIMEOUT,
    assert_timed_out, get, reconcile, signal, skip, wait_until,
};

use crate::process::helpers::{logged_problems, run_cli_on};
use crate::support::{launch, start};

/// Mounts a file system of 64 KiB on the folder `log`, visible only to the process.
const TINY_DISK: [&str; 6] = [
    "unshare",
    "-m",
    "sh",
    "-c",
    "mkdir -p log && mount -t tmpfs -o size=64k none log && exec \"$@\"",
    "sh",
];

/// Checks that `TINY_DISK` works here.
fn have_tiny_disks() -> Result<(), String> {
    let dir = TempDir::new();
    let tried = Command::new(TINY_DISK[0])
        .args(&TINY_DISK[1..])
        .arg("true")
        .current_dir(dir.path())
        .output();
    let tried = tried.map_err(|error| error.to_string())?;
    if tried.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&tried.stderr).trim().to_owned())
    }
}

/// For open(2) on Linux.
const O_NONBLOCK: i32 = 0o4000;

/// A named pipe that is not read as long as this exists.
struct StalledPipe {
    pipe: File,
    dir: TempDir,
}

impl StalledPipe {
    fn new() -> Self {
        let dir = TempDir::new();
        let path = dir.path().join("pipe");
        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
        // Opened for both directions, it neither blocks nor reports an end to the other side.
        let pipe = OpenOptions::new().read(true).write(true).open(&path).unwrap();
        Self { pipe, dir }
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("pipe")
    }

    /// Starts the proxy with this pipe as its access log, by way of standard output, since it does
    /// not open a pipe by its path.
    fn start(&self, config: &Config) -> Evenkeel {
        let redirected = format!("exec \"$@\" > {}", self.path().display());
        launch(logging(config, "/dev/stdout")).wrap(&["sh", "-c", &redirected, "sh"]).start()
    }

    /// Fills the pipe, so that the next writer blocks.
    fn fill(&self) {
        let mut options = OpenOptions::new();
        let mut pipe = options.write(true).custom_flags(O_NONBLOCK).open(self.path()).unwrap();
        // Small writes are atomic (pipe(7)), and there may already be something in the pipe.
        for piece in [4096, 1] {
            while pipe.write(&vec![b'.'; piece]).is_ok() {}
        }
    }
}

fn logging(config: &Config, path: impl Display) -> Config {
    config.clone().append(format!("[access_log]\npath = '{path}'"))
}

/// Checks that every request of this load succeeds, as quickly as with a process without a log.
/// Both are loaded at the same time, so that a busy machine slows them alike. Compares low
/// percentiles: waiting for the log would delay every request, waiting for a core that other tests
/// use only some.
fn assert_no_added_latency(what: &str, proxy: &Evenkeel, origin: &Origin, plan: LoadPlan) {
    let plain = start(Config::http().target(origin));
    let beside = Load::start(plain.web(), LoadPlan { requests: None, ..plan.clone() });
    beside.wait_responses(1);
    let with = Load::run(proxy.web(), plan);
    let without = beside.stop();
    let [with, without] = [with, without].map(|client| reconcile(&client, &[origin.journal()]));
    with.assert_all_succeeded(what);
    println!(
        "F40: p99 {:?} with {what}, {:?} without a log",
        with.latency(99.0),
        without.latency(99.0)
    );
    let with = with.latency(25.0);
    let without = without.latency(25.0);
    assert!(
        with < without + Duration::from_millis(20),
        "{with:?} with {what}, and {without:?} without a log"
    );
}

fn dropped(proxy: &Evenkeel) -> u64 {
    proxy.admin.metric("evenkeel_access_log_dropped_total", &[]) as u64
}

#[test]
fn f40_full_disk_drops_lines_without_adding_latency() {
    if let Err(error) = have_tiny_disks() {
        skip!("no file system can be mounted: {error}");
    }
    let origin = Origin::start("a");
    let config = Config::http().target(&origin);
    let proxy = launch(logging(&config, "{dir}/log/access.log")).wrap(&TINY_DISK).start();
    let pause = Duration::from_millis(2);
    let plan = LoadPlan { connections: 4, pause, requests: Some(2_000), ..LoadPlan::default() };
    assert_no_added_latency("a full disk", &proxy, &origin, plan);

    let log = format!("/proc/{}/root{}/log/access.log", proxy.pid(), proxy.dir().display());
    let lines = || fs::read(&log).unwrap().iter().filter(|byte| **byte == b'\n').count() as u64;
    wait_until("every line to be written or counted", WAIT_TIMEOUT, || {
        lines() + dropped(&proxy) == 2_000
    });
    let lost = dropped(&proxy);
    println!("F40: {} lines written, {lost} dropped", lines());
    assert!(lost > 0 && lines() > 0, "the disk was not full");
    assert_eq!(proxy.admin.status().access_log_dropped, lost);
    assert!(
        proxy.wait_stderr("the access log has lost", WAIT_TIMEOUT).is_some(),
        "{}",
        proxy.stderr()
    );

    // As soon as there is room, lines are written again.
    File::options().write(true).open(&log).unwrap().set_len(0).unwrap();
    let client = Load::run(proxy.web(), LoadPlan { requests: Some(20), ..LoadPlan::default() });
    reconcile(&client, &[origin.journal()]).assert_all_succeeded("F40 room again");
    wait_until("lines to be written again", WAIT_TIMEOUT, || lines() >= 20);
    assert_eq!(dropped(&proxy), lost);
}

#[test]
#[ignore = "takes long"]
fn f40_stalled_reader_drops_lines_without_adding_latency() {
    let origin = Origin::start("a");
    let mut blocked = StalledPipe::new();
    let config = Config::http().target(&origin);
    let proxy = blocked.start(&config);
    blocked.fill();
    // Long lines soon fill the queue in front of the writer, which is 32 MiB.
    let path = format!("/{}", "x".repeat(7_000));
    let plan = LoadPlan { connections: 4, path, requests: Some(7_000), ..LoadPlan::default() };
    assert_no_added_latency("a stalled reader", &proxy, &origin, plan);
    assert!(dropped(&proxy) > 0, "nothing was dropped: the queue has no limit?");

    // The reader resumes: the queued lines arrive complete, and all others were counted.
    let reader = LineCounter::start(&blocked.pipe);
    wait_until("every line to be read or counted", WAIT_TIMEOUT, || {
        reader.lines() + dropped(&proxy) == 7_000
    });
    println!("F40: {} lines read, {} dropped", reader.lines(), dropped(&proxy));
    assert!(reader.lines() > 0);
    assert_eq!(proxy.admin.status().access_log_dropped, dropped(&proxy));
    drop(proxy);
    reader.stop(&mut blocked.pipe);
}

fn auditing(origin: &Origin, path: &str) -> Config {
    Config::http()
        .target(origin)
        .append(format!("[admin]\nbind = 'unix:{{dir}}/admin.sock'\naudit_log = '{path}'"))
}

/// Causes this many lines in the audit log, by changes that are rejected and therefore cheap.
fn audit(proxy: &Evenkeel, lines: u64) {
    for _ in 0..lines {
        assert_eq!(
            proxy.admin.request("DELETE", "/api/v1/pools/app/targets/127.0.0.1:1", "").status,
            404
        );
    }
}

fn audit_dropped(proxy: &Evenkeel) -> u64 {
    proxy.admin.metric("evenkeel_audit_log_dropped_total", &[]) as u64
}

#[test]
fn f40_lines_that_the_audit_log_cannot_write_are_counted() {
    let origin = Origin::start("a");
    let proxy = start(auditing(&origin, "/dev/full"));
    assert_eq!(audit_dropped(&proxy), 0);
    audit(&proxy, 3);
    wait_until("every line to be counted", WAIT_TIMEOUT, || audit_dropped(&proxy) == 3);
    assert!(
        proxy.wait_stderr("the audit log has lost", WAIT_TIMEOUT).is_some(),
        "{}",
        proxy.stderr()
    );
}

#[test]
fn f40_stalled_audit_log_drops_lines_and_blocks_no_change() {
    let origin = Origin::start("a");
    let mut blocked = StalledPipe::new();
    let redirected = format!("exec \"$@\" > {}", blocked.path().display());
    let proxy =
        launch(auditing(&origin, "/dev/stdout")).wrap(&["sh", "-c", &redirected, "sh"]).start();
    blocked.fill();
    audit(&proxy, 1_030);
    // 1,024 lines wait, and the writer may hold one more.
    let lost = audit_dropped(&proxy);
    assert!((5..=6).contains(&lost), "{lost} lines were dropped");

    let reader = LineCounter::start(&blocked.pipe);
    wait_until("all other lines to be read", WAIT_TIMEOUT, || reader.lines() + lost == 1_030);
    assert_eq!(audit_dropped(&proxy), lost);
    drop(proxy);
    reader.stop(&mut blocked.pipe);
}

/// Counts the lines that come through a pipe.
struct LineCounter {
    lines: Arc<AtomicU64>,
    thread: JoinHandle<()>,
}

impl LineCounter {
    fn start(pipe: &File) -> Self {
        let mut pipe = BufReader::with_capacity(64 << 10, pipe.try_clone().unwrap());
        let lines = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&lines);
        let thread = std::thread::spawn(move || {
            // The standard library searches: unoptimised code would need seconds for 32 MiB.
            let mut line = Vec::new();
            while pipe.read_until(b'\n', &mut line).unwrap() > 0 && !line.ends_with(b"\0\n") {
                count.fetch_add(1, SeqCst);
                line.clear();
            }
        });
        Self { lines, thread }
    }

    fn lines(&self) -> u64 {
        self.lines.load(SeqCst)
    }

    /// Ends the reader with a NUL, since a pipe that is held open for both directions has no end.
    fn stop(self, pipe: &mut File) {
        pipe.write_all(b"\0\n").unwrap();
        self.thread.join().unwrap();
    }
}

#[test]
fn f40_stalled_log_does_not_delay_shutdown() {
    let origin = Origin::start("a");
    let blocked = StalledPipe::new();
    // The grace time is far longer than we wait, so it must stop because it is done.
    let config = Config::http().top_level("grace = '1h'").target(&origin);
    let proxy = blocked.start(&config);
    blocked.fill();
    drop(Client::idle(proxy.web()));
    proxy.signal(signal::SIGTERM);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(0), "{}", proxy.stderr());
}

#[test]
fn f40_a_stalled_standard_error_stalls_nothing_else() {
    let origin = Origin::start("a");
    let blocked = StalledPipe::new();
    let redirected = format!("exec \"$@\" 2> {}", blocked.path().display());
    let config = Config::http().top_level("grace = '300ms'").target(&origin);
    let launch = launch(config).wrap(&["sh", "-c", &redirected, "sh"]);
    let proxy = launch.env("EVENKEEL_FAILPOINTS", "1").start();
    let web = proxy.web();
    let mut kept = Client::idle(web);
    blocked.fill();
    // All of these write to standard error: events, the audit log, rejections, a panic.
    for n in 0..50 {
        let address = format!("127.0.0.1:{}", 2_000 + n);
        run_cli_on(&proxy, &["target", "add", "app", &address, "--weight", "0"]).expect_success();
        assert_eq!(kept.get("/").status, 200);
    }
    fs::write(proxy.config_path(), "[").unwrap();
    run_cli_on(&proxy, &["reload"]).expect_failure(78);
    assert_eq!(proxy.reload_by_sighup().adopted, Some(false));
    for _ in 0..4 {
        let mut client = Client::connect(web);
        client.send("GET / HTTP/1.1\r\nhost: a\r\nx-evenkeel-failpoint: panic\r\n\r\n");
        assert_eq!(client.response("GET").status, 500);
        assert_eq!(kept.get("/").status, 200);
    }
    let plan = LoadPlan { connections: 4, requests: Some(1_000), ..LoadPlan::default() };
    reconcile(&Load::run(web, plan), &[origin.journal()]).assert_all_succeeded("F40 stderr");
    // And the shutdown, which cuts a request off and reports that.
    origin.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
    let before = origin.journal().len();
    kept.send(get("/"));
    origin.wait_requests(before + 1);
    let sent_at = Instant::now();
    proxy.signal(signal::SIGTERM);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(3));
    assert_timed_out(sent_at, Duration::from_millis(300));
}

#[test]
fn unopenable_access_log_is_reported_with_its_cause() {
    let origin = Origin::start("a");
    let config = logging(&Config::http().target(&origin), "{dir}/absent/access.log");
    let failed = launch(config).try_start().unwrap_err();
    assert_eq!(failed.status.and_then(|status| status.code()), Some(1), "{failed}");
    assert!(
        failed.stderr.contains("absent/access.log") && failed.stderr.contains("folder"),
        "{failed}"
    );
    assert_eq!(failed.stderr.lines().count(), 1, "{failed}");
}

#[test]
fn access_log_line_describes_the_request_and_its_outcome() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).access_log());
    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/shop?item=1").status, 200);
    client.send("GET /\x01 HTTP/1.1\r\nhost: a\r\n\r\n");
    assert_eq!(client.response("GET").status, 400);
    wait_until("two lines", WAIT_TIMEOUT, || proxy.access_log().len() == 2);
    let [good, bad] = &proxy.access_log()[..] else { panic!("there were two lines") };
    for (key, value) in [
        ("method", "GET"),
        ("host", "test.example"),
        ("listener", "web"),
        ("pool", "app"),
        ("end", "finished"),
    ] {
        assert_eq!(good[key], value, "{good}");
    }
    assert_eq!(
        (&good["target"], &good["status"]),
        (&origin.to_string().into(), &200.into()),
        "{good}"
    );
    let number = |key: &str| good[key].as_u64().unwrap_or_else(|| panic!("{key} in {good}"));
    assert!(number("total_us") >= number("first_byte_us") && number("bytes_out") > 0, "{good}");
    assert!(good["path"].as_str().unwrap().starts_with("/shop"), "{good}");
    assert_eq!((&bad["status"], &bad["end"]), (&400.into(), &"bad-target".into()), "{bad}");
}

#[test]
fn rejected_request_is_logged_as_far_as_it_was_parsed() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).access_log());
    for (sent, end, logged) in [
        ("GET /a\x01?b HTTP/1.1\r\nhost: one\r\n\r\n", "bad-target", ["GET", "one", "/a\u{1}?b"]),
        (
            "PUT /\" HTTP/1.1\r\nno field\r\nhost: \"two\r\n\r\n",
            "bad-header-name",
            ["PUT", "\"two", "/\""],
        ),
        ("nonsense\r\n\r\n", "bad-request-line", ["null"; 3]),
    ] {
        let count = proxy.access_log().len();
        let mut client = Client::connect(proxy.web());
        client.send(sent);
        assert_eq!(client.response("GET").status, 400);
        wait_until("its line", WAIT_TIMEOUT, || proxy.access_log().len() > count);
        let line = proxy.access_log().pop().unwrap();
        assert_eq!(line["end"], end, "{line}");
        let seen =
            ["method", "host", "path"].map(|key| line[key].as_str().unwrap_or("null").to_owned());
        assert_eq!(seen, logged, "{line}");
    }
}

#[test]
fn access_log_has_more_request_details_if_configured() {
    let origin = Origin::start("a");
    let plain = Config::http().target(&origin).access_log();
    let proxy = start(plain.clone().append("fields = ['request_id', 'user_agent', 'referer']"));
    let mut client = Client::connect(proxy.web());
    client.send("GET / HTTP/1.1\r\nhost: a\r\nuser-agent: \"x\\\r\nX-Request-ID: 7\r\n\r\n");
    assert_eq!(client.response("GET").status, 200);
    wait_until("its line", WAIT_TIMEOUT, || proxy.access_log().len() == 1);
    let line = &proxy.access_log()[0];
    assert_eq!(
        (&line["user_agent"], &line["request_id"]),
        (&"\"x\\".into(), &"7".into()),
        "{line}"
    );
    assert!(line["referer"].is_null() && line.get("referer").is_some(), "{line}");
    proxy.reload(plain);
    assert_eq!(client.get("/").status, 200);
    wait_until("its line", WAIT_TIMEOUT, || proxy.access_log().len() == 2);
    assert_eq!(proxy.access_log()[1].get("user_agent"), None);
}

#[test]
fn dns_failure_is_logged_when_it_begins_and_when_it_changes() {
    let origin = Origin::start("a");
    // At first there is no such name, and later the server fails. If it fell silent instead, the
    // pause between look-ups and their timeout would add up to more than the test waits.
    let server = NameServer::new(|query| vec![query.empty_response(3)]);
    let resolver = format!("[resolver]\nnameservers = '{}'\ntimeout = '5s'", server.addr);
    let proxy =
        start(Config::http().target(&origin).target("app.evenkeel.internal:80").append(resolver));
    let logged = || {
        logged_problems(&proxy)
            .iter()
            .filter(|line| line.contains("app.evenkeel.internal does not"))
            .count()
    };
    assert!(
        proxy.wait_stderr("no such name (NXDOMAIN)", WAIT_TIMEOUT).is_some(),
        "{}",
        proxy.stderr()
    );
    let sent_at = server.queries().len();
    wait_until("several look-ups", WAIT_TIMEOUT, || server.queries().len() >= sent_at + 4);
    assert_eq!(logged(), 1, "{}", proxy.stderr());
    server.set_responder(|query| vec![query.empty_response(2)]);
    // Pauses grow up to half a minute.
    assert!(
        proxy.wait_stderr("no name server gives a valid response", 4 * WAIT_TIMEOUT).is_some(),
        "{}",
        proxy.stderr()
    );
    assert_eq!(logged(), 2, "{}", proxy.stderr());
}

#[test]
fn the_journal_gets_priorities_instead_of_times() {
    let as_systemd =
        ["sh", "-c", "JOURNAL_STREAM=$(stat -L -c %d:%i /dev/stderr) exec \"$@\"", "sh"];
    let proxy = launch(Config::http()).wrap(&as_systemd).start();
    assert!(proxy.wait_stderr("<6>admin API", WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
}

#[test]
fn request_without_a_response_logs_no_first_byte_time() {
    let proxy = start(Config::http().access_log());
    assert_eq!(Client::connect(proxy.web()).get("/").status, 503);
    wait_until("its line", WAIT_TIMEOUT, || !proxy.access_log().is_empty());
    assert_eq!(proxy.access_log()[0].get("first_byte_us"), Some(&serde_json::Value::Null));
}

#[test]
fn json_log_is_json_from_its_first_line() {
    let config = Config::http().append("[log]\nformat = 'json'").add_pool("unused", [""; 0], "");
    let proxy = start(config);
    assert!(proxy.wait_stderr("admin API", WAIT_TIMEOUT).is_some());
    let lines = proxy.stderr();
    let all: Vec<serde_json::Value> =
        lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let first = (all[0]["level"].as_str().unwrap(), all[0]["message"].as_str().unwrap());
    assert!(first.0 == "warn" && first.1.contains("unused"), "{first:?}");
}

#[test]
fn access_log_has_the_configured_headers_but_no_secrets() {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin).listener("http.request_id = true").access_log();
    let proxy = start(
        config.append("fields = ['request_id']\nheaders = ['X-Tenant', 'authorization', 'cookie']"),
    );
    let mut client = Client::connect(proxy.web());
    client
        .send("GET / HTTP/1.1\r\nhost: a\r\nx-tenant: \"acme\r\nauthorization: Bearer abc\r\n\r\n");
    let response = client.response("GET");
    client.send("GET / HTTP/1.1\r\nhost: a\r\nx-request-id: theirs\r\n\r\n");
    assert_eq!(client.response("GET").header("x-request-id"), Some("theirs"));
    client.send("GET /\x01 HTTP/1.1\r\nhost: a\r\nx-tenant: acme\r\n\r\n");
    assert_eq!(client.response("GET").status, 400);
    wait_until("three lines", WAIT_TIMEOUT, || proxy.access_log().len() == 3);
    let [made, kept, rejected] = &proxy.access_log()[..] else { panic!("there were three lines") };
    assert_eq!(
        (&made["header_x_tenant"], &rejected["header_x_tenant"]),
        (&"\"acme".into(), &"acme".into())
    );
    assert_eq!(made["header_authorization"], "redacted", "{made}");
    assert!(made["header_cookie"].is_null() && made.get("header_cookie").is_some(), "{made}");
    // The target, the client and the log know a request by the same id.
    let id = made["request_id"].as_str().unwrap();
    let sent: Vec<_> = origin.journal().entries().into_iter().map(|request| request.id).collect();
    assert_eq!(
        (response.header("x-request-id"), &sent[..]),
        (Some(id), &[id.to_owned(), "theirs".into()][..])
    );
    assert_eq!((id.len(), &kept["request_id"]), (32, &"theirs".into()));
    let keys =
        |line: &serde_json::Value| line.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    assert_eq!((keys(made), keys(rejected)), (keys(kept), keys(kept)));
}

#[test]
fn access_log_supports_web_server_formats() {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin).add_listener("db", "tcp", "app", "");
    let proxy =
        start(config.append("[access_log]\npath = '{dir}/access.log'\nformat = 'combined'"));
    for (listener, version) in [("web", "1.1"), ("web", "1.0"), ("db", "1.1")] {
        let mut client = Client::connect(proxy.listener_addr(listener));
        client.send(format!("GET /a?b HTTP/{version}\r\nhost: a\r\nuser-agent: x\"y\r\n\r\n"));
        assert_eq!(client.response("GET").status, 200);
    }
    let log = || fs::read_to_string(proxy.dir().join("access.log")).unwrap_or_default();
    wait_until("three lines", WAIT_TIMEOUT, || log().lines().count() == 3);
    let log = log();
    for version in ["1.1", "1.0"] {
        let request = format!(r#" +0000] "GET /a?b HTTP/{version}" 200 "#);
        let line =
            log.lines().find(|line| line.contains(&request)).unwrap_or_else(|| panic!("{log}"));
        assert!(
            line.starts_with("127.0.0.1 - - [") && line.ends_with(r#" "-" "x\x22y""#),
            "{line}"
        );
    }
    assert!(log.lines().any(|line| line.contains(r#" +0000] "-" - "#)), "{log}");
}
