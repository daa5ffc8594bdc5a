//! Timeouts that both a listener and its routes can have.

use std::io::{Read, Write};

use evenkeel_testkit::ScriptedServer;

use super::{Backends, KeyCase, SETTLE_TIME, SHORT_TIMEOUT, from};

impl Backends {
    /// `key` is that of a listener, such as `timeouts.total` or `route.timeouts.total`.
    pub(super) fn timeout(&self, key: &str) -> Option<KeyCase> {
        let name = key.rsplit('.').next()?;
        if name == "send" {
            // `send_timeout_replaces_the_write_timeout_for_targets` reloads it, with a large upload.
            let line = "timeouts.send = '7s'";
            let route = self.base().route("path = '/r'", format!("pool = 'app'\n{line}"));
            return Some(self.reported(if key.starts_with("route.") {
                route
            } else {
                self.base().listener(line)
            }));
        }
        let call = "content-type: application/grpc\r\ngrpc-timeout: 1H\r\ncontent-length: 0";
        let (fields, response, reason) = match name {
            "body" => ("content-length: 9", "", "body-timeout"),
            "response" | "total" => ("content-length: 0", "", "request-timeout"),
            "max_grpc" => (call, "", "request-timeout"),
            "stream_idle" => ("content-length: 0", "HTTP/1.1 200 OK\r\n\r\n", "idle-timeout"),
            "event_idle" => (
                "content-length: 0",
                "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n",
                "request-timeout",
            ),
            "write" | "download" => {
                ("content-length: 0", "HTTP/1.1 200 OK\r\n\r\n", "write-timeout")
            }
            _ => return None,
        };
        let is_endless = reason == "write-timeout";
        let server = ScriptedServer::start(move |mut call| {
            let _ = call.stream.read(&mut [0; 4096]);
            let _ = call.stream.write_all(response.as_bytes());
            while is_endless && call.stream.write_all(&[b'x'; 1 << 14]).is_ok() {}
            let _ = call.stream.read_to_end(&mut Vec::new());
        });
        let with = |of_listener: &str, of_route: &str| {
            let extended = format!("timeouts.response = {SHORT_TIMEOUT}");
            self.base()
                .listener(of_listener)
                .listener(if name == "max_grpc" { extended.as_str() } else { "" })
                .route("path = '/r'", format!("pool = 'quiet'\n{of_route}"))
                .add_pool("quiet", [&server], "")
        };
        let line = format!("timeouts.{name} = {SHORT_TIMEOUT}");
        let after = if key.starts_with("route.") { with("", &line) } else { with(&line, "") };
        let before = with("", "");
        Some(from(before, after, move |world| {
            let ended = world.proxy.admin.requests_ended(reason);
            let client = world.begins(&format!("POST /r HTTP/1.1\r\nhost: a\r\n{fields}\r\n\r\n"));
            std::thread::sleep(SETTLE_TIME);
            let has_ended = world.proxy.admin.requests_ended(reason) > ended;
            // Otherwise it would time out during a later case.
            client.reset();
            server.accepted() > 0 && has_ended
        }))
    }
}
