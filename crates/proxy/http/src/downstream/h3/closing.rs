//! Closes the stream of a request that has ended early, so that the client still sees the response.
//!
//! ```text
//! discard the upload ──it ends, stalls or is too long──┐
//!                                                      ├──pause──▶ reset a truncated response
//! deliver the response ──acknowledged, or timeout──────┘
//! ```
//!
//! RFC 9114 §4.1 allows both directions to be aborted at once, but:
//!
//! * Chromium reads a response only after its upload, and never finishes one that got STOP_SENDING.
//! * RESET_STREAM drops what is unsent or lost, and lets the client drop what it has not read. If
//!   that is the head, Chromium repeats the request over TCP, even a POST.

use std::time::Duration;

use evenkeel_http3::{self as h3, Code};
use evenkeel_net::quic::{QuicConnection, UnackedBytes};
use evenkeel_net::rt::Instant;

/// The most of a body that is received only to be discarded. The limit for a declared length is
/// high, because large files are the usual reason for 413.
const MAX_DECLARED_BYTES: u64 = 1_000_000_000;
const MAX_STREAMED_BYTES: u64 = 64 << 20;
/// An upload is stopped if less than this arrives within [`TIMEOUT`].
const MIN_PROGRESS_BYTES: u64 = 4 << 10;
/// Also the time that the client has to acknowledge a truncated response.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time for the client's application to read what its QUIC library has acknowledged.
const READ_PAUSE: Duration = Duration::from_millis(250);
const DISCARD_BUFFER_BYTES: usize = 8 << 10;

/// A stream without a request.
#[derive(Debug)]
pub(super) struct ClosingStream {
    pub(super) id: u64,
    pub(super) upload: Option<DiscardedUpload>,
    pub(super) response: Option<TruncatedResponse>,
}

impl ClosingStream {
    /// Makes progress. Returns when it must be polled again, or `None` once the stream is closed.
    pub(super) fn poll(&mut self, quic: &QuicConnection, now: Instant) -> Option<Instant> {
        let id = self.id;
        self.upload.take_if(|upload| upload.poll(quic, id, now));

        // A client that streams its body also reads meanwhile, and may never end it.
        let awaits_upload = self.upload.as_ref().is_some_and(|upload| upload.has_length);
        let upload_due = self.upload.as_ref().map(|upload| upload.due);
        let response = match &mut self.response {
            Some(response) if !awaits_upload => response,
            _ => return upload_due,
        };

        let reset_at = response.poll(quic, id, now);
        if now < reset_at {
            return Some(reset_at);
        }

        quic.reset(id, Code::Internal as u32);
        quic.stop(id, Code::NoError as u32);
        None
    }
}

/// The rest of a request's body.
#[derive(Debug)]
pub(super) struct DiscardedUpload {
    has_length: bool,
    bytes_left: u64,
    /// What has arrived since `due` was set.
    progress: u64,
    due: Instant,
}

impl DiscardedUpload {
    /// `None` if the body is too long to be discarded.
    pub(super) fn new(declared_length: Option<u64>, now: Instant) -> Option<Self> {
        let bytes_left = match declared_length {
            Some(length) if length > MAX_DECLARED_BYTES => return None,
            // Frame headers and trailers count too.
            Some(length) => length + length / 8 + MIN_PROGRESS_BYTES,
            None => MAX_STREAMED_BYTES,
        };

        Some(Self {
            has_length: declared_length.is_some(),
            bytes_left,
            progress: 0,
            due: now + TIMEOUT,
        })
    }

    /// Discards what has arrived, which the stream's window bounds. Returns whether it is over.
    fn poll(&mut self, quic: &QuicConnection, id: u64, now: Instant) -> bool {
        let mut space = [0; DISCARD_BUFFER_BYTES];
        loop {
            match quic.read(id, &mut space) {
                (_, Some(_)) => return true,
                (0, None) => break,
                (read, None) => self.record(read as u64, now),
            }
        }

        let must_stop = self.must_stop(now);
        if must_stop {
            quic.stop(id, Code::NoError as u32);
        }
        must_stop
    }

    fn record(&mut self, bytes: u64, now: Instant) {
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        self.progress += bytes;

        if self.progress >= MIN_PROGRESS_BYTES {
            self.progress = 0;
            self.due = now + TIMEOUT;
        }
    }

    fn must_stop(&self, now: Instant) -> bool {
        self.bytes_left == 0 || now >= self.due
    }
}

/// A response that has begun and cannot be completed.
#[derive(Debug)]
pub(super) struct TruncatedResponse {
    /// Its last bytes. Once they are acknowledged, so is everything before them.
    unsent: Vec<u8>,
    unacked: UnackedBytes,
    reset_at: Option<Instant>,
}

impl TruncatedResponse {
    /// `unsent` is the rest of its last frame. Without one, an empty frame is added.
    pub(super) fn new(mut unsent: Vec<u8>) -> Self {
        if unsent.is_empty() {
            h3::write_data_header(&mut unsent, 0);
        }
        Self { unsent, unacked: UnackedBytes::default(), reset_at: None }
    }

    /// Sends the last bytes, and returns when the stream is to be reset.
    fn poll(&mut self, quic: &QuicConnection, id: u64, now: Instant) -> Instant {
        if !self.unsent.is_empty() {
            let unsent = std::mem::take(&mut self.unsent);
            self.unsent = quic.write_counted(id, unsent, &self.unacked).unwrap_or_default();
        }

        let is_delivered = self.unsent.is_empty() && self.unacked.get() == 0;
        let latest = now + if is_delivered { READ_PAUSE } else { TIMEOUT };
        let reset_at = self.reset_at.map_or(latest, |earlier| earlier.min(latest));
        *self.reset_at.insert(reset_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discarding_is_bounded_in_size_and_rate() {
        let start = Instant::now();
        assert!(DiscardedUpload::new(Some(MAX_DECLARED_BYTES + 1), start).is_none());

        let mut endless = DiscardedUpload::new(None, start).unwrap();
        endless.record(MAX_STREAMED_BYTES - 1, start);
        assert!(!endless.must_stop(start));
        endless.record(1, start);
        assert!(endless.must_stop(start));

        let mut slow = DiscardedUpload::new(Some(MAX_DECLARED_BYTES), start).unwrap();
        slow.record(MIN_PROGRESS_BYTES, start + TIMEOUT);
        assert!(!slow.must_stop(start + TIMEOUT));
        slow.record(MIN_PROGRESS_BYTES - 1, start + 2 * TIMEOUT);
        assert!(slow.must_stop(start + 2 * TIMEOUT));
    }
}
