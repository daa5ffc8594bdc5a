//! The guide for model and MCP servers, with the official clients.

use std::path::Path;

use evenkeel_testkit::{command, need, skip};

use crate::real::helpers::{stderr_of, stdout_of};
use crate::support::binary;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/real/models");

#[test]
#[ignore = "needs node and the SDKs"]
fn the_official_clients_work_across_a_reload_and_a_deployment() {
    need!("node");
    if !Path::new(FOLDER).join("node_modules/openai").exists() {
        skip!("the SDKs are not installed; `.ci/run` installs them");
    }

    let output =
        command("node").current_dir(FOLDER).args(["scenario.mjs", binary()]).output().unwrap();
    assert!(output.status.success(), "{}{}", stdout_of(&output), stderr_of(&output));
}
