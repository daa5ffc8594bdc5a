//! The folder of the cache on disk that each release has written. See `record_cache.py`.

use std::fs;

use evenkeel_testkit::{Client, Evenkeel, Origin, Response, TempDir, WAIT_TIMEOUT, wait_until};
use serde_json::Value;

use crate::binary;
use crate::json::{members, plain};
use crate::release::Release;

#[test]
fn each_response_of_a_released_folder_is_a_hit_unless_it_was_purged() {
    for release in Release::since(Release::V0_8_0) {
        let folder = TempDir::new();
        release.copy("cache/folder", folder.path());
        let (proxy, origin) = start(release, &folder);

        let (purged, kept): (Vec<_>, Vec<_>) =
            exchanges(release).into_iter().partition(|exchange| exchange["is_purged"] == true);
        for exchange in &kept {
            assert_hit(&proxy, exchange);
        }
        assert!(origin.journal().is_empty());

        for exchange in &purged {
            assert!(!is_hit(&send(&proxy, exchange)), "{exchange}");
        }
        assert_eq!(origin.journal().len(), purged.len());
    }
}

#[test]
fn a_purge_reaches_the_responses_of_a_released_folder() {
    for release in Release::since(Release::V0_8_0) {
        let folder = TempDir::new();
        release.copy("cache/folder", folder.path());
        let (proxy, _origin) = start(release, &folder);

        for purge in [r#"{"url": "http://a.test/vary"}"#, r#"{"tag": "product-7"}"#] {
            proxy.admin.change("POST", "/api/v1/cache/purge", purge);
        }

        for exchange in exchanges(release).iter().filter(|one| one["is_purged"] == false) {
            if exchange["path"] == "/vary" || exchange["path"] == "/tagged/kept" {
                assert!(!is_hit(&send(&proxy, exchange)), "{exchange}");
            } else {
                assert_hit(&proxy, exchange);
            }
        }
    }
}

#[test]
fn a_folder_with_a_damaged_journal_is_not_served() {
    for release in Release::since(Release::V0_8_0) {
        let folder = TempDir::new();
        release.copy("cache/folder", folder.path());

        let journal = folder.path().join("evenkeel-journal");
        let text = fs::read_to_string(&journal).unwrap();
        fs::write(&journal, text.replace("product-42", "product-43")).unwrap();

        let (proxy, _origin) = start(release, &folder);
        assert!(!is_hit(&send(&proxy, &exchanges(release)[0])));
    }
}

fn exchanges(release: Release) -> Vec<Value> {
    serde_json::from_str(&release.read("cache/exchanges.json")).unwrap()
}

/// Waits until the folder is loaded. The origin's responses are not stored.
fn start(release: Release, folder: &TempDir) -> (Evenkeel, Origin) {
    let config = release.read("cache/evenkeel.toml");
    let proxy = Evenkeel::start(binary(), config.replace("\"folder\"", &folder.expand("'{dir}'")));
    let origin = Origin::start_unix("new", proxy.dir().join("origin.sock"));

    wait_until("the folder", WAIT_TIMEOUT, || {
        proxy.admin.status().cache.and_then(|cache| cache.disk).is_some_and(|disk| !disk.loading)
    });
    (proxy, origin)
}

fn send(proxy: &Evenkeel, exchange: &Value) -> Response {
    let mut client = Client::connect(proxy.web());
    client.send(format!("GET {} HTTP/1.1\r\n", plain(&exchange["path"])));
    for (name, value) in members(&exchange["headers"]) {
        client.send(format!("{name}: {}\r\n", plain(value)));
    }
    client.send("\r\n");
    client.response("GET")
}

fn is_hit(response: &Response) -> bool {
    response.header("cache-status").is_some_and(|status| status.contains("; hit"))
}

#[track_caller]
fn assert_hit(proxy: &Evenkeel, exchange: &Value) {
    let response = send(proxy, exchange);
    assert!(is_hit(&response), "{:?} for {exchange}", response.header("cache-status"));
    assert_eq!(exchange["status"], response.status, "{exchange}");
    for name in ["etag", "cache-control", "vary"] {
        assert_eq!(
            response.header(name),
            exchange["response_headers"][name].as_str(),
            "{exchange}"
        );
    }

    let number = |key: &str| usize::try_from(exchange[key].as_u64().unwrap()).unwrap();
    let line = format!("{}\n", plain(&exchange["line"]));
    let body: Vec<_> = line.bytes().cycle().take(number("length")).skip(number("offset")).collect();
    assert!(response.body == body, "wrong bytes for {exchange}");
}
