//! The HTTP probe: one request over one connection, parsed by the same rules as real traffic.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use evenkeel_config::HttpCheck;
use evenkeel_http1::{
    ChunkDecoder, ChunkLimits, Framing, HeadRules, HeaderScratch, Method, ParseProgress,
    ParseStatus, RepairOutcome, RequestInfo, ResponseDefect, parse_response, repair_response_head,
    response_error_reason,
};
use evenkeel_types::percent::NOT_IN_URL;
use evenkeel_types::{Reason, Regex};
use percent_encoding::utf8_percent_encode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::checks::substring::SubstringSearch;
use crate::error::ProbeError;
use crate::spec::{ResponseRules, TargetProbeSpec};
use crate::transcript::Transcript;
use crate::transport::Transport;

/// The text must be within this many bytes of the body. Health pages are small, and a probe should
/// not be a download.
const MAX_BODY_BYTES: usize = 64 << 10;
/// The maximum size of chunk extensions.
const MAX_CHUNK_EXT_BYTES: usize = 256;
pub(crate) const PROBE_USER_AGENT: &str = concat!("evenkeel-probe/", env!("CARGO_PKG_VERSION"));

const ERROR_BODY_TIMEOUT: Duration = Duration::from_millis(100);

/// A source of response bytes in HTTP/1 form.
pub(crate) trait ResponseBody {
    /// Appends the next part, and returns its length; 0 is the end.
    async fn read(&mut self, into: &mut Vec<u8>) -> Result<usize, Reason>;
}

/// An HTTP/1 connection on which a request has been sent.
pub(crate) struct Http1Probe(Transport);

impl Http1Probe {
    /// Sends the request.
    pub(crate) async fn send_request(
        mut transport: Transport,
        host: &str,
        check: &HttpCheck,
    ) -> Result<Self, Reason> {
        transport
            .write_all(request(host, check).as_bytes())
            .await
            .map_err(|_| Reason::TargetClosedEarly)?;
        transport.flush().await.map_err(|_| Reason::TargetClosedEarly)?;
        Ok(Self(transport))
    }
}

impl ResponseBody for Http1Probe {
    async fn read(&mut self, into: &mut Vec<u8>) -> Result<usize, Reason> {
        match self.0.read_buf(into).await {
            // A TLS close without close_notify ends a response, as it does for real traffic.
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => Ok(0),
            read => read.map_err(|_| Reason::TargetClosedEarly),
        }
    }
}

/// Reads and checks the response. Redirects are not followed; their status is checked like any
/// other. `if_silent` explains a connection that ends without any response.
pub(crate) async fn check_response(
    source: impl ResponseBody,
    check: &HttpCheck,
    spec: &TargetProbeSpec,
    if_silent: Option<ResponseDefect>,
) -> Result<(), ProbeError> {
    let rules = spec.form;
    let transcript = spec.transcript.clone();
    let mut response = ResponseReader { source, bytes: Vec::new(), defect: None, transcript };
    let method = Method::from_bytes(check.method.as_bytes());
    let head = response.head(method, rules).await;
    let (status, framing) = head.map_err(|reason| {
        let request = RequestInfo { method, upgrade: false };
        let rules = HeadRules { limits: rules.limits, request, lenient: rules.lenient };
        let defect = match reason {
            Reason::TargetClosedEarly if response.bytes.is_empty() => if_silent,
            Reason::TargetClosedEarly => ResponseDefect::of_protocol(&response.bytes),
            _ => ResponseDefect::of_head(&response.bytes, rules),
        };
        ProbeError::of_response(reason, defect)
    })?;
    if spec.health.drain_status == Some(status) {
        spec.report_flags.has_drain_status.store(true, Relaxed);
        return Ok(());
    }
    if !check.status.iter().any(|(from, to)| (*from..=*to).contains(&status)) {
        // The body, which often says why, may come in a later packet.
        if response.transcript.is_some() && response.bytes.is_empty() && framing != Framing::None {
            let _ = tokio::time::timeout(ERROR_BODY_TIMEOUT, response.read_more()).await;
        }
        let path = check.path.split('?').next().unwrap_or_default();
        let detail = format!("the probe {} {path} got status {status}", check.method);
        return Err(ProbeError::with_detail(Reason::ProbeStatus, detail));
    }
    let body = response.read(BodyMatcher::new(check), framing, rules).await;
    body.map_err(|reason| ProbeError::of_response(reason, response.defect))
}

fn request(host: &str, check: &HttpCheck) -> String {
    let method = &check.method;
    let path = escaped(&check.path);
    let mut text = format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\n");
    for (name, value) in headers(check) {
        text.push_str(&format!("{name}: {value}\r\n"));
    }
    // RFC 9110 §8.6.
    if matches!(&**method, "POST" | "PUT" | "PATCH") {
        text.push_str("Content-Length: 0\r\n");
    }
    text.push_str("Connection: close\r\n\r\n");
    text
}

/// The headers of a probe. Configured ones replace ours.
pub(crate) fn headers(check: &HttpCheck) -> impl Iterator<Item = (&str, &str)> {
    let ours = [("User-Agent", PROBE_USER_AGENT), ("Accept", "*/*")];
    let written = check.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let secrets = check.secret_headers.iter().map(|header| (&*header.name, &*header.value.0));
    let configured = written.chain(secrets);

    let taken = configured.clone();
    let is_free = move |(name, _): &(&str, &str)| {
        !taken.clone().any(|(known, _)| known.eq_ignore_ascii_case(name))
    };
    ours.into_iter().filter(is_free).chain(configured)
}

/// Matches a body against the expected text and regular expression.
struct BodyMatcher<'c> {
    text: Option<SubstringSearch<'c>>,
    is_found: bool,
    /// The expression, and the body so far.
    regex: Option<(&'c Regex, Vec<u8>)>,
}

impl<'c> BodyMatcher<'c> {
    fn new(check: &'c HttpCheck) -> Self {
        let text = check.body.as_ref().map(|text| SubstringSearch::new(text.as_bytes()));
        let regex = check.regex.as_ref().map(|regex| (regex, Vec::new()));
        Self { is_found: text.is_none(), text, regex }
    }

    fn is_empty(&self) -> bool {
        self.text.is_none() && self.regex.is_none()
    }

    /// Examines the next bytes. Returns whether the rest does not matter.
    fn feed(&mut self, bytes: &[u8]) -> bool {
        self.is_found |= self.text.as_mut().is_some_and(|finder| finder.feed(bytes));
        if let Some((_, body)) = &mut self.regex {
            body.extend_from_slice(bytes);
        }
        self.is_found && self.regex.is_none() && self.text.is_some()
    }

    /// The result at the end of the body.
    fn result(&self) -> Result<(), Reason> {
        let is_match = self.regex.as_ref().is_none_or(|(regex, body)| regex.matches(body));
        if self.is_found && is_match { Ok(()) } else { Err(Reason::ProbeBody) }
    }
}

/// The configuration allows any visible ASCII in a path. What RFC 3986 does not allow is sent as
/// %XX.
pub(crate) fn escaped(path: &str) -> String {
    utf8_percent_encode(path, NOT_IN_URL).to_string()
}

/// A response being read.
struct ResponseReader<S> {
    source: S,
    /// Received, but not yet consumed.
    bytes: Vec<u8>,
    /// Why the body was rejected.
    defect: Option<ResponseDefect>,
    transcript: Option<Transcript>,
}

impl<S: ResponseBody> ResponseReader<S> {
    /// Reads more. Returns whether anything arrived.
    async fn read_more(&mut self) -> Result<bool, Reason> {
        let known = self.bytes.len();
        let length = self.source.read(&mut self.bytes).await?;
        if let Some(transcript) = &self.transcript {
            transcript.append(&self.bytes[known..]);
        }
        Ok(length > 0)
    }

    /// Returns the status and body framing of the final response.
    async fn head(
        &mut self,
        method: Method,
        rules: ResponseRules,
    ) -> Result<(u16, Framing), Reason> {
        let mut progress = ParseProgress::new();
        let mut scratch = HeaderScratch::new();
        let request = RequestInfo { method, upgrade: false };
        loop {
            match parse_response(&self.bytes, &rules.limits, request, &mut progress, &mut scratch) {
                Ok(ParseStatus::Complete(head)) => {
                    let status = head.status;
                    let framing = head.framing;
                    let head_len = head.head_len;
                    self.bytes.drain(..head_len);
                    if status >= 200 {
                        return Ok((status, framing));
                    }
                    continue;
                }
                Ok(ParseStatus::Partial) => {}
                Err(reason) => {
                    match repair_response_head(
                        &self.bytes,
                        reason,
                        rules.lenient,
                        rules.limits.head_bytes,
                    ) {
                        RepairOutcome::Repaired(taken, head) => {
                            self.bytes.splice(..taken, head);
                            continue;
                        }
                        RepairOutcome::Incomplete => {}
                        RepairOutcome::Unrepairable => return Err(response_error_reason(reason)),
                    }
                }
            }
            if !self.read_more().await? {
                return Err(Reason::TargetClosedEarly);
            }
        }
    }

    /// Reads the body as a client would, and searches it for the text. If there is no text to find
    /// and only the close marks the body's end, does not wait for it.
    async fn read(
        &mut self,
        mut matcher: BodyMatcher<'_>,
        framing: Framing,
        rules: ResponseRules,
    ) -> Result<(), Reason> {
        if matcher.is_empty() && framing == Framing::UntilClose {
            return Ok(());
        }
        let trailer_bytes = rules.limits.head_bytes;
        let trailers = rules.limits.headers;
        let lenient = rules.lenient;
        let mut chunks = ChunkDecoder::new(ChunkLimits {
            ext_bytes: MAX_CHUNK_EXT_BYTES,
            trailer_bytes,
            trailers,
            lenient,
        });
        let mut left = match framing {
            Framing::None => 0,
            Framing::Length(length) => {
                usize::try_from(length).unwrap_or(usize::MAX).min(MAX_BODY_BYTES)
            }
            Framing::Chunked | Framing::UntilClose => MAX_BODY_BYTES,
        };
        while left > 0 {
            if self.bytes.is_empty() && !self.read_more().await? {
                return if framing == Framing::UntilClose {
                    matcher.result()
                } else {
                    Err(Reason::TargetClosedEarly)
                };
            }
            let run = if framing == Framing::Chunked {
                let step = chunks.advance(&self.bytes).map_err(|reason| {
                    self.defect = Some(ResponseDefect::of_body(reason, lenient));
                    response_error_reason(reason)
                })?;
                if step.done {
                    break;
                }
                step.data.unwrap_or(step.consumed..step.consumed)
            } else {
                0..self.bytes.len()
            };
            let piece = &self.bytes[run.start..run.end.min(run.start + left)];
            if matcher.feed(piece) {
                return Ok(());
            }
            left -= piece.len();
            self.bytes.drain(..run.end);
        }
        matcher.result()
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_http1::HeadLimits;

    use super::*;

    fn check(path: &str) -> HttpCheck {
        HttpCheck {
            method: "GET".into(),
            path: path.into(),
            host: None,
            headers: Vec::new(),
            secret_headers: Vec::new(),
            status: Vec::new(),
            body: None,
            regex: None,
        }
    }

    #[test]
    fn every_configurable_path_yields_a_valid_request() {
        let visible: String = (b'!'..=b'~').map(char::from).filter(|c| *c != '#').collect();
        for path in [format!("/{visible}"), "/a?".to_owned() + &visible.replace('?', "")] {
            let request = request("app.example.com:80", &check(&path));
            let limits = HeadLimits { head_bytes: 4096, headers: 10, target_bytes: 1024 };
            let mut progress = ParseProgress::new();
            let mut scratch = HeaderScratch::new();
            match evenkeel_http1::parse_request(
                request.as_bytes(),
                &limits,
                &mut progress,
                &mut scratch,
            ) {
                Ok(ParseStatus::Complete(head)) => assert_eq!(head.target, escaped(&path)),
                other => panic!("{path}: {other:?}"),
            }
        }
        assert!(
            request("[::1]:80", &check("/<a>?b=\"c\""))
                .starts_with("GET /%3Ca%3E?b=%22c%22 HTTP/1.1\r\n")
        );
    }

    #[test]
    fn request_has_user_agent_and_connection_close() {
        let request = request("db1:80", &check("/healthz"));
        let agent = format!("\r\nUser-Agent: evenkeel-probe/{}\r\n", env!("CARGO_PKG_VERSION"));
        for field in ["\r\nHost: db1:80\r\n", &agent, "\r\nConnection: close\r\n"] {
            assert!(request.contains(field), "{field:?} in {request:?}");
        }
    }

    #[test]
    fn configured_headers_replace_ours() {
        let headers =
            vec![("user-agent".to_owned(), "me".to_owned()), ("x-a".to_owned(), "b".to_owned())];
        let request = request("a", &HttpCheck { method: "POST".into(), headers, ..check("/") });
        let expected = "POST / HTTP/1.1\r\nHost: a\r\nAccept: */*\r\nuser-agent: me\r\nx-a: b\r\n\
                        Content-Length: 0\r\nConnection: close\r\n\r\n";
        assert_eq!(request, expected);
    }
}
