//! With the disk, no client waits longer or gets less than without it.

use std::cell::RefCell;

use super::*;
use crate::pair::helpers::upgrade;

const LENGTH: usize = 200 * MIB;
const WEAK: &str = "etag: W/\"a\"";
const STRONG: &str = "etag: \"a\"";

fn start_patient(target: &ManualTarget, folder: &TempDir) -> Evenkeel {
    start_loaded(on_disk(&target.server, folder.path(), 1024, "timeouts.response = '1h'"))
}

/// Sends the head of the part that begins with this block.
fn begin_part(fetch: &mut Fetch, validator: &str, block: usize) {
    let first = block * MIB;
    fetch.write(&format!(
        "HTTP/1.1 206 X\r\ncache-control: max-age=600\r\n{validator}\r\n\
         content-range: bytes {first}-{}/{LENGTH}\r\ncontent-length: {}\r\n\r\n0",
        LENGTH - 1,
        LENGTH - first
    ));
}

/// Lets a client leave, and waits until the balancer has noticed that.
fn leave(proxy: &Evenkeel, client: Client, fetch: &mut Fetch) {
    let before = proxy.admin.requests_ended("client-reset");
    let fetch = RefCell::new(fetch);
    drop(client);
    wait_until("the client's end", WAIT_TIMEOUT, || {
        fetch.borrow_mut().write("0");
        proxy.admin.requests_ended("client-reset") > before
    });
}

/// Whether the balancer closes the fetch long before the end of its body.
fn is_given_up(mut fetch: Fetch) -> bool {
    let block = vec![b'0'; MIB];
    (0..50).any(|_| fetch.stream.write_all(&block).is_err())
}

#[test]
fn without_a_strong_validator_a_distant_range_is_forwarded() {
    let (target, folder) = (ManualTarget::start(), TempDir::new());
    let proxy = start_patient(&target, &folder);
    let body = digits(6 * MIB);

    let mut first = send(&proxy, "GET /", &["range: bytes=-10"]);
    let mut fetch = target.next();
    fetch.begin(&format!("{WEAK}\r\ncontent-length: {}", body.len()));
    fetch.write(&body[..10]);

    let mut whole = send(&proxy, "GET /", &[]);
    whole.reader().head().unwrap();
    let mut second = send(&proxy, "GET /", &["range: bytes=6291446-"]);
    let own = target.next();
    assert_eq!(own.request.header("range"), Some("bytes=6291446-"));
    own.respond("cache-control: no-store", "own");
    assert_eq!(second.response("GET").text(), "own");

    fetch.write(&body[10..]);
    assert_eq!(first.response("GET").text(), body[body.len() - 10..]);
}

#[test]
fn a_file_without_a_validator_is_stored_although_clients_read_only_ranges() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&files, folder.path(), 64, "cache.max_bytes = '1MiB'"));

    wait_until("a hit", WAIT_TIMEOUT, || {
        status(&get_part(&proxy, "/5000000/plain", 0, 3 * MIB..4 * MIB)) == "hit"
    });
}

#[test]
fn a_complete_file_with_a_weak_tag_is_kept_although_its_date_differs() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&files, folder.path(), 64, ""));

    for second in 0..3 {
        let date = format!("last-modified: Thu, 01 Jan 1970 00:00:0{second} GMT");
        get(&proxy, "/3000000/weak", &[&format!("x-rule: cache-control: no-cache|{date}")]);
        wait_stored(folder.path(), 1, 3_000_000);
        proxy.admin.assert_idle();
    }
    assert_eq!(files.take_responses(), [(200, 3_000_000), (304, 0), (304, 0)]);
}

#[test]
fn a_part_without_vary_does_not_keep_those_with_it_from_being_stored() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&files, folder.path(), 64, ""));
    let path = "/5000000/a";
    get_part(&proxy, path, 0, 0..10);

    let fields = "range: bytes=3145728-3145799\r\norigin: https://a\r\nx-rule: cache-control: max-age=600|vary: origin, access-control-request-method";
    wait_until("a hit", WAIT_TIMEOUT, || status(&get(&proxy, path, &[fields])) == "hit");
}

#[test]
fn a_signed_range_keeps_its_conditions() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&files, folder.path(), 64, ""));

    let signed = "range: bytes=0-2097151\r\nauthorization: GET bytes=0-2097151";
    assert_eq!(get(&proxy, "/5000000/a", &[signed, "if-none-match: \"0\""]).status, 304);
    assert_eq!(files.take_responses()[0], (304, 0));
}

#[test]
fn signed_ranges_cause_no_other_fetch() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let proxy =
        start_loaded(on_disk(&files, folder.path(), 64, "cache.store_despite = 'credentials'"));
    let signed = ["range: bytes=0-9", "authorization: GET bytes=0-9"];

    for _ in 0..5 {
        assert_eq!(get(&proxy, "/5000000/a", &signed).status, 206);
        proxy.admin.assert_idle();
    }
    assert_eq!(files.take_responses(), [(206, 10); 5]);
}

#[test]
fn a_denied_refresh_removes_a_stale_file_for_clients_with_credentials() {
    let signed = "authorization: SignedHeaders=if-none-match\r\nif-none-match: \"0\"";

    for denied in ["authorization: Bearer revoked", signed] {
        let (files, folder) = (FileServer::start(), TempDir::new());
        let proxy = start_loaded(on_disk(&files, folder.path(), 64, ""));
        let rule = "x-rule: cache-control: public, max-age=1, stale-while-revalidate=3600";
        get(&proxy, "/3000000/a", &[rule]);
        wait_stored(folder.path(), 1, 3_000_000);

        wait_until("the 403", WAIT_TIMEOUT, || get(&proxy, "/3000000/a", &[denied]).status == 403);
    }
}

#[test]
fn a_large_script_is_stored_although_running_downloads_fill_the_memory() {
    let (target, folder) = (ManualTarget::start(), TempDir::new());
    let tables = "[cache]\nmemory = '16MiB'\n[cache.disk]\nsize = '64MiB'";
    let config = config(&target.server, "cache.disk = true\ncompress = true");
    let proxy = start_loaded(config.append(format!("{tables}\nfolder = {:?}", folder.path())));

    let mut running = Vec::new();
    for number in 0..11 {
        let mut client = send(&proxy, &format!("GET /{number}"), &[]);
        let mut fetch = target.next();
        fetch.begin("content-type: text/plain\r\ncontent-length: 1900000");
        fetch.write("0");

        let head = client.reader().head().unwrap();
        assert!(head.header("cache-status").unwrap().contains("; stored"), "{number}: {head:?}");
        running.push((client, fetch));
    }

    for (_, fetch) in &mut running {
        fetch.write(&"0".repeat(1_899_999));
    }
    wait_stored(folder.path(), 11, 11 * 1_900_000);
}

#[test]
fn a_weak_tag_selects_no_range_since_it_may_be_that_of_a_compressed_form() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&files, folder.path(), 64, ""));
    let express = "x-rule: cache-control: max-age=999999999|accept-ranges: bytes|\
                   last-modified: Wed, 01 Jan 2025 00:00:00 GMT|date: Thu, 02 Jan 2025 00:00:00 GMT";
    get(&proxy, "/3000000/weak", &[express]);

    let resumed = get(&proxy, "/3000000/weak", &["range: bytes=2999000-", "if-range: W/\"0\""]);
    assert_eq!(resumed.status, 200);
    assert_eq!(status(&resumed), "hit");
}

#[test]
fn a_fetch_ends_with_its_own_readers_although_the_file_has_others() {
    let (target, folder) = (ManualTarget::start(), TempDir::new());
    let proxy = start_patient(&target, &folder);
    let seek = |block: usize| {
        let mut client = send(&proxy, "GET /", &[&format!("range: bytes={}-", block * MIB)]);
        let mut fetch = target.next();
        begin_part(&mut fetch, STRONG, block);
        client.reader().head().unwrap();
        (client, fetch)
    };

    // The viewer seeks backwards, so its range includes that of the first fetch.
    let (first, mut first_fetch) = seek(100);
    let (second, mut second_fetch) = seek(0);
    leave(&proxy, first, &mut first_fetch);
    assert!(is_given_up(first_fetch));

    let mut follower = send(&proxy, "GET /", &["range: bytes=0-"]);
    follower.reader().head().unwrap();
    leave(&proxy, second, &mut second_fetch);
    assert!(!is_given_up(second_fetch));
}

#[test]
fn an_upgrade_cuts_no_client_of_a_shared_download() {
    for sent_before in [10, 2 * MIB + 10] {
        let (target, folder) = (ManualTarget::start(), TempDir::new());
        let proxy = start_patient(&target, &folder);
        let body = digits(5 * MIB);

        let first = send(&proxy, "GET /", &["connection: close"]);
        let mut fetch = target.next();
        fetch.begin(&format!("{WEAK}\r\ncontent-length: {}", body.len()));
        fetch.write(&body[..sent_before]);
        let mut clients = [first, send(&proxy, "GET /", &["connection: close"])];
        clients.iter_mut().for_each(|client| _ = client.reader().head().unwrap());

        let _new = upgrade(&proxy);
        wait_loaded(&proxy);
        fetch.write(&body[sent_before..]);

        for mut client in clients {
            let received = client.read_to_end().0;
            assert!(received == body.as_bytes(), "{sent_before}: {} bytes", received.len());
        }
        assert_eq!(objects(folder.path()).len(), 0);
    }
}

#[test]
fn a_draining_worker_finishes_a_fetch_for_the_client_of_another_worker() {
    for length in [100_000, 5 * MIB] {
        let (target, folder) = (ManualTarget::start(), TempDir::new());
        let proxy = start_patient(&target, &folder);
        let body = "0".repeat(length);

        let mut first = send(&proxy, "GET /", &["connection: close"]);
        let mut fetch = target.next();
        fetch.begin(&format!("{WEAK}\r\ncontent-length: {length}"));
        fetch.write(&body[..10]);
        first.reader().head().unwrap();
        let mut second = send(&proxy, "GET /", &["connection: close"]);
        second.reader().head().unwrap();

        leave(&proxy, first, &mut fetch);
        let _new = upgrade(&proxy);
        wait_loaded(&proxy);
        // `leave` has written some of the rest already, so the balancer may close first.
        let _ = fetch.stream.write_all(&body.as_bytes()[10..]);

        let received = second.read_to_end().0;
        assert!(received == body.as_bytes(), "{} of {length} bytes", received.len());
    }
}

#[test]
fn a_download_is_completed_by_the_target_that_has_the_stored_version() {
    let (servers, folder) = ([(); 3].map(|()| FileServer::start()), TempDir::new());
    let config = on_disk(&servers[0], folder.path(), 64, "").targets(&servers[1..]);
    (0..).zip(&servers).for_each(|(version, server)| server.set_version(version));
    let paths = ["a", "b", "c"].map(|name| format!("/7000000/{name}"));

    let proxy = start_loaded(&config);
    let versions = paths.each_ref().map(|path| {
        let version =
            get(&proxy, path, &["range: bytes=0-1"]).header("version").unwrap().parse().unwrap();
        [2, 4]
            .iter()
            .for_each(|block| _ = get_part(&proxy, path, version, block * MIB..block * MIB + 9));
        version
    });
    wait_stored(folder.path(), 3, 9 * MIB);
    stop(&proxy);

    let proxy = start_loaded(&config);
    for (path, version) in paths.iter().zip(versions) {
        assert_eq!(get_file(&proxy, path, version), "hit");
    }
}

#[test]
fn a_plain_file_is_continued_for_a_client_that_accepts_gzip() {
    let (target, folder) = (ManualTarget::start(), TempDir::new());
    let proxy = start_patient(&target, &folder);

    let mut first = send(&proxy, "GET /", &["range: bytes=208666624-"]);
    let mut fetch = target.next();
    begin_part(&mut fetch, STRONG, 199);
    first.reader().head().unwrap();

    let _browser = send(&proxy, "GET /", &["accept-encoding: gzip"]);
    assert_eq!(target.next().request.header("accept-encoding"), Some("identity"));
}

/// The signature of a presigned URL is in its query, and may cover both fields.
#[test]
fn a_range_with_a_precondition_reaches_the_target_unchanged() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&files, folder.path(), 64, ""));

    let response = get(&proxy, "/5000000/a", &["range: bytes=0-9", "if-match: \"0\""]);
    assert_eq!(response.status, 206);

    proxy.admin.assert_idle();
    assert_eq!(files.take_responses(), [(206, 10)]);
}

/// The SDKs of S3 send the `ETag` of a `HEAD` with each range.
#[test]
fn a_fresh_response_serves_the_preconditions_that_it_meets() {
    for path in ["/3000/a", "/5000000/a"] {
        let (files, folder) = (FileServer::start(), TempDir::new());
        let proxy = start_loaded(on_disk(&files, folder.path(), 64, ""));
        let part =
            |tag: &str| get(&proxy, path, &["range: bytes=0-9", &format!("if-match: {tag}")]);
        get_file(&proxy, path, 0);
        proxy.admin.assert_idle();
        files.take_responses();
        files.set_version(1);

        let stored = part("\"0\"");
        assert_eq!((stored.status, status(&stored)), (206, "hit".to_owned()));
        assert_eq!(stored.body, content(path, 0, 0..10));
        assert_eq!(files.take_responses(), []);

        assert_eq!(part("\"1\"").body, content(path, 1, 0..10));
        assert_eq!(part("\"2\"").status, 412);
        assert_eq!(files.take_responses(), [(206, 10), (412, 0)]);
        assert_eq!(get_file(&proxy, path, 0), "hit", "a wrong precondition evicts nothing");
    }
}

#[test]
fn a_precondition_that_fails_for_an_incomplete_response_removes_it() {
    // With this header, all requests have credentials, and so the same key.
    let (path, token) = ("/50000000/a", "private-token: 1");
    let unsigned = "range: bytes=49999990-\r\nif-match: \"0\"";
    let signed = format!("{unsigned}\r\nauthorization: GET bytes=49999990-");
    let stored = "range: bytes=0-9\r\nif-match: \"0\"";

    for part in [unsigned, &signed, stored] {
        let (files, folder) = (FileServer::start(), TempDir::new());
        let keys = "cache.store_despite = 'credentials'";
        let proxy = start_loaded(on_disk(&files, folder.path(), 128, keys));
        let head = || send(&proxy, &format!("HEAD {path}"), &[token]).response("HEAD");
        get(&proxy, path, &[token, "range: bytes=0-9"]);
        proxy.admin.assert_idle();
        files.set_version(1);
        assert_eq!(head().header("etag"), Some("\"0\""));

        assert_eq!(get(&proxy, path, &[token, part]).status, 412, "{part}");
        proxy.admin.assert_idle();
        assert_eq!(head().header("etag"), Some("\"1\""), "{part}");
    }
}

#[test]
fn a_signed_range_is_not_denied_after_an_earlier_signed_request() {
    let whole_blocks = "range: bytes=0-2097151\r\nauthorization: GET bytes=0-2097151";
    let small = "range: bytes=0-9\r\nauthorization: GET bytes=0-9";
    let pinned = format!("{small}\r\nif-match: \"0\"");

    for (earlier, later) in [(whole_blocks, small), ("authorization: GET", &pinned)] {
        let (files, folder) = (FileServer::start(), TempDir::new());
        let keys = "cache.store_despite = 'credentials'";
        let proxy = start_loaded(on_disk(&files, folder.path(), 64, keys));

        get(&proxy, "/5000000/expired", &[earlier]);
        proxy.admin.assert_idle();
        assert_eq!(get(&proxy, "/5000000/expired", &[later]).status, 206, "{later}");
    }
}

#[test]
fn a_large_file_is_stored_although_memory_has_no_room_for_a_block() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let tables = "[cache]\nmemory = '1MiB'\n[cache.disk]\nsize = '64MiB'";
    let config = config(&files, "cache.disk = true");
    let proxy = start_loaded(config.append(format!("{tables}\nfolder = {:?}", folder.path())));

    get_file(&proxy, "/90000/a", 0);
    let statuses = [(); 2].map(|()| get_file(&proxy, "/3000000/a", 0));
    assert_eq!(statuses, ["fwd=uri-miss; stored", "hit"]);
}
