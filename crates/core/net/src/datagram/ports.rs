//! Loop detection: tracks the local ports of our upstream sockets. A datagram from one of them that
//! reaches one of our listeners would loop forever.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering::Relaxed};

use crate::socket::dial::is_local;

/// How many of our sockets use each port; ports are allocated separately per worker, address family
/// and source address.
static PORTS: [AtomicU16; 1 << 16] = [const { AtomicU16::new(0) }; 1 << 16];

/// The sum of [`PORTS`].
pub(super) static OPEN_SOCKETS: AtomicU64 = AtomicU64::new(0);

/// Registers a port as ours until dropped.
#[derive(Debug)]
pub(super) struct LocalPortGuard(u16);

impl LocalPortGuard {
    pub(super) fn new(port: u16) -> Self {
        PORTS[usize::from(port)].fetch_add(1, Relaxed);
        OPEN_SOCKETS.fetch_add(1, Relaxed);
        Self(port)
    }
}

impl Drop for LocalPortGuard {
    fn drop(&mut self) {
        PORTS[usize::from(self.0)].fetch_sub(1, Relaxed);
        OPEN_SOCKETS.fetch_sub(1, Relaxed);
    }
}

/// Whether a datagram from this address was sent by a listener of this process.
pub fn is_own_socket(from: SocketAddr) -> bool {
    // Check the port first: few senders share a port number with one of our sockets.
    PORTS[usize::from(from.port())].load(Relaxed) > 0 && is_local(from.ip())
}
