//! Checks the frames of a client before the codec processes them.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use evenkeel_base::Reason;
use evenkeel_net::Inspect;
use evenkeel_net::rt::Instant;
use evenkeel_wire::{ErrorCode, FrameFault, FrameMeter};

/// A request that is cancelled later than this is not part of a flood: the client has waited for an answer. Well below
/// the usual deadlines of gRPC clients, which cancel whatever a slow target leaves unanswered.
const SOON: Duration = Duration::from_millis(500);

/// Applies a [`FrameMeter`] to one connection.
#[derive(Debug)]
pub(super) struct FloodGuard {
    begun: Instant,
    /// When something was last received, counted from there.
    received: Cell<Duration>,
    meter: RefCell<FrameMeter>,
    fault: Cell<Option<FrameFault>>,
}

impl FloodGuard {
    pub(super) fn new() -> Self {
        let received = Cell::default();
        Self { begun: Instant::now(), received, meter: RefCell::default(), fault: Cell::new(None) }
    }

    /// The first fault, if there was one.
    pub(super) fn fault(&self) -> Option<FrameFault> {
        self.fault.get()
    }

    /// Whether some limit is nearly used up, so that the client should reconnect.
    pub(super) fn is_strained(&self) -> bool {
        self.meter.borrow().is_strained()
    }

    /// How many streams the client has opened.
    pub(super) fn streams(&self) -> u32 {
        self.meter.borrow().streams()
    }

    /// The latest stream that the client has opened; 0 if there was none.
    pub(super) fn latest_stream(&self) -> u32 {
        self.meter.borrow().latest_stream()
    }

    /// Whether the client has acknowledged our SETTINGS.
    pub(super) fn is_settled(&self) -> bool {
        self.meter.borrow().is_settled()
    }

    /// The name of a flood that the codec has detected.
    pub(super) fn flood(&self) -> Reason {
        match self.fault() {
            Some(FrameFault { reason: Reason::HeaderFlood, .. }) => Reason::HeaderFlood,
            _ if self.meter.borrow().ends_in_data() => Reason::DataFlood,
            _ => Reason::ResetFlood,
        }
    }

    /// When something was last received, counted from the beginning of the connection.
    pub(super) fn received(&self) -> Duration {
        self.received.get()
    }

    /// A request that arrived at this time was cancelled before its answer began.
    pub(super) fn given_up(&self, arrived: Duration) {
        let now = self.begun.elapsed();
        if now >= arrived + SOON {
            return;
        }
        if let Err(reason) = self.meter.borrow_mut().given_up(now) {
            self.blame(FrameFault { at: 0, reason, code: ErrorCode::EnhanceYourCalm });
        }
    }

    /// A request was answered completely.
    pub(super) fn completed(&self) {
        self.meter.borrow_mut().completed();
    }

    /// A frame of an answer was sent, with this many bytes.
    pub(super) fn answered(&self, bytes: usize) {
        self.meter.borrow_mut().answered(bytes);
    }

    /// Keeps the first fault.
    fn blame(&self, fault: FrameFault) {
        self.fault.set(self.fault.get().or(Some(fault)));
    }
}

impl Inspect for FloodGuard {
    fn sees(&self, bytes: &[u8]) -> bool {
        self.received.set(self.begun.elapsed());
        let seen = self.meter.borrow_mut().see(bytes, self.received.get());
        seen.map_err(|fault| self.blame(fault)).is_ok()
    }

    fn frames(&self) -> u32 {
        self.meter.borrow().frames()
    }

    fn fine(&self) -> usize {
        self.fault.get().map_or(0, |fault| fault.at)
    }

    /// For headers that cannot be decompressed, the codec sends PROTOCOL_ERROR instead of COMPRESSION_ERROR
    /// (RFC 9113 §4.3).
    fn ends(&self, bytes: &mut [u8]) {
        const GOAWAY: [u8; 9] = [0, 0, 8, 7, 0, 0, 0, 0, 0];
        // The codec tells only the client which of its limits was exceeded.
        if bytes.ends_with(b"header_list_way_too_large") {
            self.blame(FrameFault { at: 0, reason: Reason::HeaderFlood, code: ErrorCode::EnhanceYourCalm });
        }
        if let Some((rest, code)) = bytes.split_last_chunk_mut::<4>()
            && let Some((rest, _last_stream)) = rest.split_last_chunk::<4>()
            && rest.ends_with(&GOAWAY)
            && *code == (ErrorCode::Protocol as u32).to_be_bytes()
            && self.fault.get().is_none()
            && self.meter.borrow().ends_in_a_head()
        {
            *code = (ErrorCode::Compression as u32).to_be_bytes();
        }
    }
}
