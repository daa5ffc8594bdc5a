//! Which frames a client may send, and when (RFC 9113 §4 to §6).
//!
//! The codec checks this, too, but reports most violations as PROTOCOL_ERROR. So they are detected here first, and the client is
//! told the specific error code. Errors that the codec reports correctly, such as most stream errors, are left to it.

/// The error code of a GOAWAY or RST_STREAM frame (RFC 9113 §7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum ErrorCode {
    /// `PROTOCOL_ERROR`
    Protocol = 1,
    /// `FLOW_CONTROL_ERROR`
    FlowControl = 3,
    /// `SETTINGS_TIMEOUT`
    SettingsTimeout = 4,
    /// `STREAM_CLOSED`
    StreamClosed = 5,
    /// `FRAME_SIZE_ERROR`
    FrameSize = 6,
    /// `COMPRESSION_ERROR`
    Compression = 9,
    /// `ENHANCE_YOUR_CALM`
    EnhanceYourCalm = 11,
}

/// A frame's header (§4.1).
#[derive(Debug, Clone, Copy)]
pub(crate) struct FrameHead {
    pub(crate) length: usize,
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) stream: u32,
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

/// For DATA and HEADERS.
pub(crate) const END_STREAM: u8 = 1;
/// For SETTINGS and PING.
pub(crate) const ACK: u8 = 1;
/// For HEADERS and CONTINUATION.
const END_HEADERS: u8 = 4;
/// For DATA and HEADERS.
const PADDED: u8 = 8;
/// For HEADERS.
const HAS_PRIORITY: u8 = 32;

/// The default of SETTINGS_MAX_FRAME_SIZE, which we do not change.
const MOST_BYTES: usize = 16 * 1024;
/// `SETTINGS_INITIAL_WINDOW_SIZE`
const INITIAL_WINDOW: [u8; 2] = [0, 4];

impl FrameHead {
    pub(crate) fn of(bytes: [u8; 9]) -> Self {
        let [a, b, c, kind, flags, s, t, u, v] = bytes;
        Self {
            length: u32::from_be_bytes([0, a, b, c]) as usize,
            kind,
            flags,
            // The first bit is reserved.
            stream: u32::from_be_bytes([s & 0x7f, t, u, v]),
        }
    }

    pub(crate) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

/// The state of a stream, as far as the client's side is concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Past {
    /// Not opened yet.
    Idle,
    /// The client may still send on it.
    Open,
    /// The client has ended or reset it.
    Ended,
    /// Never opened, and closed by the opening of a later stream (§5.1.1).
    Skipped,
    /// Too old to be remembered.
    Forgotten,
}

/// The state of one connection, as far as it determines which frames are valid.
#[derive(Debug, Default)]
pub(crate) struct FrameOrder {
    has_greeted: bool,
    /// The stream whose header block continues in the next frame.
    head_of: Option<u32>,
    /// The latest stream's number, counted from 1: streams 1, 3 and 5 are 1, 2 and 3.
    latest: u32,
    /// How many streams the client has opened; it may skip numbers.
    pub(crate) streams: u32,
    /// One bit for each of the last 128 streams, the latest first: whether it was opened, and whether the client may still
    /// send on it.
    begun: u128,
    open: u128,
    /// The last frame carried headers, and only their compression can be invalid.
    is_in_order: bool,
}

impl FrameOrder {
    /// Whether the last frame carried headers in which only the compression can be invalid.
    pub(crate) fn ends_in_a_head(&self) -> bool {
        self.is_in_order
    }

    /// The latest stream that the client has opened; 0 if there was none.
    pub(crate) fn latest_stream(&self) -> u32 {
        (2 * self.latest).saturating_sub(1)
    }

    /// How many bytes of this frame's payload [`Self::payload`] needs to see at a time.
    pub(crate) fn wants(head: &FrameHead) -> usize {
        match head.kind {
            SETTINGS => 6.min(head.length),
            HEADERS if head.has(PADDED) => 1,
            _ => 0,
        }
    }

    /// Where the compressed fields are in a payload that begins with the byte `first`, if it has any.
    pub(crate) fn fields(head: &FrameHead, first: u8) -> Option<std::ops::Range<usize>> {
        let padding = if head.has(PADDED) { usize::from(first) } else { 0 };
        match head.kind {
            HEADERS => Some(least_length(head)..head.length.saturating_sub(padding)),
            CONTINUATION => Some(0..head.length),
            _ => None,
        }
    }

    /// Checks a frame's header.
    pub(crate) fn begins(&mut self, head: &FrameHead) -> Result<(), ErrorCode> {
        self.is_in_order = false;
        if head.length > MOST_BYTES {
            return Err(ErrorCode::FrameSize);
        }
        let is_more = head.kind == CONTINUATION;
        let is_due = if is_more { self.head_of == Some(head.stream) } else { self.head_of.is_none() };
        let is_greeting = head.kind == SETTINGS && !head.has(ACK);
        if !is_due || !(self.has_greeted || is_greeting) {
            return Err(ErrorCode::Protocol);
        }
        self.has_greeted = true;
        check_place(head)?;
        check_length(head)?;
        match head.kind {
            DATA => self.data(head),
            HEADERS => self.headers(head),
            CONTINUATION => {
                self.continues(head);
                Ok(())
            }
            RST_STREAM if self.past(head.stream) == Past::Idle => Err(ErrorCode::Protocol),
            WINDOW_UPDATE if head.stream != 0 && self.past(head.stream) == Past::Idle => {
                Err(ErrorCode::Protocol)
            }
            RST_STREAM => {
                self.ends(head.stream);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Checks the part of the payload that [`Self::wants`] has requested.
    pub(crate) fn payload(&self, head: &FrameHead, bytes: &[u8]) -> Result<(), ErrorCode> {
        match *bytes {
            [a, b, first, ..] if [a, b] == INITIAL_WINDOW && first >= 0x80 => Err(ErrorCode::FlowControl),
            [padding] if head.kind == HEADERS => {
                let room = head.length - least_length(head);
                if usize::from(padding) > room { Err(ErrorCode::Protocol) } else { Ok(()) }
            }
            _ => Ok(()),
        }
    }

    fn data(&mut self, head: &FrameHead) -> Result<(), ErrorCode> {
        match self.past(head.stream) {
            Past::Idle => return Err(ErrorCode::Protocol),
            Past::Ended | Past::Skipped => return Err(ErrorCode::StreamClosed),
            Past::Open if head.has(END_STREAM) => self.ends(head.stream),
            Past::Open | Past::Forgotten => {}
        }
        Ok(())
    }

    fn headers(&mut self, head: &FrameHead) -> Result<(), ErrorCode> {
        let past = self.past(head.stream);
        match past {
            Past::Idle if head.stream.is_multiple_of(2) => return Err(ErrorCode::Protocol),
            Past::Skipped => return Err(ErrorCode::Protocol),
            Past::Ended => return Err(ErrorCode::StreamClosed),
            Past::Idle => self.starts(head.stream),
            Past::Open | Past::Forgotten => {}
        }
        if head.has(END_STREAM) {
            self.ends(head.stream);
        }
        self.continues(head);
        self.is_in_order = past != Past::Forgotten;
        Ok(())
    }

    fn continues(&mut self, head: &FrameHead) {
        self.head_of = (!head.has(END_HEADERS)).then_some(head.stream);
        self.is_in_order = true;
    }

    fn past(&self, stream: u32) -> Past {
        let number = stream.div_ceil(2);
        // Even numbers are for streams of the server, and we never open one.
        if number > self.latest || stream.is_multiple_of(2) {
            return Past::Idle;
        }
        match 1_u128.checked_shl(self.latest - number) {
            None => Past::Forgotten,
            Some(bit) if self.open & bit != 0 => Past::Open,
            Some(bit) if self.begun & bit != 0 => Past::Ended,
            Some(_) => Past::Skipped,
        }
    }

    fn starts(&mut self, stream: u32) {
        let number = stream.div_ceil(2);
        let later = number - self.latest;
        self.latest = number;
        self.streams += 1;
        self.begun = self.begun.checked_shl(later).unwrap_or(0) | 1;
        self.open = self.open.checked_shl(later).unwrap_or(0) | 1;
    }

    fn ends(&mut self, stream: u32) {
        let bit = 1_u128.checked_shl(self.latest.saturating_sub(stream.div_ceil(2)));
        self.open &= !bit.unwrap_or(0);
    }
}

/// Some frames belong to a stream, others to the connection.
fn check_place(head: &FrameHead) -> Result<(), ErrorCode> {
    let is_fine = match head.kind {
        DATA | HEADERS | PRIORITY | RST_STREAM | CONTINUATION => head.stream != 0,
        SETTINGS | PING | GOAWAY => head.stream == 0,
        // Clients cannot push (§8.4).
        PUSH_PROMISE => false,
        _ => true,
    };
    if is_fine { Ok(()) } else { Err(ErrorCode::Protocol) }
}

fn check_length(head: &FrameHead) -> Result<(), ErrorCode> {
    let is_fine = match head.kind {
        PRIORITY => head.length == 5,
        RST_STREAM | WINDOW_UPDATE => head.length == 4,
        SETTINGS if head.has(ACK) => head.length == 0,
        SETTINGS => head.length.is_multiple_of(6),
        PING => head.length == 8,
        GOAWAY => head.length >= 8,
        DATA | HEADERS => head.length >= least_length(head),
        _ => true,
    };
    if is_fine { Ok(()) } else { Err(ErrorCode::FrameSize) }
}

/// The length of the fields that precede the data or the headers.
fn least_length(head: &FrameHead) -> usize {
    let priority = if head.kind == HEADERS && head.has(HAS_PRIORITY) { 5 } else { 0 };
    usize::from(head.has(PADDED)) + priority
}

#[cfg(test)]
mod tests;
