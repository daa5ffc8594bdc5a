//! The size of a connection's receive window.
//!
//! A body stays in QUIC's buffers until its target reads it. If waiting uploads could fill the
//! connection's window, the one that the target is reading would never finish. The window therefore
//! covers what all uploads can hold together. It comes from the worker's budget and cannot be taken
//! back, so it grows only as data arrives.

use evenkeel_net::quic::{INITIAL_RECEIVE_WINDOW, StreamWindow};

/// The part of the initial window that uploads may hold. The rest stays free for new requests.
const FREE_UPLOAD_BYTES: u64 = INITIAL_RECEIVE_WINDOW as u64 / 2;
/// How far the window stays ahead of the unread data: a multiple of the traffic so far, which is
/// faster than slow start, up to a limit.
const HEADROOM_FACTOR: u64 = 4;
const MAX_HEADROOM_BYTES: u64 = 3 << 20;
const GROWTH_STEP_BYTES: u64 = 64 << 10;

/// How much of the window a body with this `content-length` can hold.
pub(super) fn upload_share(declared_length: Option<u64>, window: StreamWindow) -> u64 {
    // An eighth is added for the headers of its frames.
    let framed = declared_length.map_or(u64::MAX, |length| length.saturating_add(length / 8));
    framed.min(window.bytes().into())
}

/// The use of a connection's window, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct WindowUsage {
    /// The sum of the [shares](upload_share) of the uploads in progress.
    pub(super) shares: u64,
    /// All datagrams from the client.
    pub(super) received: u64,
    /// All that was read from its streams.
    pub(super) read: u64,
}

impl WindowUsage {
    /// What the connection needs in addition to its initial window.
    pub(super) fn wanted(self) -> u32 {
        let headroom = self.received.saturating_mul(HEADROOM_FACTOR).min(MAX_HEADROOM_BYTES);
        let in_reach = (self.max_unread() + headroom).next_multiple_of(GROWTH_STEP_BYTES);

        let wanted = self.shares.min(in_reach).saturating_sub(FREE_UPLOAD_BYTES);
        u32::try_from(wanted).unwrap_or(u32::MAX)
    }

    /// Whether several uploads may have filled a window with this much more than its initial size.
    pub(super) fn may_deadlock(self, reserved: u32, window: StreamWindow) -> bool {
        let has_several = self.shares > window.bytes().into();
        has_several && self.max_unread() >= u64::from(reserved) + FREE_UPLOAD_BYTES
    }

    /// An upper bound, since datagrams carry more than stream data.
    fn max_unread(self) -> u64 {
        self.received.saturating_sub(self.read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_uploads_never_fill_the_window() {
        let shares = 100 * upload_share(None, StreamWindow::Large);
        for received in (0..=shares).step_by(10_000) {
            let wanted = WindowUsage { shares, received, read: 0 }.wanted();
            assert!(u64::from(INITIAL_RECEIVE_WINDOW + wanted) >= received + FREE_UPLOAD_BYTES);
        }
    }

    #[test]
    fn only_unread_data_takes_much_of_the_budget() {
        let shares = 100 * upload_share(Some(u64::MAX), StreamWindow::Large);
        assert_eq!(WindowUsage { shares, received: 20_000, read: 10_000 }.wanted(), 0);
        assert!(WindowUsage { shares, received: 1 << 30, read: 1 << 30 }.wanted() < 3 << 20);

        let shares = 100 * upload_share(Some(1_000), StreamWindow::Large);
        assert_eq!(WindowUsage { shares, received: 1 << 30, read: 0 }.wanted(), 0);
    }
}
