//! Estimates how much a target buffers for the responses of one connection.
//!
//! Flow control keeps the rest of a large response at the target. Node.js counts that against the
//! whole connection, and resets new streams above 10 MB, without saying that they may be repeated.

/// A connection with this backlog is congested.
const MAX_BACKLOG_BYTES: u64 = 8 << 20;

/// The sum of the estimates of a connection's responses.
#[derive(Debug)]
pub(super) struct Backlog {
    bytes: u64,
    /// The flow-control window of each response.
    window: u64,
}

/// One response's part of a [`Backlog`].
#[derive(Debug, Default)]
pub(super) struct BacklogShare(u64);

impl Backlog {
    pub(super) fn new(window: u32) -> Self {
        Self { bytes: 0, window: window.into() }
    }

    pub(super) fn is_congested(&self) -> bool {
        self.bytes >= MAX_BACKLOG_BYTES
    }

    /// `remaining` bytes of a response have not arrived, and `unread` ones wait for its client.
    pub(super) fn update(
        &mut self,
        share: &mut BacklogShare,
        remaining: Option<u64>,
        unread: usize,
    ) {
        let bytes = match remaining {
            Some(remaining) => remaining.saturating_sub(self.window).min(MAX_BACKLOG_BYTES),
            // The client is slower than the target, which may have any amount left.
            None if unread as u64 >= self.window / 2 => MAX_BACKLOG_BYTES,
            None if unread == 0 => 0,
            None => share.0,
        };
        self.bytes = self.bytes - std::mem::replace(&mut share.0, bytes) + bytes;
    }

    /// Forgets a response that has ended.
    pub(super) fn remove(&mut self, share: &BacklogShare) {
        self.bytes -= share.0;
    }
}
