//! Large files, and files that change while they are sent.

use std::fs::{self, File};

use evenkeel_testkit::{Client, Evenkeel, WAIT_TIMEOUT, command, need, wait_until};

use super::helpers::{Site, get, request};
use crate::support::start;

const CERTIFICATE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/configuration/config/tests/golden/tls/b.pem");
/// More than the buffers of two sockets hold.
const HUGE_BYTES: u64 = 64 << 20;

/// Bytes in which any misplaced part shows.
fn numbered(length: usize) -> Vec<u8> {
    (0_u32..).flat_map(u32::to_le_bytes).take(length).collect()
}

/// Removes a file from the page cache.
fn evict(site: &Site, name: &str) {
    let mut dd = command("dd");
    dd.arg(format!("of={}", site.path(name).display()));
    dd.args(["oflag=nocache", "conv=notrunc,fdatasync", "count=0", "status=none"]);
    assert!(dd.status().unwrap().success());
}

#[test]
#[ignore = "needs curl"]
fn files_of_every_size_arrive_whole_over_every_transport() {
    need!("curl");
    let site = Site::with(&[]);
    let config = site.config("compress = true");
    let plain = start(&config);
    let secure = start(config.listener(format!("tls.certificates = ['{CERTIFICATE}']")));
    for length in [0, 1, 32_768, 32_769, 4_500_001] {
        let content = numbered(length);
        site.write(&format!("{length}.txt"), &content);
        let urls = [("http", &plain), ("https", &secure)]
            .map(|(scheme, proxy)| format!("{scheme}://{}/{length}.txt", proxy.web()));
        for url in &urls {
            for option in ["--http1.0", "--http1.1", "--http2", "--compressed"] {
                // First from the disk, then from the page cache, on one connection.
                evict(&site, &format!("{length}.txt"));
                let output =
                    command("curl").args(["-sSfk", "-m", "60", option, url, url]).output().unwrap();
                assert!(
                    output.status.success(),
                    "{url} {option}: {}",
                    output.stderr.escape_ascii()
                );
                assert!(output.stdout == content.repeat(2), "{url} {option}");
            }
        }
    }
    let part = request(&plain, "GET /4500001.txt", &["range: bytes=70001-3000000"]);
    assert!(part.body == numbered(3_000_001)[70_001..]);
}

#[test]
fn offsets_beyond_four_gibibytes_work() {
    let site = Site::with(&[]);
    let file = File::create(site.path("huge")).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &numbered(200_000), 5 << 30).unwrap();
    let proxy = site.serve("");
    assert!(request(&proxy, "GET /huge", &["range: bytes=-200000"]).body == numbered(200_000));
}

/// A client that has not read any of the response yet.
fn paused_download(site: &Site, proxy: &Evenkeel) -> Client {
    File::create(site.path("huge")).unwrap().set_len(HUGE_BYTES).unwrap();
    let mut client = Client::connect(proxy.web());
    client.send(evenkeel_testkit::get("/huge"));
    wait_until("the response to begin", WAIT_TIMEOUT, || client.is_readable());
    client
}

#[test]
fn a_download_survives_a_replaced_file_and_a_reload() {
    let site = Site::with(&["new"]);
    let proxy = start(site.config("").workers(1));
    let mut client = paused_download(&site, &proxy);
    fs::rename(site.path("new"), site.path("huge")).unwrap();
    proxy.reload(site.config("files.index = []").workers(1));
    assert_eq!(get(&proxy, "/huge").text(), "new");
    assert!(client.response("GET").body == vec![0; HUGE_BYTES as usize]);
    assert_eq!(client.get("/huge").text(), "new");
}

#[test]
fn a_file_that_shrinks_ends_only_its_download() {
    let site = Site::with(&[]);
    let proxy = site.serve("");
    let mut client = paused_download(&site, &proxy);
    site.write("huge", "short");
    assert!(client.try_response("GET").is_err());
    wait_until("the reason", WAIT_TIMEOUT, || proxy.admin.requests_ended("file-failed") == 1);
    assert_eq!(get(&proxy, "/huge").text(), "short");
}

#[test]
fn a_client_that_stops_reading_times_out() {
    let site = Site::with(&[]);
    let proxy = start(site.config("").listener("timeouts.write = '1500ms'"));
    let _client = paused_download(&site, &proxy);
    wait_until("the timeout", WAIT_TIMEOUT, || proxy.admin.requests_ended("write-timeout") == 1);
}

#[test]
fn a_frequent_file_follows_a_root_that_is_replaced() {
    let site = Site::with(&["a", "../next/a"]);
    let proxy = start(site.config("").workers(1));
    let mut client = Client::connect(proxy.web());
    assert!((0..200).all(|_| client.get("/a").text() == "a"));
    fs::remove_dir_all(site.path("")).unwrap();
    std::os::unix::fs::symlink("next", site.0.path().join("public")).unwrap();
    wait_until("the new file", WAIT_TIMEOUT, || get(&proxy, "/a").text() == "../next/a");
}

#[test]
fn a_download_keeps_only_its_own_file_open() {
    let site = Site::with(&[]);
    for name in ["huge.gz", "huge.br", "huge.zst"] {
        File::create(site.path(name)).unwrap().set_len(HUGE_BYTES).unwrap();
        site.set_modified(name, 4_000_000_000);
    }
    let proxy = site.serve("");
    let _download = paused_download(&site, &proxy);

    let open_files = || {
        let descriptors = fs::read_dir(format!("/proc/{}/fd", proxy.pid())).unwrap();
        let paths = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
        paths.filter(|path| path.starts_with(site.path(""))).collect::<Vec<_>>()
    };
    wait_until("the siblings to close", WAIT_TIMEOUT, || open_files() == [site.path("huge")]);
}
