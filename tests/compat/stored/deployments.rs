//! The deployments that each release has stored in `state_dir`.

use std::fs;
use std::os::unix::ffi::OsStrExt;

use evenkeel_testkit::{Client, Evenkeel, Launcher, Origin, TempDir};
use serde_json::{Value, json};

use crate::json::assert_contains;
use crate::release::Release;
use crate::{admin_url, binary, command, stdout};

const FILE: &str = "deployments/pools.json";
const STATE_DIR: &str = "state_dir = \"state\"";

#[test]
fn released_deployments_replace_the_configured_targets() {
    for release in Release::since(Release::V0_4_0) {
        let state = storage(&release.read("stored/deployments.json"));
        let (proxy, _origins) = start(&config(release, &state));
        assert_eq!(responders(&proxy), ["b", "c", "a"]);

        let expected = json!([
            { "address": "unix:/proc/self/cwd/b.sock", "weight": 1, "priority": 0, "max_connections": 50 },
            { "address": "unix:/proc/self/cwd/c.sock", "name": "spare", "weight": 3, "priority": 1, "max_connections": 7 },
        ]);
        assert_contains(&proxy.admin.read("/api/v1/pools/app/targets"), &expected, "targets");

        // A deployment ends when the file lists other addresses than those that it has replaced.
        proxy.reload(config(release, &state).replace("a.sock\", max", "c.sock\", max"));
        assert_eq!(responders(&proxy), ["c", "c", "a"]);
    }
}

/// Only the stored identities can tell the pools apart, so their hashes must not change.
#[test]
fn released_deployments_follow_renamed_pools() {
    for release in Release::since(Release::V0_4_0) {
        for (changes, expected) in [
            (&[("\"app\"", "\"shop\""), ("pool.app", "pool.shop")][..], ["b", "c", "a"]),
            // The site numbers its pools by position, so these two exchange their names.
            (&[("GET", "OTHER"), ("PUT", "GET"), ("OTHER", "PUT")], ["b", "c", "a"]),
            // The route for PUT inherits the name of the deployed pool, but not its targets.
            (&[("{ when = { path = \"/x\", method = \"GET\"", "#")], ["b", "404", "a"]),
        ] {
            let state = storage(&release.read("stored/deployments.json"));
            let config = config(release, &state);
            let config = changes.iter().fold(config, |text, (from, to)| text.replace(from, to));
            let (proxy, _origins) = start(&config);
            assert_eq!(responders(&proxy), expected, "{changes:?}");
        }
    }
}

/// Without `state_dir`, the file is named after a hash of the configuration's path.
#[test]
fn deployments_are_stored_as_by_the_release() {
    for release in Release::since(Release::V0_4_0) {
        let home = TempDir::new();
        let launcher = Launcher::new(binary(), released_config(release).replace(STATE_DIR, ""));
        let proxy = launcher.env("XDG_STATE_HOME", &home.expand("{dir}")).start();
        let _origins = start_origins(&proxy);
        for line in release.read("stored/deploy-commands.txt").lines() {
            stdout(command(&Vec::from_iter(line.split(' '))).args(["--api", &admin_url(&proxy)]));
        }

        let path = proxy.config_path().canonicalize().unwrap();
        let hash = evenkeel_balance::hash_bytes(path.as_os_str().as_bytes());
        let file = home.path().join(format!("evenkeel/deployments/{hash:016x}.json"));
        let stored: Value = fs::read_to_string(file).unwrap().parse().unwrap();
        let released = release.read("stored/deployments.json").parse().unwrap();
        assert_contains(&stored, &released, "deployments");
    }
}

/// The configured targets may be gone, so a process must not fall back to them.
#[test]
fn unknown_version_fails_an_upgrade_and_a_start_and_is_kept() {
    let release = Release::V0_4_0;
    let released = release.read("stored/deployments.json");
    let state = storage(&released);
    let (proxy, _origins) = start(&config(release, &state));

    let later = released.replace("\"version\": 1", "\"version\": 2");
    let path = state.write(FILE, &later);
    let response = proxy.admin.request("POST", "/api/v1/upgrade", "").text();
    assert!(response.contains("upgrade-failed"), "{response}");
    assert_eq!(proxy.admin.status().pid, proxy.pid());
    assert_eq!(responders(&proxy), ["b", "c", "a"]);
    drop(proxy);

    let error = Launcher::new(binary(), config(release, &state)).try_start().err().unwrap();
    assert_eq!(error.status.and_then(|status| status.code()), Some(1), "{error}");
    assert!(error.stderr.contains("its version is 2, not 1"), "{error}");
    assert_eq!(fs::read_to_string(path).unwrap(), later);
}

/// A `state_dir` with this file of deployments.
fn storage(content: &str) -> TempDir {
    let state = TempDir::new();
    fs::create_dir(state.path().join("deployments")).unwrap();
    state.write(FILE, content);
    state
}

fn released_config(release: Release) -> String {
    release.read("stored/deployed.toml").replace("/proc/self/cwd/admin.sock", "{dir}/admin.sock")
}

fn config(release: Release, state: &TempDir) -> String {
    released_config(release).replace(STATE_DIR, &state.expand("state_dir = '{dir}'"))
}

fn start(config: &str) -> (Evenkeel, [Origin; 3]) {
    let proxy = Evenkeel::start(binary(), config);
    let origins = start_origins(&proxy);
    (proxy, origins)
}

/// The targets are sockets in the proxy's working directory.
fn start_origins(proxy: &Evenkeel) -> [Origin; 3] {
    ["a", "b", "c"].map(|name| Origin::start_unix(name, proxy.dir().join(format!("{name}.sock"))))
}

/// The origin, or else the status, for the listener's pool and for the two routes of the site.
fn responders(proxy: &Evenkeel) -> [String; 3] {
    [("GET", "other.test"), ("GET", "shop.test"), ("PUT", "shop.test")].map(|(method, host)| {
        let mut client = Client::connect(proxy.web());
        client.send(format!("{method} /x HTTP/1.1\r\nhost: {host}\r\n\r\n"));

        let response = client.response(method);
        if response.status == 200 { response.origin().into() } else { response.status.to_string() }
    })
}
