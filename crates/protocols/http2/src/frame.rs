//! The format of frames (RFC 9113 §4.1, §6), and the errors of a connection.

use evenkeel_types::Reason;

/// The first bytes of every HTTP/2 connection (§3.4).
pub const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The flow-control window, in bytes, with which every connection and, unless settings say
/// otherwise, every stream begins (§6.9.2).
pub const DEFAULT_WINDOW_SIZE: u32 = 65_535;

/// The error code of a GOAWAY or RST_STREAM frame (§7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum ErrorCode {
    /// `NO_ERROR`
    None = 0,
    /// `PROTOCOL_ERROR`
    Protocol = 1,
    /// `INTERNAL_ERROR`
    Internal = 2,
    /// `FLOW_CONTROL_ERROR`
    FlowControl = 3,
    /// `SETTINGS_TIMEOUT`
    SettingsTimeout = 4,
    /// `STREAM_CLOSED`
    StreamClosed = 5,
    /// `FRAME_SIZE_ERROR`
    FrameSize = 6,
    /// `REFUSED_STREAM`
    RefusedStream = 7,
    /// `CANCEL`
    Cancel = 8,
    /// `COMPRESSION_ERROR`
    Compression = 9,
    /// `ENHANCE_YOUR_CALM`
    EnhanceYourCalm = 11,
    /// `HTTP_1_1_REQUIRED`
    Http11Required = 13,
}

impl ErrorCode {
    /// The code with which these bytes begin. An unknown one counts as `INTERNAL_ERROR`.
    pub(crate) fn read(bytes: &[u8]) -> Self {
        match bytes.first_chunk().map(|bytes| u32::from_be_bytes(*bytes)) {
            Some(0) => Self::None,
            Some(1) => Self::Protocol,
            Some(3) => Self::FlowControl,
            Some(4) => Self::SettingsTimeout,
            Some(5) => Self::StreamClosed,
            Some(6) => Self::FrameSize,
            Some(7) => Self::RefusedStream,
            Some(8) => Self::Cancel,
            Some(9) => Self::Compression,
            Some(11) => Self::EnhanceYourCalm,
            Some(13) => Self::Http11Required,
            _ => Self::Internal,
        }
    }
}

/// Why a connection must be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionError {
    /// The reason for logs and metrics.
    pub reason: Reason,
    /// The error code for the client.
    pub code: ErrorCode,
}

impl ConnectionError {
    pub(crate) fn flood(reason: Reason) -> Self {
        Self { reason, code: ErrorCode::EnhanceYourCalm }
    }
}

impl From<ErrorCode> for ConnectionError {
    fn from(code: ErrorCode) -> Self {
        Self { reason: Reason::BadFrame, code }
    }
}

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const PRIORITY: u8 = 2;
pub(crate) const RST_STREAM: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PUSH_PROMISE: u8 = 5;
pub(crate) const PING: u8 = 6;
pub(crate) const GOAWAY: u8 = 7;
pub(crate) const WINDOW_UPDATE: u8 = 8;
pub(crate) const CONTINUATION: u8 = 9;
/// From RFC 9218.
pub(crate) const PRIORITY_UPDATE: u8 = 0x10;

/// For DATA and HEADERS.
pub(crate) const END_STREAM: u8 = 1;
/// For SETTINGS and PING.
pub(crate) const ACK: u8 = 1;
/// For HEADERS and CONTINUATION.
pub(crate) const END_HEADERS: u8 = 4;
/// For DATA and HEADERS.
pub(crate) const PADDED: u8 = 8;
/// For HEADERS.
pub(crate) const HAS_PRIORITY: u8 = 32;

pub(crate) const HEADER_TABLE_SIZE: u16 = 1;
pub(crate) const ENABLE_PUSH: u16 = 2;
pub(crate) const MAX_CONCURRENT_STREAMS: u16 = 3;
pub(crate) const INITIAL_WINDOW_SIZE: u16 = 4;
pub(crate) const MAX_FRAME_SIZE: u16 = 5;
pub(crate) const MAX_HEADER_LIST_SIZE: u16 = 6;
/// RFC 8441 §3.
pub(crate) const ENABLE_CONNECT_PROTOCOL: u16 = 8;
/// RFC 9218 §2.1. Without it, clients may stop sending PRIORITY_UPDATE.
pub(crate) const NO_RFC7540_PRIORITIES: u16 = 9;

/// The largest payload in either direction: the default of SETTINGS_MAX_FRAME_SIZE.
pub(crate) const MAX_PAYLOAD_BYTES: usize = 16 * 1024;
/// The largest stream id, and the largest window.
pub(crate) const MAX_U31: u32 = (1 << 31) - 1;

/// A frame's header.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FrameHeader {
    pub(crate) length: usize,
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) stream: u32,
}

/// How many bytes are missing from the frame at the start of `bytes`. `None` if the frame is complete,
/// or if its header is not.
#[inline]
pub fn missing_frame_bytes(bytes: &[u8]) -> Option<usize> {
    let (header, payload) = bytes.split_first_chunk()?;
    let missing = FrameHeader::of(*header).length.saturating_sub(payload.len());
    (missing > 0).then_some(missing)
}

impl FrameHeader {
    pub(crate) const BYTES: usize = 9;

    pub(crate) fn of(bytes: [u8; Self::BYTES]) -> Self {
        let [a, b, c, kind, flags, stream @ ..] = bytes;
        Self {
            length: u32::from_be_bytes([0, a, b, c]) as usize,
            kind,
            flags,
            stream: read_u31(&stream),
        }
    }

    pub(crate) fn to_bytes(self) -> [u8; Self::BYTES] {
        let [_, a, b, c] = (self.length as u32).to_be_bytes();
        let [s, t, u, v] = self.stream.to_be_bytes();
        [a, b, c, self.kind, self.flags, s, t, u, v]
    }

    pub(crate) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// The payload of DATA or HEADERS without its padding.
    pub(crate) fn unpadded<'p>(&self, payload: &'p [u8]) -> Result<&'p [u8], ErrorCode> {
        match payload {
            [padding, rest @ ..] if self.has(PADDED) => rest
                .len()
                .checked_sub(usize::from(*padding))
                .map(|end| &rest[..end])
                .ok_or(ErrorCode::Protocol),
            _ => Ok(payload),
        }
    }
}

/// The number of 31 bits with which these bytes begin. The first bit is reserved.
pub(crate) fn read_u31(bytes: &[u8]) -> u32 {
    bytes.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes) & MAX_U31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_partial_payload_has_missing_bytes() {
        let bytes = [0, 0, 2, 0, 0, 0, 0, 0, 1, b'a', b'b', 0];
        let missing = [8, 9, 10, 11, 12].map(|length| missing_frame_bytes(&bytes[..length]));

        assert_eq!(missing, [None, Some(2), Some(1), None, None]);
    }
}
