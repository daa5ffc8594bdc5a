//! The dashboard of a fleet in a real browser. The scenario, which starts its own nodes, is in
//! `crates/control/admin/dashboard/test/fleet.mjs`.

use std::path::Path;

use evenkeel_testkit::{command, need, skip};

use super::Etcd;
use crate::real::helpers::{stderr_of, stdout_of};
use crate::support::binary;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/control/admin/dashboard");

#[test]
#[ignore = "needs etcd and chromium"]
fn dashboard_lists_the_nodes_and_changes_the_shared_configuration() {
    need!("etcd", "node", "chromium");
    if !Path::new(FOLDER).join("node_modules/playwright-core").exists() {
        skip!(
            "playwright-core is not installed; `npm ci --ignore-scripts` in crates/control/admin/dashboard installs it"
        );
    }

    let etcd = Etcd::start();
    let mut scenario = command("node");
    scenario.args([&format!("{FOLDER}/test/fleet.mjs"), binary()]).env("ETCD", etcd.url());

    // It ends by itself, whatever happens.
    let output = scenario.output().unwrap();
    assert!(output.status.success(), "{}{}", stdout_of(&output), stderr_of(&output));
}
