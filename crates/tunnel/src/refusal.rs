//! The answer to a handshake that is refused, in the form of Piko.

use evenkeel_base::Reason;
use evenkeel_wire::{end_head, write_content_length, write_field, write_status_line};

/// Why an agent was sent away, and what it is told.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) reason: Reason,
    status: u16,
    /// Agents log it. Those of Piko know some of these texts.
    told: String,
}

impl Refusal {
    pub(crate) fn new(reason: Reason, status: u16, told: impl Into<String>) -> Self {
        Self { reason, status, told: told.into() }
    }

    /// The whole answer.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let body = format!("{{\"error\":\"{}\"}}\n", self.told.replace(['"', '\\'], "'"));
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
