//! Ends a relayed WebSocket with a close frame, which may only be sent between two frames.

use std::time::Duration;

use evenkeel_tunnel_transport::websocket::{FrameScanner, GOING_AWAY};

use super::Relay;
use crate::rt;

/// The frames that the target has sent so far.
#[derive(Debug, Default)]
pub(super) struct WebSocketState {
    pub(super) frames: FrameScanner,
    is_closing: bool,
}

impl WebSocketState {
    pub(super) fn new(frames: FrameScanner) -> Box<Self> {
        Box::new(Self { frames, is_closing: false })
    }

    /// While closing, nothing is read beyond the current frame.
    pub(super) fn read_limit(&self) -> Option<u64> {
        self.is_closing.then(|| self.frames.frame_left())
    }

    /// What to send before the end of the stream, if that is due.
    pub(super) fn last_bytes(&self) -> Option<&'static [u8]> {
        let last: &[u8] = if self.frames.has_seen_close() { &[] } else { &GOING_AWAY };
        (self.read_limit() == Some(0)).then_some(last)
    }
}

impl Relay<'_> {
    /// How long [`Relay::close_websocket`] may take: enough for the rest of a frame and a round trip
    /// to a distant client.
    pub const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

    /// Declares that the target sends WebSocket frames. Call it before the relay first runs.
    pub fn expect_websocket(&mut self) {
        let mut frames = FrameScanner::default();
        frames.scan(self.down.buffer.filled());
        self.down.websocket = Some(WebSocketState::new(frames));
    }

    /// Whether [`Relay::expect_websocket`] was called, here or in an earlier process.
    pub fn is_websocket(&self) -> bool {
        self.down.websocket.is_some()
    }

    /// Sends the client a close frame after the current frame. The client's own close frame is
    /// relayed, so the target learns of the end too. Does nothing for other protocols.
    pub async fn close_websocket(&mut self, progress: impl FnMut()) {
        let Some(state) = self.down.websocket.as_mut().filter(|_| !self.is_offered) else { return };
        state.is_closing = true;
        self.timeout.idle = None;
        rt::timeout(Self::CLOSE_TIMEOUT, self.run(progress)).await;
        if self.down.is_done() {
            // A reset would discard the frame if it has not been sent yet.
            self.client.reset_on_drop(false);
        }
    }
}
