//! The bans that each release has stored in `state_dir`. See `record_bans.py`.

use std::fs;

use evenkeel_testkit::{Client, Evenkeel, TempDir};
use serde_json::Value;

use crate::binary;
use crate::json::{assert_contains, plain};
use crate::release::Release;

#[test]
fn released_bans_are_applied_and_a_lifted_one_stays_lifted() {
    for release in Release::since(Release::V0_9_0) {
        let state = TempDir::new();
        fs::create_dir(state.path().join("deployments")).unwrap();
        state.write("deployments/pools.bans", &release.read("bans/pools.bans"));
        let config = release.read("bans/evenkeel.toml");
        let proxy =
            Evenkeel::start(binary(), config.replace("\"state\"", &state.expand("'{dir}'")));

        let mut bans: Vec<Value> = proxy.admin.read("/api/v1/bans");
        bans.sort_by_key(|ban| plain(&ban["network"]));
        assert_contains(&bans.into(), &release.read("bans/bans.json").parse().unwrap(), "bans");

        let lifted = Client::connect_from([127, 0, 3, 1].into(), proxy.web()).get("/");
        assert_eq!(lifted.status, 204);
    }
}
