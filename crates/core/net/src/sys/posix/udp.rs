//! UDP with one system call per datagram. There is no offload and no drop counter, and unconnected
//! sockets get no ICMP errors.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, BorrowedFd};

use libc::{c_int, msghdr};
use socket2::SockRef;

use crate::sys::option::set_option;

pub(crate) struct Message {
    pub(crate) msg_hdr: msghdr,
    pub(crate) msg_len: u32,
}

/// On FreeBSD, it equals `IP_SENDSRCADDR`, and has a bare address instead of an `in_pktinfo`.
pub(crate) const IPV4_ADDRESS: c_int = cfg_select! {
    target_os = "freebsd" => libc::IP_RECVDSTADDR,
    _ => libc::IP_PKTINFO,
};
const ADDRESS_BYTES: usize = if cfg!(target_os = "freebsd") { 4 } else { 12 };
const SOURCE_OFFSET: usize = if cfg!(target_os = "freebsd") { 0 } else { 4 };

pub(crate) const RECEIVED_SEGMENT: Option<(c_int, c_int)> = None;
pub(crate) const SENT_SEGMENT: Option<(c_int, c_int)> = None;
pub(crate) const DROP_COUNT: Option<(c_int, c_int)> = None;
pub(crate) const ICMP_ERRORS: &[(c_int, c_int)] = &[];
pub(crate) const ERROR_QUEUE: Option<c_int> = None;

/// Room for the largest datagram and the kernel's overhead.
const MIN_BUFFER_BYTES: usize = 128 << 10;

/// # Safety
/// Each header must point to buffers of the stated lengths, which nothing else uses.
pub(crate) unsafe fn receive(
    socket: BorrowedFd<'_>,
    messages: &mut [Message],
) -> io::Result<usize> {
    until_error(messages, |header| {
        // SAFETY: the header is valid.
        length(unsafe { libc::recvmsg(socket.as_raw_fd(), header, libc::MSG_DONTWAIT) })
    })
}

/// # Safety
/// As for [`receive`].
pub(crate) unsafe fn send(socket: BorrowedFd<'_>, messages: &mut [Message]) -> io::Result<usize> {
    // SAFETY: the header is valid, also without its control messages.
    let send = |header: &msghdr| {
        length(unsafe { libc::sendmsg(socket.as_raw_fd(), header, libc::MSG_DONTWAIT) })
    };
    let is_bad_source = |error: &io::Error| {
        matches!(error.raw_os_error(), Some(libc::EADDRNOTAVAIL | libc::EINVAL | libc::ENETUNREACH))
    };
    until_error(messages, |header| {
        if header.msg_controllen > 0 {
            match send(header) {
                // The request went to a network's broadcast address, so let the kernel choose.
                Err(error) if is_bad_source(&error) => {}
                sent => return sent,
            }
        }
        // BSD rejects a control buffer that is empty but not null.
        let mut plain = *header;
        plain.msg_control = std::ptr::null_mut();
        plain.msg_controllen = 0;
        send(&plain)
    })
}

/// Only the packet's destination is known, which ends the data on every system.
pub(crate) fn parse_destination(data: &[u8]) -> Option<(Ipv4Addr, bool)> {
    let to = Ipv4Addr::from(*data.last_chunk::<4>()?);
    let is_broadcast = to.is_broadcast() || to.is_multicast();
    Some((if is_broadcast { Ipv4Addr::UNSPECIFIED } else { to }, is_broadcast))
}

pub(crate) fn encode_source(from: Ipv4Addr) -> impl AsRef<[u8]> {
    let mut data = [0; ADDRESS_BYTES];
    data[SOURCE_OFFSET..][..4].copy_from_slice(&from.octets());
    data
}

/// A dual-stack socket takes no IPv4 options, and reports mapped addresses instead.
pub(crate) fn report_destinations(socket: BorrowedFd<'_>, is_ipv6: bool) -> io::Result<()> {
    match is_ipv6 {
        true => set_option(socket, libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO, 1),
        false => set_option(socket, libc::IPPROTO_IP, IPV4_ADDRESS, 1),
    }
}

/// BSD fragments by default, but limits a datagram to the socket's buffer, which has 9 KiB.
pub(crate) fn allow_large_datagrams(socket: BorrowedFd<'_>, _is_ipv6: bool) -> io::Result<()> {
    let socket = SockRef::from(&socket);
    if socket.send_buffer_size()? < MIN_BUFFER_BYTES {
        socket.set_send_buffer_size(MIN_BUFFER_BYTES)?;
    }
    if socket.recv_buffer_size()? < MIN_BUFFER_BYTES {
        socket.set_recv_buffer_size(MIN_BUFFER_BYTES)?;
    }
    Ok(())
}

/// BSD rejects a size above its limit instead of capping it.
pub(crate) fn set_receive_buffer(socket: BorrowedFd<'_>, mut bytes: usize) {
    while bytes > MIN_BUFFER_BYTES && SockRef::from(&socket).set_recv_buffer_size(bytes).is_err() {
        bytes /= 2;
    }
}

pub(crate) fn enable_icmp_errors(_: BorrowedFd<'_>, _is_ipv6: bool) -> io::Result<()> {
    Ok(())
}

pub(crate) fn enable_drop_counter(_: BorrowedFd<'_>) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn set_steering(_: BorrowedFd<'_>, _program: &[(u16, u8, u8, u32)]) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn forbid_fragments(_: BorrowedFd<'_>, _is_ipv6: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn enable_gro(_: BorrowedFd<'_>) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns how many messages were transferred, or the error of the first.
fn until_error(
    messages: &mut [Message],
    transfer: impl Fn(&mut msghdr) -> io::Result<u32>,
) -> io::Result<usize> {
    for (count, message) in messages.iter_mut().enumerate() {
        match transfer(&mut message.msg_hdr) {
            Ok(len) => message.msg_len = len,
            Err(error) if count == 0 => return Err(error),
            Err(_) => return Ok(count),
        }
    }
    Ok(messages.len())
}

fn length(result: isize) -> io::Result<u32> {
    u32::try_from(result).map_err(|_| io::Error::last_os_error())
}
