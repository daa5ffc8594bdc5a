//! Writes the head of a request as HTTP/1 text, for the parser that validates every request.

use evenkeel_http1::{
    BodyPresence, Method, PseudoHeaders, declare_length, end_head, write_field,
    write_request_from_h2,
};
use evenkeel_http2::Request;
use evenkeel_net::{BufferPool, Pooled};
use evenkeel_types::Reason;

use crate::message::event_stream::is_stream_type;

/// A request whose head has arrived. It starts once the frames that came with it have been handled,
/// too.
pub(super) struct IncomingRequest<H> {
    pub(super) handle: H,
    pub(super) method: Method,
    pub(super) wants_websocket: bool,
    /// The client asks for a WebSocket or an event stream.
    pub(super) is_lasting: bool,
    pub(super) head: Pooled<Vec<u8>>,
    /// Data or trailers may follow the head.
    pub(super) has_body: bool,
    /// The reason why the request is invalid in HTTP/1, if it is.
    pub(super) rejection: Option<Reason>,
}

impl<H> IncomingRequest<H> {
    /// `max` limits the number of headers. `key` generates a `Sec-WebSocket-Key` if this is a
    /// WebSocket request.
    pub(super) fn new(
        buffers: &BufferPool,
        handle: H,
        request: &Request<'_>,
        is_receiving: bool,
        max: usize,
        key: impl FnOnce() -> String,
    ) -> Self {
        let Request { method, scheme, authority, path, protocol, .. } = *request;
        let key = (protocol == Some(b"websocket")).then(key);
        let pseudo = PseudoHeaders {
            method,
            scheme,
            authority,
            path,
            websocket_key: key.as_deref().map(str::as_bytes),
        };
        let body_kind = if is_receiving { BodyPresence::Streaming } else { BodyPresence::Absent };
        let mut head = buffers.byte_vec();
        let written = match protocol {
            Some(_) if key.is_none() => Err(Reason::MethodRefused),
            _ => {
                write_request_from_h2(&mut head, &pseudo, || request.fields.clone(), body_kind, max)
            }
        };
        let rejection = written.err();
        if rejection.is_some() {
            write_rejected_head(&mut head, request);
        }
        let has_body = rejection.is_none() && body_kind == BodyPresence::Streaming;
        let method = if key.is_some() { Method::Get } else { Method::from_bytes(method) };
        let wants_websocket = key.is_some();
        let accept = request.fields.clone().find(|(name, _)| *name == b"accept");
        let is_lasting = wants_websocket || accept.is_some_and(|(_, value)| is_stream_type(value));
        Self { handle, method, wants_websocket, is_lasting, head, has_body, rejection }
    }

    /// A request that is rejected because its head is too large, perhaps even to be decoded.
    pub(super) fn too_large(
        buffers: &BufferPool,
        handle: H,
        request: Option<&Request<'_>>,
    ) -> Self {
        let method = request.map_or(Method::Get, |request| Method::from_bytes(request.method));
        let mut head = buffers.byte_vec();
        request.iter().for_each(|request| write_rejected_head(&mut head, request));
        let rejection = Some(Reason::HeadTooLarge);
        Self {
            handle,
            method,
            wants_websocket: false,
            is_lasting: false,
            head,
            has_body: false,
            rejection,
        }
    }

    /// Declares the length of a body that has arrived completely, unless the client has.
    pub(super) fn declare_length(&mut self, length: u64) {
        declare_length(&mut self.head, length);
    }
}

/// Replaces `head` by the parts of a rejected request that its error response and its log line
/// need. This text is never parsed as a request, and the codec admits no line breaks in its parts.
#[cold]
fn write_rejected_head(head: &mut Vec<u8>, request: &Request<'_>) {
    head.clear();
    for part in [request.method, b" ", request.path.unwrap_or_default(), b" HTTP/1.1\r\n"] {
        head.extend_from_slice(part);
    }
    if let Some(authority) = request.authority {
        write_field(head, "host", authority);
    }
    if let Some((_, value)) = request.fields.clone().find(|(name, _)| *name == b"content-type") {
        write_field(head, "content-type", value);
    }
    end_head(head);
}

/// RFC 9113 §6.5.2 counts 32 bytes of overhead per header. We advertise twice the limit, so that the
/// log can show which request exceeded it.
pub(super) fn advertised_head_bytes(view: &evenkeel_state::ListenerView) -> u32 {
    let http = &view.http.settings;
    2 * http.max_head_bytes + 32 * u32::from(http.max_headers)
}
