//! Converts heads of HTTP/2 to HTTP/1.
//!
//! Requests are validated in one place, [`parse_request`](crate::parse_request), which reads text.
//! So an HTTP/2 head is first written as HTTP/1. Anything that HTTP/1 cannot express never reaches
//! a target: it is rejected here if it does not fit into a line, and otherwise by the parser. Rules
//! that only HTTP/2 has (RFC 9113 §8.2, §8.3) are also checked here.

use evenkeel_types::Reason;
use evenkeel_types::scan::has_control;

use crate::char_class::{NOT_CAPITAL, TOKEN, all_in, classes_of};
use crate::fields::{FieldKind, classify};
use crate::head_writer::{
    end_head, write_chunked, write_content_length, write_field, write_status_line, write_text,
};
use crate::{Method, host, is_grpc};

/// The pseudo-header fields, which HTTP/2 has in place of a request line.
#[derive(Debug, Clone, Copy)]
pub struct PseudoHeaders<'h> {
    /// `:method`
    pub method: &'h [u8],
    /// `:scheme`; `None` for `CONNECT`.
    pub scheme: Option<&'h [u8]>,
    /// `:authority`
    pub authority: Option<&'h [u8]>,
    /// `:path`; `None` for `CONNECT`.
    pub path: Option<&'h [u8]>,
    /// For a WebSocket (RFC 8441): the key for the HTTP/1 handshake, which uses `GET` instead of
    /// `CONNECT`.
    pub websocket_key: Option<&'h [u8]>,
}

/// What is known about the body when the head is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyPresence {
    /// There is no body.
    Absent,
    /// A body follows, perhaps an empty one.
    Streaming,
}

/// Appends the head of a request, including its blank line. Returns whether the body must be sent
/// in chunks.
///
/// `fields` must return all fields each time it is called. `max` limits their number. All cookie
/// crumbs count as the one field that they become (RFC 9113 §8.2.3).
///
/// # Errors
/// What is wrong with the request. What was written to `out` is then useless.
pub fn write_request_from_h2<'h, F: Iterator<Item = (&'h [u8], &'h [u8])>>(
    out: &mut Vec<u8>,
    pseudo: &PseudoHeaders<'h>,
    fields: impl Fn() -> F,
    body: BodyPresence,
    max: usize,
) -> Result<bool, Reason> {
    write_line(out, pseudo)?;
    let port = default_port(pseudo)?;
    let mut host = pseudo.authority;
    if let Some(authority) = host {
        push(out, b"host", authority, Reason::BadHost)?;
    }
    let mut cookies = false;
    let mut has_length = false;
    let mut has_host = false;
    let mut count = 0;
    for (name, value) in fields() {
        if cookies && name == b"cookie" {
            continue;
        }
        count += 1;
        if count > max {
            return Err(Reason::TooManyHeaders);
        }
        if name.is_empty() || !classes_of(name) & (TOKEN | NOT_CAPITAL) != 0 {
            return Err(Reason::BadHeaderName);
        }
        match classify(name) {
            FieldKind::Connection
            | FieldKind::KeepAlive
            | FieldKind::ProxyConnection
            | FieldKind::TransferEncoding
            | FieldKind::Upgrade => return Err(Reason::BadHeaderName),
            FieldKind::Te if value != b"trailers" => return Err(Reason::BadHeaderValue),
            // We send our own key; and a WebSocket has no length.
            _ if pseudo.websocket_key.is_some() && name == b"sec-websocket-key" => {}
            FieldKind::ContentLength if pseudo.websocket_key.is_some() => {
                return Err(Reason::BadContentLength);
            }
            FieldKind::Host => {
                // Host may repeat `:authority`, but must not differ (RFC 9113 §8.3.1).
                let is_same =
                    |host| host::is_authority(host) && host::is_same_authority(host, value, port);
                if !host::is_authority(value) || !host.is_none_or(is_same) || has_host {
                    return Err(Reason::BadHost);
                }
                has_host = true;
                if host.replace(value).is_none() {
                    push(out, name, value, Reason::BadHost)?;
                }
            }
            FieldKind::Cookie => {
                cookies = true;
                let crumbs = fields().filter(|(name, _)| *name == b"cookie");
                write_cookie(out, crumbs.map(|(_, value)| value))?;
            }
            FieldKind::ContentLength
                if body == BodyPresence::Streaming && has_trailers(fields()) => {}
            kind => {
                has_length |= kind == FieldKind::ContentLength;
                push(out, name, value, Reason::BadHeaderValue)?;
            }
        }
    }
    let is_chunked = write_framing_fields(out, pseudo, body, has_length);
    end_head(out);
    Ok(is_chunked)
}

/// Replaces the chunked framing in a head that [`write_request_from_h2`] has written by a
/// `Content-Length`.
pub fn declare_length(head: &mut Vec<u8>, length: u64) {
    const CHUNKED: &[u8] = b"transfer-encoding: chunked\r\n\r\n";
    if head.ends_with(CHUNKED) {
        head.truncate(head.len() - CHUNKED.len());
        write_content_length(head, length);
        end_head(head);
    }
}

/// Writes the fields that describe what follows the head. Returns whether that is chunked.
fn write_framing_fields(
    out: &mut Vec<u8>,
    pseudo: &PseudoHeaders<'_>,
    body: BodyPresence,
    has_length: bool,
) -> bool {
    if let Some(key) = pseudo.websocket_key {
        write_field(out, "connection", b"upgrade");
        write_field(out, "upgrade", b"websocket");
        write_field(out, "sec-websocket-key", key);
        return false;
    }
    let is_chunked = body == BodyPresence::Streaming && !has_length;
    match body {
        // These methods normally have a body, and some servers insist on a length.
        BodyPresence::Absent
            if !has_length && matches!(pseudo.method, b"POST" | b"PUT" | b"PATCH") =>
        {
            write_content_length(out, 0);
        }
        BodyPresence::Streaming if is_chunked => write_chunked(out),
        _ => {}
    }
    is_chunked
}

/// Whether to expect trailers: they are announced, or this is gRPC, which never announces them.
/// HTTP/1 only has trailers after a chunked body, so the `Content-Length` is left out then.
fn has_trailers<'h>(mut fields: impl Iterator<Item = (&'h [u8], &'h [u8])>) -> bool {
    fields.any(|(name, value)| {
        classify(name) == FieldKind::Trailer || (name == b"content-type" && is_grpc(value))
    })
}

/// Appends a response head with its blank line, and returns whether the body is chunked.
///
/// `fields` must return all fields each time it is called. `method` is the method of the request.
/// `is_whole`: no body follows.
pub fn write_response_from_h2<'h, F: Iterator<Item = (&'h [u8], &'h [u8])>>(
    out: &mut Vec<u8>,
    status: u16,
    phrase: &str,
    fields: impl Fn() -> F,
    method: Method,
    is_whole: bool,
) -> bool {
    write_status_line(out, status, phrase.as_bytes());
    let may_have_body = method != Method::Head && !matches!(status, 100..=199 | 204 | 304);
    let has_body = may_have_body && !is_whole;
    let mut has_length = false;
    for (name, value) in fields() {
        if classify(name) == FieldKind::ContentLength {
            if has_body && has_trailers(fields()) {
                continue;
            }
            has_length = true;
        }
        out.extend_from_slice(name);
        out.extend_from_slice(b": ");
        write_text(out, value);
        out.extend_from_slice(b"\r\n");
    }
    let is_chunked = has_body && !has_length;
    if is_chunked {
        write_chunked(out);
    } else if may_have_body && !has_length {
        write_content_length(out, 0);
    }
    if status >= 200 {
        // A stream carries only one request.
        write_field(out, "connection", b"close");
    }
    end_head(out);
    is_chunked
}

fn write_line(out: &mut Vec<u8>, pseudo: &PseudoHeaders<'_>) -> Result<(), Reason> {
    if pseudo.method.is_empty() || !all_in(pseudo.method, TOKEN) {
        return Err(Reason::BadMethod);
    }
    let path = match pseudo.path {
        // This proxy does not open tunnels.
        None if pseudo.method == b"CONNECT" => return Err(Reason::MethodRefused),
        None => return Err(Reason::BadTarget),
        Some(path) => path,
    };
    // Absolute-form is not allowed here, and a space would end the target early.
    let is_path = matches!(path, [b'/', ..]) || (path == b"*" && pseudo.method == b"OPTIONS");
    if !is_path || path.iter().any(|byte| *byte == b' ' || byte.is_ascii_control()) {
        return Err(Reason::BadTarget);
    }
    let method = if pseudo.websocket_key.is_some() { b"GET" } else { pseudo.method };
    for part in [method, b" ", path, b" HTTP/1.1\r\n"] {
        out.extend_from_slice(part);
    }
    Ok(())
}

/// The port implied by the scheme.
fn default_port(pseudo: &PseudoHeaders<'_>) -> Result<&'static [u8], Reason> {
    match pseudo.scheme {
        Some(scheme) if scheme.eq_ignore_ascii_case(b"https") => Ok(b"443"),
        Some(scheme) if scheme.eq_ignore_ascii_case(b"http") => Ok(b"80"),
        _ => Err(Reason::BadTarget),
    }
}

/// Writes one field. Rejects values that HTTP/1 could not carry unchanged (RFC 9113 §8.2.1).
fn push(out: &mut Vec<u8>, name: &[u8], value: &[u8], error: Reason) -> Result<(), Reason> {
    check(value, error)?;
    // Not a loop, so that the constant parts need no call of `memcpy`.
    out.extend_from_slice(name);
    out.extend_from_slice(b": ");
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
    Ok(())
}

fn check(value: &[u8], error: Reason) -> Result<(), Reason> {
    let is_padded = matches!(value, [b' ' | b'\t', ..] | [.., b' ' | b'\t']);
    if is_padded || has_control(value) { Err(error) } else { Ok(()) }
}

/// Joins the pieces of a cookie into one field, as HTTP/1 requires.
fn write_cookie<'h>(
    out: &mut Vec<u8>,
    crumbs: impl Iterator<Item = &'h [u8]>,
) -> Result<(), Reason> {
    out.extend_from_slice(b"cookie: ");
    for (index, crumb) in crumbs.enumerate() {
        check(crumb, Reason::BadHeaderValue)?;
        if index > 0 {
            out.extend_from_slice(b"; ");
        }
        out.extend_from_slice(crumb);
    }
    out.extend_from_slice(b"\r\n");
    Ok(())
}

#[cfg(test)]
mod tests;
