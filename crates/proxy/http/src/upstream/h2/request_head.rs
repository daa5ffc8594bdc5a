//! Encodes the head of a request for an HTTP/2 target.

use std::borrow::Cow;

use evenkeel_http1::{Head, request_fields_for_h2};
use evenkeel_http2::{ClientCodec, RequestHandle, RequestLine, StreamError};
use evenkeel_tunnel_transport::websocket::{self, AcceptKey};
use http::uri::PathAndQuery;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// The protocol's name, in `Upgrade` and in `:protocol`.
pub(super) const WEBSOCKET: &str = "websocket";
const WEBSOCKET_KEY: &str = "sec-websocket-key";

/// A request's head, for the codec.
#[derive(Debug)]
pub(super) struct H2RequestHead<'h> {
    head: &'h Head,
    pub(super) method: &'h str,
    target: &'h str,
    /// For a WebSocket request: the `Sec-WebSocket-Accept` value that confirms the handshake.
    pub(super) websocket_accept: Option<AcceptKey>,
}

impl<'h> H2RequestHead<'h> {
    /// If the target does not support WebSocket over HTTP/2 (RFC 8441), a WebSocket request becomes
    /// an ordinary request.
    pub(super) fn new(head: &'h Head, codec: &ClientCodec) -> Self {
        let is_websocket = codec.allows_extended_connect()
            && head.get("upgrade").is_some_and(|it| it.eq_ignore_ascii_case(WEBSOCKET.as_bytes()));
        let key = if is_websocket { head.get(WEBSOCKET_KEY) } else { None };
        let (method, target) = head.request_line();
        Self { head, method, target, websocket_accept: key.map(websocket::accept_key) }
    }

    /// Opens a stream with it. `is_last`: no body follows.
    pub(super) fn send(
        &self,
        codec: &mut ClientCodec,
        scheme: &str,
        is_last: bool,
    ) -> Result<RequestHandle, StreamError> {
        let authority = str::from_utf8(self.head.get("host").unwrap_or_default())
            .map_err(|_| StreamError::Malformed("the request cannot be expressed in HTTP/2"))?;
        let path = &escaped(self.target);
        let mut line = RequestLine { method: self.method, scheme, authority, path, protocol: None };
        let mut omitted = "";
        if self.websocket_accept.is_some() {
            line = RequestLine { method: "CONNECT", protocol: Some(WEBSOCKET), ..line };
            omitted = WEBSOCKET_KEY;
        }
        let fields = request_fields_for_h2(self.head, omitted);
        codec.send_request(line, fields, is_last && line.protocol.is_none())
    }
}

/// Percent-encodes the characters that clients send but strict HTTP/2 servers reject.
fn escaped(target: &str) -> Cow<'_, str> {
    const UNSAFE: [u8; 4] = *b"\"<>`";
    const ESCAPED: &AsciiSet =
        &CONTROLS.add(UNSAFE[0]).add(UNSAFE[1]).add(UNSAFE[2]).add(UNSAFE[3]);
    if !target.is_ascii() {
        return escaped(&utf8_percent_encode(target, CONTROLS).to_string()).into_owned().into();
    }
    let is_unsafe = target.bytes().fold(false, |any, byte| any | UNSAFE.contains(&byte));
    if !is_unsafe || PathAndQuery::try_from(target).is_ok() {
        return target.into();
    }
    utf8_percent_encode(target, ESCAPED).into()
}
