//! The dashboard in a real browser. The scenarios are in `crates/control/admin/dashboard/test`.

use std::path::Path;

use evenkeel_testkit::{command, need, skip};

use crate::real::helpers::{stderr_of, stdout_of};
use crate::support::binary;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/control/admin/dashboard");

#[test]
#[ignore = "needs chromium"]
fn dashboard_shows_and_changes_the_running_state() {
    run_scenario("browser.mjs");
}

#[test]
#[ignore = "needs chromium"]
fn a_site_from_the_form_serves_https_and_survives_a_restart() {
    run_scenario("sites.mjs");
}

#[test]
#[ignore = "needs chromium"]
fn the_history_and_everyday_jobs_need_no_shell() {
    run_scenario("history.mjs");
}

#[test]
#[ignore = "needs chromium"]
fn drafts_survive_and_edits_do_not_undo_those_of_others() {
    run_scenario("drafts.mjs");
}

#[test]
#[ignore = "needs chromium"]
fn consequences_and_failures_are_those_that_the_api_knows() {
    run_scenario("claims.mjs");
}

#[test]
#[ignore = "needs chromium"]
fn every_page_keeps_its_view_and_offers_a_read_token_no_change() {
    run_scenario("views.mjs");
}

#[test]
#[ignore = "needs chromium, goaccess and faketime"]
fn a_replayed_day_agrees_with_goaccess_and_shows_its_outages() {
    need!("goaccess", "faketime");
    run_scenario("day.mjs");
}

fn run_scenario(script: &str) {
    need!("node", "chromium");
    if !Path::new(FOLDER).join("node_modules/playwright-core").exists() {
        skip!(
            "playwright-core is not installed; `npm ci --ignore-scripts` in crates/control/admin/dashboard installs it"
        );
    }
    // It ends by itself, whatever happens.
    let output =
        command("node").args([&format!("{FOLDER}/test/{script}"), binary()]).output().unwrap();
    assert!(output.status.success(), "{}{}", stdout_of(&output), stderr_of(&output));
}
