//! UDP options and control messages, `recvmmsg(2)` and `sendmmsg(2)`.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, BorrowedFd};

use libc::c_int;

use crate::sys::option::set_option;

/// A message header, and the length of the datagram that it has received.
pub(crate) type Message = libc::mmsghdr;

/// The type of the control message with our IPv4 address, in both directions.
pub(crate) const IPV4_ADDRESS: c_int = libc::IP_PKTINFO;
/// The level and type of the control messages that not every system has.
pub(crate) const RECEIVED_SEGMENT: Option<(c_int, c_int)> = Some((libc::SOL_UDP, libc::UDP_GRO));
pub(crate) const SENT_SEGMENT: Option<(c_int, c_int)> = Some((libc::SOL_UDP, libc::UDP_SEGMENT));
pub(crate) const DROP_COUNT: Option<(c_int, c_int)> = Some((libc::SOL_SOCKET, libc::SO_RXQ_OVFL));
pub(crate) const ICMP_ERRORS: &[(c_int, c_int)] =
    &[(libc::IPPROTO_IP, libc::IP_RECVERR), (libc::IPPROTO_IPV6, libc::IPV6_RECVERR)];
/// The flag with which `recvmsg` reads ICMP errors.
pub(crate) const ERROR_QUEUE: Option<c_int> = Some(libc::MSG_ERRQUEUE);

/// Receives without blocking, and returns how many messages were filled.
///
/// # Safety
/// Each header must point to buffers of the stated lengths, which nothing else uses.
#[inline]
pub(crate) unsafe fn receive(
    socket: BorrowedFd<'_>,
    messages: &mut [Message],
) -> io::Result<usize> {
    // SAFETY: the headers are valid, and the count is the length of the slice.
    let count = unsafe {
        libc::recvmmsg(
            socket.as_raw_fd(),
            messages.as_mut_ptr(),
            messages.len() as _,
            libc::MSG_DONTWAIT as _,
            std::ptr::null_mut(),
        )
    };
    usize::try_from(count).map_err(|_| io::Error::last_os_error())
}

/// Sends without blocking, and returns how many messages were sent. Fails only if the first does.
///
/// # Safety
/// As for [`receive`].
#[inline]
pub(crate) unsafe fn send(socket: BorrowedFd<'_>, messages: &mut [Message]) -> io::Result<usize> {
    let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
    // SAFETY: the headers are valid, and the count is the length of the slice.
    let count = unsafe {
        libc::sendmmsg(socket.as_raw_fd(), messages.as_mut_ptr(), messages.len() as _, flags as _)
    };
    usize::try_from(count).map_err(|_| io::Error::last_os_error())
}

/// Reads [`IPV4_ADDRESS`]: the address to reply from, and whether the datagram was a broadcast.
#[inline]
pub(crate) fn parse_destination(data: &[u8]) -> Option<(Ipv4Addr, bool)> {
    // `in_pktinfo`: the interface, an address of ours even for a broadcast, and the destination.
    let [_, own, destination, ..] = *data.as_chunks::<4>().0 else { return None };
    (own != [0; 4]).then(|| (own.into(), destination != own))
}

/// The data of [`IPV4_ADDRESS`] for sending from this address.
#[inline]
pub(crate) fn encode_source(from: Ipv4Addr) -> impl AsRef<[u8]> {
    let mut info = [0; 12];
    info[4..8].copy_from_slice(&from.octets());
    info
}

/// Makes the kernel report each datagram's destination address.
pub(crate) fn report_destinations(socket: BorrowedFd<'_>, is_ipv6: bool) -> io::Result<()> {
    // IPv4 datagrams also arrive at dual-stack sockets.
    set_option(socket, libc::IPPROTO_IP, libc::IP_PKTINFO, 1)?;
    if is_ipv6 {
        set_option(socket, libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO, 1)?;
        // Receive the machine's IPv4 groups, as an IPv4 socket does by default.
        let _ = socket2::SockRef::from(&socket).set_multicast_all_v4(true);
    }
    Ok(())
}

/// Lets routers fragment datagrams that exceed the path MTU; otherwise they would be lost wherever
/// ICMP is blocked. In IPv6, only senders fragment.
pub(crate) fn allow_large_datagrams(socket: BorrowedFd<'_>, is_ipv6: bool) -> io::Result<()> {
    if is_ipv6 {
        return Ok(());
    }
    set_option(socket, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_DONT)
}

/// Sets a socket's receive buffer size. Without privileges, it is capped by a system-wide limit.
pub(crate) fn set_receive_buffer(socket: BorrowedFd<'_>, bytes: usize) {
    let bytes = libc::c_int::try_from(bytes).unwrap_or(libc::c_int::MAX);
    if set_option(socket, libc::SOL_SOCKET, libc::SO_RCVBUFFORCE, bytes).is_err() {
        let _ = set_option(socket, libc::SOL_SOCKET, libc::SO_RCVBUF, bytes);
    }
}

/// Makes the kernel queue ICMP errors, with the destination that they concern.
pub(crate) fn enable_icmp_errors(socket: BorrowedFd<'_>, is_ipv6: bool) -> io::Result<()> {
    match is_ipv6 {
        true => set_option(socket, libc::IPPROTO_IPV6, libc::IPV6_RECVERR, 1),
        false => set_option(socket, libc::IPPROTO_IP, libc::IP_RECVERR, 1),
    }
}

/// Makes the kernel report how many datagrams were dropped because the receive buffer was full.
pub(crate) fn enable_drop_counter(socket: BorrowedFd<'_>) -> io::Result<()> {
    set_option(socket, libc::SOL_SOCKET, libc::SO_RXQ_OVFL, 1)
}

/// Lets the kernel coalesce equal-sized datagrams from one sender (generic receive offload).
pub(crate) fn enable_gro(socket: BorrowedFd<'_>) -> io::Result<()> {
    set_option(socket, libc::SOL_UDP, libc::UDP_GRO, 1)
}

/// Chooses among the sockets that share this one's port by a classic BPF program, given as its
/// instructions. It needs no privileges.
pub(crate) fn set_steering(
    socket: BorrowedFd<'_>,
    program: &[(u16, u8, u8, u32)],
) -> io::Result<()> {
    let mut filter: Vec<_> =
        program.iter().map(|&(code, jt, jf, k)| libc::sock_filter { code, jt, jf, k }).collect();
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    let length = size_of_val(&program) as libc::socklen_t;
    // SAFETY: `program` and the instructions that it points to outlive the call.
    let done = unsafe {
        libc::setsockopt(
            std::os::fd::AsRawFd::as_raw_fd(&socket),
            libc::SOL_SOCKET,
            libc::SO_ATTACH_REUSEPORT_CBPF,
            (&raw const program).cast(),
            length,
        )
    };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Sets "don't fragment", and leaves the discovery of the path's MTU to the caller.
pub(crate) fn forbid_fragments(socket: BorrowedFd<'_>, is_ipv6: bool) -> io::Result<()> {
    if is_ipv6 {
        set_option(socket, libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER, libc::IPV6_PMTUDISC_PROBE)?;
    }
    set_option(socket, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_PROBE)
}
