//! The discovered targets that each release has stored in `state_dir`.

use std::fs;

use evenkeel_testkit::{Config, Evenkeel, Origin, TempDir, WAIT_TIMEOUT, wait_until};
use serde_json::Value;

use crate::binary;
use crate::release::{Release, test_each_release};

/// Starts a proxy with this `state_dir`. Its discovery source, `targets.toml`, does not exist yet.
fn start_with_state(state: &TempDir) -> Evenkeel {
    let config = Config::http().top_level(state.expand("state_dir = '{dir}'"));
    Evenkeel::start(
        binary(),
        config.pool("discover = { file = 'targets.toml', interval = '20ms' }"),
    )
}

/// Lists one target in the discovery source, waits until it is stored, and returns the new targets file.
fn discover_target(proxy: &Evenkeel, state: &TempDir) -> Value {
    let origin = Origin::start("a");
    fs::write(proxy.dir().join("targets.toml"), format!("targets = ['{origin}']")).unwrap();
    let stored = || fs::read_to_string(state.path().join("app.targets.json")).unwrap_or_default();
    wait_until("the target to be stored", WAIT_TIMEOUT, || stored().contains(&origin.to_string()));
    serde_json::from_str(&stored()).unwrap()
}

#[track_caller]
fn wait_log(proxy: &Evenkeel, text: &str) {
    assert!(proxy.wait_stderr(text, WAIT_TIMEOUT).is_some(), "no {text:?} in:\n{}", proxy.stderr());
}

test_each_release!(released_targets_file_is_read_and_rewritten_compatibly);
fn released_targets_file_is_read_and_rewritten_compatibly(release: Release) {
    let state = TempDir::new();
    let released = release.read("state/discovered.targets.json");
    state.write("app.targets.json", &released);
    let proxy = start_with_state(&state);
    let targets = proxy.admin.targets("app");
    let targets: Vec<_> = targets
        .iter()
        .map(|one| (one.address.as_str(), one.weight, one.priority, one.max_connections))
        .collect();
    assert_eq!(targets, [("127.0.0.1:8001", 1, 0, None), ("127.0.0.1:8002", 3, 1, Some(7))]);
    if release >= Release::V0_2_0 {
        assert_eq!(proxy.admin.targets("app")[1].name.as_deref(), Some("backup"));
    }

    // The release ignores unknown members at the top level, but rejects them in a target.
    let written = discover_target(&proxy, &state);
    let released = serde_json::from_str::<Value>(&released).unwrap();
    let target_keys =
        |file: &Value| file["targets"][0].as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    assert_eq!(written["version"], 1);
    assert_eq!(written["feed"], released["feed"]);
    assert_eq!(target_keys(&written), target_keys(&released));
    assert!(!state.path().join("app.targets.json.1.bak").exists());
}

#[test]
fn unusable_targets_files_are_logged_and_kept() {
    let state = TempDir::new();
    let released = Release::V0_1_0.read("state/discovered.targets.json");
    let cases = [
        (released.replacen('{', r#"{"version":2,"#, 1), "the file has format version 2"),
        (released.replacen('{', r#"{"version":"x","#, 1), "the file is damaged (`version` is not"),
        (released[..40].to_owned(), "the file is damaged (it is not JSON"),
        (released.replace(":8001", ""), "the file is damaged (the port is missing"),
        (String::new(), "the file is damaged (it is not JSON"),
    ];
    for (content, cause) in &cases {
        let path = state.write("app.targets.json", content);
        let proxy = start_with_state(&state);
        wait_log(
            &proxy,
            &format!("pool app: the stored targets in {} are not used: {cause}", path.display()),
        );
        assert!(proxy.admin.targets("app").is_empty());
        assert_eq!(fs::read_to_string(&path).unwrap(), *content);
        discover_target(&proxy, &state);
        wait_log(&proxy, &format!("{0} was renamed to {0}.", path.display()));
    }
    for (number, (content, _)) in (1..).zip(&cases) {
        let backup = state.path().join(format!("app.targets.json.{number}.bak"));
        assert_eq!(fs::read_to_string(backup).unwrap(), *content);
    }
}

#[test]
fn unreadable_targets_file_is_logged_and_kept() {
    // File permissions do not apply to root, but no user can read a directory as a file.
    let state = TempDir::new();
    fs::create_dir(state.path().join("app.targets.json")).unwrap();
    let proxy = start_with_state(&state);
    wait_log(
        &proxy,
        "app.targets.json are not used: the file cannot be read (it is not a regular file)",
    );
    discover_target(&proxy, &state);
    assert!(state.path().join("app.targets.json.1.bak").is_dir());
}

#[test]
fn newer_targets_file_written_while_running_is_kept() {
    let state = TempDir::new();
    let newer = r#"{"version":2}"#;
    let proxy = start_with_state(&state);
    discover_target(&proxy, &state);
    state.write("app.targets.json", newer);
    discover_target(&proxy, &state);
    assert_eq!(fs::read_to_string(state.path().join("app.targets.json.1.bak")).unwrap(), newer);
}
