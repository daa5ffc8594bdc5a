//! Routes, one at a time.

use evenkeel_admin_api::{Plan, Route, RouteKeys};
use serde_json::{Value, json};

use super::harness::TestApi;
use crate::{RouteLocator, SavedEdit};

const ROUTES: &str = "/api/v1/listeners/web/routes";

fn labels(test_api: &TestApi) -> Vec<String> {
    test_api.read::<Vec<Route>>(ROUTES).into_iter().map(|route| route.route).collect()
}

#[test]
fn a_route_is_added_read_changed_and_removed() {
    let test_api = TestApi::new();
    let path = format!("{ROUTES}/buy");
    let keys = r#"{"when": {"path": "/buy/**"}, "pool": "db"}"#;
    let added = test_api.json("PUT", &path, keys);
    let plan: Plan = added.json();
    assert_eq!(
        (added.status, &plan.changes[..]),
        (201, &["listener web: route buy → pool db added".to_owned()][..])
    );
    assert_eq!(labels(&test_api), ["path=/db/**", "buy"]);

    let seen = test_api.get(&path);
    let shown: Value = seen.json();
    assert_eq!(shown, json!({"name": "buy", "when": {"path": "/buy/**"}, "pool": "db"}));
    let etag = seen.header("etag").unwrap().to_owned();
    // What was read can be sent back, and means the same.
    let same = test_api.json("PUT", &path, &seen.body);
    assert_eq!((same.status, same.json::<Plan>()), (200, Plan::default()));

    let headers = [("content-type", "application/json"), ("if-match", etag.as_str())];
    let edited =
        test_api.call("PATCH", &path, &headers, br#"{"respond": {"status": 503}, "order": 7}"#);
    assert_eq!(edited.status, 200, "{}", edited.body);
    assert_eq!(test_api.get(&path).json::<RouteKeys>().0["respond"], json!({"status": 503}));
    let late = test_api.call("DELETE", &path, &headers, b"");
    assert_eq!((late.status, late.rejection().reason.as_str()), (412, "conflict"));

    assert_eq!(test_api.call("DELETE", &path, &[], b"").status, 200);
    assert_eq!(test_api.call("DELETE", &format!("{ROUTES}/path=%2Fdb%2F**"), &[], b"").status, 200);
    assert!(labels(&test_api).is_empty());
    let audited = test_api.audited();
    let what: Vec<_> = audited
        .iter()
        .map(|line| (line["what"].as_str().unwrap(), line["outcome"].as_str().unwrap()))
        .collect();
    let expected = [
        ("set-route", "done"),
        ("set-route", "done"),
        ("edit-route", "done"),
        ("remove-route", "conflict"),
        ("remove-route", "done"),
        ("remove-route", "done"),
    ];
    assert_eq!((what, &audited[0]["subject"]), (expected.to_vec(), &json!("web buy")));
}

#[test]
fn saved_route_is_passed_to_the_file_unchanged() {
    let test_api = TestApi::new();
    let body = r#"{"name": "a", "pool": "db", "when": {"path": "/a"}}"#;
    assert_eq!(test_api.json("POST", &format!("{ROUTES}?save=1"), body).status, 201);
    let place = || RouteLocator { listener: "web".into(), route: "a".into() };
    let saved = std::mem::take(&mut test_api.process.state().saved);
    let [SavedEdit::Route { place: at, keys: Some(keys), .. }] = &saved[..] else {
        panic!("{saved:?}")
    };
    assert_eq!(
        (at, Value::Object(keys.json().clone())),
        (&place(), serde_json::from_str(body).unwrap())
    );
    assert_eq!(test_api.call("DELETE", &format!("{ROUTES}/a?save=1"), &[], b"").status, 200);
    assert_eq!(
        test_api.process.state().saved,
        [SavedEdit::Route { place: place(), keys: None, patch: None }]
    );

    test_api.process.state().save_fails = true;
    let failed = test_api.json("POST", &format!("{ROUTES}?save=1"), body);
    assert_eq!((failed.status, failed.rejection().reason.as_str()), (500, "save-failed"));
    assert!(failed.rejection().message.contains("the change is in effect"));
    assert_eq!(labels(&test_api).last().unwrap(), "a");
    test_api.process.state().config_file = None;
    let rejected = test_api.json("PUT", &format!("{ROUTES}/b?save=1"), body);
    assert_eq!((rejected.status, rejected.rejection().at.as_deref()), (400, Some("save")));
}

#[test]
fn missing_listener_or_route_is_reported() {
    let test_api = TestApi::new();
    for (method, path, body, status, at) in [
        ("GET", "/api/v1/listeners/wev/routes", "", 404, "listener"),
        ("GET", "/api/v1/listeners/web/routes/x", "", 404, "route"),
        ("PUT", "/api/v1/listeners/wev/routes/x", r#"{"pool": "db"}"#, 404, "listener"),
        ("POST", ROUTES, r#"{"pool": "db"}"#, 400, "name"),
    ] {
        let rejected = test_api.json(method, path, body);
        assert_eq!(
            (rejected.status, rejected.rejection().at.as_deref()),
            (status, Some(at)),
            "{method} {path}"
        );
    }
}
