//! `login` in Chromium, with npm's `oidc-provider`. The scenario is in `scenario.mjs`.

mod django;

use std::path::Path;

use evenkeel_testkit::{command, need, skip};

use super::helpers::{stderr_of, stdout_of};
use crate::support::binary;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/real/login");
const DASHBOARD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/control/admin/dashboard");

#[test]
#[ignore = "needs chromium and oidc-provider"]
fn users_log_in_at_a_real_provider() {
    need!("node", "chromium");
    for (folder, package) in [(FOLDER, "oidc-provider"), (DASHBOARD, "playwright-core")] {
        if !Path::new(folder).join("node_modules").join(package).exists() {
            skip!("{package} is not installed; `.ci/run` installs it");
        }
    }

    // It ends by itself, whatever happens.
    let output = command("node").args([&format!("{FOLDER}/scenario.mjs"), binary()]).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{}{}", stdout_of(&output), stderr_of(&output));
}
