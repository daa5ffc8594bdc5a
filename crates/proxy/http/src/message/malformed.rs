//! Best-effort parsing of a rejected request head, for the access log and for filters.

use std::net::IpAddr;

use evenkeel_http1::Head;
use evenkeel_state::ListenerView;
use evenkeel_types::{ClientAddr, Reason};

use crate::filters::{FilterChain, page_without_request};
use crate::message::request_context::{RouteMatch, prefers_html};

/// The beginning of a rejected head, as received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MalformedHead<'b> {
    pub(crate) method: &'b [u8],
    pub(crate) target: &'b [u8],
    /// The lines after the first one, valid or not.
    lines: &'b [u8],
}

impl<'b> MalformedHead<'b> {
    /// `None` if the first line does not begin with a word.
    pub(crate) fn of(bytes: &'b [u8]) -> Option<Self> {
        let begin = bytes.iter().position(|byte| !matches!(byte, b'\r' | b'\n'))?;
        let (line, lines) = next_line(&bytes[begin..]);
        let method_end = line.iter().position(|byte| *byte == b' ')?;
        let method = &line[..method_end];
        let rest = &line[method_end + 1..];
        // Without a version, the line is incomplete or something else; then show all of it.
        let is_version = |at: &usize| rest[at + 1..].starts_with(b"HTTP/");
        let target_end =
            rest.iter().rposition(|byte| *byte == b' ').filter(is_version).unwrap_or(rest.len());
        let is_word = !method.is_empty() && method.iter().all(u8::is_ascii_graphic);
        is_word.then_some(Self { method, target: &rest[..target_end], lines })
    }

    /// The value of the first header with this name.
    pub(crate) fn field(self, name: &str) -> Option<&'b [u8]> {
        let mut rest = self.lines;
        while !rest.is_empty() {
            let (line, below) = next_line(rest);
            let colon = line.iter().position(|byte| *byte == b':').unwrap_or(line.len());
            if line[..colon].eq_ignore_ascii_case(name.as_bytes()) {
                return Some(line.get(colon + 1..).unwrap_or_default().trim_ascii());
            }
            rest = below;
        }
        None
    }

    /// Lets the filters of the request's likely route edit its error response.
    pub(crate) fn filter_response(
        self,
        view: &ListenerView,
        peer: ClientAddr,
        response: &mut Head,
    ) {
        if let Some(chain) = self.likely_chain(view, peer) {
            chain.malformed_request(&|name| self.field(name).map(<[u8]>::to_vec), response);
        }
    }

    /// What exactly is wrong with it, if more is known than the reason.
    pub(crate) fn detail(self, reason: Reason) -> Option<&'static str> {
        (reason == Reason::BadTarget).then(|| super::target::defect(self.target))
    }

    /// The error page of that route, if the client prefers HTML.
    pub(crate) fn error_page(
        self,
        view: &ListenerView,
        peer: ClientAddr,
        reason: Reason,
    ) -> Option<String> {
        self.field("accept").filter(|accept| prefers_html(accept))?;
        page_without_request(self.likely_chain(view, peer)?, reason)
    }

    fn likely_chain(self, view: &ListenerView, peer: ClientAddr) -> Option<&FilterChain> {
        let found = view.table.find(&MalformedRequest { head: self, client: peer.ip() });
        FilterChain::of(RouteMatch::of(found, view), view)
    }
}

/// Adapts a rejected head to the interface of the route table.
struct MalformedRequest<'b> {
    head: MalformedHead<'b>,
    client: Option<IpAddr>,
}

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap_or_default()
}

impl evenkeel_route::Request for MalformedRequest<'_> {
    fn host(&self) -> &str {
        let host = text(self.head.field("host").unwrap_or_default());
        host.rsplit_once(':').filter(|_| !host.ends_with(']')).map_or(host, |(name, _)| name)
    }

    fn path(&self) -> &str {
        text(self.head.target).split('?').next().unwrap_or_default()
    }

    fn query(&self) -> &str {
        text(self.head.target).split_once('?').map_or("", |(_, query)| query)
    }

    fn method(&self) -> &str {
        text(self.head.method)
    }

    fn has_header(&self, name: &str, fits: &dyn Fn(&[u8]) -> bool) -> bool {
        self.head.field(name).is_some_and(fits)
    }

    fn client(&self) -> Option<IpAddr> {
        self.client
    }
}

/// The first line without its line break, and the rest.
fn next_line(bytes: &[u8]) -> (&[u8], &[u8]) {
    let end = bytes.iter().position(|byte| *byte == b'\n');
    let (line, below) = end.map_or((bytes, &[][..]), |end| (&bytes[..end], &bytes[end + 1..]));
    (line.strip_suffix(b"\r").unwrap_or(line), below)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(bytes: &[u8]) -> Option<[Option<&str>; 3]> {
        let text = |bytes| std::str::from_utf8(bytes).unwrap();
        let glimpse = MalformedHead::of(bytes)?;
        Some([
            Some(text(glimpse.method)),
            Some(text(glimpse.target)),
            glimpse.field("host").map(text),
        ])
    }

    #[test]
    fn extracts_fields_only_from_request_like_input() {
        for (bytes, expected) in [
            (
                &b"\r\nGET /a b?c HTTP/1.1\r\nX: 1\r\nHOST:  a \r\n\r\n"[..],
                Some([Some("GET"), Some("/a b?c"), Some("a")]),
            ),
            (b"GET /never-end", Some([Some("GET"), Some("/never-end"), None])),
            (b"GET / HTTP/1.1\nno field\nhost: b", Some([Some("GET"), Some("/"), Some("b")])),
            (b"PUT  HTTP/1.1", Some([Some("PUT"), Some(""), None])),
            (b"nonsense\r\n\r\n", None),
            (b"\x16\x03\x01 \x01", None),
            (b" / HTTP/1.1\r\n", None),
            (b"\r\n", None),
            (b"", None),
        ] {
            assert_eq!(parse(bytes), expected, "{:?}", String::from_utf8_lossy(bytes));
        }
    }
}
