//! `login` in Chromium, with real providers and a real application. The scenarios are `*.mjs`.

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
    if !Path::new(FOLDER).join("node_modules/oidc-provider").exists() {
        skip!("oidc-provider is not installed; `.ci/run` installs it");
    }
    run_in_chromium("scenario.mjs");
}

#[test]
#[ignore = "needs chromium and JupyterLab"]
fn jupyterlab_runs_a_kernel_behind_the_login_page() {
    need!("jupyter-lab");
    run_in_chromium("jupyter.mjs");
}

#[test]
#[ignore = "needs chromium and Gitea"]
fn gitea_serves_a_wildcard_site_and_ends_the_session_of_its_user() {
    need!("gitea", "git");
    run_in_chromium("gitea.mjs");
}

fn run_in_chromium(scenario: &str) {
    need!("node", "chromium");
    if !Path::new(DASHBOARD).join("node_modules/playwright-core").exists() {
        skip!("playwright-core is not installed; `.ci/run` installs it");
    }

    // It ends by itself, whatever happens.
    let output = command("node").args([&format!("{FOLDER}/{scenario}"), binary()]).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{}{}", stdout_of(&output), stderr_of(&output));
}
