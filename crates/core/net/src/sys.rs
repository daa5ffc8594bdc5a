//! System calls that no library wraps. This file has every `unsafe` block of the product, except
//! for those that move many datagrams at once (`datagram::batch`), and those about the process
//! itself (`process`).
#![allow(unsafe_code)]

use std::io;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use rustix::pipe::{PipeFlags, SpliceFlags};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::SockAddr;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::fd_reserve;

/// How many CPUs this process may use, by its affinity mask and its cgroup's quota; at least 1.
pub fn cpu_count() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get)
}

/// The host name of this machine, if it can be read.
pub fn host_name() -> Option<String> {
    Some(std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim().to_owned())
}

/// Lowers this thread's priority: if others want the same core, it gets a tenth of it. For
/// background work beside busy workers. Without privileges, this cannot be undone.
pub fn lower_thread_priority() {
    // For Linux, "process" means thread here. If this is not allowed, the thread simply keeps its
    // priority.
    let _ = rustix::process::setpriority_process(None, 10);
}

/// Whole seconds of `CLOCK_MONOTONIC`, the clock that BPF programs use.
pub fn monotonic_seconds() -> u32 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel writes one `timespec`, which outlives the call.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut time) };
    u32::try_from(time.tv_sec).unwrap_or_default()
}

/// Disables huge pages for this process, whatever the system's setting. They speed up programs that
/// use gigabytes; ours uses megabytes, of which they took twice as many without making it faster.
pub fn disable_huge_pages() {
    // Fails on kernels without huge pages, which is fine.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Ignores these signals for the whole process, as if they had not been sent (signal(7)).
pub fn ignore_signals(signals: &[i32]) {
    for signal in signals {
        // SAFETY: no handler is installed, so none of our code runs when a signal arrives.
        unsafe { libc::signal(*signal, libc::SIG_IGN) };
    }
}

/// Raises the soft limit of open file descriptors to the hard one, and returns the new limit
/// (`u64::MAX`: none). A balancer needs two descriptors per connection, and the usual soft limit of
/// 1024 dates from `select`.
pub fn raise_descriptor_limit() -> io::Result<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if limit.current != limit.maximum {
        setrlimit(Resource::Nofile, raised)?;
    }
    Ok(raised.current.unwrap_or(u64::MAX))
}

/// Returns this thread's unused memory from mimalloc to the system. By itself, mimalloc does that
/// only when something is freed, and in a process that is idle after a peak, nothing is.
#[cfg(feature = "mimalloc")]
pub fn release_heap() {
    // SAFETY: may be called by any thread at any time, and touches no memory in use.
    unsafe { libmimalloc_sys::mi_collect(true) }
}

/// Registers a socket with this thread's runtime.
pub fn register_fd(socket: OwnedFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an `OwnedFd` is open, refers to the same file as long as it lives, and belongs to the
    // AsyncFd alone.
    Ok(unsafe { AsyncFd::register_with_interest(socket, interest) }?)
}

/// The same for a socket that other threads may duplicate.
pub(crate) fn register_shared_fd(
    socket: OwnedFd,
    interest: Interest,
) -> io::Result<AsyncFd<std::sync::Arc<OwnedFd>>> {
    // SAFETY: the descriptor stays open and the same while the AsyncFd has its `Arc`.
    Ok(unsafe { AsyncFd::register_with_interest(std::sync::Arc::new(socket), interest) }?)
}

/// A pipe for `splice`; both ends are non-blocking.
#[derive(Debug)]
pub(crate) struct Pipe {
    read: OwnedFd,
    write: OwnedFd,
}

/// The requested pipe capacity; a larger pipe needs fewer calls per byte. With the usual limits, an
/// unprivileged process gets 64 such pipes (pipe(7), `pipe-user-pages-soft`); further ones have the
/// default 64 KiB.
const PIPE_BYTES: usize = 1 << 20;

impl Pipe {
    pub(crate) fn new() -> io::Result<Self> {
        let (read, write) = rustix::pipe::pipe_with(PipeFlags::NONBLOCK | PipeFlags::CLOEXEC)?;
        fd_reserve::allow(&write)?;
        let _ = rustix::pipe::fcntl_setpipe_size(&write, PIPE_BYTES);
        Ok(Self { read, write })
    }

    /// Moves up to `len` bytes from a socket into the pipe, without copying them through user
    /// space.
    pub(crate) fn fill_from(
        &self,
        socket: BorrowedFd<'_>,
        len: usize,
    ) -> rustix::io::Result<usize> {
        rustix::pipe::splice(socket, None, &self.write, None, len, SPLICE_FLAGS)
    }

    /// Copies bytes out of the pipe.
    pub(crate) fn read(&self, space: &mut [u8]) -> rustix::io::Result<usize> {
        rustix::io::read(&self.read, space)
    }

    /// Distinguishes it from other open pipes.
    #[cfg(test)]
    pub(crate) fn id(&self) -> std::os::fd::RawFd {
        self.read.as_raw_fd()
    }

    /// Moves up to `len` bytes from the pipe into a socket.
    pub(crate) fn drain_into(
        &self,
        socket: BorrowedFd<'_>,
        len: usize,
    ) -> rustix::io::Result<usize> {
        rustix::pipe::splice(&self.read, None, socket, None, len, SPLICE_FLAGS)
    }
}

const SPLICE_FLAGS: SpliceFlags = SpliceFlags::MOVE.union(SpliceFlags::NONBLOCK);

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

/// Sets a socket's receive buffer size. Without privileges, it is capped by a system-wide limit.
pub(crate) fn set_receive_buffer(socket: BorrowedFd<'_>, bytes: usize) {
    let bytes = libc::c_int::try_from(bytes).unwrap_or(libc::c_int::MAX);
    if set_option(socket, libc::SOL_SOCKET, libc::SO_RCVBUFFORCE, bytes).is_err() {
        let _ = set_option(socket, libc::SOL_SOCKET, libc::SO_RCVBUF, bytes);
    }
}

/// Makes the kernel report each datagram's destination address.
pub(crate) fn enable_pktinfo(socket: BorrowedFd<'_>, is_ipv6: bool) -> io::Result<()> {
    match is_ipv6 {
        true => set_option(socket, libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO, 1),
        false => set_option(socket, libc::IPPROTO_IP, libc::IP_PKTINFO, 1),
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

/// IPv4 datagrams may be fragmented on their way.
pub(crate) fn allow_fragmentation(socket: BorrowedFd<'_>) -> io::Result<()> {
    set_option(socket, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_DONT)
}

fn set_option(
    socket: BorrowedFd<'_>,
    level: libc::c_int,
    option: libc::c_int,
    value: libc::c_int,
) -> io::Result<()> {
    // SAFETY: `value` outlives the call, and its size is passed along.
    let done = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            level,
            option,
            (&raw const value).cast(),
            size_of::<libc::c_int>() as libc::socklen_t,
        )
    };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Lets the kernel compute and check the checksum at this offset of the messages of an IPv6
/// protocol (RFC 3542 §3.1).
pub(crate) fn set_checksum_offset(socket: BorrowedFd<'_>, offset: libc::c_int) -> io::Result<()> {
    set_option(socket, libc::IPPROTO_IPV6, libc::IPV6_CHECKSUM, offset)
}

/// An address for frames that leave by the interface with this index.
pub(crate) fn link_address(index: u32) -> io::Result<SockAddr> {
    // SAFETY: the storage is zeroed, large enough and aligned for any address, and the length is
    // that of what is written.
    let ((), address) = unsafe {
        SockAddr::try_init(|storage, len| {
            let link = storage.cast::<libc::sockaddr_ll>();
            (*link).sll_family = libc::AF_PACKET as libc::c_ushort;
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
            message.msg_controllen = size_of_val(&control);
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

/// How many of our bytes the peer has acknowledged on this TCP connection (RFC 4898
/// `tcpEStatsAppHCThruOctetsAcked`; Linux counts the SYN as one).
pub(crate) fn tcp_bytes_acked(socket: BorrowedFd<'_>) -> io::Result<u64> {
    tcp_info(socket, 120)
}

/// Bytes received on this TCP connection, read or not (RFC 4898 `tcpEStatsAppHCThruOctetsReceived`;
/// Linux counts the FIN as one).
pub(crate) fn tcp_bytes_received(socket: BorrowedFd<'_>) -> io::Result<u64> {
    tcp_info(socket, 128)
}

/// Bytes written to this TCP connection that the kernel has not sent yet.
pub(crate) fn tcp_unsent_bytes(socket: BorrowedFd<'_>) -> io::Result<u32> {
    // `tcpi_notsent_bytes` is the first of two 32-bit fields.
    let [a, b, c, d, ..] = tcp_info(socket, 144)?.to_ne_bytes();
    Ok(u32::from_ne_bytes([a, b, c, d]))
}

/// A field of `struct tcp_info` (uapi/linux/tcp.h): 8 one-byte fields, 24 u32, then u64
/// pacing_rate, max_pacing_rate, bytes_acked, bytes_received.
fn tcp_info(socket: BorrowedFd<'_>, offset: usize) -> io::Result<u64> {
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
    if (len as usize) < offset + 8 {
        return Err(io::Error::from(io::ErrorKind::Unsupported));
    }
    Ok(info[offset / 8])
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

    #[test]
    fn splice_moves_bytes_through_a_pipe() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (server, _) = listener.accept().unwrap();
        client.write_all(b"hello").unwrap();
        let pipe = Pipe::new().unwrap();
        server.peek(&mut [0; 1]).unwrap();
        assert_eq!(pipe.fill_from(server.as_fd(), 100).unwrap(), 5);
        assert_eq!(pipe.drain_into(server.as_fd(), 5).unwrap(), 5);
        let mut back = [0; 5];
        client.read_exact(&mut back).unwrap();
        assert_eq!(&back, b"hello");
    }

    #[test]
    fn there_is_a_cpu_and_a_descriptor_limit() {
        assert!(cpu_count() >= 1);
        assert!(raise_descriptor_limit().unwrap() >= 64);
    }
}
