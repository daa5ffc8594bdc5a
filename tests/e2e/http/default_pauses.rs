//! The pauses that a response survives if no timeout is configured.

use std::io::Write;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use evenkeel_testkit::{Client, Config, ScriptedServer, WAIT_TIMEOUT};

use crate::support::{binary, start};

/// Longer than `timeouts.response` and `timeouts.write`.
const PAUSE: Duration = Duration::from_secs(35);
/// More than the kernel buffers.
const DOWNLOAD_BYTES: usize = 20 << 20;

#[test]
#[ignore = "takes long"]
fn event_stream_grpc_watch_and_download_survive_a_pause() {
    let server = ScriptedServer::start(|call| {
        let mut reader = call.into_reader();
        let request = reader.head().unwrap();
        let kind = request.header("content-type").unwrap();
        let stream = reader.stream();
        stream.set_write_timeout(None);
        let _ = write!(stream, "HTTP/1.1 200 OK\r\ncontent-type: {kind}\r\n\r\n");
        if kind == "video/mp4" {
            let _ = stream.write_all(&vec![0; DOWNLOAD_BYTES]);
        } else {
            sleep(PAUSE);
        }
        let _ = stream.write_all(b"end");
    });
    let proxy = start(Config::http().target(&server));
    let clients = ["video/mp4", "text/event-stream", "application/grpc"].map(|kind| {
        let mut client = Client::connect(proxy.web()).with_timeout(PAUSE + WAIT_TIMEOUT);
        client.send(format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-type: {kind}\r\n\r\n"));
        client
    });
    sleep(PAUSE);
    let survived = clients.map(|mut client| {
        client.try_response("POST").is_ok_and(|response| response.body.ends_with(b"end"))
    });
    assert_eq!(survived, [true; 3]);
}

#[test]
fn timeout_flag_limits_all_pauses() {
    let line = "http 127.0.0.1:8080 127.0.0.1:8081 --timeout 30s --print-config";
    let output = Command::new(binary()).args(line.split(' ')).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    for key in ["stream_idle", "download"] {
        assert!(printed.contains(&format!("{key} = \"30s\"")), "{output:?}");
    }
}
