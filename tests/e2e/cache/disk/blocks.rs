//! Large files and their ranges.

use super::*;
use crate::real::helpers::run_with;

#[test]
fn many_clients_on_many_workers_cost_the_target_one_download() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&files, folder.path(), 64, "cache.wait = '1h'").workers(16));

    for path in ["/9500000/a", "/3000000/plain"] {
        std::thread::scope(|scope| {
            (0..6).for_each(|_| _ = scope.spawn(|| get_file(&proxy, path, 0)));
        });
        assert_eq!(get_file(&proxy, path, 0), "hit");
        assert_eq!(files.take_responses(), [(200, files::length(path))]);
    }

    assert!(proxy.admin.metric("evenkeel_cache_disk_hits_total", &[]) >= 12.0);
    wait_until("the blocks to leave memory", WAIT_TIMEOUT, || {
        proxy.admin.metric("evenkeel_cache_memory_bytes", &[]) < 100_000.0
    });
    let printed = run_cli_on(&proxy, &["status"]).stdout;
    assert!(printed.contains("cache on disk: ") && printed.contains(" 2 responses, "), "{printed}");
    proxy.admin.assert_idle();
}

#[test]
fn a_range_fetches_only_its_missing_blocks() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&files, folder.path(), 64, ""));
    let path = &format!("/{}/a", 5 * MIB + 10);

    let first = get_part(&proxy, path, 0, 3 * MIB + 50..3 * MIB + 150);
    assert_eq!(first.header("content-range"), Some("bytes 3145778-3145877/5242890"));
    assert_eq!(status(&get_part(&proxy, path, 0, 3 * MIB..4 * MIB)), "hit");
    assert_eq!(files.take_responses(), [(206, MIB)]);

    assert_eq!(
        get(&proxy, path, &["range: bytes=-4"]).body,
        content(path, 0, 5 * MIB + 6..5 * MIB + 10)
    );
    assert_eq!(get(&proxy, path, &["range: bytes=9999999-"]).status, 416);
    assert_eq!(get(&proxy, path, &["if-none-match: \"0\""]).status, 304);
    assert_eq!(files.take_responses(), [(206, 10)]);

    wait_stored(folder.path(), 1, MIB + 10);
    get_file(&proxy, path, 0);
    let lengths: Vec<_> = files.take_responses().into_iter().map(|(_, length)| length).collect();
    assert_eq!(lengths, [3 * MIB, MIB]);
    proxy.admin.assert_idle();
}

#[test]
fn a_head_request_stores_one_block() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&files, folder.path(), 64, ""));
    let head = || send(&proxy, "HEAD /50000000/a", &[]).response("HEAD");

    assert_eq!(status(&head()), "fwd=uri-miss; detail=partial");
    wait_stored(folder.path(), 1, MIB);
    assert_eq!(
        (status(&head()).as_str(), head().header("content-length")),
        ("hit", Some("50000000"))
    );
    assert_eq!(files.take_responses(), [(200, 0), (206, MIB)]);
}

#[test]
fn a_reader_follows_the_writer_and_a_distant_range_does_not_wait() {
    let (target, folder) = (ManualTarget::start(), TempDir::new());
    let proxy =
        start_loaded(on_disk(&target.server, folder.path(), 64, "timeouts.response = '1h'"));

    let _download = send(&proxy, "GET /", &[]);
    let mut whole = target.next();
    whole.begin(&format!("etag: \"a\"\r\ncontent-length: {}", 9 * MIB + 3));
    whole.write("0123");
    assert_eq!(get(&proxy, "/", &["range: bytes=1-2"]).text(), "12");

    let mut seek = send(&proxy, "GET /", &["range: bytes=-2"]);
    let mut part = target.next();
    assert_eq!(part.request.header("range"), Some("bytes=9437184-9437186"));
    assert_eq!(part.request.header("if-range"), Some("\"a\""));

    part.write("HTTP/1.1 206 X\r\nconnection: close\r\netag: \"a\"\r\ncontent-length: 3\r\n");
    part.write("content-range: bytes 9437184-9437186/9437187\r\n\r\nend");
    assert_eq!(seek.response("GET").text(), "nd");
}

#[test]
fn parts_of_two_versions_never_meet() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&files, folder.path(), 64, ""));
    let long = "/19000000/c";
    for path in ["/4000000/a", "/4000000/b", long] {
        get_part(&proxy, path, 0, 0..MIB);
    }
    get_part(&proxy, long, 0, 16 * MIB..17 * MIB);
    wait_stored(folder.path(), 3, 4 * MIB);

    // The socket buffers are full before this client reaches its second gap.
    let mut client = send(&proxy, &format!("GET {long}"), &[]);
    assert_eq!(client.reader().head().unwrap().header("version"), Some("0"));
    files.set_version(1);

    assert!(content(long, 0, 0..17 * MIB).starts_with(&client.read_to_end().0));
    wait_until("the reason", WAIT_TIMEOUT, || proxy.admin.requests_ended("cache-failed") == 1);
    get_part(&proxy, long, 1, 0..9);

    // A client that has no byte yet gets the new version, also if its first block is stored.
    get_part(&proxy, "/4000000/a", 1, 3 * MIB..3 * MIB + 9);
    get_file(&proxy, "/4000000/a", 1);
    get_file(&proxy, "/4000000/b", 1);
}

#[test]
fn a_later_part_is_stored_only_if_its_own_response_allows_that() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&files, folder.path(), 64, ""));

    let rules = [
        "cache-control: private, no-store",
        "cache-control: no-cache",
        "cache-control: max-age=600|vary: cookie",
        "cache-control: max-age=600|set-cookie: user=anna",
        "x-lifetime: none",
    ];
    for (number, rule) in rules.into_iter().enumerate() {
        let path = &format!("/3000000/{number}");
        get_part(&proxy, path, 0, 0..9);

        // The subscriber gets the target's fields too, which keep the part out of other caches.
        let subscriber = get(
            &proxy,
            path,
            &[&format!("x-rule: {rule}"), "cookie: user=anna", "range: bytes=2500000-"],
        );
        assert!(subscriber.body == content(path, 0, 2_500_000..3_000_000), "{rule}");
        let (name, value) = rule.rsplit('|').next().unwrap().split_once(": ").unwrap();
        assert_eq!(subscriber.header(name), Some(value));

        files.take_responses();
        get_part(&proxy, path, 0, 2_500_000..2_500_009);
        assert_eq!(files.take_responses().len(), 1, "{rule}");
    }
}

#[test]
fn a_private_part_completes_a_response_that_has_begun_and_reaches_no_other_client() {
    let (target, folder) = (ManualTarget::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&target.server, folder.path(), 64, ""));
    let part = |control: &str, range: Range<usize>| {
        format!(
            "HTTP/1.1 206 X\r\nconnection: close\r\netag: \"a\"\r\ncache-control: {control}\r\n\
             content-range: bytes {}-{}/{}\r\ncontent-length: {}\r\n\r\n{}",
            range.start,
            range.end - 1,
            MIB + 3,
            range.len(),
            digits(range.len())
        )
    };

    let mut subscriber = send(&proxy, "GET /", &["range: bytes=1048570-"]);
    target.next().write(&part("max-age=600", 0..MIB));
    target.next().write(&part("private", MIB..MIB + 3));
    assert_eq!(subscriber.response("GET").text(), "012345012");

    let mut visitor = send(&proxy, "GET /", &["range: bytes=-2"]);
    target.next().write("HTTP/1.1 403 X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
    assert_eq!(visitor.response("GET").status, 403);
}

fn dated_head(status: u16, year: u16) -> String {
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ndate: Fri, 01 Jan 2021 00:00:00 GMT\r\n\
         cache-control: no-cache\r\nlast-modified: Sat, 01 Jan {year} 00:00:00 GMT\r\n"
    )
}

#[test]
fn a_304_with_another_date_confirms_no_blocks() {
    let (target, folder) = (ManualTarget::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&target.server, folder.path(), 64, ""));
    let part = "content-range: bytes 2097152-2097154/2097155\r\ncontent-length: 3\r\n\r\n";

    let mut first = send(&proxy, "GET /", &["range: bytes=2097152-"]);
    target.next().write(&format!("{}{part}new", dated_head(206, 2011)));
    assert_eq!(first.response("GET").text(), "new");
    wait_stored(folder.path(), 1, 3);

    let mut second = send(&proxy, "GET /", &["range: bytes=2097152-"]);
    target.next().write(&format!("{}\r\n", dated_head(304, 2005)));
    target.next().write(&format!("{}{part}old", dated_head(206, 2005)));
    assert_eq!(second.response("GET").text(), "old");
}

#[test]
fn a_304_with_another_date_confirms_no_complete_file_either() {
    let (target, folder) = (ManualTarget::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&target.server, folder.path(), 64, ""));
    let whole = |year, byte: &str| {
        format!(
            "{}content-length: {}\r\n\r\n{}",
            dated_head(200, year),
            2 * MIB,
            byte.repeat(2 * MIB)
        )
    };
    let mut first = send(&proxy, "GET /whole", &[]);
    target.next().write(&whole(2011, "n"));
    assert_eq!(first.response("GET").body[0], b'n');
    wait_stored(folder.path(), 1, 2 * MIB);

    let mut second = send(&proxy, "GET /whole", &[]);
    target.next().write(&format!("{}\r\n", dated_head(304, 2005)));
    std::thread::scope(|scope| {
        let body = scope.spawn(move || second.response("GET").body);
        target.next().write(&whole(2005, "o"));
        assert_eq!(body.join().unwrap()[0], b'o');
    });
}

#[test]
fn a_target_that_rejects_a_widened_range_gets_that_of_the_client() {
    let (target, folder) = (ManualTarget::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&target.server, folder.path(), 64, ""));

    let mut client = send(&proxy, "GET /", &["range: bytes=0-1"]);
    target.next().write("HTTP/1.1 416 X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");

    let mut repeated = target.next();
    assert_eq!(repeated.request.header("range"), Some("bytes=0-1"));
    repeated.write("HTTP/1.1 206 X\r\ncontent-range: bytes 0-1/9\r\ncontent-length: 2\r\n\r\nab");
    assert_eq!(client.response("GET").text(), "ab");
}

#[test]
fn a_range_is_exact_whatever_the_target_supports_or_allows() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let proxy = start_loaded(on_disk(&files, folder.path(), 8, ""));

    for (path, is_stored) in [
        ("/3000000/whole", true),
        ("/3000000/plain", true),
        ("/3000/small", true),
        ("/3000000/private", false),
        ("/9000000/larger-than-the-folder", false),
    ] {
        let length = files::length(path);
        for _ in 0..2 {
            get_part(&proxy, path, 0, length - 2000..length - 1000);
        }

        wait_until(path, WAIT_TIMEOUT, || {
            (status(&get_part(&proxy, path, 0, 5..9)) == "hit") == is_stored
        });
        assert_eq!(get_file(&proxy, path, 0) == "hit", is_stored, "{path}");
    }

    let outdated = get(&proxy, "/2000000/a", &["range: bytes=5-9", "if-range: \"old\""]);
    assert_eq!((outdated.status, outdated.body.len()), (200, 2_000_000));
}

#[test]
fn a_large_body_without_a_length_is_stored_once_it_is_complete() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let config = on_disk(&files, folder.path(), 64, "cache.max_bytes = '1MiB'");
    let paths = ["/3500000/chunked", "/2097152/chunked-plain"];

    let proxy = start_loaded(&config);
    get_file(&proxy, "/9000000/chunked-above-a-sixteenth-of-the-folder", 0);
    for path in paths {
        get_file(&proxy, path, 0);
        wait_until(path, WAIT_TIMEOUT, || {
            status(&send(&proxy, &format!("HEAD {path}"), &[]).response("HEAD")) == "hit"
        });
    }
    wait_until("the scratch files", WAIT_TIMEOUT, || {
        proxy.admin.metric("evenkeel_cache_disk_bytes", &[]) < 6_000_000.0
    });
    stop(&proxy);

    let proxy = start_loaded(&config);
    assert_eq!(paths.map(|path| get_file(&proxy, path, 0)), ["hit"; 2]);
    assert_eq!(status(&get_part(&proxy, paths[0], 0, 3_000_000..3_000_009)), "hit");
    assert_eq!(objects(folder.path()).len(), 2);
}

#[test]
fn a_body_without_a_length_is_not_stored_if_it_is_purged_or_cut() {
    let (target, folder) = (ManualTarget::start(), TempDir::new());
    let proxy =
        start_loaded(on_disk(&target.server, folder.path(), 64, "cache.max_bytes = '1MiB'"));
    let used = || proxy.admin.metric("evenkeel_cache_disk_bytes", &[]);

    for path in ["/purged", "/cut"] {
        let mut client = send(&proxy, &format!("GET {path}"), &["connection: close"]);
        let mut fetch = target.next();
        std::thread::scope(|scope| {
            scope.spawn(|| client.read_to_end());
            fetch.begin("transfer-encoding: chunked");
            fetch.write(&format!("{:x}\r\n{}\r\n", 3 * MIB, digits(3 * MIB)));
            wait_until("the scratch file", WAIT_TIMEOUT, || used() > MIB as f64);

            if path == "/purged" {
                run_cli_on(&proxy, &["cache", "purge", "--prefix", path]).expect_success();
                fetch.write("0\r\n\r\n");
            }
            drop(fetch);
        });
        wait_until("an empty folder", WAIT_TIMEOUT, || used() < 1.0);
    }
}

#[test]
fn an_expired_file_is_validated_and_not_fetched_again() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let config = on_disk(&files, folder.path(), 64, "");
    let proxy = start_loaded(&config);

    let statuses = [(); 3].map(|()| get_file(&proxy, "/3000000/expired", 0));
    assert_eq!(statuses, ["fwd=uri-miss; stored", "fwd=stale; fwd-status=304", "hit"]);

    stop(&proxy);
    assert_eq!(get_file(&start_loaded(&config), "/3000000/expired", 0), "hit");
    assert_eq!(files.take_responses(), [(200, 3_000_000), (304, 0)]);
}

#[test]
fn guards_compression_snippets_and_next_routes_apply_to_a_file_on_disk() {
    let (files, folder) = (FileServer::start(), TempDir::new());
    let tables = format!(
        "[cache.disk]\nfolder = 'cache'\nsize = '64MiB'\n\
         [snippet.stored]\ncache.disk = true\n\
         [site.'a.test']\nlistener = 'web'\nfiles.root = {:?}\nnext_route.404 = 'media'\ncompress = true\n\
         [[site.'a.test'.route]]\nname = 'media'\nwhen.handed_over = true\npool = 'app'\nsnippets = 'stored'",
        folder.path()
    );
    let tables = Config::http().target(&files).append(tables).to_string();
    let proxy = start_loaded(&tables);
    let path = "/1100000/a";
    assert_eq!([(); 2].map(|()| get_file(&proxy, path, 0)), ["fwd=uri-miss; stored", "hit"]);

    let compressed = get(&proxy, path, &["accept-encoding: gzip"]);
    let plain = run_with("gzip", &["-d"], &compressed.body).stdout;
    assert!(plain == content(path, 0, 0..1_100_000) && status(&compressed) == "hit");

    proxy.reload(tables.replace("compress = true", "deny = ['127.0.0.1']"));
    assert_eq!(get(&proxy, path, &[]).status, 403);
    assert_eq!(files.take_responses().len(), 1);
}
