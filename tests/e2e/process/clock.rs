//! F41: the wall clock jumps by an hour, forward and back. No timer may depend on it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    Client, Config, Evenkeel, Load, LoadPlan, Origin, TempDir, WAIT_TIMEOUT, WebSocket, command,
    need, reconcile, skip, wait_until,
};

use crate::process::helpers::run_cli_on;
use crate::stalls::retry_if_stalled;
use crate::support::launch;

/// A library that shifts the wall clock by the number of seconds in a file, at any moment. It does
/// not touch the monotonic clock, which the kernel also leaves alone when the time is set.
const CLOCK_SHIM: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
static volatile int64_t *offset;
static int (*real)(clockid_t, struct timespec *);
__attribute__((constructor)) static void begin(void) {
  real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
  int file = open(getenv("EVENKEEL_TEST_CLOCK"), O_RDONLY);
  void *page = mmap(0, 8, PROT_READ, MAP_SHARED, file, 0);
  if (page != MAP_FAILED) offset = page;
}
static int64_t lie(void) { return offset ? *offset : 0; }
int clock_gettime(clockid_t id, struct timespec *now) {
  if (!real) begin();
  int failed = real(id, now);
  if (!failed && (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE)) now->tv_sec += lie();
  return failed;
}
int gettimeofday(struct timeval *now, void *zone) {
  struct timespec precise;
  (void)zone;
  clock_gettime(CLOCK_REALTIME, &precise);
  now->tv_sec = precise.tv_sec;
  now->tv_usec = precise.tv_nsec / 1000;
  return 0;
}
time_t time(time_t *now) {
  struct timespec precise;
  clock_gettime(CLOCK_REALTIME, &precise);
  if (now) *now = precise.tv_sec;
  return precise.tv_sec;
}
"#;

/// Compiles that library with gcc, which Rust needs for linking anyway.
fn compiled(dir: &TempDir) -> Result<String, String> {
    let source = dir.write("lie.c", CLOCK_SHIM);
    let library = dir.path().join("lie.so");
    let mut cc = command("cc");
    cc.args(["-shared", "-fPIC", "-O1", "-o"]).args([&library, &source]).arg("-ldl");
    let output = cc.output().map_err(|error| error.to_string())?;
    if output.status.success() {
        Ok(library.display().to_string())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

/// How far the newest line of the access log is ahead of our clock, in seconds and within a day.
fn shift_of_last_line(proxy: &Evenkeel) -> i64 {
    let log = proxy.access_log();
    let Some(last) = log.last() else { return i64::MAX };
    // 2026-01-31T23:59:59.999Z
    ahead(&last["time"].as_str().unwrap()[11..19])
}

/// How far a time of day is ahead of ours, in seconds and within a day.
fn ahead(time: &str) -> i64 {
    let logged = time.split(':').fold(0, |sum, part| sum * 60 + part.parse::<i64>().unwrap());
    let ours = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
    (logged - ours + 43_200).rem_euclid(86_400) - 43_200
}

/// How far the time of day in the admin API's responses is ahead of ours, in seconds and within a
/// day.
fn shift_of_date(proxy: &Evenkeel) -> i64 {
    let response = proxy.admin.request("GET", "/health", "");
    let date = response.header("date").unwrap_or_else(|| panic!("no date: {response:?}"));
    ahead(date.split(' ').nth(4).unwrap())
}

#[test]
#[ignore = "takes long"]
fn f41_wall_clock_jumps_trigger_no_timeout() {
    need!("cc");
    let dir = TempDir::new();
    let library = match compiled(&dir) {
        Ok(library) => library,
        Err(error) => skip!("the clock that lies cannot be compiled: {error}"),
    };
    retry_if_stalled(Duration::from_millis(500), || run_with_clock_jumps(&dir, &library));
}

fn run_with_clock_jumps(dir: &TempDir, library: &str) {
    let clock = dir.path().join("clock");
    fs::write(&clock, [0; 8]).unwrap();
    let set = File::options().write(true).open(&clock).unwrap();

    let a = Origin::start("a");
    let b = Origin::start("b");
    let config = Config::http().target(&a).target(&b).access_log().pool("affinity.ttl = '10m'");
    let probed =
        "health = { check = 'http', path = '/healthz', interval = '500ms', timeout = '500ms' }";
    let launch = launch(config.pool(probed)).env("LD_PRELOAD", library);
    let begun = Instant::now();
    let proxy = launch.env("EVENKEEL_TEST_CLOCK", clock.to_str().unwrap()).start();
    let web = proxy.web();
    // A first probe that is late finds its target down at once.
    let ups =
        || proxy.admin.events().iter().filter(|event| event.to == Some(TargetState::Up)).count();
    wait_until("both targets to be found up", WAIT_TIMEOUT, || ups() >= 2);
    let logged = proxy.admin.events().len();
    let mut idle = Client::idle(web);
    let mut socket = WebSocket::connect(web, "/", Duration::from_secs(600)).unwrap();
    let plan = LoadPlan { connections: 4, rate: 150, ..LoadPlan::default() };
    let load = Load::start(web, plan);
    for hours in [0_i64, 1, -1, 1, 0] {
        set.write_all_at(&(hours * 3600).to_ne_bytes(), 0).unwrap();
        let checks = a.journal().health_checks();
        load.wait_responses(200);
        wait_until("probes to go on", WAIT_TIMEOUT, || a.journal().health_checks() >= checks + 3);
        // Make sure that the clock did jump: the log uses the wall clock.
        let is_by_it = || shift_of_last_line(&proxy).abs_diff(hours * 3600) < 60;
        wait_until("a line by the new clock", WAIT_TIMEOUT, is_by_it);
        let off = (shift_of_date(&proxy) - hours * 3600).rem_euclid(86_400);
        assert!(!(60..=86_340).contains(&off), "the date is {off} s off after a step to {hours} h");
        assert_eq!(idle.get("/").status, 200, "an idle connection, {hours} h");
        socket.send("x").unwrap();
        assert_eq!(socket.receive().unwrap(), "x", "a WebSocket, {hours} h");
    }
    let client = load.stop();
    assert_eq!(client.connections(), 4, "connections were closed");
    reconcile(&client, &[a.journal(), b.journal()]).assert_all_succeeded("F41");
    let events = proxy.admin.events();
    assert_eq!(events.len(), logged, "{events:?}");
    for reason in
        ["idle-timeout", "header-timeout", "request-timeout", "write-timeout", "queue-timeout"]
    {
        assert_eq!(proxy.admin.requests_ended(reason), 0, "{reason}");
        assert_eq!(proxy.admin.connections_ended(reason), 0, "{reason}");
    }
    assert!(proxy.admin.status().uptime_s <= begun.elapsed().as_secs() + 1, "the uptime jumped");
    // The affinity entry of the one client has not expired.
    assert!(run_cli_on(&proxy, &["status", "clients"]).expect_success().contains("127.0.0.1"));
}
