//! Limits what an HTTP/2 client may ask of us besides requests.
//!
//! Some frames cost the sender nine bytes, and us an answer, a table entry or a search, while nobody needs
//! many of them. They are counted by kind before they are processed. Each kind has a burst size and a rate
//! per second, plus an allowance for the bytes of answers, since honest clients react to those.

mod field_counter;

use std::time::Duration;

use evenkeel_base::Reason;

use self::field_counter::FieldCounter;
use crate::fields::MAX_HEADERS;
use crate::frame_order::{
    ACK, CONTINUATION, DATA, END_STREAM, ErrorCode, FrameHead, FrameOrder, GOAWAY, HEADERS, PING, PRIORITY,
    PUSH_PROMISE, RST_STREAM, SETTINGS, WINDOW_UPDATE,
};

/// The first bytes of every HTTP/2 connection (RFC 9113 §3.4).
pub const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A rate limit.
#[derive(Debug, Clone, Copy)]
struct Rule {
    reason: Reason,
    at_once: u32,
    per_second: u32,
    /// Allowance for each [`PIECE`] of an answer. It adds up, since a client may react to many of them late and at once.
    per_piece: u32,
}

const fn rule(reason: Reason, at_once: u32, per_second: u32, per_piece: u32) -> Rule {
    Rule { reason, at_once, per_second, per_piece }
}

/// The smallest amount of received data for which common clients send window updates: that is what Go's does.
const PIECE: usize = 4096;

/// In the order of [`Kind`].
const RULES: [Rule; 7] = [
    // gRPC sends a ping with each burst of data it receives, to measure the round-trip time.
    rule(Reason::PingFlood, 100, 10, 1),
    rule(Reason::SettingsFlood, 50, 5, 0),
    // Older browsers built a tree of a few nodes, and moved one with each request.
    rule(Reason::PriorityFlood, 300, 100, 1),
    // One for the stream and one for the connection, for each piece that the client has processed.
    rule(Reason::WindowFlood, 1000, 200, 2),
    // Frames of unknown types must be ignored, but still have to be read.
    rule(Reason::FrameFlood, 50, 10, 0),
    // Leaving a page cancels a few dozen requests. Each complete answer allows one more.
    rule(Reason::ResetFlood, 100, 20, 0),
    // The end of a body is not counted. The codec itself allows only 100 over the life of a connection.
    rule(Reason::DataFlood, 100, 0, 0),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Ping,
    Settings,
    Priority,
    Window,
    Unknown,
    /// A request cancelled soon, before its answer began.
    GivenUp,
    /// An empty DATA frame that does not end the body.
    Nothing,
}

/// The most CONTINUATION frames per head. With the usual limit, a head fits into the HEADERS frame.
const MOST_CONTINUATIONS: u8 = 5;

/// The most fields of a head that are decompressed, if only to refuse the request. Each may cost its sender a single byte.
const MOST_FIELDS: usize = 4 * MAX_HEADERS;

/// Why a connection must be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameFault {
    /// How many of the bytes precede the offending frame.
    pub at: usize,
    /// The reason for logs and metrics.
    pub reason: Reason,
    /// The error code for the client.
    pub code: ErrorCode,
}

/// Counts the frames of one connection, and checks that they are [valid](FrameOrder). `now` is the time since the
/// connection began.
#[derive(Debug)]
pub struct FrameMeter {
    order: FrameOrder,
    /// The current frame's header, as far as received.
    header: [u8; 9],
    came: usize,
    /// The beginning of its payload, if it has to be checked.
    payload: [u8; 6],
    shown: usize,
    wanted: usize,
    /// Remaining bytes of the preface or of a payload.
    skip: usize,
    /// The client has acknowledged our SETTINGS.
    is_settled: bool,
    continuations: u8,
    fields: FieldCounter,
    frames: u32,
    /// The remaining allowance of each kind.
    left: [u32; RULES.len()],
    /// When the allowances were last replenished.
    filled: Duration,
}

impl Default for FrameMeter {
    fn default() -> Self {
        Self {
            order: FrameOrder::default(),
            header: [0; 9],
            came: 0,
            payload: [0; 6],
            shown: 0,
            wanted: 0,
            skip: PREFACE.len(),
            is_settled: false,
            continuations: 0,
            fields: FieldCounter::default(),
            frames: 0,
            left: RULES.map(|rule| rule.at_once),
            filled: Duration::ZERO,
        }
    }
}

/// A fault without its position.
type Judged = Result<(), (Reason, ErrorCode)>;

impl FrameMeter {
    /// How many frames have begun. Wraps around.
    pub fn frames(&self) -> u32 {
        self.frames
    }

    /// Examines the next bytes received, including the preface.
    ///
    /// # Errors
    /// What is wrong. The connection must be closed, and nothing from the offending frame on must be processed.
    pub fn see(&mut self, bytes: &[u8], now: Duration) -> Result<(), FrameFault> {
        self.fill(now);
        let (mut at, mut frame_at) = (0, 0);
        while at < bytes.len() {
            let rest = &bytes[at..];
            let (taken, judged) = if self.wanted > 0 {
                self.see_payload(rest)
            } else if self.skip > 0 {
                self.see_rest(rest)
            } else {
                if self.came == 0 {
                    frame_at = at;
                }
                self.see_header(rest)
            };
            judged.map_err(|(reason, code)| FrameFault { at: frame_at, reason, code })?;
            at += taken;
        }
        Ok(())
    }

    fn see_header(&mut self, bytes: &[u8]) -> (usize, Judged) {
        let taken = fill_up(&mut self.header, &mut self.came, bytes);
        if self.came < self.header.len() {
            return (taken, Ok(()));
        }
        self.came = 0;
        self.frames = self.frames.wrapping_add(1);
        let head = FrameHead::of(self.header);
        self.skip = head.length;
        self.wanted = FrameOrder::wants(&head);
        let judged = match self.order.begins(&head) {
            Ok(()) => self.frame(&head).map_err(|reason| (reason, ErrorCode::EnhanceYourCalm)),
            Err(code) => Err((Reason::BadFrame, code)),
        };
        (taken, judged)
    }

    fn see_payload(&mut self, bytes: &[u8]) -> (usize, Judged) {
        let taken = fill_up(&mut self.payload[..self.wanted], &mut self.shown, bytes);
        self.skip -= taken;
        if self.shown < self.wanted {
            return (taken, Ok(()));
        }
        let head = FrameHead::of(self.header);
        let judged = self.order.payload(&head, &self.payload[..self.wanted]);
        self.shown = 0;
        // Settings are checked one by one.
        self.wanted = if head.kind == SETTINGS { self.wanted.min(self.skip) } else { 0 };
        (taken, judged.map_err(|code| (Reason::BadFrame, code)))
    }

    /// Passes over the rest of a payload, and counts the fields in it.
    fn see_rest(&mut self, bytes: &[u8]) -> (usize, Judged) {
        let (head, left) = (FrameHead::of(self.header), self.skip);
        let taken = left.min(bytes.len());
        self.skip -= taken;
        let Some(fields) = FrameOrder::fields(&head, self.payload[0]) else { return (taken, Ok(())) };
        let here = |place: usize| place.saturating_sub(head.length - left).min(taken);
        let fields = bytes.get(here(fields.start)..here(fields.end)).unwrap_or_default();
        if self.fields.see(fields) > MOST_FIELDS {
            return (taken, Err((Reason::HeaderFlood, ErrorCode::EnhanceYourCalm)));
        }
        (taken, Ok(()))
    }

    /// Counts a request that was cancelled soon, before its answer began: it costs us work and the client none.
    ///
    /// # Errors
    /// If there were too many.
    pub fn given_up(&mut self, now: Duration) -> Result<(), Reason> {
        self.fill(now);
        self.take(Kind::GivenUp)
    }

    /// Adds the allowance for a request that was answered completely: one more may be cancelled.
    pub fn completed(&mut self) {
        let left = &mut self.left[Kind::GivenUp as usize];
        *left = RULES[Kind::GivenUp as usize].at_once.min(*left + 1);
    }

    /// Adds the allowance for a frame of an answer, with this many bytes.
    pub fn answered(&mut self, bytes: usize) {
        let pieces = u32::try_from(bytes.div_ceil(PIECE)).unwrap_or(u32::MAX);
        for (left, rule) in self.left.iter_mut().zip(RULES) {
            *left = left.saturating_add(pieces.saturating_mul(rule.per_piece));
        }
    }

    /// Whether an allowance is running low, so that both sides are better off with a new connection.
    pub fn is_strained(&self) -> bool {
        self.left.iter().zip(RULES).any(|(left, rule)| *left < rule.at_once / 4)
    }

    /// Whether the last frame was DATA, to name a flood that the codec has detected.
    pub fn ends_in_data(&self) -> bool {
        self.header[3] == DATA
    }

    /// Whether the last frame carried headers in which only the compression can be invalid. Tells the cause of an error that the
    /// codec has detected.
    pub fn ends_in_a_head(&self) -> bool {
        self.order.ends_in_a_head()
    }

    /// How many streams the client has opened.
    pub fn streams(&self) -> u32 {
        self.order.streams
    }

    /// The latest stream that the client has opened; 0 if there was none.
    pub fn latest_stream(&self) -> u32 {
        self.order.latest_stream()
    }

    /// Whether the client has acknowledged our SETTINGS.
    pub fn is_settled(&self) -> bool {
        self.is_settled
    }

    fn frame(&mut self, head: &FrameHead) -> Result<(), Reason> {
        match head.kind {
            DATA if head.length == 0 && !head.has(END_STREAM) => return self.take(Kind::Nothing),
            HEADERS => (self.continuations, self.fields) = (0, FieldCounter::default()),
            PRIORITY => return self.take(Kind::Priority),
            // DATA is the purpose of the connection. Whether a reset counts depends on the request that it cancels;
            // see `given_up`.
            DATA | RST_STREAM | PUSH_PROMISE | GOAWAY => {}
            SETTINGS if head.has(ACK) => self.is_settled = true,
            SETTINGS => return self.take(Kind::Settings),
            // An acknowledgement of our own.
            PING if head.has(ACK) => {}
            PING => return self.take(Kind::Ping),
            WINDOW_UPDATE => return self.take(Kind::Window),
            CONTINUATION if self.continuations == MOST_CONTINUATIONS => {
                return Err(Reason::ContinuationFlood);
            }
            CONTINUATION => self.continuations += 1,
            _ => return self.take(Kind::Unknown),
        }
        Ok(())
    }

    fn take(&mut self, kind: Kind) -> Result<(), Reason> {
        let left = &mut self.left[kind as usize];
        *left = left.checked_sub(1).ok_or(RULES[kind as usize].reason)?;
        Ok(())
    }

    /// Replenishes the allowances for each full second. Finer steps are not needed, since the burst sizes are
    /// large.
    fn fill(&mut self, now: Duration) {
        let seconds = now.saturating_sub(self.filled).as_secs();
        if seconds == 0 {
            return;
        }
        self.filled += Duration::from_secs(seconds);
        let seconds = u32::try_from(seconds).unwrap_or(u32::MAX);
        for (left, rule) in self.left.iter_mut().zip(RULES) {
            let filled = left.saturating_add(seconds.saturating_mul(rule.per_second));
            // What was added for answers stays.
            *left = filled.min(rule.at_once).max(*left);
        }
    }
}

/// Copies what is missing in `space`. Returns how much.
fn fill_up(space: &mut [u8], filled: &mut usize, bytes: &[u8]) -> usize {
    let taken = (space.len() - *filled).min(bytes.len());
    space[*filled..*filled + taken].copy_from_slice(&bytes[..taken]);
    *filled += taken;
    taken
}

#[cfg(test)]
mod tests;
