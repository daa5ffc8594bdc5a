//! What must hold during any attack: memory stays below a limit, and other clients lose no request.
//!
//! Each attack is short by default; see `EVENKEEL_ATTACK_SECONDS` in CONTRIBUTING.md.

use std::cell::Cell;
use std::fmt::Display;
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_testkit::{
    Evenkeel, Load, LoadPlan, Origin, WAIT_TIMEOUT, command, reconcile, wait_until,
};

const MIB: u64 = 1 << 20;
/// The additional memory that any attack may take: four clients with at most 100 requests each,
/// which hold up to 64 KiB of a response and some state.
const MAX_EXTRA_MEMORY: u64 = 40 * MIB;
const ATTACKERS: usize = 4;

fn attack_duration() -> Option<Duration> {
    let seconds = std::env::var("EVENKEEL_ATTACK_SECONDS").ok()?;
    Some(Duration::from_secs(
        seconds.parse().expect("EVENKEEL_ATTACK_SECONDS is a number of seconds"),
    ))
}

/// If times are measured, runs a command that ends with the number of a thread or process.
fn schedule(words: &[&str], whom: impl Display) {
    if attack_duration().is_some() {
        let done = command(words[0]).args(&words[1..]).arg(whom.to_string()).output().unwrap();
        assert!(done.status.success(), "{words:?} needs root and two cores: {done:?}");
    }
}

/// Runs what would be on another machine; that includes the threads that it starts.
fn scheduled<T: Send>(policy: [&str; 2], work: impl FnOnce() -> T + Send) -> T {
    let run = || {
        let thread = std::fs::read_link("/proc/thread-self").unwrap();
        let thread = thread.file_name().unwrap().display();
        schedule(&["taskset", "-cp", "1"], &thread);
        schedule(&["chrt", policy[0], "--pid", policy[1]], &thread);
        work()
    };
    thread::scope(|scope| scope.spawn(run).join().unwrap())
}

/// For attackers and their origin: if times are measured, they get what bystanders leave of the
/// second core.
pub(crate) fn run_as_attacker<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    scheduled(["--other", "0"], work)
}

/// For other clients and their origin, which must wait only for the proxy. With any priority below
/// real time, they wait milliseconds for the attackers' threads, even if those attack another
/// process.
pub(crate) fn run_as_bystander<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    scheduled(["--fifo", "1"], work)
}

/// The load of the other clients during an attack.
fn bystander_load() -> LoadPlan {
    LoadPlan { connections: 4, rate: 200, ..LoadPlan::default() }
}

/// Runs an attack on a balancer with one worker, whose listener `web` leads other clients to
/// `origin`. Each attacker calls `attack` with the time of the end, again and again. `reason` is
/// the one with which connections have to end, if any.
pub(crate) fn withstand(
    name: &str,
    proxy: &Evenkeel,
    origin: &Origin,
    reason: Option<&str>,
    attack: impl Fn(Instant) + Sync,
) {
    let web = proxy.web();
    schedule(&["taskset", "-acp", "0"], proxy.pid());
    let before = run_as_bystander(|| {
        Load::run(
            web,
            LoadPlan { requests: Some(attack_duration().map_or(100, |_| 600)), ..bystander_load() },
        )
    });
    let before = reconcile(&before, &[origin.journal()]).latency(99.0);
    let memory = proxy.memory_bytes();

    let load = run_as_bystander(|| Load::start(web, bystander_load()));
    load.wait_responses(10);
    let is_named = |reason| {
        proxy.admin.metric("evenkeel_connections_ended_total", &[&format!("reason=\"{reason}\"")])
            > 0.0
    };
    // On a busy machine, a short attack may be over before it has amounted to a flood.
    let next = Cell::new(attack_duration().unwrap_or(Duration::from_millis(300)));
    wait_until(reason.unwrap_or(name), WAIT_TIMEOUT, || {
        let length = next.replace(2 * next.get());
        let attacker = || {
            let until = Instant::now() + length;
            while Instant::now() < until {
                attack(until);
            }
        };
        run_as_attacker(|| {
            thread::scope(|scope| (0..ATTACKERS).for_each(|_| drop(scope.spawn(attacker))));
        });
        reason.is_none_or(is_named)
    });
    load.wait_responses(10);
    let report = reconcile(&load.stop(), &[origin.journal()]);
    report.assert_all_succeeded(name);
    let peak = proxy.peak_memory_bytes().saturating_sub(memory);
    let waited = report.latency(99.0);
    println!(
        "{name}: {} KiB more at most; p99 of others {before:?} before, {waited:?} meanwhile",
        peak >> 10
    );
    assert!(peak < MAX_EXTRA_MEMORY, "{name}: {} MiB", peak / MIB);
    assert_eq!(proxy.admin.status().panics, 0, "{name}");
    if attack_duration().is_some() {
        let room = memory / 10;
        wait_until(name, Duration::from_secs(30), || proxy.memory_bytes() < memory + room);
        println!(
            "{name}: {} KiB before, {} KiB afterwards",
            memory >> 10,
            proxy.memory_bytes() >> 10
        );
        wait_until("the CPU to be idle", WAIT_TIMEOUT, || {
            let used = proxy.cpu_seconds();
            thread::sleep(Duration::from_secs(1));
            proxy.cpu_seconds() - used < 0.03
        });
        assert!(waited <= 2 * before, "{name}: others waited for {waited:?}");
    }
}
