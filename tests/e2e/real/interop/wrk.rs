//! wrk as the load on the HTTP proxy.

use evenkeel_testkit::{Config, Origin, WAIT_TIMEOUT, need, wait_until};

use crate::real::helpers::run_ok;
use crate::support::start;

#[test]
#[ignore = "needs wrk"]
fn wrk_counts_no_error() {
    need!("wrk");
    // A machine that stalls may need the longer run for so many; no run may have an error.
    assert!(
        ["2s", "10s"].into_iter().any(|time| responses_in(time) > 100),
        "too few answers to tell"
    );
}

/// Runs wrk for this time, checks its counts against ours, and returns how many responses it got.
fn responses_in(time: &str) -> u64 {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(Config::http().target(&a).target(&b));
    let url = format!("http://{}/", proxy.web());
    let output = run_ok("wrk", &["-t", "2", "-c", "32", "-d", time, "--timeout", "10s", &url]);
    let requests = output
        .lines()
        .find(|line| line.contains("requests in"))
        .unwrap_or_else(|| panic!("{output}"));
    println!("wrk: {}", requests.trim());
    // wrk mentions errors only if there were any.
    assert!(!output.contains("Socket errors") && !output.contains("Non-2xx"), "{output}");
    let responded: u64 = requests.split_whitespace().next().unwrap().parse().unwrap();
    wait_until("wrk to have left", WAIT_TIMEOUT, || proxy.admin.listener("web").open == 0);
    // wrk cuts its connections at the end, and does not count the requests in progress, of which
    // there is at most one per connection.
    let counted = proxy.admin.listener("web").requests;
    assert!((responded..=responded + 32).contains(&counted), "wrk {responded}, we {counted}");
    let at_a = a.journal().len();
    let at_b = b.journal().len();
    assert!(at_a.abs_diff(at_b) <= 32, "a had {at_a}, b had {at_b}");
    responded
}
