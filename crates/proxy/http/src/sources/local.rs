//! Local responses, which the proxy generates itself: short, stable, and with a machine-readable
//! reason.

use evenkeel_config::RedirectLocation;
use evenkeel_http1::{Framing, GrpcStatus, Head, add_grpc_status};
use evenkeel_net::{BufferPool, Pooled};
use evenkeel_state::{ListenerView, RouteAction};
use evenkeel_types::Reason;

use crate::body::endpoints::{FrameSource, Message};
use crate::files::body::Content;
use crate::message::grpc::GrpcFormat;
use crate::message::request_context::RouteMatch;
use crate::message::response::ATTEMPTS_HEADER;
use crate::piko;
use crate::sources::source::GeneratedResponse;
use crate::worker_context::DateCache;

/// The format of error responses that a client expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ErrorFormat {
    /// Evenkeel's own format.
    #[default]
    Native,
    /// Piko's format, for the errors that Piko has. Used for requests that address an agent
    /// endpoint the way Piko clients do.
    Piko,
}

impl ErrorFormat {
    /// The format for a request with this route match.
    pub(crate) fn of(route_match: RouteMatch, view: &ListenerView) -> Self {
        match route_match.plan(view).map(|plan| &plan.action) {
            Ok(RouteAction::EndpointPools(_)) => Self::Piko,
            _ => Self::Native,
        }
    }

    /// The status for a reason.
    pub fn status(self, reason: Reason) -> u16 {
        self.piko_error(reason).map_or(reason.status(), |(status, _)| status)
    }

    /// Piko's status and message for this reason, or `None` if the native format applies.
    fn piko_error(self, reason: Reason) -> Option<(u16, &'static str)> {
        if self == Self::Piko { piko::error(reason) } else { None }
    }
}

/// The inputs of a local response other than its reason.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResponseOptions<'m> {
    /// For `Date`, which an origin server must send (RFC 9110 §6.6.1). For local responses, we are
    /// the origin.
    pub(crate) clock: &'m DateCache,
    /// The client prefers HTML.
    pub(crate) html: bool,
    /// The configured page for an error, if the client prefers HTML.
    pub(crate) page: Option<&'m str>,
    /// What exactly was wrong with the request. It needs no escaping.
    pub(crate) detail: Option<&'static str>,
    /// Send only the head, as for `HEAD`.
    pub(crate) head_only: bool,
    /// The connection closes after this response.
    pub(crate) close: bool,
    /// The client speaks HTTP/1.0, where keeping the connection must be announced.
    pub(crate) is_http10: bool,
    /// The request is a gRPC call.
    pub(crate) grpc: bool,
    /// Its format, if it is one.
    pub(crate) grpc_format: GrpcFormat,
    /// The number of attempts made; see [`ATTEMPTS_HEADER`].
    pub(crate) attempts: u32,
    /// The error format that the client expects.
    pub(crate) error_format: ErrorFormat,
}

impl<'m> ResponseOptions<'m> {
    /// Options for a client that we know nothing about and whose connection will close.
    pub(crate) fn closing(clock: &'m DateCache) -> Self {
        let error_format = ErrorFormat::Native;
        Self {
            clock,
            html: false,
            page: None,
            detail: None,
            head_only: false,
            close: true,
            is_http10: false,
            grpc: false,
            grpc_format: GrpcFormat::Native,
            attempts: 0,
            error_format,
        }
    }
}

/// The head and the body of a local response.
#[derive(Debug)]
pub(crate) struct LocalResponse {
    pub(crate) head: Pooled<Head>,
    /// How the head frames the body.
    pub(crate) framing: Framing,
    /// The connection closes after it.
    pub(crate) close: bool,
    /// The body, if it is in memory.
    pub(crate) body: Pooled<Vec<u8>>,
    /// The body, if it is produced piece by piece.
    pub(crate) stream: Option<Box<dyn FrameSource>>,
}

impl LocalResponse {
    pub(crate) fn new(buffers: &BufferPool) -> Self {
        let head = buffers.head();
        Self { head, framing: Framing::None, close: false, body: buffers.byte_vec(), stream: None }
    }

    /// The parts that are in memory.
    pub(crate) fn message(&self) -> Message<'_> {
        Message { head: &self.head, body: &self.body }
    }
}

/// Writes a complete error response.
pub(crate) fn write_error(out: &mut LocalResponse, reason: Reason, options: ResponseOptions<'_>) {
    if options.grpc {
        return write_grpc_error(out, reason, options);
    }
    let status = options.error_format.status(reason);
    let piko_error = options.error_format.piko_error(reason).filter(|_| options.page.is_none());
    let is_html = options.page.is_some() || options.html && piko_error.is_none();
    let body = if let Some(page) = options.page {
        page.to_owned()
    } else if let Some((_, text)) = piko_error {
        format!("{{\"error\":\"{text}\"}}\n")
    } else if is_html && reason == Reason::Waking {
        include_str!("waking.html").to_owned()
    } else if is_html {
        let phrase = reason_phrase(status);
        let name = reason.as_str();
        let meaning = reason.meaning();
        let detail = options.detail.map(|detail| format!(": {detail}")).unwrap_or_default();
        format!(
            "<!doctype html><title>{status} {phrase}</title><h1>{status} {phrase}</h1><p>{meaning} <code>{name}</code>{detail}\n"
        )
    } else {
        let name = reason.as_str();
        let meaning = reason.meaning();
        let detail =
            options.detail.map(|detail| format!(",\"detail\":\"{detail}\"")).unwrap_or_default();
        format!("{{\"error\":{{\"reason\":\"{name}\",\"message\":\"{meaning}\"{detail}}}}}\n")
    };
    let kind = if is_html { "text/html; charset=utf-8" } else { "application/json" };
    out.head.start_response(status, reason_phrase(status).as_bytes());
    out.head.add("content-type", kind.as_bytes());
    out.head.add("x-evenkeel-reason", reason.as_str().as_bytes());
    if piko_error.is_some() {
        out.head.add("x-content-type-options", b"nosniff");
    } else {
        // `Accept` chooses between HTML and JSON, and caches may store a 404 unasked.
        out.head.add("vary", b"accept");
    }
    if options.attempts > 0 {
        out.head.add(ATTEMPTS_HEADER, options.attempts.to_string().as_bytes());
    }
    if status == 503 {
        out.head.add("retry-after", b"1");
    }
    if matches!(reason, Reason::Asleep | Reason::Waking) {
        out.head.add("cache-control", b"no-store");
    }
    if reason == Reason::Waking {
        // Unlike an element of the page, the header also reloads an operator's own page.
        out.head.add("refresh", b"1");
    }
    if reason == Reason::FileMethodRefused {
        out.head.add("allow", "GET, HEAD");
    } else if status == 405 {
        out.head.add("allow", ALLOWED_METHODS);
    }
    finish_with_body(out, body.as_bytes(), options);
}

/// The same as [`write_error`] for gRPC clients: a head only ("Trailers-Only"), with the status of
/// the call.
fn write_grpc_error(out: &mut LocalResponse, reason: Reason, options: ResponseOptions<'_>) {
    let status = GrpcStatus::of_reason(reason);
    out.head.start_response(200, reason_phrase(200).as_bytes());
    out.head.add("content-type", options.grpc_format.content_type());
    add_grpc_status(&mut out.head, status, &format!("{reason}: {}", reason.meaning()));
    out.head.add("x-evenkeel-reason", reason.as_str().as_bytes());
    finish_with_body(out, b"", options);
}

/// Writes the fixed response of a route.
pub(crate) fn write_route_response(
    out: &mut LocalResponse,
    status: u16,
    body: &str,
    options: ResponseOptions<'_>,
) {
    out.head.start_response(status, reason_phrase(status).as_bytes());
    if matches!(status, 204 | 304) {
        // Neither has a body, and Content-Length would suggest one (RFC 9110 §8.6).
        return finish_head(out, options);
    }
    out.head.add("content-type", b"text/plain; charset=utf-8");
    finish_with_body(out, body.as_bytes(), options);
}

/// Writes the response to a subrequest, whose head and body have been read completely.
pub(crate) fn write_subrequest_response(
    out: &mut LocalResponse,
    status: u16,
    head: &Head,
    body: &[u8],
    options: ResponseOptions<'_>,
) {
    copy_head(out, head);
    if matches!(status, 204 | 304) {
        return finish_head(out, options);
    }
    finish_with_body(out, body, options);
}

/// Writes a response that a filter has made. Its body is a stream, so that it can be compressed.
pub(crate) fn write_generated(
    out: &mut LocalResponse,
    response: GeneratedResponse,
    options: ResponseOptions<'_>,
) {
    copy_head(out, &response.head);

    let length = response.body.len() as u64;
    let body = Content::Small(response.body.into()).body(0..length);
    finish_with_stream(out, body, Some(length), options);
}

fn copy_head(out: &mut LocalResponse, head: &Head) {
    const REGENERATED_FIELDS: [&str; 4] =
        ["connection", "content-length", "date", "transfer-encoding"];
    (*out.head).clone_from(head);
    out.head.remove_if(|own| REGENERATED_FIELDS.iter().any(|name| own.is(name)));
}

/// Writes a redirect to `location`, which was made from `template`.
pub(crate) fn write_redirect(
    out: &mut LocalResponse,
    status: u16,
    location: &str,
    template: &RedirectLocation,
    options: ResponseOptions<'_>,
) {
    out.head.start_response(status, reason_phrase(status).as_bytes());
    out.head.add("location", location.as_bytes());
    template.template().add_vary(&mut out.head);
    finish_with_body(out, b"", options);
}

/// A redirect that no route has configured.
pub(crate) fn write_temporary_redirect(
    out: &mut LocalResponse,
    location: &str,
    options: ResponseOptions<'_>,
) {
    out.head.start_response(307, reason_phrase(307).as_bytes());
    out.head.add("location", location.as_bytes());
    finish_with_body(out, b"", options);
}

/// Responds with the allowed methods to an `OPTIONS` request that must not be forwarded any further
/// (RFC 9110 §7.6.2).
pub(crate) fn write_options(out: &mut LocalResponse, options: ResponseOptions<'_>) {
    out.head.start_response(204, reason_phrase(204).as_bytes());
    out.head.add("allow", ALLOWED_METHODS);
    finish_head(out, options);
}

const ALLOWED_METHODS: &[u8] = b"GET, HEAD, POST, PUT, DELETE, OPTIONS, PATCH";

pub(super) fn finish_with_body(out: &mut LocalResponse, body: &[u8], options: ResponseOptions<'_>) {
    out.head.add_number("content-length", body.len() as u64);
    finish_head(out, options);
    if !options.head_only {
        out.framing = Framing::Length(body.len() as u64);
        out.body.extend_from_slice(body);
    }
}

/// Completes a response whose head has its status and its own fields, with a body that `source`
/// produces as fast as the client takes it. `length` is its length, if that is known.
pub(crate) fn finish_with_stream(
    out: &mut LocalResponse,
    source: Box<dyn FrameSource>,
    length: Option<u64>,
    mut options: ResponseOptions<'_>,
) {
    let framing = match length {
        Some(length) => {
            out.head.add_number("content-length", length);
            Framing::Length(length)
        }
        None if options.is_http10 => Framing::UntilClose,
        None => {
            out.head.add("transfer-encoding", "chunked");
            Framing::Chunked
        }
    };
    if !options.head_only {
        options.close |= framing == Framing::UntilClose;
        out.framing = framing;
    }
    // Also for `HEAD`, where it is not read, so that filters describe the body as for `GET`.
    out.stream = Some(source);
    finish_head(out, options);
}

pub(super) fn finish_head(out: &mut LocalResponse, options: ResponseOptions<'_>) {
    options.clock.add_date(&mut out.head);
    out.close = options.close;
    if options.close {
        out.head.add("connection", b"close");
    } else if options.is_http10 {
        out.head.add("connection", b"keep-alive");
    }
}

pub(crate) fn reason_phrase(status: u16) -> &'static str {
    match status {
        // RFC 9110 has renamed these.
        413 => "Content Too Large",
        422 => "Unprocessable Content",
        _ => http::StatusCode::from_u16(status)
            .ok()
            .and_then(|known| known.canonical_reason())
            .unwrap_or(""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(response: &LocalResponse) -> String {
        format!("{}{}", *response.head, str::from_utf8(&response.body).unwrap())
    }

    #[test]
    fn every_reason_has_a_parseable_response() {
        for reason in Reason::ALL {
            let mut out = LocalResponse::new(&BufferPool::default());
            write_error(&mut out, *reason, ResponseOptions::closing(&DateCache::default()));
            let text = text_of(&out);
            assert!(text.starts_with(&format!("HTTP/1.1 {} ", reason.status())), "{text}");
            let (head, body) = text.split_once("\r\n\r\n").unwrap();
            assert!(head.contains(&format!("content-length: {}", body.len())), "{text}");
            assert!(head.contains(&format!("x-evenkeel-reason: {reason}")), "{text}");
            assert!(body.starts_with('{') && body.ends_with("}\n"));
        }
    }

    #[test]
    fn piko_format_falls_back_to_native_errors() {
        for (reason, status, body) in [
            (Reason::EndpointMissing, 400, r#"{"error":"missing endpoint id"}"#),
            (Reason::AgentGone, 502, r#"{"error":"no available upstreams"}"#),
            (Reason::ConnectRefused, 502, r#"{"error":"upstream unreachable"}"#),
            (Reason::TunnelLost, 502, r#"{"error":"upstream unreachable"}"#),
            (Reason::RequestTimeout, 504, r#"{"error":"upstream timeout"}"#),
            (Reason::QueueFull, 503, r#"{"error":{"reason":"queue-full""#),
        ] {
            let mut out = LocalResponse::new(&BufferPool::default());
            write_error(
                &mut out,
                reason,
                ResponseOptions {
                    error_format: ErrorFormat::Piko,
                    ..ResponseOptions::closing(&DateCache::default())
                },
            );
            let text = text_of(&out);
            assert!(
                text.starts_with(&format!("HTTP/1.1 {status} ")) && text.contains(body),
                "{text}"
            );
        }
    }

    #[test]
    fn every_reason_maps_to_a_grpc_status() {
        let render = |reason| {
            let mut out = LocalResponse::new(&BufferPool::default());
            write_error(
                &mut out,
                reason,
                ResponseOptions { grpc: true, ..ResponseOptions::closing(&DateCache::default()) },
            );
            text_of(&out)
        };
        for reason in Reason::ALL {
            let text = render(*reason);
            assert!(
                text.starts_with(
                    "HTTP/1.1 200 OK\r\ncontent-type: application/grpc\r\ngrpc-status: "
                ),
                "{text}"
            );
            assert!(
                text.contains(&format!("\r\nx-evenkeel-reason: {reason}\r\ncontent-length: 0\r\n")),
                "{text}"
            );
            assert!(text.ends_with("\r\n\r\n"), "{text}");
        }
        for (reason, status) in [
            (Reason::NoTarget, "14"),
            (Reason::RequestTimeout, "14"),
            (Reason::DeadlineExceeded, "4"),
            (Reason::NoRoute, "12"),
            (Reason::AddressDenied, "7"),
            (Reason::TooManyHeaders, "8"),
            (Reason::BodyTooLarge, "2"),
            (Reason::BadTarget, "13"),
        ] {
            let line = format!("\r\ngrpc-status: {status}\r\ngrpc-message: {reason}: ");
            assert!(render(reason).contains(&line), "{}", render(reason));
        }
    }
}
