//! The history that each release has written. See `record_history.py`.

use std::fs;

use evenkeel_testkit::{Client, Evenkeel, TempDir, WAIT_TIMEOUT, wait_until};
use serde_json::Value;

use crate::binary;
use crate::json::{assert_contains, members};
use crate::query;
use crate::release::Release;

#[test]
fn a_released_history_gives_the_same_reports_and_takes_new_requests() {
    for release in Release::since(Release::V0_8_0) {
        let state = TempDir::new();
        let folder = state.path().join("history");
        fs::create_dir(&folder).unwrap();
        fs::copy(release.fixture("history/history.db"), folder.join("history.db")).unwrap();

        let config = release.read("history/evenkeel.toml");
        let proxy =
            Evenkeel::start(binary(), config.replace("\"state\"", &state.expand("'{dir}'")));

        let mut client = Client::connect(proxy.web());
        client.send("GET /new HTTP/1.1\r\nhost: shop.test\r\n\r\n");
        assert_eq!(client.response("GET").status, 200);
        wait_until("the new request", WAIT_TIMEOUT, || {
            query(&proxy, &["history", "shop.test"]).to_string().contains("\"/new\"")
        });

        let reports: Value = release.read("history/reports.json").parse().unwrap();
        for (line, released) in members(&reports) {
            let mut report = query(&proxy, &Vec::from_iter(line.split(' ')));
            // The recording has a later date than this run, after which the history has a previous period.
            report["previous"].take();
            assert_contains(&report, released, line);
        }
    }
}
