//! A worker with many requests opens known files by itself.

use std::fs;
use std::os::unix::fs::symlink;
use std::thread;

use evenkeel_testkit::{Client, Config, TempDir};

use crate::support::start;

/// Each is requested too seldom to be cached.
const FILES: usize = 400;

#[test]
fn every_change_shows_at_once() {
    check_changes("a");
}

/// A worker resolves such paths in another way.
#[test]
fn every_change_shows_at_once_in_a_linked_root() {
    check_changes("current");
}

fn check_changes(root: &str) {
    let dir = TempDir::new();
    let at = |name: &str| dir.path().join(name);
    for version in ["a", "b"] {
        fs::create_dir_all(at(version).join("sub")).unwrap();
        for name in (0..FILES).map(|number| number.to_string()).chain(["sub/x".into()]) {
            fs::write(at(version).join(name), version).unwrap();
        }
    }
    symlink("a", at("current")).unwrap();

    let proxy = start(
        Config::http()
            .workers(1)
            .route("path = '/**'", format!("files.root = '{}'", at(root).display())),
    );
    let mut client = Client::connect(proxy.web());
    let mut check = |path: &str, change: &dyn Fn(), expected: Option<&str>| {
        for number in 10..FILES {
            assert_eq!(client.get(&format!("/{number}")).text(), "a");
        }
        let [first, second] = [(); 2].map(|()| client.get(path));
        assert_eq!((first.text(), first.header("etag")), (second.text(), second.header("etag")));

        change();
        let changed = client.get(path);
        assert_eq!((changed.status != 404).then(|| changed.text()).as_deref(), expected, "{path}");
        assert!(path == "/4" || changed.header("etag") != first.header("etag"), "{path}");
    };

    check("/1", &|| fs::write(at("a/1"), "longer").unwrap(), Some("longer"));
    check("/2", &|| fs::write(at("a/2"), "c").unwrap(), Some("c"));
    check("/3", &|| fs::remove_file(at("a/3")).unwrap(), None);

    let move_out = || {
        fs::rename(at("a/sub"), at("outside"))
            .and_then(|()| symlink("../outside", at("a/sub")))
            .unwrap();
    };
    check("/sub/x", &move_out, None);

    let deploy = || {
        fs::rename(at(root), at("previous")).unwrap();
        symlink("b", at(root)).unwrap();
    };
    check("/4", &deploy, Some("b"));
}

/// Most of them wait for the look-up of another.
#[test]
fn simultaneous_requests_for_a_new_path_all_get_its_response() {
    let dir = TempDir::new();
    let content = |number: usize| format!("{number},").repeat(number * 31 + 1);
    let exists = |number: &usize| !number.is_multiple_of(7);
    for number in (0..FILES).filter(exists) {
        fs::write(dir.path().join(number.to_string()), content(number)).unwrap();
    }

    let root = format!("files.root = '{}'", dir.path().display());
    let proxy = start(Config::http().without_default_pool().workers(1).route("path = '/**'", root));
    let address = proxy.web();

    thread::scope(|threads| {
        for _ in 0..8 {
            threads.spawn(|| {
                let mut client = Client::connect(address);
                for number in 0..FILES {
                    let response = client.get(&format!("/{number}"));
                    if exists(&number) {
                        assert_eq!((response.status, response.text()), (200, content(number)));
                    } else {
                        assert_eq!(response.status, 404);
                    }
                }
            });
        }
    });
}
