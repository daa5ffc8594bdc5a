//! The dashboard in a real browser. The scenarios are in `crates/control/admin/dashboard/test`.

use std::path::Path;

use evenkeel_testkit::{command, need, skip};

use crate::acme::pebble::{DIRECTORY, USUAL, with_pebble};
use crate::real::helpers::{stderr_of, stdout_of};
use crate::real::php::PhpFpm;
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

#[test]
#[ignore = "needs chromium"]
fn the_form_for_sites_leaves_a_way_on_and_keeps_the_focus() {
    run_scenario("form.mjs");
}

#[test]
#[ignore = "needs chromium"]
fn pools_offer_only_what_works_and_hundreds_of_them_are_all_shown() {
    run_scenario("pools.mjs");
}

#[test]
#[ignore = "needs chromium"]
fn slow_requests_and_banned_clients_can_be_found() {
    run_scenario("activity.mjs");
}

#[test]
#[ignore = "needs chromium"]
fn a_partitioned_cluster_is_shown_as_such_and_merges_its_bans() {
    run_scenario("cluster.mjs");
}

#[test]
#[ignore = "needs chromium and php-fpm"]
fn sites_of_files_php_and_a_redirect_are_saved_and_survive_a_restart() {
    need!("php-fpm");
    let php = PhpFpm::start();
    php.write("sum.php", "<?php echo 6 * 7;");
    php.write("page.html", "a page");

    let root = php.root().display().to_string();
    run_scenario_with("kinds.mjs", &[("PHP_FPM", &php.address.to_string()), ("PHP_ROOT", &root)]);
}

#[test]
#[ignore = "needs chromium and pebble"]
fn a_first_site_opens_ports_80_and_443_and_gets_its_certificate() {
    with_pebble(&USUAL, |world| {
        let folder = world.dir.expand("{dir}");
        run_scenario_with("first-site.mjs", &[("ACME_DIRECTORY", DIRECTORY), ("PEBBLE", &folder)]);
    });
}

fn run_scenario(script: &str) {
    run_scenario_with(script, &[]);
}

fn run_scenario_with(script: &str, variables: &[(&str, &str)]) {
    need!("node", "chromium");
    if !Path::new(FOLDER).join("node_modules/playwright-core").exists() {
        skip!(
            "playwright-core is not installed; `npm ci --ignore-scripts` in crates/control/admin/dashboard installs it"
        );
    }
    let mut scenario = command("node");
    scenario.args([&format!("{FOLDER}/test/{script}"), binary()]).envs(variables.iter().copied());

    // It ends by itself, whatever happens.
    let output = scenario.output().unwrap();
    assert!(output.status.success(), "{}{}", stdout_of(&output), stderr_of(&output));
}
