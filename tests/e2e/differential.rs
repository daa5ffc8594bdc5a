//! Shared by the seeded tests which assert that we never serve what another balancer denies.

use std::io::Write;
use std::net::SocketAddr;

use evenkeel_testkit::{Client, Response, ScriptedServer};
use evenkeel_types::SplitMix64;

/// The seeds of a test: `count` of them, times `EVENKEEL_GUARD_SCALE`.
pub(crate) fn seeds(count: u64) -> std::ops::Range<u64> {
    0..count * std::env::var("EVENKEEL_GUARD_SCALE").map_or(1, |text| text.parse().unwrap())
}

pub(crate) fn pick<'t>(random: &mut SplitMix64, all: &[&'t str]) -> &'t str {
    all[random.below(all.len() as u64) as usize]
}

/// A target that responds with the path that it got, in the body and in `x-path`.
pub(crate) fn path_echo() -> ScriptedServer {
    ScriptedServer::start(|call| {
        let mut wire = call.into_reader();
        while let Ok(head) = wire.head() {
            let path = head.word(1);
            let length = path.len();
            let response = format!(
                "HTTP/1.1 200 OK\r\nx-path: {path}\r\ncontent-length: {length}\r\n\r\n{path}"
            );
            let _ = wire.stream().write_all(response.as_bytes());
        }
    })
}

#[derive(Debug, Clone)]
pub(crate) struct TestRequest {
    method: &'static str,
    host: String,
    path: String,
}

impl TestRequest {
    pub(crate) fn get(host: &str, path: &str) -> Self {
        Self { method: "GET", host: host.to_owned(), path: path.to_owned() }
    }

    /// A request for one of the hosts and one of the paths, in a random spelling.
    pub(crate) fn random(random: &mut SplitMix64, hosts: &[&str], paths: &[&str]) -> Self {
        let host = pick(random, hosts);
        let host = match random.below(8) {
            0 => host.to_uppercase(),
            1 => format!("{host}."),
            2 => format!("{host}:81"),
            _ => host.to_owned(),
        };

        let mut path = pick(random, paths).to_owned();
        for _ in 0..random.below(3) {
            path = respelt(random, &path);
        }
        Self { method: pick(random, &["GET", "GET", "GET", "DELETE"]), host, path }
    }

    pub(crate) fn send(&self, to: SocketAddr) -> Response {
        self.send_with(to, "")
    }

    /// Each of `headers` ends with CRLF.
    pub(crate) fn send_with(&self, to: SocketAddr, headers: &str) -> Response {
        let Self { method, host, path } = self;
        let mut client = Client::connect(to);
        client.send(format!("{method} {path} HTTP/1.1\r\nhost: {host}\r\n{headers}\r\n"));
        let response = client.response(method);
        // A long run would otherwise leave all ports in TIME_WAIT.
        client.reset();
        response
    }

    /// The same request after RFC 3986 §5.2.4, as our routes and targets see it.
    pub(crate) fn without_dot_segments(&self) -> Self {
        let (path, query) = self.path.split_at(self.path.find('?').unwrap_or(self.path.len()));
        let mut segments = Vec::new();
        let mut ends_with_dots = false;

        for segment in path.split('/').skip(1) {
            let decoded = segment.to_lowercase().replace("%2e", ".");
            ends_with_dots = matches!(&*decoded, "." | "..");
            segments.pop_if(|_| decoded == "..");
            segments.extend((!ends_with_dots).then_some(segment));
        }

        segments.extend(ends_with_dots.then_some(""));
        Self { path: format!("/{}{query}", segments.join("/")), ..self.clone() }
    }

    /// The request as [`path_echo`] got it.
    pub(crate) fn as_forwarded(&self, response: &Response) -> Self {
        Self { path: response.header("x-path").unwrap_or(&self.path).to_owned(), ..self.clone() }
    }
}

fn respelt(random: &mut SplitMix64, path: &str) -> String {
    let (before, rest) = path.split_at(random.below(path.len() as u64) as usize);
    let (chosen, after) = rest.split_at(1);
    match random.below(6) {
        0 | 1 if !before.is_empty() => format!("{before}%{:02x}{after}", chosen.as_bytes()[0]),
        2 => format!("{before}{}{after}", chosen.to_uppercase()),
        3 => format!("{path}{}", pick(random, &["/", "/.", "/x/..", ";a", "?a=/b", "%20", "%2F"])),
        _ => {
            let slashes =
                ["//", "/./", "/x/../", "/%2e/", "/x/%2E%2e/", "/x/..%2F", "/x//../", "/;/"];
            format!("{before}{}", rest.replacen('/', pick(random, &slashes), 1))
        }
    }
}
