//! The server's side of HTTP/3 (RFC 9114), with QPACK (RFC 9204).
//!
//! Owns: frames, field sections, and the client's control streams. The readers pull bytes from a QUIC
//! stream only as they need them, so a body stays in QUIC's receive buffer, under its flow control.
//! Only responses use a dynamic table, and there is no server push.
//!
//! Does not know: QUIC itself, tasks, or what a request means.

mod encoder_table;
mod frame;
mod qpack;
mod request;
mod session;
#[cfg(test)]
mod tests;

use evenkeel_types::Reason;

pub use encoder_table::EncoderTable;
pub use frame::{write_data_header, write_fields, write_goaway};
pub use qpack::decode_fields;
pub use request::{BodyPart, RequestReader};
pub use session::Session;

/// The distance between the IDs of request streams, which are its multiples.
pub const STREAM_STEP: u64 = 4;

/// The receiving side of a QUIC stream.
pub trait StreamInput {
    /// Moves received bytes to `space`, which is not empty.
    fn read(&mut self, space: &mut [u8]) -> Input;
}

/// The result of [`StreamInput::read`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// This many bytes; at least one.
    Data(usize),
    /// Nothing yet.
    Pending,
    /// The stream has ended.
    End,
    /// The client has reset it.
    Reset,
}

/// The error codes of RFC 9114 §8.1 and RFC 9204 §6.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
#[allow(missing_docs, reason = "the names are those of the RFCs")]
pub enum Code {
    NoError = 0x100,
    Internal = 0x102,
    StreamCreation = 0x103,
    ClosedCriticalStream = 0x104,
    FrameUnexpected = 0x105,
    Frame = 0x106,
    ExcessiveLoad = 0x107,
    Id = 0x108,
    Settings = 0x109,
    MissingSettings = 0x10a,
    RequestRejected = 0x10b,
    RequestCancelled = 0x10c,
    RequestIncomplete = 0x10d,
    Message = 0x10e,
    VersionFallback = 0x110,
    QpackDecompression = 0x200,
    QpackEncoderStream = 0x201,
    QpackDecoderStream = 0x202,
}

/// Why a stream or a connection cannot continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Error {
    /// What the client is told.
    pub code: Code,
    /// What is counted and logged.
    pub reason: Reason,
}

impl Error {
    /// Whether the connection must be closed, and not only the stream be reset.
    pub fn is_fatal(self) -> bool {
        !matches!(
            self.code,
            Code::RequestRejected
                | Code::RequestCancelled
                | Code::RequestIncomplete
                | Code::Message
        )
    }
}

impl From<Code> for Error {
    fn from(code: Code) -> Self {
        let reason = match code {
            Code::RequestCancelled => Reason::ClientReset,
            Code::RequestRejected | Code::RequestIncomplete | Code::Message => {
                Reason::StreamRefused
            }
            _ => Reason::BadFrame,
        };
        Self { code, reason }
    }
}
