//! The local CA that each release has stored. `peers.rs` reads the certificates of other issuers.

use evenkeel_testkit::{Config, Evenkeel, Stream, TempDir, TlsClient, WAIT_TIMEOUT};
use serde_json::Value;

use crate::release::Release;
use crate::{binary, command, stdout};

#[test]
fn stored_local_authority_keeps_issuing() {
    for release in Release::since(Release::V0_3_0) {
        let state = storage(release);
        state.write("certificates/local/_root.json", &unexpiring_root(release));
        let proxy = assert_issued_by(release, &state, "a.test");

        let root = release.read("certificates/local/root.pem");
        assert_eq!(stdout(command(&["certificate", "root", "-c"]).arg(proxy.config_path())), root);
    }
}

/// Since 0.4.0, a root lists its domains, and a root of 0.3.0 gets a second one for the others.
#[test]
fn stored_local_authority_keeps_its_domains() {
    for release in Release::since(Release::V0_4_0) {
        for (first, file) in [(release, "_root.json"), (Release::V0_3_0, "_root-2.json")] {
            let state = storage(first);
            state.write("certificates/local/_root.json", &unexpiring_root(first));
            state.write(&format!("certificates/local/{file}"), &unexpiring_root(release));
            assert_issued_by(release, &state, "a.lan");
        }
    }
}

/// A root is replaced after ten years, which must not make a test fail.
fn unexpiring_root(release: Release) -> String {
    let stored = release.read("certificates/local/_root.json");
    let mut stored: Value = serde_json::from_str(&stored).unwrap();
    *stored.get_mut("not_after").unwrap() = u32::MAX.into();
    stored.to_string()
}

/// Starts a proxy for a local name, and checks that its certificate is from the release's root.
fn assert_issued_by(release: Release, state: &TempDir, name: &str) -> Evenkeel {
    let config = Config::http()
        .top_level(state.expand("state_dir = '{dir}'"))
        .listener(format!("tls = {{ timeout = '1m', automatic.names = '{name}' }}"))
        .route("path = '/'", "respond.status = 204");
    let proxy = Evenkeel::start(binary(), config);

    let root = release.read("certificates/local/root.pem");
    let stream = Stream::connect(&proxy.web().into(), WAIT_TIMEOUT).unwrap();
    TlsClient::trusting_pem(&root).connect(stream, name).unwrap();
    proxy
}

/// A `state_dir` with the certificates that a release has stored.
pub(crate) fn storage(release: Release) -> TempDir {
    let state = TempDir::new();
    release.copy("certificates", &state.path().join("certificates"));
    state
}
