//! Tests with the values that releases have stored; see `tests/compat/README.md`.

use std::collections::BTreeSet;
use std::fs;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::copy::LocalCopy;
use crate::document::{Document, decode, encode};
use crate::records::{EarlierConfig, Proposal, Report, Rollout, StoppedNode};

const RELEASES: [&str; 5] = [
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/compat/stored-data/v0.5.0/fleet"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/compat/stored-data/v0.6.0/fleet"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/compat/stored-data/v0.7.0/fleet"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/compat/stored-data/v0.8.0/fleet"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/compat/stored-data/v0.9.0/fleet"),
];

/// Nodes of two releases read each other's values, so a value must also be written as it was.
fn assert_round_trip<T: Serialize + DeserializeOwned>(released: &Value) {
    let read: T = decode(released.to_string().as_bytes()).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&encode(&read)).unwrap(), *released);
}

#[test]
fn every_value_in_etcd_is_read_whole() {
    for folder in RELEASES {
        let mut kinds = BTreeSet::new();
        for line in fs::read_to_string(format!("{folder}/etcd.jsonl")).unwrap().lines() {
            let write: Value = line.parse().unwrap();
            let key = write["key"].as_str().unwrap().trim_start_matches("/evenkeel/default/");
            let kind = if key.starts_with("history/") { "history" } else { key };

            let check = match kind {
                "shared/document" => assert_round_trip::<Document>,
                "shared/proposal" => assert_round_trip::<Proposal>,
                "shared/rollouts/app" => assert_round_trip::<Rollout>,
                "nodes/lb1/lease" => assert_round_trip::<String>,
                "nodes/lb1/report" => assert_round_trip::<Report>,
                "stopped/lb1" => assert_round_trip::<StoppedNode>,
                "history" => assert_round_trip::<EarlierConfig>,
                _ => panic!("unknown key {key}"),
            };
            check(&write["value"]);
            kinds.insert(kind.to_owned());
        }

        // Release 0.5.0 has no records of stopped nodes.
        let expected = if folder == RELEASES[0] { 6 } else { 7 };
        assert_eq!(kinds.len(), expected, "{kinds:?}");
    }
}

#[test]
fn every_local_copy_is_read_whole() {
    for folder in RELEASES {
        for file in ["copy.json", "copy-rejected.json", "copy-withdrawn.json"] {
            let text = fs::read_to_string(format!("{folder}/{file}")).unwrap();
            assert_round_trip::<LocalCopy>(&text.parse().unwrap());
        }
    }
}
