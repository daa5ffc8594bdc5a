//! Decodes the chunked transfer coding (RFC 9112 §7.1).
//!
//! ```text
//! Size ─;─▶ Ext ─┐                      ┌──────────── Payload ─▶ PayloadCr ─▶ PayloadLf ─▶ Size
//!   └────CR──────┴─▶ SizeLf ─ size > 0 ─┘
//!                       └──── size = 0 ──▶ LineStart ─▶ Name ─:─▶ Value ─CR─▶ ValueLf ─▶ LineStart
//!                                              └────CR─▶ EndLf ─▶ Done
//! ```

use std::ops::Range;

use evenkeel_types::Reason;

use crate::char_class::{TOKEN, all_in};
use crate::fields::{FieldKind, classify};
use crate::{Head, HeadLimits};

/// How much of a chunked body may be something other than payload, and how strictly it is parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkLimits {
    /// The maximum size of the extensions per chunk, counted from after the size to the CR.
    pub ext_bytes: usize,
    /// The maximum size of the whole trailer section, including its blank line.
    pub trailer_bytes: usize,
    /// The maximum number of trailer fields.
    pub trailers: usize,
    /// Allow white space after a chunk size and after a trailer's name, and lines that end in a
    /// lone LF, as sent by old servers. The grammar forbids these and not every recipient accepts
    /// them, so [`ChunkDecoder::scan`] does not pass them on.
    pub lenient: bool,
}

/// What [`ChunkDecoder::advance`] did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkStep {
    /// Bytes consumed from the front, including payload.
    pub consumed: usize,
    /// The payload among them, as a range of the given bytes. Never empty; ends at `consumed`.
    pub data: Option<Range<usize>>,
    /// The body is complete; bytes after `consumed` belong to another message.
    pub done: bool,
}

/// What [`ChunkDecoder::scan`] found.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ChunkScan {
    /// Valid bytes that may be passed on unchanged.
    pub consumed: usize,
    /// Bytes that are not passed on, in which case `consumed` is 0: white space after a size, or a
    /// trailer section, for which see [`ChunkDecoder::take_trailers`].
    pub skipped: usize,
    /// A lone LF comes next, so a CR must be passed on first. Nothing was consumed.
    pub inserts_cr: bool,
    /// How many of the consumed bytes are payload.
    pub payload_bytes: u64,
    /// The body is complete; bytes after `consumed` belong to another message.
    pub done: bool,
}

/// Decodes a chunked body that arrives in pieces of any size. It stores no payload, only its
/// position.
///
/// Stricter than the grammar, it rejects control characters and bytes from 0x80 up in extensions,
/// sizes above 2^63 - 1 or with more than 16 digits, and trailer fields that would change where the
/// message ends.
///
/// Other forbidden trailer fields (RFC 9110 §6.5.1: routing, authentication, cookies, content
/// metadata) are dropped without an error. So a trailer section is not passed on unchanged: the
/// allowed fields are collected, to be [taken](ChunkDecoder::take_trailers) when the body is
/// complete.
#[derive(Debug, Clone)]
pub struct ChunkDecoder {
    limits: ChunkLimits,
    state: State,
    /// For the current chunk: its size while that is being read, then how much payload is left.
    left: u64,
    /// For the current chunk: digits of its size, then bytes of its extensions.
    count: usize,
    trailers: u32,
    trailer_bytes: u32,
    /// The allowed trailer lines, and the line being read.
    trailer_lines: Vec<u8>,
    /// Where the line being read begins in `trailer_lines`.
    line_at: u32,
    is_repaired: bool,
}

impl ChunkDecoder {
    /// A decoder at the start of a body.
    pub fn new(limits: ChunkLimits) -> Self {
        Self {
            limits,
            state: State::Size,
            left: 0,
            count: 0,
            trailers: 0,
            trailer_bytes: 0,
            trailer_lines: Vec::new(),
            line_at: 0,
            is_repaired: false,
        }
    }

    /// Consumes bytes up to and including one run of payload. Call again with the rest until
    /// everything is consumed or the body is complete; after that, it consumes nothing more.
    ///
    /// # Errors
    /// [`Reason::BadChunk`] or [`Reason::BadTrailer`]; for a trailer section that is too large,
    /// [`Reason::HeadTooLarge`] or [`Reason::TooManyHeaders`]. Every later call returns the same
    /// error.
    pub fn advance(&mut self, bytes: &[u8]) -> Result<ChunkStep, Reason> {
        self.step(bytes, false)
    }

    /// With `up_to_edit`, it stops before bytes that cannot be passed on unchanged.
    fn step(&mut self, bytes: &[u8], up_to_edit: bool) -> Result<ChunkStep, Reason> {
        let mut at = 0;
        while let Some(&byte) = bytes.get(at) {
            match self.state {
                State::LineStart if up_to_edit && byte != b'\r' => break,
                State::Payload => {
                    let run = &bytes[at..];
                    let taken =
                        usize::try_from(self.left).map_or(run.len(), |left| left.min(run.len()));
                    self.left -= taken as u64;
                    if self.left == 0 {
                        self.state = State::PayloadCr;
                    }
                    let consumed = at + taken;
                    return Ok(ChunkStep { consumed, data: Some(at..consumed), done: false });
                }
                // One step for the end of a payload saves a quarter of the instructions per chunk.
                State::PayloadCr if bytes[at..].starts_with(b"\r\n") => {
                    self.state = self.after_payload();
                    at += 2;
                }
                State::Done => break,
                _ => {
                    if self.needs_repair(byte) {
                        if up_to_edit {
                            break;
                        }
                        self.is_repaired = true;
                    }
                    self.state = self.frame(byte).unwrap_or_else(State::Failed);
                    at += 1;
                }
            }
            if let State::Failed(reason) = self.state {
                return Err(reason);
            }
        }
        match self.state {
            State::Failed(reason) => Err(reason),
            state => Ok(ChunkStep { consumed: at, data: None, done: state == State::Done }),
        }
    }

    /// Consumes all given bytes, to be passed on unchanged, except for a trailer section and
    /// malformed framing; see [`ChunkScan::skipped`] and [`ChunkScan::inserts_cr`].
    ///
    /// # Errors
    /// Like [`ChunkDecoder::advance`], but only after everything before the error has been
    /// consumed.
    pub fn scan(&mut self, bytes: &[u8]) -> Result<ChunkScan, Reason> {
        let mut scanned = ChunkScan { done: self.is_done(), ..ChunkScan::default() };
        while let Some(rest @ [next, ..]) = bytes.get(scanned.consumed..).filter(|_| !scanned.done)
        {
            let is_trailer =
                self.trailers > 0 || (self.state == State::LineStart && *next != b'\r');
            if is_trailer && scanned.consumed == 0 {
                let step = self.step(rest, false)?;
                return Ok(ChunkScan { skipped: step.consumed, done: step.done, ..scanned });
            }
            if !is_trailer && self.needs_repair(*next) {
                return if scanned.consumed == 0 { self.repair(rest) } else { Ok(scanned) };
            }
            // Return what is already scanned before going on to trailers, which do not pass
            // unchanged, or to an error.
            let step = match self.step(rest, true) {
                Ok(step) if !is_trailer => step,
                Err(reason) if scanned.consumed == 0 => return Err(reason),
                _ => break,
            };
            scanned.consumed += step.consumed;
            scanned.payload_bytes += step.data.map_or(0, |run| run.len() as u64);
            scanned.done = step.done;
        }
        match self.state {
            State::Failed(reason) if scanned.consumed == 0 => Err(reason),
            _ => Ok(scanned),
        }
    }

    /// Whether this byte is one that only a lenient decoder is sure to accept.
    #[inline]
    fn needs_repair(&self, byte: u8) -> bool {
        if !matches!(byte, b' ' | b'\t' | b'\n') || !self.limits.lenient {
            return false;
        }
        match self.state {
            State::Size => self.count > 0,
            State::Gap | State::Name => true,
            State::Ext | State::PayloadCr | State::LineStart | State::Value | State::Dropped => {
                byte == b'\n'
            }
            _ => false,
        }
    }

    /// Drops the white space at the front of `bytes`, or supplies the CR before their LF.
    #[cold]
    fn repair(&mut self, bytes: &[u8]) -> Result<ChunkScan, Reason> {
        self.is_repaired = true;
        let blanks = bytes.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
        let inserts_cr = blanks == 0;
        self.step(if inserts_cr { b"\r" } else { &bytes[..blanks] }, false)?;
        Ok(ChunkScan { skipped: blanks, inserts_cr, ..ChunkScan::default() })
    }

    /// Whether the framing so far has had an error that [`ChunkLimits::lenient`] allows.
    pub fn is_repaired(&self) -> bool {
        self.is_repaired
    }

    /// The allowed trailer lines, each with its line break.
    pub fn take_trailers(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.trailer_lines)
    }

    /// Whether a chunk, or the end, comes next.
    pub fn is_between_chunks(&self) -> bool {
        self.state == State::Size && self.count == 0
    }

    /// Whether the body is complete.
    pub fn is_done(&self) -> bool {
        self.state == State::Done
    }

    /// The next state after one byte that is not payload.
    fn frame(&mut self, byte: u8) -> Result<State, Reason> {
        match (self.state, byte) {
            (State::Size, _) => self.size(byte),
            (State::Gap | State::Ext, _) => self.extension(byte),
            (State::SizeLf, b'\n') => Ok(self.after_size()),
            (State::PayloadCr, b'\r') => Ok(State::PayloadLf),
            (State::PayloadLf, b'\n') => Ok(self.after_payload()),
            (State::PayloadCr, b'\n') if self.limits.lenient => Ok(self.after_payload()),
            (State::Failed(reason), _) => Err(reason),
            (
                State::LineStart
                | State::Name
                | State::NameGap
                | State::Value
                | State::Dropped
                | State::ValueLf
                | State::EndLf,
                _,
            ) => self.trailer(byte),
            _ => Err(Reason::BadChunk),
        }
    }

    fn after_size(&self) -> State {
        if self.left == 0 { State::LineStart } else { State::Payload }
    }

    fn after_payload(&mut self) -> State {
        (self.left, self.count) = (0, 0);
        State::Size
    }

    fn size(&mut self, byte: u8) -> Result<State, Reason> {
        let digit = match byte {
            b'0'..=b'9' => byte - b'0',
            b'a'..=b'f' => byte - b'a' + 10,
            b'A'..=b'F' => byte - b'A' + 10,
            _ if self.count == 0 => return Err(Reason::BadChunk),
            b'\r' => return Ok(State::SizeLf),
            b'\n' if self.limits.lenient => return Ok(self.after_size()),
            _ => {
                self.count = 0;
                self.state = State::Gap;
                return self.extension(byte);
            }
        };
        self.count += 1;
        // Checked before shifting, so that no digit is lost.
        if self.count > MAX_SIZE_DIGITS || self.left > (i64::MAX as u64) >> 4 {
            return Err(Reason::BadChunk);
        }
        self.left = self.left << 4 | u64::from(digit);
        Ok(State::Size)
    }

    fn extension(&mut self, byte: u8) -> Result<State, Reason> {
        if byte == b'\r' && (self.state == State::Ext || self.limits.lenient) {
            return Ok(State::SizeLf);
        }
        if byte == b'\n' && self.limits.lenient {
            return Ok(self.after_size());
        }
        self.count += 1;
        if self.count > self.limits.ext_bytes {
            return Err(Reason::BadChunk);
        }
        match byte {
            b' ' | b'\t' => Ok(self.state),
            b';' => Ok(State::Ext),
            0x21..=0x7e if self.state == State::Ext => Ok(State::Ext),
            _ => Err(Reason::BadChunk),
        }
    }

    fn trailer(&mut self, byte: u8) -> Result<State, Reason> {
        self.trailer_bytes += 1;
        if self.trailer_bytes as usize > self.limits.trailer_bytes.max(BLANK_LINE_BYTES) {
            return Err(Reason::HeadTooLarge);
        }
        match (self.state, byte) {
            (State::LineStart, b'\r') => Ok(State::EndLf),
            (State::LineStart, _) if all_in(&[byte], TOKEN) => {
                self.trailers += 1;
                self.line_at = self.trailer_lines.len() as u32;
                self.trailer_lines.push(byte);
                let exceeds_limit = self.trailers as usize > self.limits.trailers;
                if exceeds_limit { Err(Reason::TooManyHeaders) } else { Ok(State::Name) }
            }
            (State::Name, b':') => self.check_trailer(),
            // A name must not end in white space, so the field is dropped like any forbidden one.
            (State::Name, b' ' | b'\t') if self.limits.lenient => self.check_trailer().map(|_| {
                self.trailer_lines.truncate(self.line_at as usize);
                State::NameGap
            }),
            (State::NameGap, b' ' | b'\t') => Ok(State::NameGap),
            (State::NameGap, b':') => Ok(State::Dropped),
            (State::Name, _) if all_in(&[byte], TOKEN) => {
                self.trailer_lines.push(byte);
                Ok(State::Name)
            }
            (State::Value | State::Dropped, b'\r') => Ok(State::ValueLf),
            (State::Value, b'\t' | 0x20..=0x7e | 0x80..) => {
                self.trailer_lines.push(byte);
                Ok(State::Value)
            }
            (State::Dropped, b'\t' | 0x20..=0x7e | 0x80..) => Ok(State::Dropped),
            (State::ValueLf, b'\n') => Ok(self.after_trailer()),
            (State::Value | State::Dropped, b'\n') if self.limits.lenient => {
                Ok(self.after_trailer())
            }
            (State::LineStart, b'\n') if self.limits.lenient => Ok(State::Done),
            (State::EndLf, b'\n') => Ok(State::Done),
            _ => Err(Reason::BadTrailer),
        }
    }

    fn after_trailer(&mut self) -> State {
        if self.trailer_lines.len() > self.line_at as usize {
            self.trailer_lines.extend_from_slice(b"\r\n");
        }
        State::LineStart
    }

    /// Decides by its name whether a trailer field is allowed.
    fn check_trailer(&mut self) -> Result<State, Reason> {
        if is_allowed_trailer(&self.trailer_lines[self.line_at as usize..])? {
            self.trailer_lines.push(b':');
            Ok(State::Value)
        } else {
            self.trailer_lines.truncate(self.line_at as usize);
            Ok(State::Dropped)
        }
    }
}

/// Applies the rules for the trailers of a chunked body to trailers that have arrived in another
/// way, and removes the forbidden ones.
///
/// # Errors
/// Those of [`ChunkDecoder::advance`] for the same trailers.
pub fn check_trailers(trailers: &mut Head, limits: &HeadLimits) -> Result<(), Reason> {
    if trailers.as_bytes().len() > limits.head_bytes {
        return Err(Reason::HeadTooLarge);
    }
    if trailers.iter().len() > limits.headers {
        return Err(Reason::TooManyHeaders);
    }
    let mut result = Ok(());
    trailers.remove_if(|name| {
        let is_allowed = is_allowed_trailer(name.as_bytes());
        result = result.and(is_allowed.map(drop));
        is_allowed != Ok(true)
    });
    result
}

/// A field that would change where the message ends is an error.
fn is_allowed_trailer(name: &[u8]) -> Result<bool, Reason> {
    match classify(name) {
        FieldKind::ContentLength | FieldKind::TransferEncoding => Err(Reason::BadTrailer),
        FieldKind::Other | FieldKind::Date | FieldKind::Server => Ok(true),
        // A standard use of trailers (RFC 9530).
        FieldKind::EndToEnd => Ok(name.eq_ignore_ascii_case(b"content-digest")),
        _ => Ok(false),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Size,
    /// White space between the size and the `;` of an extension.
    Gap,
    Ext,
    SizeLf,
    Payload,
    PayloadCr,
    PayloadLf,
    LineStart,
    Name,
    /// White space after a name; the field is dropped.
    NameGap,
    Value,
    /// The value of a dropped field.
    Dropped,
    ValueLf,
    EndLf,
    Done,
    Failed(Reason),
}

/// Enough for 2^63 - 1; any more could only be leading zeros.
const MAX_SIZE_DIGITS: usize = 16;
const BLANK_LINE_BYTES: usize = 2;

#[cfg(test)]
mod tests;
