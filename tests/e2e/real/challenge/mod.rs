//! `challenge` in Chromium. The scenario is in `scenario.mjs`.

use std::path::Path;

use evenkeel_testkit::{command, need, skip};

use super::helpers::{stderr_of, stdout_of};
use crate::support::binary;

const SCENARIO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/real/challenge/scenario.mjs");
const DASHBOARD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/control/admin/dashboard");

#[test]
#[ignore = "needs chromium"]
fn a_browser_earns_a_pass_that_other_nodes_and_an_upgrade_accept() {
    need!("node", "chromium");
    if !Path::new(DASHBOARD).join("node_modules/playwright-core").exists() {
        skip!("playwright-core is not installed; `.ci/run` installs it");
    }

    // The scenario has a timeout of its own.
    let output = command("node").args([SCENARIO, binary()]).output().unwrap();
    assert!(output.status.success(), "{}{}", stdout_of(&output), stderr_of(&output));
}
