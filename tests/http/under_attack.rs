//! What must hold during any attack: memory stays below a limit, and other clients lose no request.
//!
//! Each attack is short by default; see `EVENKEEL_ATTACK_SECONDS` in CONTRIBUTING.md.

use std::thread;
use std::time::{Duration, Instant};

use evenkeel_testkit::{Evenkeel, Load, LoadPlan, Origin, PATIENCE, command, judge, wait_until};

const MIB: u64 = 1 << 20;
/// The additional memory that any attack may take: four clients with at most 100 requests each, which hold up to 64 KiB of an
/// answer and some state.
const BOUND: u64 = 40 * MIB;
const ATTACKERS: usize = 4;

fn time() -> Option<Duration> {
    let seconds = std::env::var("EVENKEEL_ATTACK_SECONDS").ok()?;
    Some(Duration::from_secs(seconds.parse().expect("EVENKEEL_ATTACK_SECONDS is a number of seconds")))
}

/// Runs what would be on another machine. If times are measured, it and its threads get only the CPU that nobody else wants, so
/// that other clients wait for the balancer alone.
pub(crate) fn elsewhere<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let idly = || {
        if time().is_some() {
            let thread = std::fs::read_link("/proc/thread-self").unwrap();
            assert!(
                command("chrt")
                    .args(["--idle", "--pid", "0"])
                    .args(thread.file_name())
                    .status()
                    .unwrap()
                    .success()
            );
        }
        work()
    };
    thread::scope(|scope| scope.spawn(idly).join().unwrap())
}

/// What others ask meanwhile.
fn others() -> LoadPlan {
    LoadPlan { connections: 4, rate: 200, ..LoadPlan::default() }
}

/// Runs an attack on a balancer with one worker, whose listener `web` leads other clients to `origin`. Each attacker calls
/// `attack` with the time of the end, again and again. `reason` is the one with which connections have to end, if any.
pub(crate) fn withstand(
    name: &str,
    (proxy, origin): (&Evenkeel, &Origin),
    reason: Option<&str>,
    attack: impl Fn(Instant) + Sync,
) {
    let web = proxy.web();
    let before = Load::run(web, LoadPlan { requests: Some(time().map_or(100, |_| 400)), ..others() });
    let before = judge(&before, &[origin.journal()]).latency(99.0);
    let memory = proxy.rss_bytes();

    let load = Load::start(web, others());
    load.wait_answers(10);
    let attacker = || {
        let until = Instant::now() + time().unwrap_or(Duration::from_millis(300));
        while Instant::now() < until {
            attack(until);
        }
    };
    elsewhere(|| thread::scope(|scope| (0..ATTACKERS).for_each(|_| drop(scope.spawn(attacker)))));
    load.wait_answers(10);
    let judged = judge(&load.stop(), &[origin.journal()]);
    judged.assert_all_answered(name);
    let peak = proxy.peak_rss_bytes().saturating_sub(memory);
    let waited = judged.latency(99.0);
    println!(
        "{name}: {} KiB more at most; p99 of others {before:?} before, {waited:?} meanwhile",
        peak >> 10
    );
    assert!(peak < BOUND, "{name}: {} MiB", peak / MIB);
    if let Some(reason) = reason {
        let label = format!("reason=\"{reason}\"");
        wait_until(reason, PATIENCE, || {
            proxy.admin.metric("evenkeel_connections_ended_total", &[&label]) > 0.0
        });
    }
    assert_eq!(proxy.admin.status().panics, 0, "{name}");
    if time().is_some() {
        let room = memory / 10;
        wait_until(name, Duration::from_secs(30), || proxy.rss_bytes() < memory + room);
        println!("{name}: {} KiB before, {} KiB afterwards", memory >> 10, proxy.rss_bytes() >> 10);
        wait_until("the CPU to be idle", PATIENCE, || {
            let used = proxy.cpu_seconds();
            thread::sleep(Duration::from_secs(1));
            proxy.cpu_seconds() - used < 0.03
        });
        // On a machine that also runs the attackers, a balancer that nobody attacks shows some milliseconds, too.
        assert!(waited < 2 * before.max(Duration::from_millis(5)), "{name}: others waited for {waited:?}");
    }
}
