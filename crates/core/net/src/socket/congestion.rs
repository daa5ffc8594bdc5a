//! Chooses the congestion control of TCP connections.
//!
//! The option is set on established connections, because a route's `congctl` overrides that of a
//! listening socket.

use std::io;
use std::os::fd::AsFd;

use evenkeel_types::CongestionControl;
use socket2::{Domain, Type};

use crate::socket::connected::Socket;
use crate::stream::byte_stream::Stream;
use crate::sys;

/// The algorithm that keeps its rate on a line with random loss.
pub const BBR: &str = "bbr";

/// Tests whether this process can use an algorithm.
///
/// # Errors
/// `NotFound` if the kernel lacks it, `PermissionDenied` if it needs privileges, and `Unsupported`
/// if the system offers no choice.
pub fn check(name: &str) -> io::Result<()> {
    let socket = sys::socket::open(Domain::IPV4, Type::STREAM, None)?;
    sys::socket::set_congestion_control(socket.as_fd(), name)
}

/// Makes a connection use an algorithm that has passed [`check`].
pub fn apply(socket: &Socket, algorithm: &CongestionControl) {
    if let Some(name) = algorithm.name() {
        // Unix sockets have no congestion control, and return an error.
        let _ = sys::socket::set_congestion_control(socket.descriptor(), name);
    }
}

/// Like [`apply`], for a tunnel or a link, which uses BBR by default. All its streams share one
/// congestion window, so with CUBIC, each lost packet would slow down all of them.
pub fn apply_to_tunnel(connection: &Stream, configured: Option<&CongestionControl>) {
    let Some(socket) = connection.transport_socket() else { return };
    if let Some(algorithm) = configured {
        return apply(socket, algorithm);
    }

    // Loopback loses nothing, so pacing would only cost CPU time.
    if socket.peer_addr().is_some_and(|peer| !peer.ip().to_canonical().is_loopback()) {
        // Without BBR, the system's choice stays.
        let _ = sys::socket::set_congestion_control(socket.descriptor(), BBR);
    }
}

/// Whether this end of a connection is known to send with a version of BBR.
pub fn uses_bbr(connection: &Stream) -> bool {
    let Some(socket) = connection.transport_socket() else { return false };
    sys::socket::congestion_control(socket.descriptor())
        .is_ok_and(|name| name.starts_with(BBR.as_bytes()))
}
