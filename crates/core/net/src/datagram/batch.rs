//! Batched UDP I/O: the buffers, addresses and control messages. No library has all the options
//! that we need.
#![allow(unsafe_code)]

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::os::fd::{AsRawFd, BorrowedFd};

use evenkeel_types::Reason;
use libc::{c_int, cmsghdr, iovec, msghdr, sockaddr_in, sockaddr_in6, socklen_t};
use rustix::net::{SendFlags, sendto};

use crate::sys::NO_SIGNAL;
use crate::sys::udp::{self, Message};

/// How many datagrams one call moves at most. Larger batches save little, and delay the first
/// datagram.
pub const BATCH_SLOTS: usize = 64;
/// Space for the largest possible datagram. Only pages that are touched use memory.
const SLOT_BYTES: usize = 64 << 10;
/// Space for a datagram's ancillary data, such as its destination address.
type ControlBuffer = [u64; 16];

/// Metadata of a slot: one datagram, or several of the same size from one sender (GRO).
#[derive(Debug, Clone, Copy)]
pub struct RecvMeta {
    /// The sender. IPv4 senders have an IPv4 address, even on a dual-stack socket.
    pub from: SocketAddr,
    /// The local address to reply from; unspecified if the kernel is to choose it.
    pub to: IpAddr,
    /// It was sent to a broadcast or multicast address, so every socket on the port gets a copy.
    pub is_broadcast: bool,
    /// Its length in bytes.
    pub len: usize,
    /// The length of each datagram but the last, if there are several; else 0.
    pub segment: u16,
    /// The datagram was truncated.
    pub is_truncated: bool,
}

impl RecvMeta {
    const EMPTY: Self = Self {
        from: SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0),
        to: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        is_broadcast: false,
        len: 0,
        segment: 0,
        is_truncated: false,
    };

    /// How many datagrams there are.
    pub fn datagrams(&self) -> u32 {
        if self.segment == 0 { 1 } else { self.len.div_ceil(usize::from(self.segment)) as u32 }
    }
}

/// Where to send a datagram of the batch.
#[derive(Debug, Clone, Copy)]
pub struct Transmit {
    /// The slot that holds the datagram.
    pub slot: usize,
    /// The destination.
    pub to: SocketAddr,
    /// The source address; if unspecified, that of the socket or the route is used.
    pub from: IpAddr,
}

/// An ICMP error from a peer or a router about a datagram that we sent.
#[derive(Debug, Clone, Copy)]
pub struct IcmpError {
    /// The destination of the datagram.
    pub peer: SocketAddr,
    /// The reason to report.
    pub reason: Reason,
    /// How many bytes of the datagram were returned into the requested slot.
    pub len: usize,
}

/// The address, ancillary data and I/O vector of one slot.
struct MessageBuffers {
    name: sockaddr_in6,
    control: ControlBuffer,
    vector: iovec,
}

/// Datagrams on their way from one socket to others.
pub struct Batch {
    bytes: Vec<u8>,
    meta: Vec<RecvMeta>,
    /// A copy of the slot that is being split.
    coalesced: Vec<u8>,
    /// Separate from the send headers, so that the receive headers need not be set up for every
    /// call.
    inbound: (Vec<MessageBuffers>, Vec<Message>),
    outbound: (Vec<MessageBuffers>, Vec<Message>),
    /// The drop counter of the most recently read socket, if the kernel reported it.
    dropped: Option<u32>,
}

impl std::fmt::Debug for Batch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Batch").finish_non_exhaustive()
    }
}

impl Default for Batch {
    fn default() -> Self {
        Self::new()
    }
}

impl Batch {
    /// An empty batch.
    pub fn new() -> Self {
        let mut bytes = vec![0; BATCH_SLOTS * SLOT_BYTES];
        let message_buffers = |bytes: &mut Vec<u8>| -> Vec<MessageBuffers> {
            let space = bytes.as_chunks_mut::<SLOT_BYTES>().0.iter_mut();
            let vector = |space: &mut [u8; SLOT_BYTES]| iovec {
                iov_base: space.as_mut_ptr().cast(),
                iov_len: SLOT_BYTES,
            };
            let buffers = |vector| MessageBuffers {
                name: zeroed_sockaddr(),
                control: ControlBuffer::default(),
                vector,
            };
            space.map(vector).map(buffers).collect()
        };
        let mut inbound = message_buffers(&mut bytes);
        let mut outbound = message_buffers(&mut bytes);
        let headers = |message_buffers: &mut [MessageBuffers]| {
            message_buffers.iter_mut().map(header).collect::<Vec<_>>()
        };
        // The message buffers no longer move, because neither vector ever changes its length.
        let received = headers(&mut inbound);
        let sent = headers(&mut outbound);
        let meta = vec![RecvMeta::EMPTY; BATCH_SLOTS];
        Self {
            bytes,
            meta,
            coalesced: Vec::new(),
            inbound: (inbound, received),
            outbound: (outbound, sent),
            dropped: None,
        }
    }

    /// The metadata of a slot.
    pub fn meta(&self, slot: usize) -> RecvMeta {
        self.meta[slot]
    }

    /// The payload of a slot.
    pub fn bytes(&self, slot: usize) -> &[u8] {
        &self.bytes[slot * SLOT_BYTES..][..self.meta[slot].len]
    }

    /// Replaces the first `taken` bytes of a single datagram. `false` if it would be too large;
    /// then it is unchanged.
    pub fn replace(&mut self, slot: usize, taken: usize, with: &[u8]) -> bool {
        let bytes = &mut self.bytes[slot * SLOT_BYTES..][..SLOT_BYTES];
        let old = self.meta[slot].len;
        let len = old - taken + with.len();
        if len > SLOT_BYTES {
            return false;
        }
        bytes.copy_within(taken..old, with.len());
        bytes[..with.len()].copy_from_slice(with);
        self.meta[slot].len = len;
        true
    }

    /// Fills a slot as if this datagram had arrived.
    pub fn put(&mut self, slot: usize, from: SocketAddr, to: IpAddr, bytes: &[u8]) {
        (self.meta[slot], self.dropped) = (RecvMeta { from, to, ..RecvMeta::EMPTY }, None);
        self.replace(slot, 0, bytes);
    }

    /// Marks a slot as several datagrams of this length.
    pub(crate) fn set_segment_size(&mut self, slot: usize, segment: u16) {
        self.meta[slot].segment = segment;
    }

    /// How many datagrams the most recently read socket has dropped since it was opened because its
    /// receive buffer was full; `None` if there were none, or nothing arrived.
    pub fn dropped(&self) -> Option<u32> {
        self.dropped
    }

    /// Receives into at most `most` slots, starting at `first`, and returns how many were filled. A
    /// lower count means that the socket is empty.
    pub(super) fn receive(
        &mut self,
        socket: BorrowedFd<'_>,
        first: usize,
        max: usize,
    ) -> io::Result<usize> {
        let last = BATCH_SLOTS.min(first + max);
        let headers = &mut self.inbound.1[first..last];
        // SAFETY: every header points to its own message buffers, which point to their own slot;
        // all live as long as `self`, which is borrowed mutably.
        let count = unsafe { udp::receive(socket, headers) }?;
        self.dropped = None;
        for slot in first..first + count {
            let buffers = &self.inbound.0[slot];
            let header = &mut self.inbound.1[slot];
            let mut meta = RecvMeta {
                from: address(&buffers.name),
                len: header.msg_len as usize,
                is_truncated: header.msg_hdr.msg_flags & libc::MSG_TRUNC != 0,
                ..RecvMeta::EMPTY
            };
            let dropped = &mut self.dropped;
            for_each_cmsg(&header.msg_hdr, |level, kind, data| match (level, kind) {
                (libc::IPPROTO_IP, udp::IPV4_ADDRESS) => {
                    if let Some((own, is_broadcast)) = udp::parse_destination(data) {
                        meta.to = own.into();
                        meta.is_broadcast = is_broadcast;
                    }
                }
                // For IPv4 on a dual-stack socket, this may be a broadcast address, so `IP_PKTINFO`
                // takes precedence.
                (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO) if meta.to.is_unspecified() => {
                    let to = field::<16>(data, 0).map(|to| Ipv6Addr::from(to).to_canonical());
                    meta.is_broadcast =
                        to.is_some_and(|to| to.is_multicast() || to == Ipv4Addr::BROADCAST);
                    meta.to = to.filter(|_| !meta.is_broadcast).unwrap_or(meta.to);
                }
                other if Some(other) == udp::RECEIVED_SEGMENT => {
                    let segment = field::<4>(data, 0).map_or(0, c_int::from_ne_bytes);
                    meta.segment = u16::try_from(segment).unwrap_or(0);
                }
                other if Some(other) == udp::DROP_COUNT => {
                    *dropped = field::<4>(data, 0).map(u32::from_ne_bytes);
                }
                _ => {}
            });
            if usize::from(meta.segment) >= meta.len {
                meta.segment = 0;
            }
            self.meta[slot] = meta;
            (header.msg_hdr.msg_namelen, header.msg_hdr.msg_controllen) =
                (NAME_BYTES, CONTROL_BYTES as _);
        }
        Ok(count)
    }

    /// Sends datagrams in order, and returns how many were sent. If that is none, the first one
    /// failed.
    pub(super) fn send(
        &mut self,
        socket: BorrowedFd<'_>,
        is_ipv6: bool,
        transmits: &[Transmit],
    ) -> io::Result<usize> {
        // Most upstream sockets send one datagram at a time. `sendto` saves the kernel from copying
        // and checking message headers.
        if let [Transmit { slot, to, from }] = *transmits
            && from.is_unspecified()
            && to.is_ipv6() == is_ipv6
            && self.meta[slot].segment == 0
        {
            sendto(socket, self.bytes(slot), SendFlags::DONTWAIT | NO_SIGNAL, &to)?;
            return Ok(1);
        }
        let transmits = &transmits[..transmits.len().min(BATCH_SLOTS)];
        for (transmit, (buffers, header)) in
            transmits.iter().zip(self.outbound.0.iter_mut().zip(&mut self.outbound.1))
        {
            let RecvMeta { len, segment, .. } = self.meta[transmit.slot];
            let bytes = &mut self.bytes[transmit.slot * SLOT_BYTES..][..len];
            buffers.vector = iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: len };
            header.msg_hdr.msg_namelen = write_address(&mut buffers.name, transmit.to, is_ipv6);
            header.msg_hdr.msg_controllen =
                write_control(&mut buffers.control, transmit.from, segment) as _;
        }
        let headers = &mut self.outbound.1[..transmits.len()];
        // SAFETY: as in `receive`; the kernel only reads what the headers point to.
        unsafe { udp::send(socket, headers) }
    }

    /// Splits a slot with several datagrams: calls `each` for one after the other, as if it had
    /// arrived alone.
    pub fn for_each_segment(&mut self, slot: usize, mut each: impl FnMut(&mut Self)) {
        let whole = self.meta[slot];
        // `each` may make a datagram longer, which would overwrite the next one.
        let mut coalesced = std::mem::take(&mut self.coalesced);
        self.bytes(slot).clone_into(&mut coalesced);
        for datagram in coalesced.chunks(usize::from(whole.segment).max(1)) {
            self.meta[slot] = RecvMeta { len: 0, segment: 0, ..whole };
            self.replace(slot, 0, datagram);
            each(self);
        }
        self.coalesced = coalesced;
        self.meta[slot] = whole;
    }

    /// Reads the next ICMP error from the error queue, if any. The returned part of the datagram
    /// goes into `slot`.
    pub(super) fn next_icmp_error(
        &mut self,
        socket: BorrowedFd<'_>,
        slot: usize,
    ) -> Option<IcmpError> {
        let header = &mut self.inbound.1[slot].msg_hdr;
        // SAFETY: as in `receive`.
        let len = unsafe {
            libc::recvmsg(socket.as_raw_fd(), header, udp::ERROR_QUEUE? | libc::MSG_DONTWAIT)
        };
        let len = usize::try_from(len).ok()?;
        let mut errno = 0;
        for_each_cmsg(header, |level, kind, data| {
            if udp::ICMP_ERRORS.contains(&(level, kind)) {
                // `ee_errno`, the first field of `struct sock_extended_err`.
                errno = field::<4>(data, 0).map_or(0, c_int::from_ne_bytes);
            }
        });
        (header.msg_namelen, header.msg_controllen) = (NAME_BYTES, CONTROL_BYTES as _);
        self.meta[slot] = RecvMeta { len, ..RecvMeta::EMPTY };
        let peer = address(&self.inbound.0[slot].name);
        Some(IcmpError { peer, reason: super::reason(&io::Error::from_raw_os_error(errno)), len })
    }
}

const NAME_BYTES: socklen_t = size_of::<sockaddr_in6>() as socklen_t;
const CONTROL_BYTES: usize = size_of::<ControlBuffer>();

fn zeroed_sockaddr() -> sockaddr_in6 {
    // SAFETY: plain old data, for which zeros are valid.
    unsafe { std::mem::zeroed() }
}

/// A message header that points to these buffers.
fn header(buffers: &mut MessageBuffers) -> Message {
    // SAFETY: plain old data, for which zeros are valid.
    let mut header: msghdr = unsafe { std::mem::zeroed() };
    header.msg_name = (&raw mut buffers.name).cast();
    header.msg_namelen = NAME_BYTES;
    header.msg_iov = &raw mut buffers.vector;
    header.msg_iovlen = 1;
    header.msg_control = buffers.control.as_mut_ptr().cast();
    header.msg_controllen = CONTROL_BYTES as _;
    Message { msg_hdr: header, msg_len: 0 }
}

/// Calls `each` with the level, type and data of every control message that the kernel has written.
fn for_each_cmsg(header: &msghdr, mut each: impl FnMut(c_int, c_int, &[u8])) {
    // SAFETY: the kernel has written well-formed control messages of `msg_controllen` bytes in all
    // to `msg_control`, which these functions walk through (cmsg(3)).
    unsafe {
        let mut next = libc::CMSG_FIRSTHDR(header);
        while let Some(found) = next.as_ref() {
            #[allow(clippy::unnecessary_cast, reason = "with musl, it has another type")]
            let len = (found.cmsg_len as usize).saturating_sub(libc::CMSG_LEN(0) as usize);
            each(
                found.cmsg_level,
                found.cmsg_type,
                std::slice::from_raw_parts(libc::CMSG_DATA(found), len),
            );
            next = libc::CMSG_NXTHDR(header, next);
        }
    }
}

/// The bytes at this offset.
fn field<const N: usize>(data: &[u8], at: usize) -> Option<[u8; N]> {
    data.get(at..)?.first_chunk().copied()
}

fn address(name: &sockaddr_in6) -> SocketAddr {
    if c_int::from(name.sin6_family) == libc::AF_INET {
        // SAFETY: the kernel has written a `sockaddr_in`, which is smaller, and both are plain old
        // data.
        let name = unsafe { &*(&raw const *name).cast::<sockaddr_in>() };
        let ip = Ipv4Addr::from(u32::from_be(name.sin_addr.s_addr));
        return SocketAddr::from((ip, u16::from_be(name.sin_port)));
    }
    let ip = Ipv6Addr::from(name.sin6_addr.s6_addr);
    let port = u16::from_be(name.sin6_port);
    match ip.to_canonical() {
        IpAddr::V4(ip) => SocketAddr::from((ip, port)),
        IpAddr::V6(ip) => SocketAddrV6::new(ip, port, 0, name.sin6_scope_id).into(),
    }
}

/// Writes an address as a socket of this family expects it, and returns its length.
fn write_address(name: &mut sockaddr_in6, address: SocketAddr, is_ipv6: bool) -> socklen_t {
    let port = address.port().to_be();
    let (ip, scope) = match address {
        SocketAddr::V4(address) if !is_ipv6 => {
            // SAFETY: a `sockaddr_in` is smaller, and both are plain old data.
            let name = unsafe { &mut *(&raw mut *name).cast::<sockaddr_in>() };
            name.sin_family = libc::AF_INET as _;
            name.sin_port = port;
            name.sin_addr.s_addr = u32::from(*address.ip()).to_be();
            return size_of::<sockaddr_in>() as socklen_t;
        }
        SocketAddr::V4(address) => (address.ip().to_ipv6_mapped(), 0),
        SocketAddr::V6(address) => (*address.ip(), address.scope_id()),
    };
    *name = zeroed_sockaddr();
    name.sin6_family = libc::AF_INET6 as _;
    name.sin6_port = port;
    name.sin6_addr.s6_addr = ip.octets();
    name.sin6_scope_id = scope;
    NAME_BYTES
}

/// Writes control messages for the source address and the segment size, and returns their length in
/// bytes.
fn write_control(control: &mut ControlBuffer, from: IpAddr, segment: u16) -> usize {
    let mut used = 0;
    let mut push = |level: c_int, kind: c_int, data: &[u8]| {
        // SAFETY: `ControlBuffer` is aligned for a header, and has room for the two messages below.
        unsafe {
            let header = control.as_mut_ptr().cast::<u8>().add(used).cast::<cmsghdr>();
            (*header).cmsg_level = level;
            (*header).cmsg_type = kind;
            (*header).cmsg_len = libc::CMSG_LEN(data.len() as _) as _;
            libc::CMSG_DATA(header).copy_from_nonoverlapping(data.as_ptr(), data.len());
            used += libc::CMSG_SPACE(data.len() as _) as usize;
        }
    };
    match from {
        from if from.is_unspecified() => {}
        // Also on a dual-stack socket: macOS ignores `IPV6_PKTINFO` with a mapped address.
        IpAddr::V4(from) => {
            push(libc::IPPROTO_IP, udp::IPV4_ADDRESS, udp::encode_source(from).as_ref());
        }
        IpAddr::V6(from) => {
            let mut info = [0; 20];
            info[..16].copy_from_slice(&from.octets());
            push(libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, &info);
        }
    }
    // Only a system that can send segments receives them.
    if segment > 0
        && let Some((level, kind)) = udp::SENT_SEGMENT
    {
        push(level, kind, &segment.to_ne_bytes());
    }
    used
}
