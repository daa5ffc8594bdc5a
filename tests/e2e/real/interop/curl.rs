//! curl as the client of the HTTP proxy.

use std::fs;

use evenkeel_testkit::{
    Config, Evenkeel, JournalEntry, Origin, ResponseStyle, TempDir, Truncation, hash, need,
};

use crate::real::helpers::{run, run_ok, stderr_of, stdout_of};
use crate::support::start;

fn setup() -> (Origin, Evenkeel, String) {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let url = format!("http://{}", proxy.web());
    (origin, proxy, url)
}

/// The last request that the origin read.
fn last(origin: &Origin) -> JournalEntry {
    origin.journal().last().unwrap()
}

/// A file of ten megabytes.
fn ten_megabytes(dir: &TempDir) -> (String, Vec<u8>) {
    let bytes: Vec<u8> =
        (0..10_000_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let path = dir.path().join("upload");
    fs::write(&path, &bytes).unwrap();
    (format!("@{}", path.display()), bytes)
}

#[test]
#[ignore = "needs curl"]
fn curl_speaks_http_1_1_and_1_0() {
    need!("curl");
    let (origin, _proxy, url) = setup();
    for (version, wanted) in [("--http1.1", "1.1"), ("--http1.0", "1.0")] {
        let output = run_ok(
            "curl",
            &["-sS", version, "-o", "/dev/null", "-w", "%{http_version} %{http_code}", &url],
        );
        // The response has the proxy's own version: for an HTTP/1.0 client it is 1.1 or 1.0.
        assert!(output == "1.1 200" || output == format!("{wanted} 200"), "{version}: {output}");
    }
    // An HTTP/1.0 client gets a response without chunks, even if the origin sends chunks.
    origin.set(|behaviour| behaviour.response_style = ResponseStyle::Chunked);
    let output =
        run("curl", &["-sS", "-i", "--http1.0", "--raw", "-H", "x-answer-bytes: 20000", &url]);
    assert!(output.status.success(), "{}", stderr_of(&output));
    assert!(
        !stdout_of(&output).to_lowercase().contains("transfer-encoding"),
        "{}",
        stdout_of(&output)
    );
}

#[test]
#[ignore = "needs curl"]
fn curl_sends_head_requests() {
    need!("curl");
    let (origin, _proxy, url) = setup();
    let output = run_ok("curl", &["-sS", "-I", &url]);
    assert!(output.starts_with("HTTP/1.1 200"), "{output}");
    assert!(output.to_lowercase().contains("content-length:"), "{output}");
    assert_eq!(last(&origin).method, "HEAD");
}

#[test]
#[ignore = "needs curl"]
fn curl_uploads_ten_megabytes_after_100_continue() {
    need!("curl");
    let dir = TempDir::new();
    let (origin, _proxy, url) = setup();
    let (file, bytes) = ten_megabytes(&dir);
    let args = [
        "-sS",
        "-v",
        "--expect100-timeout",
        "20",
        "-H",
        "Expect: 100-continue",
        "--data-binary",
        &file,
        &url,
    ];
    let output = run("curl", &args);
    assert!(output.status.success(), "{}", stderr_of(&output));
    assert!(stderr_of(&output).contains("< HTTP/1.1 100 "), "{}", stderr_of(&output));
    let seen = last(&origin);
    assert_eq!(
        (seen.method.as_str(), seen.body_bytes, seen.body_hash),
        ("POST", 10_000_000, hash(&bytes))
    );
}

#[test]
#[ignore = "needs curl"]
fn curl_uploads_in_chunks() {
    need!("curl");
    let dir = TempDir::new();
    let (origin, _proxy, url) = setup();
    let (file, bytes) = ten_megabytes(&dir);
    let args = [
        "-sS",
        "-X",
        "PUT",
        "-H",
        "Transfer-Encoding: chunked",
        "-H",
        "Expect:",
        "--data-binary",
        &file,
        &url,
    ];
    let output = run("curl", &args);
    assert!(output.status.success(), "{}", stderr_of(&output));
    let seen = last(&origin);
    assert_eq!(
        (seen.method.as_str(), seen.body_bytes, seen.body_hash),
        ("PUT", 10_000_000, hash(&bytes))
    );
    assert_eq!(seen.header("transfer-encoding"), Some("chunked"));
}

#[test]
#[ignore = "needs curl"]
fn curl_reuses_its_connection() {
    need!("curl");
    let (origin, proxy, url) = setup();
    let many = format!("{url}/[1-50]");
    let output =
        run_ok("curl", &["-sS", "-o", "/dev/null", "-w", "%{http_code} %{num_connects}\n", &many]);
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!((lines.len(), lines[0]), (50, "200 1"));
    assert!(lines[1..].iter().all(|line| *line == "200 0"), "{output}");
    assert_eq!(origin.journal().len(), 50);
    assert_eq!(proxy.admin.listener("web").accepted, 1);
}

#[test]
#[ignore = "needs curl"]
fn curl_path_traversal_above_the_root_is_rejected() {
    need!("curl");
    let (origin, _proxy, url) = setup();
    let status = |path: &str| {
        let url = format!("{url}{path}");
        run_ok("curl", &["-sS", "--path-as-is", "-o", "/dev/null", "-w", "%{http_code}", &url])
    };
    for path in ["/../x", "/%2e%2e/x", "/a/../../x", "/..;/x", "/..%2fx"] {
        assert_eq!(status(path), "400", "{path}");
        assert!(origin.journal().is_empty(), "{path} reached the origin as {}", last(&origin).path);
    }
    // Within the root, and without a rule to bypass, the path is forwarded as it is.
    for path in ["/a/../x", "/./x", "/a/%2e%2e/x"] {
        assert_eq!(status(path), "200", "{path}");
        assert_eq!(last(&origin).path, path);
    }
}

#[test]
#[ignore = "needs curl"]
fn curl_sees_origin_failures_as_errors() {
    need!("curl");
    let (mut origin, _proxy, url) = setup();
    origin.kill();
    let output = run("curl", &["-sS", "-i", &url]);
    let text = stdout_of(&output).to_lowercase();
    assert!(text.starts_with("http/1.1 502") || text.starts_with("http/1.1 503"), "{text}");
    assert!(text.contains("x-evenkeel-reason: "), "{text}");
    // A partial body is not a complete one: curl must learn that the transfer was aborted.
    origin.restart();
    origin.set(|behaviour| behaviour.cut = Some(Truncation { after_bytes: 5000, reset: false }));
    let output = run("curl", &["-sS", "-o", "/dev/null", "-H", "x-answer-bytes: 100000", &url]);
    assert!(
        matches!(output.status.code(), Some(18 | 56)),
        "{}: {}",
        output.status,
        stderr_of(&output)
    );
}
