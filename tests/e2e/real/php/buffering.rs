//! Bodies that wait in memory or in a file.

use std::io::Write;

use evenkeel_testkit::{Config, Origin, ScriptedServer, WAIT_TIMEOUT, need, wait_until};

use super::*;

#[test]
#[ignore = "needs php-fpm"]
fn a_body_without_a_length_arrives_whole() {
    need!("php-fpm");
    let php = PhpFpm::start();
    php.write("index.php", "<?php header('x-length: ' . $_SERVER['CONTENT_LENGTH']); echo file_get_contents('php://input');");

    for lines in ["", "buffer = true"] {
        let proxy = php.serve(lines);
        for length in [0, 1, 65_535, 65_536, 65_537, 3_000_000] {
            let response = put_chunked(&proxy, &pattern(length));
            assert_eq!(response.header("x-length"), Some(&*length.to_string()));
            assert!(response.body == pattern(length), "{length}");
        }
    }
}

#[test]
#[ignore = "needs php-fpm"]
fn a_script_does_not_run_with_half_of_a_body() {
    need!("php-fpm");
    let php = PhpFpm::start();
    php.write("count.php", "<?php file_put_contents('runs', 'x', FILE_APPEND); readfile('runs');");
    let proxy = php.serve("");

    let uploader = send(&proxy, "POST /count.php", "Content-Length: 50000\r\n", &pattern(20_000));
    assert_eq!(get(&proxy, "/count.php").text(), "x");
    drop(uploader);
    wait_until("the upload to end", WAIT_TIMEOUT, || {
        proxy.admin.requests_ended("client-closed") + proxy.admin.requests_ended("client-reset") > 0
    });
    assert_eq!(get(&proxy, "/count.php").text(), "xx");
}

#[test]
#[ignore = "needs php-fpm"]
fn slow_clients_leave_the_only_worker_free() {
    need!("php-fpm");
    let php = PhpFpm::start();
    php.write("large.php", "<?php for ($i = 0; $i < 300; $i++) echo str_repeat(chr($i), 100000);");
    let proxy = php.serve("buffer = true");

    let mut uploader = send(&proxy, "POST /", "Content-Length: 200001\r\n", &pattern(200_000));
    let mut downloader = send(&proxy, "GET /large.php", "", b"");
    wait_until("the download to begin", WAIT_TIMEOUT, || downloader.is_readable());
    assert_eq!(get(&proxy, "/").status, 200);

    uploader.send("x");
    assert_eq!(printed(&uploader.response("POST"))["read"], 200_001);
    let expected: Vec<_> = (0..300).map(|n| vec![n as u8; 100_000]).collect();
    assert!(downloader.response("GET").body == expected.concat());
    wait_until("the files to be closed", WAIT_TIMEOUT, || {
        !proxy.descriptors().concat().contains("/.evenkeel-")
    });
}

#[test]
#[ignore = "needs php-fpm"]
fn a_response_that_cannot_be_stored_waits_for_its_client() {
    need!("php-fpm");
    let php = PhpFpm::start();
    php.write("large.php", "<?php echo str_repeat('x', 30000000);");
    let proxy = php.serve("buffer = true\n[buffers]\nmax_bytes = '100KiB'");

    let mut client = send(&proxy, "GET /large.php", "", b"");
    assert!(proxy.wait_stderr("cannot buffer a body", WAIT_TIMEOUT).is_some());
    assert_eq!(client.response("GET").body.len(), 30_000_000);
}

#[test]
fn a_slow_download_leaves_room_for_uploads() {
    let origin = Origin::start("a");
    let files = ScriptedServer::start(|connection| {
        let mut reader = connection.into_reader();
        reader.head().unwrap();
        let head = b"HTTP/1.1 200 OK\r\ncontent-length: 30000000\r\n\r\n";
        let _ = reader.stream().write_all(&[&head[..], &vec![0; 30_000_000]].concat());
    });
    let config = Config::http()
        .target(&origin)
        .add_pool("files", [&files], "")
        .route("path = '/large'", "pool = 'files'\nbuffer = true")
        .route("path = '/**'", "pool = 'app'\nbuffer = true");
    let proxy = start(config.append("[buffers]\nmax_bytes = '4MiB'"));

    let _downloader = send(&proxy, "GET /large", "", b"");
    assert!(proxy.wait_stderr("cannot buffer a body", WAIT_TIMEOUT).is_some());
    assert_eq!(put_chunked(&proxy, &pattern(500_000)).status, 200);
}

#[test]
fn an_http_target_is_asked_once_the_body_is_complete_and_its_connection_is_kept() {
    let origin = Origin::start("a");
    let proxy = start(
        Config::http()
            .workers(1)
            .target(&origin)
            .route("path = '/**'", "pool = 'app'\nbuffer = true"),
    );

    let mut client = send(&proxy, "POST /", "Content-Length: 2\r\nExpect: 100-continue\r\n", b"");
    assert_eq!(client.reader().head().unwrap().word(1), "100");
    assert_eq!(put_chunked(&proxy, &pattern(500_000)).status, 200);

    // A POST reuses a connection once that has stayed open.
    std::thread::sleep(std::time::Duration::from_millis(150));
    client.send("ab");
    assert_eq!(client.response("POST").status, 200);
    client.assert_usable();
    assert_eq!(proxy.admin.metric("evenkeel_target_connects_total", &[]) as u64, 1);
}
