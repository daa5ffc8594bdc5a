//! Loop detection: tracks the local ports of our upstream sockets. A datagram from one of them that
//! reaches one of our listeners would loop forever.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering::Relaxed};

use parking_lot::{Mutex, MutexGuard};

use crate::socket::dial::is_local;

/// How many of our sockets use each port; ports are allocated separately per worker, address family
/// and source address.
static PORTS: [AtomicU16; 1 << 16] = [const { AtomicU16::new(0) }; 1 << 16];

/// The sum of [`PORTS`].
pub(super) static OPEN_SOCKETS: AtomicU64 = AtomicU64::new(0);

/// Registers a port as ours until dropped.
#[derive(Debug)]
pub(super) struct LocalPortGuard {
    port: u16,
    connected_from: Option<IpAddr>,
}

impl LocalPortGuard {
    pub(super) fn new(local: SocketAddr, is_connected: bool) -> Self {
        let port = local.port();
        let connected_from = is_connected.then(|| local.ip().to_canonical());
        if let Some(ip) = connected_from {
            connected().entry(port).or_default().push(ip);
        }
        PORTS[usize::from(port)].fetch_add(1, Relaxed);
        OPEN_SOCKETS.fetch_add(1, Relaxed);
        Self { port, connected_from }
    }
}

impl Drop for LocalPortGuard {
    fn drop(&mut self) {
        PORTS[usize::from(self.port)].fetch_sub(1, Relaxed);
        OPEN_SOCKETS.fetch_sub(1, Relaxed);
        let Some(ip) = self.connected_from else { return };
        let mut connected = connected();
        let addresses = connected.entry(self.port).or_default();
        if let Some(index) = addresses.iter().position(|other| *other == ip) {
            addresses.swap_remove(index);
        }
        if addresses.is_empty() {
            connected.remove(&self.port);
        }
    }
}

/// Whether a datagram from this address was sent by a listener of this process.
pub fn is_own_socket(from: SocketAddr) -> bool {
    // Check the port first: few senders share a port number with one of our sockets.
    let sockets = usize::from(PORTS[usize::from(from.port())].load(Relaxed));
    if sockets == 0 || !is_local(from.ip()) {
        return false;
    }
    connected().get(&from.port()).is_none_or(|addresses| {
        addresses.len() < sockets || addresses.contains(&from.ip().to_canonical())
    })
}

/// The local addresses of our connected sockets, by port. Connecting binds a socket to one address,
/// so a client can get the same port at another address of this machine.
fn connected() -> MutexGuard<'static, BTreeMap<u16, Vec<IpAddr>>> {
    static CONNECTED: Mutex<BTreeMap<u16, Vec<IpAddr>>> = Mutex::new(BTreeMap::new());
    CONNECTED.lock()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connected_socket_owns_its_port_only_at_its_address() {
        // Not an ephemeral port, which another test may have.
        let ours = SocketAddr::from(([127, 0, 0, 1], 7));
        let theirs = SocketAddr::from(([127, 0, 0, 2], 7));
        let connected = LocalPortGuard::new(ours, true);
        assert_eq!([ours, theirs].map(is_own_socket), [true, false]);
        let unconnected = LocalPortGuard::new(SocketAddr::from(([0; 4], 7)), false);
        assert_eq!([ours, theirs].map(is_own_socket), [true, true]);
        drop((connected, unconnected));
        assert_eq!([ours, theirs].map(is_own_socket), [false, false]);
    }
}
