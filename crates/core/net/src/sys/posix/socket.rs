//! Creates sockets and sets their options. Options that only tune Linux do nothing, and those that
//! a feature depends on fail.

use std::io::{self, ErrorKind::Unsupported};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use socket2::{Domain, Protocol, SockRef, Socket, Type};

use crate::tcp_stats::TcpStats;

/// With the `SO_REUSEPORT` of BSD, one of the sockets gets all clients.
pub(crate) const BALANCES_SHARED_PORTS: bool = false;

pub(crate) fn open(domain: Domain, kind: Type, protocol: Option<Protocol>) -> io::Result<Socket> {
    let socket = Socket::new(domain, kind, protocol)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

pub(crate) fn accept(listener: BorrowedFd<'_>) -> io::Result<(OwnedFd, Option<SocketAddr>)> {
    let (socket, address) = SockRef::from(&listener).accept()?;
    socket.set_nonblocking(true)?;
    let address = address.as_socket();
    if address.is_some() {
        // Systems differ in which options are inherited. These fail if the client has already gone.
        let _ = socket.set_tcp_nodelay(true);
        let _ = socket.set_keepalive(true);
    } else if SockRef::from(&listener).local_addr()?.as_socket().is_some() {
        // macOS reports no address after a reset. That client must not pass for a local one.
        return Err(io::ErrorKind::ConnectionAborted.into());
    }
    Ok((socket.into(), address))
}

pub(crate) fn set_freebind(_: &Socket, _is_ipv4: bool) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn set_transparent(_: BorrowedFd<'_>, _is_ipv4: bool) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn limit_unsent(_: BorrowedFd<'_>, _bytes: u32) -> bool {
    false
}

pub(crate) fn limit_receive_window(_: BorrowedFd<'_>, _bytes: u32) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn limit_retransmission_pause(
    _: BorrowedFd<'_>,
    _pause: std::time::Duration,
) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn set_congestion_control(_: BorrowedFd<'_>, _name: &str) -> io::Result<()> {
    Err(Unsupported.into())
}

/// POSIX has no way to read it either.
pub(crate) fn congestion_control(_: BorrowedFd<'_>) -> io::Result<Vec<u8>> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn quick_ack(_: BorrowedFd<'_>) {}

pub(crate) const BEFORE_END: rustix::net::SendFlags = rustix::net::SendFlags::empty();

pub(crate) fn bind_address_no_port(_: BorrowedFd<'_>) -> io::Result<()> {
    Ok(())
}

pub(crate) fn defer_accept(_: BorrowedFd<'_>, _on: bool) -> io::Result<()> {
    Ok(())
}

pub(crate) fn tcp_bytes_acked(_: BorrowedFd<'_>) -> io::Result<u64> {
    Err(Unsupported.into())
}

pub(crate) fn tcp_stats(_: BorrowedFd<'_>) -> io::Result<TcpStats> {
    Err(Unsupported.into())
}

pub(crate) fn tcp_unsent_bytes(_: BorrowedFd<'_>) -> io::Result<u32> {
    Err(Unsupported.into())
}

/// Also true while sent bytes await their acknowledgement.
pub(crate) fn is_sending(socket: BorrowedFd<'_>) -> bool {
    tcp_queued_bytes(socket) > 0
}

/// The bytes in the send buffer, which the peer has not acknowledged; 0 if that is unknown.
pub(crate) fn tcp_queued_bytes(socket: BorrowedFd<'_>) -> u32 {
    let fd = socket.as_raw_fd();
    let mut queued: libc::c_int = 0;
    // SAFETY: each call writes at most one `int` to `queued`, which outlives it.
    let done = unsafe {
        cfg_select! {
            target_os = "macos" => {
                let mut len = size_of_val(&queued) as libc::socklen_t;
                let value = (&raw mut queued).cast();
                libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_NWRITE, value, &raw mut len)
            }
            target_os = "freebsd" => { libc::ioctl(fd, libc::FIONWRITE, &raw mut queued) }
            _ => { libc::ioctl(fd, libc::TIOCOUTQ, &raw mut queued) }
        }
    };
    if done == 0 && !is_unix(socket) { u32::try_from(queued).unwrap_or(0) } else { 0 }
}

/// Nothing shows whether a FIN has arrived. Assume not, so that truncated data never looks complete.
pub(crate) fn was_reset(socket: BorrowedFd<'_>, _received: u64) -> bool {
    !is_unix(socket)
}

fn is_unix(socket: BorrowedFd<'_>) -> bool {
    SockRef::from(&socket).local_addr().is_ok_and(|address| address.is_unix())
}

/// Always `None`, for unknown.
pub(crate) fn accept_queue_length(_: BorrowedFd<'_>) -> Option<u32> {
    None
}
