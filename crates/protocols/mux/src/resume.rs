//! Streams that survive the loss of their transport stream.
//!
//! Both ends count the bytes of each direction from 0. Written data is kept until the other end's
//! reader has consumed it, so nothing is lost. On a new transport stream, all kept data is sent
//! again and the receiver skips what it already has, so nothing arrives twice. Acknowledgements
//! travel with the data, so relays in between need not know about any of this.
//!
//! A frame is one byte for its kind and a number of eight bytes, big-endian; see
//! `docs/reference/agent-protocol.md`.

use bytes::Bytes;
use evenkeel_types::Reason;

use crate::byte_queue::ByteQueue;
use crate::mux::ReadOutcome;
use crate::send_queue::MIN_SHARED_BYTES;
use crate::window_budget::{Reservation, WindowBudget};

mod window;

use window::ResumeWindow;

/// How many bytes may be unacknowledged, unless the receiver allows more.
const WINDOW_BYTES: usize = crate::limits::MuxLimits::WINDOW as usize;
/// How far a writer may be ahead of the transport stream. On a slow line, more would only wait.
const MAX_UNSENT_BYTES: usize = 64 * 1024;
/// From this offset on, acknowledgements are followed by [`WINDOW`]. Short streams need none.
const WINDOW_THRESHOLD_BYTES: u64 = WINDOW_BYTES as u64 / 2;
/// This many consumed bytes trigger an acknowledgement of their own; an idle stream keeps fewer.
const ACK_THRESHOLD_BYTES: u64 = 16 * 1024;
/// Maximum amount of data copied into a frame. Larger chunks are shared.
const MAX_COPIED_BYTES: usize = MIN_SHARED_BYTES;
const HEADER_BYTES: usize = 9;

/// The number is the count of bytes that follow.
const DATA: u8 = b'D';
/// The data on this transport stream starts at this offset, not at 0.
const OFFSET: u8 = b'O';
/// The reader has taken everything below this offset.
const ACK: u8 = b'A';
/// Data may be sent up to this offset. Only for peers that support window frames.
const WINDOW: u8 = b'W';
/// All data that the window allows has been sent, up to this offset. Only for such peers, too.
const BLOCKED: u8 = b'B';
/// There is no more data.
const END: u8 = b'E';
/// The last frame, with a [`CloseKind`]; the peer responds with the same frame.
const CLOSE: u8 = b'C';

/// How a user has closed its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CloseKind {
    Orderly = 0,
    Reset = 1,
    /// Without having read, written or finished anything.
    Untouched = 2,
}

/// One end of a resumable stream, independent of its transport stream. Its user reads and writes;
/// the owner of the transport stream passes received bytes to [`feed`](Self::feed), and sends what
/// [`flush`](Self::flush) yields.
#[derive(Debug, Default)]
pub struct ResumeState {
    /// What the peer has not acknowledged, from the offset `acknowledged` on.
    unacked: ByteQueue,
    acknowledged: u64,
    /// Covers `unacked`, since the peer must not decide how much memory we use.
    unacked_reservation: Reservation,
    /// The highest offset in the peer's [`WINDOW`] frames.
    peer_limit: u64,
    peer_has_window_frames: bool,
    is_finished: bool,
    closed: Option<CloseKind>,
    /// What our reader has not taken, from the offset `taken` on.
    received: ByteQueue,
    taken: u64,
    /// How many of those bytes were taken with [`ResumeState::skip_header`].
    header_bytes: u32,
    window: ResumeWindow,
    has_end: bool,
    /// Our reader has seen EOF.
    has_read_end: bool,
    peer_closed: Option<CloseKind>,
    transport: TransportState,
}

/// The progress on the current transport stream.
#[derive(Debug, Default)]
struct TransportState {
    sent: u64,
    acknowledged: u64,
    /// The offsets in our latest [`WINDOW`] and [`BLOCKED`] frames.
    limit: u64,
    blocked_at: u64,
    has_sent_end: bool,
    has_sent_close: bool,
    /// The offset of the next byte that arrives, and how many belong to the current frame.
    arriving: u64,
    payload: u64,
    header: [u8; HEADER_BYTES],
    header_bytes: usize,
}

impl ResumeState {
    /// A stream whose windows follow the bandwidth-delay product, as far as `budget` allows.
    pub fn with_budget(budget: &'static WindowBudget) -> Self {
        Self {
            unacked_reservation: Reservation::new(Some(budget)),
            window: ResumeWindow::new(Some(budget)),
            ..Self::default()
        }
    }

    /// The peer has declared that it supports window frames. It learns the same of us from the
    /// first one that we send.
    pub fn enable_window_frames(&mut self) {
        self.peer_has_window_frames = true;
    }

    /// Takes bytes for the peer and returns how many; with 0 there is no room until something was
    /// fed or flushed.
    ///
    /// # Errors
    /// If the peer is gone, or our direction was finished.
    pub fn write(&mut self, bytes: &[u8]) -> Result<usize, Reason> {
        if self.peer_closed.is_some() || self.is_finished {
            return Err(Reason::StreamReset);
        }
        let in_window = (self.send_limit() - self.written()).min(bytes.len() as u64) as usize;
        let wanted = in_window.min(MAX_UNSENT_BYTES.saturating_sub(self.unsent_bytes()));
        let kept = self.unacked.len();
        let taken = wanted.min(self.unacked_reservation.resize(kept + wanted) - kept);
        self.unacked.append(&bytes[..taken]);
        Ok(taken)
    }

    /// Moves received bytes to `space`.
    ///
    /// # Errors
    /// If the stream broke off, once everything has been read that came before.
    pub fn read(&mut self, space: &mut [u8]) -> Result<ReadOutcome, Reason> {
        if self.received.is_empty() {
            self.has_read_end = self.has_end;
            return match self.peer_closed {
                _ if self.has_end || self.is_unread() => Ok(ReadOutcome::End),
                Some(_) => Err(Reason::StreamReset),
                None => Ok(ReadOutcome::Empty),
            };
        }
        let count = self.copy_received(space);
        self.take_received(count);
        Ok(ReadOutcome::Bytes(count))
    }

    /// Like [`Mux::read_header`](crate::Mux::read_header).
    ///
    /// # Errors
    /// If the stream has ended before these bytes.
    pub fn read_header<const N: usize>(&mut self) -> Result<Option<[u8; N]>, Reason> {
        let mut header = [0; N];
        let Some(_) = self.peek(N, &mut header)? else { return Ok(None) };
        self.skip_header(N);
        Ok(Some(header))
    }

    /// Like [`Mux::peek`](crate::Mux::peek).
    ///
    /// # Errors
    /// If the stream has ended before `min` bytes.
    pub fn peek(&self, min: usize, space: &mut [u8]) -> Result<Option<usize>, Reason> {
        if self.received.len() < min {
            let is_open = !self.has_end && self.peer_closed.is_none();
            return if is_open { Ok(None) } else { Err(Reason::StreamReset) };
        }
        Ok(Some(self.copy_received(space)))
    }

    /// Like [`Mux::skip_header`](crate::Mux::skip_header).
    pub fn skip_header(&mut self, length: usize) {
        let length = length.min(self.received.len());
        self.take_received(length);
        self.header_bytes += length as u32;
    }

    fn copy_received(&self, space: &mut [u8]) -> usize {
        let mut count = 0;
        for slice in self.received.slices(0, space.len()) {
            space[count..count + slice.len()].copy_from_slice(slice);
            count += slice.len();
        }
        count
    }

    fn take_received(&mut self, count: usize) {
        self.received.discard(count);
        self.taken += count as u64;
        self.update_window();
    }

    /// Ends our direction, after everything written.
    pub fn finish(&mut self) {
        self.is_finished = true;
    }

    /// Closes our end. Written data still arrives, followed by EOF or, if it `resets`, by an error.
    pub fn close(&mut self, resets: bool) {
        // A user that has forwarded a server's empty response, or read an empty request, has not
        // rejected the stream.
        let is_untouched = self.taken == u64::from(self.header_bytes)
            && self.written() == 0
            && !self.is_finished
            && !self.has_read_end;
        self.is_finished |= !resets;
        self.closed = Some(match resets {
            _ if is_untouched => CloseKind::Untouched,
            true => CloseKind::Reset,
            false => CloseKind::Orderly,
        });
    }

    /// Gives up: there will be no other transport stream.
    pub fn abandon(&mut self) {
        self.peer_closed.get_or_insert(CloseKind::Reset);
    }

    /// Gives up a stream of which the peer has seen nothing, so that it [is unread](Self::is_unread).
    pub fn reject(&mut self) {
        self.peer_closed.get_or_insert(CloseKind::Untouched);
    }

    /// Continues on a new transport stream. No more bytes from the old one may be fed.
    pub fn attach(&mut self) {
        self.transport = TransportState::default();
    }

    /// Takes bytes from the transport stream, however they were split.
    ///
    /// # Errors
    /// If the peer violates the protocol; the stream should be abandoned.
    pub fn feed(&mut self, mut bytes: &[u8]) -> Result<(), Reason> {
        while !bytes.is_empty() && self.peer_closed.is_none() {
            let received_total = self.taken + self.received.len() as u64;
            let transport = &mut self.transport;
            let piece;
            if transport.payload > 0 {
                (piece, bytes) = bytes.split_at(bytes.len().min(transport.payload as usize));
                let repeated = (received_total - transport.arriving).min(piece.len() as u64);
                self.received.append(&piece[repeated as usize..]);
                transport.arriving += piece.len() as u64;
                transport.payload -= piece.len() as u64;
                continue;
            }
            (piece, bytes) = bytes.split_at(bytes.len().min(HEADER_BYTES - transport.header_bytes));
            transport.header[transport.header_bytes..][..piece.len()].copy_from_slice(piece);
            transport.header_bytes = (transport.header_bytes + piece.len()) % HEADER_BYTES;
            if transport.header_bytes == 0 {
                let [kind, number @ ..] = transport.header;
                self.handle_frame(kind, u64::from_be_bytes(number), received_total)?;
            }
        }
        Ok(())
    }

    /// `known`: how many bytes have been received.
    fn handle_frame(&mut self, kind: u8, number: u64, received_total: u64) -> Result<(), Reason> {
        let limit = if self.has_end { received_total } else { self.window.limit() };
        match kind {
            DATA if self.transport.arriving.saturating_add(number) > limit => {
                return Err(Reason::WindowExceeded);
            }
            DATA => self.transport.payload = number,
            OFFSET if number <= received_total => self.transport.arriving = number,
            ACK if (self.acknowledged..=self.written()).contains(&number) => {
                self.unacked.discard((number - self.acknowledged) as usize);
                self.acknowledged = number;
                self.unacked_reservation.resize(self.unacked.len());
            }
            WINDOW => {
                self.enable_window_frames();
                self.peer_limit = self.peer_limit.max(number);
            }
            BLOCKED if number <= received_total => {
                self.enable_window_frames();
                self.window.handle_blocked(number);
                self.update_window();
            }
            END if number == received_total => self.has_end = true,
            OFFSET | ACK | BLOCKED | END => return Err(Reason::BadOffset),
            CLOSE => {
                let how = [CloseKind::Orderly, CloseKind::Untouched]
                    .into_iter()
                    .find(|how| *how as u64 == number);
                self.peer_closed = Some(how.unwrap_or(CloseKind::Reset));
            }
            _ => return Err(Reason::BadFrame),
        }
        Ok(())
    }

    /// Whether [`flush`](Self::flush) would yield anything.
    pub fn has_output(&self) -> bool {
        !self.transport.has_sent_close
            && (self.transport.sent < self.written()
                || self.taken - self.transport.acknowledged >= ACK_THRESHOLD_BYTES
                || self.has_window_update()
                || self.has_blocked_report()
                || self.is_finished != self.transport.has_sent_end
                || self.closed.or(self.peer_closed).is_some())
    }

    /// Appends the next frames for the transport stream, with at most 32 KiB of data.
    pub fn flush(&mut self, out: &mut Vec<u8>) {
        if let Some(data) = self.flush_vectored(out) {
            out.extend_from_slice(&data);
        }
    }

    /// Like [`flush`](Self::flush), but a lot of data is returned instead of being copied. It must
    /// be sent right behind `out`.
    #[must_use]
    pub fn flush_vectored(&mut self, out: &mut Vec<u8>) -> Option<Bytes> {
        if !self.has_output() {
            return None;
        }
        let written = self.written();
        let has_window_update = self.has_window_update();
        let has_blocked_report = self.has_blocked_report();
        let transport = &mut self.transport;
        if self.peer_closed.is_some() {
            transport.has_sent_close = true;
            frame(out, CLOSE, CloseKind::Reset as u64);
            return None;
        }
        if std::mem::replace(&mut transport.acknowledged, self.taken) < self.taken {
            frame(out, ACK, self.taken);
        }
        if has_window_update {
            transport.limit = self.window.limit();
            frame(out, WINDOW, transport.limit);
        }
        if has_blocked_report {
            transport.blocked_at = written;
            frame(out, BLOCKED, written);
        }
        if transport.sent < self.acknowledged {
            transport.sent = self.acknowledged;
            frame(out, OFFSET, transport.sent);
        }
        if transport.sent < written {
            let at = (transport.sent - self.acknowledged) as usize;
            let shared = self.unacked.share(at);
            let count =
                shared.as_ref().map_or((self.unacked.len() - at).min(MAX_COPIED_BYTES), Bytes::len);
            frame(out, DATA, count as u64);
            transport.sent += count as u64;
            if shared.is_some() {
                return shared;
            }
            self.unacked.slices(at, count).for_each(|slice| out.extend_from_slice(slice));
        }
        if transport.sent == written {
            if self.is_finished && !std::mem::replace(&mut transport.has_sent_end, true) {
                frame(out, END, written);
            }
            if let Some(how) = self.closed {
                transport.has_sent_close = true;
                frame(out, CLOSE, how as u64);
            }
        }
        None
    }

    /// Whether no transport stream is needed any more, once the flushed bytes have been sent.
    pub fn is_done(&self) -> bool {
        self.peer_closed.is_some() && self.transport.has_sent_close
    }

    /// Whether there is something to read, or an end.
    pub fn is_readable(&self) -> bool {
        !self.received.is_empty() || self.has_end || self.peer_closed.is_some()
    }

    /// Whether the user has closed cleanly, and the peer has consumed all written data.
    pub fn is_delivered(&self) -> bool {
        self.closed == Some(CloseKind::Orderly) && self.unacked.is_empty()
    }

    /// How much would be sent again on a new transport stream.
    pub fn unacked_bytes(&self) -> usize {
        self.unacked.len()
    }

    /// How much was written but not yet flushed to the current transport stream.
    pub fn unsent_bytes(&self) -> usize {
        (self.written() - self.transport.sent.max(self.acknowledged)) as usize
    }

    /// Whether the peer has reset the stream, or it was abandoned.
    pub fn is_broken(&self) -> bool {
        self.peer_closed == Some(CloseKind::Reset)
    }

    /// Whether the peer has closed without reading anything, so that it is safe to retry elsewhere.
    pub fn is_unread(&self) -> bool {
        self.peer_closed == Some(CloseKind::Untouched)
    }

    #[cfg(test)]
    pub(crate) fn unread_bytes(&self) -> usize {
        self.received.len()
    }

    /// The offset up to which we may send.
    fn send_limit(&self) -> u64 {
        self.peer_limit.max(self.acknowledged + WINDOW_BYTES as u64)
    }

    fn update_window(&mut self) {
        self.window.update(self.taken, self.received.len());
    }

    fn has_window_update(&self) -> bool {
        self.peer_has_window_frames
            && self.taken >= WINDOW_THRESHOLD_BYTES
            && self.window.limit() - self.transport.limit >= ACK_THRESHOLD_BYTES
    }

    fn has_blocked_report(&self) -> bool {
        self.peer_has_window_frames
            && self.transport.sent == self.send_limit()
            && self.transport.blocked_at < self.transport.sent
    }

    fn written(&self) -> u64 {
        self.acknowledged + self.unacked.len() as u64
    }
}

fn frame(out: &mut Vec<u8>, kind: u8, number: u64) {
    out.push(kind);
    out.extend_from_slice(&number.to_be_bytes());
}

#[cfg(test)]
mod tests;
