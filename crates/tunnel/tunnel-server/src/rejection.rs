//! The response to a rejected handshake, in Piko's format.

use evenkeel_http1::{end_head, write_content_length, write_field, write_status_line};
use evenkeel_types::Reason;

/// Why a handshake was rejected, and the response to send.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub(crate) reason: Reason,
    status: u16,
    /// Agents log this message. Piko agents recognise some of these texts.
    pub(crate) message: String,
    /// Who was rejected, if the request tells.
    pub(crate) peer: Option<String>,
}

impl Rejection {
    pub(crate) fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, status: reason.status(), message: message.into(), peer: None }
    }

    /// Replaces the reason's status, which tells an agent whether and when to try again.
    pub(crate) fn with_status(self, status: u16) -> Self {
        Self { status, ..self }
    }

    /// The same rejection, of this peer.
    pub(crate) fn of(self, peer: Option<String>) -> Self {
        Self { peer, ..self }
    }

    /// Writes the complete response.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let body = format!("{{\"error\":\"{}\"}}\n", self.message.replace(['"', '\\'], "'"));
        write_status_line(out, self.status, b"");
        write_field(out, "content-type", b"application/json");
        write_field(out, "x-evenkeel-reason", self.reason.as_str().as_bytes());
        write_field(out, "connection", b"close");
        if matches!(self.status, 429 | 503) {
            write_field(out, "retry-after", b"1");
        }
        write_content_length(out, body.len() as u64);
        end_head(out);
        out.extend_from_slice(body.as_bytes());
    }
}
