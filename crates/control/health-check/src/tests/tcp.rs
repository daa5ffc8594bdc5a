//! TCP probes: whether the port is open.

use std::os::unix::net::UnixListener;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use evenkeel_testkit::{BlackHole, reserve_port};
use evenkeel_types::Reason;

use super::harness::{Harness, probed};
use super::origin::{Origin, hold};

#[tokio::test]
async fn a_target_comes_goes_and_comes_back() {
    let origin = Origin::tcp();
    let addr = origin.addr;
    let mut harness = Harness::new(&[("p", probed(&[addr.to_string()], ""))]);
    assert_eq!(harness.until("p", "up").await, (addr.to_string(), Reason::ProbeSucceeded));
    drop(origin);
    assert_eq!(harness.until("p", "down").await, (addr.to_string(), Reason::ProbeRefused));
    let _origin = Origin::at(addr, hold);
    assert_eq!(harness.until("p", "up").await, (addr.to_string(), Reason::ProbeSucceeded));
}

#[tokio::test]
async fn a_target_that_takes_no_connection_times_out() {
    let silent = BlackHole::new();
    let mut harness = Harness::new(&[("p", probed(&[silent.to_string()], ""))]);
    assert_eq!(harness.until("p", "down").await.1, Reason::ProbeTimeout);
}

#[tokio::test]
async fn probes_the_configured_port() {
    let closed = reserve_port();
    let origin = Origin::tcp();
    let health = format!("port = {}", origin.addr.port());
    let mut harness = Harness::new(&[("p", probed(&[closed.to_string()], &health))]);
    assert_eq!(harness.until("p", "up").await.0, closed.to_string());
}

#[tokio::test]
async fn probes_unix_sockets() {
    let directory = std::env::temp_dir().join(format!("evenkeel-probe-{}", std::process::id()));
    std::fs::create_dir_all(&directory).unwrap();
    let path = directory.join("target.sock");
    let listener = UnixListener::bind(&path).unwrap();
    let mut harness = Harness::new(&[("p", probed(&[format!("unix:{}", path.display())], ""))]);
    harness.until("p", "up").await;
    drop(listener);
    assert_eq!(harness.until("p", "down").await.1, Reason::ProbeRefused);
    std::fs::remove_file(&path).unwrap();
    let _listener = UnixListener::bind(&path).unwrap();
    harness.until("p", "up").await;
    std::fs::remove_dir_all(&directory).unwrap();
}

#[tokio::test]
async fn probes_leave_from_the_pools_source_address() {
    let seen = Arc::new(Mutex::new(None));
    let peer = Arc::clone(&seen);
    let origin = Origin::new(move |stream| {
        *peer.lock().unwrap() = stream.peer_addr().ok();
    });
    let mut harness = Harness::new(&[(
        "p",
        format!("source = \"127.0.0.77\"\n{}", probed(&[origin.addr.to_string()], "")),
    )]);
    harness.until("p", "up").await;
    super::harness::wait_for("the origin saw the probe", || seen.lock().unwrap().is_some()).await;
    assert_eq!(seen.lock().unwrap().unwrap().ip().to_string(), "127.0.0.77");
}

/// How soon exactly is tested without a clock, in `crates/control/health-check/src/scheduler/tests.rs`.
#[tokio::test]
async fn f16_when_all_were_down_the_first_one_back_does_not_wait_for_its_interval() {
    let addr = reserve_port();
    let other = reserve_port();
    // With its own interval, this would take two hours.
    let health = "[pool.POOL.health]\ninterval = \"1h\"\ntimeout = \"1m\"\nrise = 2\nfall = 1";
    let mut harness =
        Harness::new(&[("p", format!("targets = [\"{addr}\", \"{other}\"]\n{health}"))]);
    harness.until("p", "down").await;
    harness.until("p", "down").await;
    let _origin = Origin::at(addr.addr(), hold);
    assert_eq!(harness.until("p", "up").await.0, addr.to_string());
}

#[tokio::test]
async fn a_first_success_alone_does_not_bring_a_target_back() {
    let addr = reserve_port();
    let health = "[pool.POOL.health]\ninterval = \"1s\"\ntimeout = \"1s\"\nrise = 3\nfall = 1";
    let mut harness = Harness::new(&[("p", format!("targets = [\"{addr}\"]\n{health}"))]);
    harness.until("p", "down").await;
    let back = Instant::now();
    let _origin = Origin::at(addr.addr(), hold);
    harness.until("p", "up").await;
    // The second and third probe each follow 250 ms ± 10 % after the one before.
    assert!(back.elapsed() >= Duration::from_millis(450), "{:?}", back.elapsed());
}
