//! Grants a client streams and data before it runs out.
//!
//! `quinn-proto` sends MAX_STREAMS and MAX_DATA only once an eighth of the limit is free. That never
//! happens while long-lived streams, or uploads that their target does not read, hold the rest. It
//! does announce a limit that has changed, so we lower the limit and restore it at once.

use std::cell::Cell;

use quinn_proto::{Connection, Dir};

use super::settings::INITIAL_RECEIVE_WINDOW;

/// The client is told of free space in the connection's window in steps of at most this size.
const MAX_UNANNOUNCED_BYTES: usize = INITIAL_RECEIVE_WINDOW as usize / 4;

/// Announces every free request stream if the client is near its limit.
pub(super) fn grant_streams(quic: &mut Connection) {
    let Ok(limit) = u32::try_from(quic.max_concurrent_streams(Dir::Bi)) else { return };

    if quic.streams().remote_open_streams(Dir::Bi) >= u64::from(limit / 2) {
        quic.set_max_concurrent_streams(Dir::Bi, 0_u32.into());
    }
    // This also covers streams that we have stopped, which are not checked until the next packet.
    quic.set_max_concurrent_streams(Dir::Bi, limit.into());
}

/// What a client may send on all streams together.
#[derive(Debug)]
pub(super) struct ReceiveWindow {
    size: Cell<u32>,
    /// All stream data that has been read.
    read: Cell<u64>,
    unannounced: Cell<usize>,
}

impl ReceiveWindow {
    pub(super) fn new() -> Self {
        Self { size: INITIAL_RECEIVE_WINDOW.into(), read: 0.into(), unannounced: 0.into() }
    }

    pub(super) fn resize(&self, quic: &mut Connection, size: u32) {
        self.size.set(size);
        quic.set_receive_window(size.into());
    }

    pub(super) fn bytes_read(&self) -> u64 {
        self.read.get()
    }

    pub(super) fn record_read(&self, bytes: usize) {
        self.read.update(|read| read + bytes as u64);
        self.unannounced.update(|unannounced| unannounced + bytes);
    }

    /// A stream was reset or stopped, which has freed an unknown amount.
    pub(super) fn record_dropped(&self) {
        self.unannounced.set(MAX_UNANNOUNCED_BYTES);
    }

    /// Announces the free space if enough has been added.
    pub(super) fn grant(&self, quic: &mut Connection) {
        if self.unannounced.get() >= MAX_UNANNOUNCED_BYTES {
            self.unannounced.set(0);
            quic.set_receive_window((self.size.get() - 1).into());
            quic.set_receive_window(self.size.get().into());
        }
    }
}
