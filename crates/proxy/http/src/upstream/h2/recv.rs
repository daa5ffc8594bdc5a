//! What has arrived of a response, and has not been read.

use evenkeel_http1::{Method, write_response_from_h2};
use evenkeel_http2::FieldIter;
use evenkeel_net::Pooled;
use evenkeel_tunnel_transport::websocket::AcceptKey;
use http::StatusCode;

use super::request_head::WEBSOCKET;
use super::window::ResponseWindow;
use crate::h2_io::RecvBuffer;

/// How many bytes of interim responses may wait for a slow client. Flow control does not cover them.
const MAX_UNREAD_INTERIM_BYTES: usize = 1 << 20;

/// What the final head says about the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyKind {
    /// There is none, or the head has not arrived.
    Absent,
    DeclaredLength,
    UnknownLength,
}

/// The unread parts of a response.
#[derive(Debug)]
pub(super) struct ResponseReceiver {
    method: Method,
    /// For a WebSocket: the `Sec-WebSocket-Accept` value that confirms the handshake.
    websocket_accept: Option<AcceptKey>,
    /// As HTTP/1 text, for the strict parser.
    pub(super) heads: Pooled<Vec<u8>>,
    pub(super) body_kind: BodyKind,
    pub(super) body: RecvBuffer,
    pub(super) window: ResponseWindow,
}

impl ResponseReceiver {
    /// `heads` is an empty buffer.
    pub(super) fn new(
        method: Method,
        websocket_accept: Option<AcceptKey>,
        heads: Pooled<Vec<u8>>,
    ) -> Self {
        let body = RecvBuffer::default();
        Self {
            method,
            websocket_accept,
            heads,
            body_kind: BodyKind::Absent,
            body,
            window: ResponseWindow::default(),
        }
    }

    /// Whether so many heads are unread that no other may be added.
    pub(super) fn is_flooded(&self) -> bool {
        self.heads.len() > MAX_UNREAD_INTERIM_BYTES
    }

    /// `is_complete`: no body follows.
    pub(super) fn add_head(&mut self, status: u16, fields: &FieldIter<'_>, is_complete: bool) {
        let method = self.method;
        let out = &mut *self.heads;
        if let Some(accept) = self.websocket_accept.filter(|_| matches!(status, 200..300)) {
            // The request was made as an HTTP/1 handshake, and is validated as one.
            let handshake: [(&[u8], &[u8]); 3] = [
                (b"connection", b"upgrade"),
                (b"upgrade", WEBSOCKET.as_bytes()),
                (b"sec-websocket-accept", &accept),
            ];
            let all = || {
                let others: FieldIter<'_> = fields.clone();
                let others = others.filter(|(name, _)| *name != b"sec-websocket-accept");
                handshake.into_iter().chain(others)
            };
            write_response_from_h2(out, 101, phrase(101), all, method, false);
            self.body_kind = BodyKind::UnknownLength;
            return;
        }
        let fields = || fields.clone();
        let is_open_ended =
            write_response_from_h2(out, status, phrase(status), fields, method, is_complete);
        self.body_kind = match status {
            ..200 | 204 | 304 => BodyKind::Absent,
            _ if is_complete || method == Method::Head => BodyKind::Absent,
            _ if is_open_ended => BodyKind::UnknownLength,
            _ => BodyKind::DeclaredLength,
        };
    }

    pub(super) fn add_data(&mut self, data: &[u8]) {
        if self.body_kind != BodyKind::Absent {
            self.body.add_data(data);
        }
    }
}

/// The reason phrase, which HTTP/2 does not have.
fn phrase(status: u16) -> &'static str {
    StatusCode::from_u16(status).ok().and_then(|code| code.canonical_reason()).unwrap_or_default()
}
