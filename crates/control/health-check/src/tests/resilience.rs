//! Local stalls do not count against targets, and probing scales to many targets.

use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread::sleep;
use std::time::{Duration, Instant};

use evenkeel_state::{EventKind, TargetStatus};
use evenkeel_testkit::BlackHole;
use evenkeel_types::Reason;

use super::harness::{Harness, http_each, probed_by_http, wait_for};
use super::origin::{Origin, hold, read_head};

/// F37, F41: while this thread is stalled, responses wait in their sockets, timeouts expire, and
/// targets close silent connections. None of this is counted.
#[tokio::test]
async fn f37_probes_during_a_stall_are_not_counted() {
    for _ in 0..5 {
        let was_late = Arc::new(AtomicBool::new(false));
        if stays_up_through_stalls(Arc::clone(&was_late)).await {
            return;
        }
        // On a busy machine the target itself may be too late, which makes the run inconclusive.
        assert!(was_late.load(SeqCst), "the target went down, although it answered in time");
    }
    panic!("the target went down every time");
}

async fn stays_up_through_stalls(was_late: Arc<AtomicBool>) -> bool {
    let response = move |mut stream: TcpStream| {
        read_head(&mut stream);
        let sent_at = Instant::now();
        sleep(Duration::from_millis(30));
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
        was_late.fetch_or(sent_at.elapsed() > Duration::from_millis(45), SeqCst);
    };
    // Two addresses, of which the first never responds, so half of each probe's time is spent
    // there. The rest of the probe needs this thread several times.
    let silent = BlackHole::new();
    let origin = Origin::at(SocketAddr::from(([127, 0, 0, 2], silent.addr().port())), response);
    let health = "[pool.POOL.health]\ncheck = \"http\"\ninterval = \"200ms\"\ntimeout = \"200ms\"\nrise = 1\nfall = 1";
    let mut harness = Harness::new(&[(
        "p",
        format!("targets = [\"db.test:{}\"]\n{health}", silent.addr().port()),
    )]);
    harness.registry.discovery().resolved("db.test", vec![silent.addr().ip(), origin.addr.ip()]);
    while harness.until("p", "up").await.1 != Reason::ProbeSucceeded {}
    for _ in 0..4 {
        let sent_at = origin.accepted.load(SeqCst);
        wait_for("a probe is answered", || origin.accepted.load(SeqCst) > sent_at).await;
        // The next probe has just begun.
        tokio::time::sleep(Duration::from_millis(120)).await;
        sleep(Duration::from_millis(500));
    }
    let sent_at = origin.accepted.load(SeqCst);
    wait_for("probes go on", || origin.accepted.load(SeqCst) > sent_at + 1).await;
    while let Ok(event) = harness.events.try_recv() {
        if matches!(event.kind, EventKind::Target { to: Some("down"), .. }) {
            return false;
        }
    }
    harness.target("p", 0).status() == TargetStatus::Available
}

#[tokio::test]
async fn f04_a_target_that_hangs_is_found_down_and_found_again() {
    let hangs = Arc::new(AtomicUsize::new(1));
    let state = Arc::clone(&hangs);
    let origin = Origin::new(move |mut stream| {
        read_head(&mut stream);
        if state.load(SeqCst) == 1 {
            return hold(stream);
        }
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
    });
    let mut harness = Harness::new(&[("p", http_each("300ms", &[origin.addr.to_string()], ""))]);
    assert_eq!(harness.until("p", "down").await.1, Reason::ProbeTimeout);
    hangs.store(0, SeqCst);
    assert_eq!(harness.until("p", "up").await.1, Reason::ProbeSucceeded);
}

#[tokio::test]
async fn concurrent_probes_are_bounded() {
    // Accepts connections as long as the kernel does, and sends nothing.
    let silent = TcpListener::bind("0.0.0.0:0").unwrap();
    let port = silent.local_addr().unwrap().port();
    let targets: Vec<String> =
        (0..600).map(|n| format!("127.2.{}.{}:{port}", n / 200, n % 200 + 1)).collect();
    // Starting so many probes must take less than a quarter of their timeout, or it counts as a stall.
    let mut harness = Harness::new(&[("p", http_each("3s", &targets, ""))]);
    let metrics = tokio::runtime::Handle::current().metrics();
    let mut max = 0;
    for _ in 0..600 {
        harness.until("p", "down").await;
        max = max.max(metrics.num_alive_tasks());
    }
    // One of them is the prober itself.
    assert!((100..=crate::MAX_PROBES + 1).contains(&max), "{max}");
}

#[tokio::test]
async fn dropping_the_prober_cancels_probes() {
    let origin = Origin::new(hold);
    let harness = Harness::new(&[("p", probed_by_http(&[origin.addr.to_string()], ""))]);
    wait_for("a probe is under way", || origin.open.load(SeqCst) == 1).await;
    harness.prober.abort();
    wait_for("the probe is cut", || origin.open.load(SeqCst) == 0).await;
    let metrics = tokio::runtime::Handle::current().metrics();
    wait_for("no task is left", || metrics.num_alive_tasks() == 0).await;
}
