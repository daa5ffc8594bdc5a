//! A feature that is not configured has no thread.

use evenkeel_testkit::{Client, Config, Origin, WAIT_TIMEOUT, wait_until};

use crate::support::start;

/// The main thread, the control plane and the process log.
const FIXED_THREADS: u64 = 3;

#[test]
fn a_plain_proxy_has_three_threads_besides_its_workers() {
    let origin = Origin::start("a");
    for workers in [1, 3] {
        let proxy = start(Config::http().workers(workers).target(&origin));
        Client::connect(proxy.web()).assert_usable();

        // Those that have read files during the start may not have ended yet.
        let expected = FIXED_THREADS + workers as u64;
        wait_until("no other threads", WAIT_TIMEOUT, || proxy.threads() == expected);
    }
}
