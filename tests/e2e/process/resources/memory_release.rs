//! F36: memory that was used at a peak is returned within seconds, whatever used it: other
//! processes need it, and in a cgroup with a limit our own clients do.

use std::time::Duration;

use evenkeel_testkit::{Config, Evenkeel, wait_until};

use crate::process::resources::memory::{stalled_reader, start_origin};
use crate::support::start;

const MIB: u64 = 1 << 20;
/// How much a peak must have used for its end to be visible, and how much of that may remain.
const MIN_PEAK: u64 = 16 * MIB;
const MAX_RETAINED: u64 = 5 * MIB;
/// A few times as long as it takes.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);

#[track_caller]
fn assert_returns(proxy: &Evenkeel, before: u64, peak: u64) {
    assert!(
        peak > before + MIN_PEAK,
        "{} MiB before, no more than {} MiB at the peak",
        before / MIB,
        peak / MIB
    );
    wait_until("the memory to go back", RELEASE_TIMEOUT, || {
        proxy.memory_bytes() < before + MAX_RETAINED
    });
    println!(
        "F36: {} MiB before, {} MiB at the peak, {} MiB after",
        before / MIB,
        peak / MIB,
        proxy.memory_bytes() / MIB
    );
}

#[test]
#[ignore = "takes long"]
fn f36_memory_used_by_stalled_clients_is_released() {
    // The test needs two descriptors per client.
    evenkeel_net::raise_descriptor_limit().unwrap();
    let origin = start_origin();
    // An HTTP body is spliced before its buffer grows, so the same peak takes more clients.
    for (config, clients) in [(Config::http(), 1_600), (Config::tcp(), 800)] {
        let proxy = start(config.target(origin));
        let web = proxy.web();
        let sleepers = |count| (0..count).map(|_| stalled_reader(web).unwrap()).collect::<Vec<_>>();
        drop(sleepers(10));
        let before = proxy.memory_bytes();
        for _ in 0..2 {
            let mut asleep = sleepers(clients);
            // On a busy machine, more responses are spliced, and take no memory of the process.
            while proxy.memory_bytes() <= before + MIN_PEAK && asleep.len() < 3 * clients {
                asleep.extend(sleepers(200));
            }
            let peak = proxy.memory_bytes();
            drop(asleep);
            assert_returns(&proxy, before, peak);
        }
    }
}

#[test]
fn f36_memory_used_by_a_large_configuration_is_released() {
    let origin = start_origin();
    let proxy = start(Config::http().target(origin));
    let check = |pools: usize| {
        let pools: String =
            (0..pools).map(|n| format!("[pool.p{n}]\ntargets = [\"10.0.0.1:80\"]\n")).collect();
        let text = Config::http().target(origin).append(pools).to_string();
        let fields = [("host", "localhost"), ("content-type", "application/toml")];
        let response = proxy.admin.request_with(
            "PUT",
            "/api/v1/config?dry_run=true",
            &fields,
            text.as_bytes(),
        );
        assert_eq!(response.status, 200, "{}", response.text());
    };
    check(1);
    let before = proxy.memory_bytes();
    check(9_000);
    assert_returns(&proxy, before, proxy.peak_memory_bytes());
}
