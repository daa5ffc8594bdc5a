//! Creates sockets, sets their options, and reads the state of TCP connections.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::net::SocketFlags;
use socket2::{Domain, Protocol, SockRef, Socket, Type};

use crate::sys::option::set_option;
use crate::tcp_stats::TcpStats;

/// Whether the kernel distributes clients among the sockets that share a port.
pub(crate) const BALANCES_SHARED_PORTS: bool = true;

/// Opens a non-blocking socket.
#[inline]
pub(crate) fn open(domain: Domain, kind: Type, protocol: Option<Protocol>) -> io::Result<Socket> {
    Socket::new(domain, kind.nonblocking(), protocol)
}

/// Accepts a non-blocking connection with the listener's options. A TCP client has an address.
#[inline]
pub(crate) fn accept(listener: BorrowedFd<'_>) -> io::Result<(OwnedFd, Option<SocketAddr>)> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let (socket, address) = rustix::net::acceptfrom_with(listener, flags)?;
    Ok((socket, address.and_then(|address| address.try_into().ok())))
}

/// How many clients wait in the accept queue of a TCP listener.
pub(crate) fn accept_queue_length(listener: BorrowedFd<'_>) -> Option<u32> {
    // A listener reports it as `tcpi_unacked`, which is the first of two 32-bit fields.
    let [a, b, c, d, ..] = tcp_info(listener, 24).ok()?.to_ne_bytes();
    Some(u32::from_ne_bytes([a, b, c, d]))
}

/// Allows listening on an address that this machine does not have yet.
pub(crate) fn set_freebind(socket: &Socket, is_ipv4: bool) -> io::Result<()> {
    if is_ipv4 { socket.set_freebind_v4(true) } else { socket.set_freebind_v6(true) }
}

/// Accepts writes only while fewer bytes than this are unsent. Returns whether the limit is set.
pub(crate) fn limit_unsent(socket: BorrowedFd<'_>, bytes: u32) -> bool {
    SockRef::from(&socket).set_tcp_notsent_lowat(bytes).is_ok()
}

/// Limits the window that a TCP socket advertises.
pub(crate) fn limit_receive_window(socket: BorrowedFd<'_>, bytes: u32) -> io::Result<()> {
    let bytes = bytes.try_into().unwrap_or(libc::c_int::MAX);
    set_option(socket, libc::IPPROTO_TCP, libc::TCP_WINDOW_CLAMP, bytes)
}

/// Limits the back-off of retransmissions and of the probes of a closed window. Needs Linux 6.15.
pub(crate) fn limit_retransmission_pause(
    socket: BorrowedFd<'_>,
    pause: Duration,
) -> io::Result<()> {
    const TCP_RTO_MAX_MS: libc::c_int = 44;

    let pause_ms = pause.as_millis().try_into().unwrap_or(libc::c_int::MAX);
    set_option(socket, libc::IPPROTO_TCP, TCP_RTO_MAX_MS, pause_ms)
}

/// The name of a TCP socket's congestion control, padded with zeros.
pub(crate) fn congestion_control(socket: BorrowedFd<'_>) -> io::Result<Vec<u8>> {
    SockRef::from(&socket).tcp_congestion()
}

/// Chooses the congestion control of a TCP socket.
pub(crate) fn set_congestion_control(socket: BorrowedFd<'_>, name: &str) -> io::Result<()> {
    SockRef::from(&socket).set_tcp_congestion(name.as_bytes())
}

/// Acknowledges what has arrived without the usual delay.
pub(crate) fn quick_ack(socket: BorrowedFd<'_>) {
    // Unix sockets have no acknowledgements, and return an error.
    let _ = rustix::net::sockopt::set_tcp_quickack(socket, true);
}

/// Holds a write back until the end of the stream, so that both share a packet.
pub(crate) const BEFORE_END: rustix::net::SendFlags = rustix::net::SendFlags::MORE;

/// Whether a reset would discard written bytes.
pub(crate) fn is_sending(socket: BorrowedFd<'_>) -> bool {
    tcp_unsent_bytes(socket).is_ok_and(|bytes| bytes > 0)
}

/// After a failed write: whether the EOF that follows `received` bytes is really a reset.
pub(crate) fn was_reset(socket: BorrowedFd<'_>, received: u64) -> bool {
    // After a proper close, the peer's FIN would count as one more byte.
    tcp_bytes_received(socket).is_ok_and(|available| available <= received)
}

/// Allows binding a source address without a port. The kernel then chooses the port when
/// connecting, so that it need only be unique per destination: 28,000 ephemeral ports allow 28,000
/// connections to each target, not in all.
pub(crate) fn bind_address_no_port(socket: BorrowedFd<'_>) -> io::Result<()> {
    set_option(socket, libc::IPPROTO_IP, libc::IP_BIND_ADDRESS_NO_PORT, 1)
}

/// Allows binding an address that this machine does not have. Needs `CAP_NET_ADMIN` or
/// `CAP_NET_RAW`.
pub(crate) fn set_transparent(socket: BorrowedFd<'_>, is_ipv4: bool) -> io::Result<()> {
    let (level, option) = if is_ipv4 {
        (libc::IPPROTO_IP, libc::IP_TRANSPARENT)
    } else {
        (libc::IPPROTO_IPV6, libc::IPV6_TRANSPARENT)
    };
    set_option(socket, level, option, 1)
}

/// Whether to accept TCP connections only once they have sent something, or after a second of
/// silence.
pub(crate) fn defer_accept(socket: BorrowedFd<'_>, on: bool) -> io::Result<()> {
    set_option(socket, libc::IPPROTO_TCP, libc::TCP_DEFER_ACCEPT, libc::c_int::from(on))
}

/// How many of our bytes the peer has acknowledged on this TCP connection (RFC 4898
/// `tcpEStatsAppHCThruOctetsAcked`; Linux counts the SYN as one).
pub(crate) fn tcp_bytes_acked(socket: BorrowedFd<'_>) -> io::Result<u64> {
    tcp_info(socket, 120)
}

/// Always 0, for unknown: it is only a substitute for [`tcp_bytes_acked`].
pub(crate) fn tcp_queued_bytes(_: BorrowedFd<'_>) -> u32 {
    0
}

/// Bytes written to this TCP connection that the kernel has not sent yet.
pub(crate) fn tcp_unsent_bytes(socket: BorrowedFd<'_>) -> io::Result<u32> {
    // `tcpi_notsent_bytes` is the first of two 32-bit fields.
    let [a, b, c, d, ..] = tcp_info(socket, 144)?.to_ne_bytes();
    Ok(u32::from_ne_bytes([a, b, c, d]))
}

/// Bytes received on this TCP connection, read or not (RFC 4898 `tcpEStatsAppHCThruOctetsReceived`;
/// Linux counts the FIN as one).
fn tcp_bytes_received(socket: BorrowedFd<'_>) -> io::Result<u64> {
    tcp_info(socket, 128)
}

/// What the kernel knows about this TCP connection.
pub(crate) fn tcp_stats(socket: BorrowedFd<'_>) -> io::Result<TcpStats> {
    const RTO: usize = 8;
    const SND_MSS: usize = 16;
    const LAST_DATA_SENT: usize = 44;
    const LAST_DATA_RECV: usize = 52;
    const LAST_ACK_RECV: usize = 56;
    const RTT: usize = 68;
    const SND_CWND: usize = 80;
    const NOTSENT_BYTES: usize = 144;
    const MIN_RTT: usize = 148;

    let info = read_tcp_info(socket, MIN_RTT + 4)?;
    let field = |offset: usize| {
        let [a, b, c, d, e, f, g, h] = info[offset / 8].to_ne_bytes();
        u32::from_ne_bytes(if offset.is_multiple_of(8) { [a, b, c, d] } else { [e, f, g, h] })
    };

    // Without a measurement, as after a SYN cookie, the minimum is the largest number.
    let min_rtt_us = Some(field(MIN_RTT)).filter(|us| *us != u32::MAX);
    let since_received_ms = field(LAST_DATA_RECV).min(field(LAST_ACK_RECV));
    let [_state, _congestion_state, retransmissions, probes, ..] = info[0].to_ne_bytes();

    Ok(TcpStats {
        retransmissions,
        probes,
        since_received: Duration::from_millis(since_received_ms.into()),
        round_trip: Duration::from_micros(field(RTT).into()),
        min_round_trip: min_rtt_us.map(|us| Duration::from_micros(us.into())),
        retransmission_timeout: Duration::from_micros(field(RTO).into()),
        since_sent: Duration::from_millis(field(LAST_DATA_SENT).into()),
        congestion_window: field(SND_CWND).saturating_mul(field(SND_MSS)),
        unsent_bytes: field(NOTSENT_BYTES),
    })
}

/// The 64-bit field of `struct tcp_info` at this offset.
fn tcp_info(socket: BorrowedFd<'_>, offset: usize) -> io::Result<u64> {
    Ok(read_tcp_info(socket, offset + 8)?[offset / 8])
}

/// At least `needed` bytes of `struct tcp_info` (uapi/linux/tcp.h): 8 one-byte fields, 24 u32, then
/// u64 pacing_rate, max_pacing_rate, bytes_acked, bytes_received.
fn read_tcp_info(socket: BorrowedFd<'_>, needed: usize) -> io::Result<[u64; 64]> {
    // Zeroed, because older kernels fill in fewer fields.
    let mut info = [0u64; 64];
    let mut len = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the kernel writes at most `len` bytes to `info`, which is plain old data.
    let done = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            info.as_mut_ptr().cast(),
            &raw mut len,
        )
    };
    if done != 0 {
        return Err(io::Error::last_os_error());
    }
    if (len as usize) < needed {
        return Err(io::Error::from(io::ErrorKind::Unsupported));
    }
    Ok(info)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    #[test]
    fn acknowledged_bytes_are_counted() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        let before = tcp_bytes_acked(client.as_fd()).unwrap();
        client.write_all(&[7; 1000]).unwrap();
        server.read_exact(&mut [0; 1000]).unwrap();
        server.write_all(b"x").unwrap();
        client.read_exact(&mut [0; 1]).unwrap();
        assert_eq!(tcp_bytes_acked(client.as_fd()).unwrap() - before, 1000);
    }

    #[test]
    fn counts_received_bytes_and_the_fin() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        server.write_all(&[7; 1000]).unwrap();
        client.read_exact(&mut [0; 1000]).unwrap();
        assert_eq!(tcp_bytes_received(client.as_fd()).unwrap(), 1000);
        drop(server);
        assert_eq!(client.read(&mut [0; 1]).unwrap(), 0);
        assert_eq!(tcp_bytes_received(client.as_fd()).unwrap(), 1001);
    }
}
