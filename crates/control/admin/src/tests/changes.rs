//! Adding, changing, draining and removing targets.

use evenkeel_admin_api::{self as api, TargetState};
use evenkeel_config::edit::TargetEdit;
use evenkeel_types::Weight;

use super::harness::{CONFIG, TestApi};
use crate::SavedEdit;

const TARGETS: &str = "/api/v1/pools/app/targets";

fn generation(test_api: &TestApi) -> u64 {
    test_api.registry.snapshot().generation
}

#[test]
fn adds_edits_drains_and_removes_a_target() {
    let test_api = TestApi::new();
    let path = api::target_path("app", "10.0.0.3:80");
    let added =
        test_api.json("POST", TARGETS, r#"{"address": "10.0.0.3:80", "weight": 5, "priority": 2}"#);
    assert_eq!(added.status, 201, "{}", added.body);
    let added: api::Target = added.json();
    assert_eq!((added.weight, added.priority, added.max_connections), (5, 2, None));
    assert_eq!(
        (added.state, added.reason.as_deref()),
        (TargetState::Unknown, None),
        "nobody has asked it yet"
    );

    let again = test_api.json("POST", TARGETS, r#"{"address": "10.0.0.3:80"}"#);
    assert_eq!((again.status, again.rejection().reason.as_str()), (409, "already-exists"));

    let edited: api::Target =
        test_api.json("PATCH", &path, r#"{"max_connections": 9, "weight": 4}"#).json();
    assert_eq!((edited.weight, edited.priority, edited.max_connections), (4, 2, Some(9)));
    let lifted: api::Target = test_api.json("PATCH", &path, r#"{"max_connections": null}"#).json();
    assert_eq!((lifted.weight, lifted.max_connections), (4, None));

    let drained = test_api.json("POST", &api::drain_path("app", "10.0.0.3:80"), "");
    assert_eq!(drained.status, 200, "{}", drained.body);
    let drained: api::Target = drained.json();
    assert_eq!(
        (drained.state, drained.reason.as_deref()),
        (TargetState::Draining, Some("drained"))
    );
    let disabled: api::Target = test_api.json("PATCH", &path, r#"{"state": "disabled"}"#).json();
    assert_eq!(disabled.state, TargetState::Disabled);
    let enabled: api::Target = test_api.json("PATCH", &path, r#"{"state": "enabled"}"#).json();
    assert_eq!(enabled.state, TargetState::Unknown);

    assert_eq!(test_api.call("DELETE", &path, &[], b"").status, 204);
    assert_eq!(test_api.get(&path).status, 404);
    assert_eq!(test_api.call("DELETE", &path, &[], b"").status, 404);
    assert!(test_api.process.state().saved.is_empty());
}

#[test]
fn every_change_appears_in_audit_log_and_events() {
    // A unix socket needs the token, since the caller is the balancer's own process.
    let test_api = TestApi::with(CONFIG, Some("secret"));
    let headers = [("authorization", "Bearer secret"), ("content-type", "application/json")];
    let call = |method: &str, path: &str, body: &str| {
        test_api.call(method, path, &headers, body.as_bytes())
    };

    let path = api::target_path("app", "unix:/run/new one.sock");
    assert_eq!(call("POST", TARGETS, r#"{"address": "unix:/run/new one.sock"}"#).status, 201);
    assert_eq!(call("PATCH", &path, r#"{"weight": 2}"#).status, 200);
    assert_eq!(call("POST", &format!("{path}/drain"), "{}").status, 200);
    assert_eq!(call("DELETE", &path, "").status, 204);
    assert_eq!(call("DELETE", &path, "").status, 404);
    let audited: Vec<_> = test_api
        .audited()
        .iter()
        .map(|line| {
            assert!(line["who"].as_str().unwrap().starts_with("127.0.0.1:"), "{line}");
            assert!(line["time"].as_str().unwrap().ends_with('Z'), "{line}");
            assert_eq!(line["subject"], "app unix:/run/new one.sock");
            format!("{} {}", line["what"].as_str().unwrap(), line["outcome"].as_str().unwrap())
        })
        .collect();
    let expected = [
        "add-target done",
        "edit-target done",
        "drain-target done",
        "remove-target done",
        "remove-target not-found",
    ];
    assert_eq!(audited, expected);
    let events: Vec<api::Event> = call("GET", "/api/v1/events?follow=0", "").json();
    let seen: Vec<_> =
        events.iter().map(|event| (event.from, event.to, event.reason.as_str())).collect();
    let new = Some(TargetState::Unknown);
    let draining = Some(TargetState::Draining);
    assert_eq!(
        seen,
        [(None, new, "added"), (new, draining, "drained"), (draining, None, "removed")]
    );
    assert!(events.iter().all(|event| event.target.as_deref() == Some("unix:/run/new one.sock")));
}

#[test]
fn change_is_saved_on_request() {
    let test_api = TestApi::new();
    let path = api::target_path("app", "10.0.0.3:80");
    assert_eq!(
        test_api.json("POST", TARGETS, r#"{"address": "10.0.0.3:80", "save": true}"#).status,
        201
    );
    let edit = r#"{"weight": 0, "max_connections": null, "save": true}"#;
    assert_eq!(test_api.json("PATCH", &path, edit).status, 200);
    assert_eq!(test_api.call("DELETE", &format!("{path}?save=1"), &[], b"").status, 204);
    let saved = std::mem::take(&mut test_api.process.state().saved);
    assert!(matches!(&saved[0], SavedEdit::Add { pool, target }
        if pool.as_str() == "app" && target.address.to_string() == "10.0.0.3:80"));
    assert!(matches!(
        &saved[1],
        SavedEdit::Set { edit, .. } if *edit == TargetEdit {
            weight: Some(Weight::ZERO), max_connections: Some(None), ..TargetEdit::default()
        }
    ));
    assert!(
        matches!(&saved[2], SavedEdit::Remove { address, .. } if address.to_string() == "10.0.0.3:80")
    );
    assert_eq!(saved.len(), 3);
}

#[test]
fn failed_save_keeps_the_change_and_reports_it() {
    let test_api = TestApi::new();
    test_api.process.state().save_fails = true;
    let rejected = test_api.json("POST", TARGETS, r#"{"address": "10.0.0.3:80", "save": true}"#);
    let detail = rejected.rejection();
    assert_eq!((rejected.status, detail.reason.as_str()), (500, "save-failed"));
    assert_eq!(detail.message, "the change is in effect, but could not be saved: the disk is full");
    assert_eq!(test_api.get(&api::target_path("app", "10.0.0.3:80")).status, 200);
    assert_eq!(test_api.audited()[0]["outcome"], "save-failed");
}

#[test]
fn save_without_a_file_is_rejected() {
    let test_api = TestApi::new();
    test_api.process.state().config_file = None;
    let before = generation(&test_api);
    let path = api::target_path("app", "10.0.0.1:80");
    for rejected in [
        test_api.json("POST", TARGETS, r#"{"address": "10.0.0.3:80", "save": true}"#),
        test_api.json("PATCH", &path, r#"{"weight": 2, "save": true}"#),
        test_api.call("DELETE", &format!("{path}?save=true"), &[], b""),
    ] {
        assert_eq!((rejected.status, rejected.rejection().at.as_deref()), (400, Some("save")));
    }
    assert_eq!(generation(&test_api), before);
}

#[test]
fn unknown_pool_error_lists_known_pools() {
    let test_api = TestApi::new();
    let rejected =
        test_api.json("POST", "/api/v1/pools/ap/targets", r#"{"address": "10.0.0.3:80"}"#);
    assert_eq!(rejected.rejection().message, "there is no pool \"ap\"; known pools: app, db");
}

#[test]
fn emergency_target_cannot_be_added() {
    let test_api = TestApi::new();
    let rejected = test_api.json("POST", TARGETS, r#"{"address": "10.0.0.9:80"}"#);
    assert_eq!((rejected.status, rejected.rejection().at.as_deref()), (409, Some("address")));
    let path = api::target_path("app", "10.0.0.9:80");
    assert_eq!(test_api.get(&path).status, 200);
    assert_eq!(test_api.call("DELETE", &path, &[], b"").status, 404);
}
