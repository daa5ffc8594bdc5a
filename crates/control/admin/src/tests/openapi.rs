//! Compares the API's description with the API.

use super::harness::TestApi;
use crate::openapi::description;

/// Every documented method and path, filled in with names that exist in the test configuration.
pub(super) fn operations() -> Vec<(String, String)> {
    let description: serde_json::Value = serde_json::from_str(&description()).unwrap();
    let mut found = Vec::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        let path = path
            .replace("{pool}", "app")
            .replace("{certificate}", "example.com")
            .replace("{site}", "example.com")
            .replace("{file}", "evenkeel.toml")
            .replace("{target}", "10.0.0.1:80")
            .replace("{id}", "0-77");
        let path = path.replace("{listener}", "web").replace("{route}", "path=%2Fdb%2F**");
        found.extend(
            methods.as_object().unwrap().keys().map(|method| (method.to_uppercase(), path.clone())),
        );
    }
    // Deletions last.
    found.sort_by_key(|(method, path)| (method == "DELETE", path.clone()));
    found
}

/// Adds a query with which a stream has an end.
pub(super) fn finite(path: &str) -> String {
    match path {
        "/api/v1/events" => format!("{path}?follow=0"),
        "/api/v1/tail" => format!("{path}?limit=0"),
        _ => path.to_owned(),
    }
}

#[test]
fn description_matches_the_committed_file() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/openapi.json");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, description()).unwrap();
    }
    let committed = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        committed == description(),
        "docs/openapi.json is old: run this test with UPDATE_GOLDEN=1"
    );
}

#[test]
fn documented_and_served_operations_match() {
    let test_api = TestApi::new();
    let described = operations();
    assert_eq!(described.len(), 93, "{described:?}");
    for (method, path) in &described {
        let path = finite(path);
        let response = test_api.call(method, &path, &[], b"");
        let is_missing =
            response.status == 404 && response.rejection().at.as_deref() == Some("path");
        assert!(!is_missing && response.status != 405, "{method} {path}: {}", response.body);
    }
    for path in described.iter().map(|(_, path)| path) {
        let allowed = test_api
            .call("BREW", path, &[], b"")
            .header("allow")
            .map(str::to_owned)
            .unwrap_or_default();
        for method in allowed.split(',').filter(|method| *method != "HEAD") {
            let is_described = described.iter().any(|(m, p)| m == method && p == path);
            assert!(is_described, "{method} {path} is not described");
        }
    }
    assert_eq!(test_api.get("/api/v1/openapi.json").body, description());
}

#[test]
fn every_path_documents_access_rejections() {
    let description: serde_json::Value = serde_json::from_str(&description()).unwrap();
    for (path, methods) in description["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let is_documented = |status: &str| operation["responses"].get(status).is_some();
            assert!(is_documented("403"), "{method} {path}");
            assert_eq!(
                is_documented("401"),
                !["/health", "/ready"].contains(&path.as_str()),
                "{method} {path}"
            );
            assert_eq!(is_documented("415"), method != "get", "{method} {path}");
        }
    }
    assert_eq!(description["components"]["schemas"]["Duty"]["enum"][1], "draining");
    assert_eq!(description["components"]["schemas"]["TargetState"]["enum"][0], "up");
}

#[test]
fn every_operation_has_a_name_of_its_own() {
    let description: serde_json::Value = serde_json::from_str(&description()).unwrap();
    let paths = description["paths"].as_object().unwrap().values();
    let operations = paths.flat_map(|methods| methods.as_object().unwrap().values());
    let names: Vec<_> =
        operations.map(|operation| operation["operationId"].as_str().unwrap()).collect();
    let unique: std::collections::BTreeSet<_> = names.iter().collect();
    assert_eq!(unique.len(), names.len(), "{names:?}");
}

#[test]
fn requests_are_described_as_strictly_as_they_are_read() {
    let description: serde_json::Value = serde_json::from_str(&description()).unwrap();
    let schemas = &description["components"]["schemas"];
    for name in ["NewTarget", "EditTarget"] {
        assert_eq!(schemas[name]["additionalProperties"], false, "{name}");
    }
    assert_eq!(schemas["NewTarget"]["required"], serde_json::json!(["address"]));
    assert_eq!(schemas["EditTarget"]["properties"]["weight"]["type"], "integer");
    let types = &schemas["EditTarget"]["properties"]["max_connections"]["type"];
    assert_eq!(*types, serde_json::json!(["integer", "null"]));
}
