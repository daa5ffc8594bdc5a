//! Reads HTTP messages for `--prove`, leniently and without our own parser, which is part of what
//! is being tested.

use std::io::Read;
use std::time::Duration;

/// The longest wait for anything on loopback. It allows for a busy machine.
pub(super) const IO_TIMEOUT: Duration = Duration::from_secs(20);
/// How much of a message is kept.
pub(super) const MAX_BYTES: usize = 64 << 10;

/// The header in which a target names itself.
pub(super) const TARGET_HEADER: &str = "x-proof-target";
/// The header in which it repeats each line of the request.
pub(super) const ECHO_HEADER: &str = "x-proof-echo";
/// The header of a request that asks a target for this status.
pub(super) const STATUS_HEADER: &str = "x-proof-status";
/// The header `MILLISECONDS TARGET` of a request, which makes that target wait before it responds.
pub(super) const DELAY_HEADER: &str = "x-proof-delay";
/// The header `NAME=VALUE` of a request, which asks a target to set that header and that cookie.
pub(super) const ISSUE_HEADER: &str = "x-proof-issue";
/// The header with the port of a target, in response to a request with a delay.
pub(super) const SERVER_HEADER: &str = "x-proof-server";
/// The header with what else was in progress when such a request arrived: `none`, a request at the
/// `same` target, or one at an `other`.
pub(super) const OVERLAP_HEADER: &str = "x-proof-overlap";

pub(super) struct Message {
    /// The words of its first line.
    pub(super) start: Vec<String>,
    /// With their names in lower case.
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: String,
}

impl Message {
    pub(super) fn values<'m>(&'m self, name: &'m str) -> impl Iterator<Item = &'m str> {
        self.headers.iter().filter(move |(own, _)| own == name).map(|(_, value)| &**value)
    }

    /// `None` if the stream ends or fails before the end of a head. Only a body with a length is
    /// read.
    pub(super) fn read(stream: &mut dyn Read, has_body: bool) -> Option<Self> {
        use std::io::BufRead;
        let mut reader = std::io::BufReader::new(stream.take(MAX_BYTES as u64));
        let mut lines = reader.by_ref().lines();
        let start = lines.next()?.ok()?.split(' ').map(str::to_owned).collect();
        let mut headers = Vec::new();
        while let Some((name, value)) = lines.next()?.ok()?.split_once(':') {
            headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        let length = headers
            .iter()
            .find(|(name, _)| has_body && name == "content-length")
            .and_then(|(_, length)| length.parse().ok());
        let mut body = Vec::new();
        let mut rest = reader.take(length.unwrap_or(0));
        rest.read_to_end(&mut body).ok()?;

        // Closing with unread data would reset the connection.
        rest.get_mut().get_mut().set_limit(u64::MAX);
        std::io::copy(&mut rest, &mut std::io::sink()).ok()?;
        Some(Self { start, headers, body: String::from_utf8_lossy(&body).into_owned() })
    }
}
