//! The public suite `http-cache-tests`.

use std::path::Path;

use evenkeel_testkit::{command, need, reserve_port, skip};

use super::*;
use crate::real::helpers::{stderr_of, stdout_of};
use crate::stalls::retry_if_stalled;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/cache/suite");

/// The required cases that fail.
const EXPECTED_FAILURES: &[&str] = &[
    // We take any list in `Age` for stale, as the suite demands of `0, 0`. Here it expects a hit.
    "age-parse-prefix",
    // These expect a response from a server that has disconnected, and take our 502 for a stored one.
    // The test below checks what they mean.
    "stale-close-must-revalidate",
    "stale-close-proxy-revalidate",
    "stale-close-no-cache",
    "stale-close-s-maxage=2",
    // We never store a cookie.
    "headers-store-Set-Cookie",
    // We reject a response with an unknown transfer coding.
    "headers-store-Transfer-Encoding",
    // A cookie again.
    "304-etag-update-response-Set-Cookie",
];

#[test]
fn a_response_can_forbid_its_stale_use() {
    let app = app();
    let proxy =
        start(config(&app, "cache = { stale_if_error = '1h', stale_while_revalidate = '1h' }"));
    for directive in ["public", "must-revalidate", "proxy-revalidate", "no-cache", "s-maxage=600"] {
        let path = format!("/{directive}");
        get(&proxy, &path, &[EXPIRED, "re-etag: \"a\"", &format!("re-cache-control: {directive}")]);
        assert_eq!(
            get(&proxy, &path, &["x-status: 503"]).status == 200,
            directive == "public",
            "{directive}"
        );
    }
}

#[test]
#[ignore = "needs node"]
fn all_required_cases_pass_but_the_listed_ones() {
    run_suite("", "");
}

#[test]
#[ignore = "needs node"]
fn the_same_cases_pass_with_a_folder() {
    run_suite("cache.disk = true", "[cache.disk]\nfolder = '{dir}/cache'\nsize = '64MiB'");
}

/// Runs the suite with further keys for the route, and further tables.
fn run_suite(keys: &str, tables: &str) {
    need!("node");
    if !Path::new(FOLDER).join("node_modules").exists() {
        skip!("http-cache-tests is not installed; see its step in .ci/run");
    }

    // Some cases expect a hit within a lifetime of two seconds.
    retry_if_stalled(std::time::Duration::from_secs(1), || {
        let port = reserve_port();
        // Without `stale_if_error`, the cases that forbid a stale response would test nothing.
        let keys = format!("cache.stale_if_error = '1m'\n{keys}");
        let proxy = start(config(&port, &keys).pool("retry.attempts = 0").append(tables));
        let args = [
            format!("{FOLDER}/run.mjs"),
            port.addr().port().to_string(),
            format!("http://{}", proxy.web()),
        ];
        let output = command("node").args(args).output().unwrap();
        let printed = stdout_of(&output);
        println!("{printed}{}", stderr_of(&output));

        let failed = printed
            .lines()
            .filter_map(|line| line.strip_prefix("failed required ")?.split(' ').next());
        assert_eq!(failed.collect::<Vec<_>>(), EXPECTED_FAILURES);
        assert!(printed.contains("of 157 required"));
    });
}
