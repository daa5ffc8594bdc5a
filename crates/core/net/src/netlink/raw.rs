//! System calls for raw sockets and BPF that no library wraps.
#![allow(unsafe_code)]

use std::io;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, BorrowedFd};

use socket2::SockAddr;

use crate::sys::option::set_option;

/// Whole seconds of `CLOCK_MONOTONIC`, the clock that BPF programs use.
pub fn monotonic_seconds() -> u32 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel writes one `timespec`, which outlives the call.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut time) };
    u32::try_from(time.tv_sec).unwrap_or_default()
}

/// Lets the kernel compute and check the checksum at this offset of the messages of an IPv6
/// protocol (RFC 3542 §3.1).
pub(crate) fn set_checksum_offset(socket: BorrowedFd<'_>, offset: libc::c_int) -> io::Result<()> {
    set_option(socket, libc::IPPROTO_IPV6, libc::IPV6_CHECKSUM, offset)
}

/// An address for frames that leave by the interface with this index.
pub(crate) fn link_address(index: u32, ether_type: u16) -> io::Result<SockAddr> {
    // SAFETY: the storage is zeroed, large enough and aligned for any address, and the length is
    // that of what is written.
    let ((), address) = unsafe {
        SockAddr::try_init(|storage, len| {
            let link = storage.cast::<libc::sockaddr_ll>();
            (*link).sll_family = libc::AF_PACKET as libc::c_ushort;
            (*link).sll_protocol = ether_type.to_be();
            (*link).sll_ifindex = index as libc::c_int;
            *len = size_of::<libc::sockaddr_ll>() as libc::socklen_t;
            Ok(())
        })
    }?;
    Ok(address)
}

/// Receives a message from a raw socket: its length, its sender, and for IPv6 its hop limit.
pub(crate) fn receive_with_hops(
    socket: BorrowedFd<'_>,
    into: &mut [u8],
) -> io::Result<(usize, Option<IpAddr>, u8)> {
    // As 64-bit numbers, for the alignment of `cmsghdr`.
    let mut control = [0u64; 8];
    let mut piece = libc::iovec { iov_base: into.as_mut_ptr().cast(), iov_len: into.len() };
    // SAFETY: the kernel writes only into `into`, `control` and the address, which live longer than
    // the call, and not more than their sizes. The headers in `control` are read with the macros
    // made for it.
    let ((len, hops), from) = unsafe {
        SockAddr::try_init(|storage, address_len| {
            let mut message: libc::msghdr = std::mem::zeroed();
            message.msg_name = storage.cast();
            message.msg_namelen = *address_len;
            message.msg_iov = &raw mut piece;
            message.msg_iovlen = 1;
            message.msg_control = control.as_mut_ptr().cast();
            message.msg_controllen = size_of_val(&control) as _;
            let len = libc::recvmsg(socket.as_raw_fd(), &raw mut message, 0);
            let len = usize::try_from(len).map_err(|_| io::Error::last_os_error())?;
            *address_len = message.msg_namelen;
            let mut hops = 0;
            let mut next = libc::CMSG_FIRSTHDR(&raw const message);
            while let Some(header) = next.as_ref() {
                if (header.cmsg_level, header.cmsg_type)
                    == (libc::IPPROTO_IPV6, libc::IPV6_HOPLIMIT)
                {
                    hops = libc::CMSG_DATA(header).cast::<libc::c_int>().read_unaligned();
                }
                next = libc::CMSG_NXTHDR(&raw const message, header);
            }
            Ok((len, hops))
        })
    }?;
    Ok((len, from.as_socket().map(|from| from.ip()), u8::try_from(hops).unwrap_or_default()))
}
