//! UDP: the socket of a listener, the sockets towards targets, and batches of datagrams between
//! them.

mod batch;
mod connection;
mod ports;
mod sockets;
mod stream;
#[cfg(test)]
mod tests;
mod tftp;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_types::Reason;
use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::socket::bind_options::BindOptions;
use crate::sys;

pub use batch::{BATCH_SLOTS, Batch, IcmpError, RecvMeta, Transmit};
pub use ports::is_own_socket;
pub use sockets::{Readiness, TargetSocket, TargetSockets};
pub use stream::{DatagramStream, PeerState};
pub use tftp::is_tftp_request;

/// Receive buffer size of a listener. The usual 208 KiB hold 250 small datagrams, which is one
/// millisecond on a busy server. Without privileges, the kernel caps it at `net.core.rmem_max`.
pub const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// How many bytes a listener's receive buffer would get in this process, at most
/// [`RECEIVE_BUFFER_BYTES`].
pub fn available_receive_buffer() -> io::Result<usize> {
    let socket = open((std::net::Ipv4Addr::LOCALHOST, 0).into())?;
    sys::udp::set_receive_buffer(socket.as_fd(), RECEIVE_BUFFER_BYTES);
    // Linux reports twice the size, to include its bookkeeping.
    let reported = socket.recv_buffer_size()? / if cfg!(target_os = "linux") { 2 } else { 1 };
    Ok(reported.min(RECEIVE_BUFFER_BYTES))
}

/// The UDP socket of a listener, on one worker.
#[derive(Debug)]
pub struct DatagramListener {
    socket: AsyncFd<OwnedFd>,
    local: SocketAddr,
}

/// Binds one of a listener's sockets.
pub(crate) fn bind(
    address: SocketAddr,
    options: BindOptions,
    share_port: bool,
) -> io::Result<std::net::UdpSocket> {
    let socket = open(address)?;
    if address.is_ipv6() {
        socket.set_only_v6(!options.dual_stack)?;
    }
    if share_port {
        socket.set_reuse_port(true)?;
    }
    if options.freebind {
        sys::socket::set_freebind(&socket, address.is_ipv4())?;
    }
    set_listener_options(&socket, address)?;
    socket.bind(&SockAddr::from(address))?;
    // This fails if there is no route for the group, which another program may still join.
    let _ = match address {
        _ if !address.ip().is_multicast() => Ok(()),
        SocketAddr::V4(group) => socket.join_multicast_v4(group.ip(), &Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(group) => socket.join_multicast_v6(group.ip(), group.scope_id()),
    };
    Ok(socket.into())
}

/// Sets the options of a listener's socket with this address.
pub(crate) fn set_listener_options(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    sys::udp::set_receive_buffer(socket.as_fd(), RECEIVE_BUFFER_BYTES);
    report_destinations(socket.as_fd(), address)?;
    // Older kernels lack these options, which only costs speed or one metric.
    let _ = sys::udp::enable_gro(socket.as_fd());
    let _ = sys::udp::enable_drop_counter(socket.as_fd());
    Ok(())
}

/// Replies must come from the address that the client sent to, and broadcasts must be recognized.
/// A socket with a single unicast address needs neither.
fn report_destinations(socket: BorrowedFd<'_>, address: SocketAddr) -> io::Result<()> {
    // Connecting sends nothing, and is denied for the broadcast addresses of local networks.
    let is_broadcast = || {
        let connected = open(address).and_then(|probe| probe.connect(&address.into()));
        connected.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    };
    let ip = address.ip();
    let is_shared = ip.is_unspecified() || ip.is_multicast() || ip == Ipv4Addr::BROADCAST;
    if is_shared || (address.is_ipv4() && is_broadcast()) {
        sys::udp::report_destinations(socket, address.is_ipv6())?;
    }
    Ok(())
}

fn open(address: SocketAddr) -> io::Result<Socket> {
    let socket = sys::socket::open(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    sys::udp::allow_large_datagrams(socket.as_fd(), address.is_ipv6())?;
    Ok(socket)
}

impl DatagramListener {
    /// Takes over a UDP socket on this worker.
    pub fn serve(socket: std::net::UdpSocket) -> io::Result<Self> {
        let local = socket.local_addr()?;
        // The socket may come from an older version.
        report_destinations(socket.as_fd(), local)?;
        let socket = sys::register_fd(OwnedFd::from(socket), Interest::READABLE)?;
        Ok(Self { socket, local })
    }

    /// The address that it is bound to.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// A second descriptor of the socket, for another process.
    pub fn share(&self) -> io::Result<OwnedFd> {
        self.socket.get_ref().try_clone()
    }

    /// Receives what has arrived, and returns how many slots were filled, from the first on.
    pub fn poll_receive(&self, cx: &mut Context<'_>, batch: &mut Batch) -> Poll<io::Result<usize>> {
        loop {
            let mut readiness = ready!(self.socket.poll_read_ready(cx))?;
            match batch.receive(readiness.get_inner().as_fd(), 0, BATCH_SLOTS) {
                Ok(count) => {
                    if count < BATCH_SLOTS {
                        readiness.clear_ready();
                    }
                    return Poll::Ready(Ok(count));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => readiness.clear_ready(),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    /// Sends datagrams; `failed` is called for each that could not be sent.
    pub fn send(
        &self,
        batch: &mut Batch,
        transmits: &[Transmit],
        failed: impl FnMut(&Transmit, Reason),
    ) {
        send(self.socket.get_ref().as_fd(), self.local.is_ipv6(), batch, transmits, failed);
    }
}

/// Sends as much as possible without blocking. If the send buffer is full, datagrams are dropped:
/// newer ones are more useful to the receiver than delayed ones.
fn send(
    socket: BorrowedFd<'_>,
    is_ipv6: bool,
    batch: &mut Batch,
    mut transmits: &[Transmit],
    mut failed: impl FnMut(&Transmit, Reason),
) {
    // An unread ICMP error for an earlier datagram fails the next send, even an unrelated one.
    let mut stale = 2;
    while let [first, rest @ ..] = transmits {
        let error = match batch.send(socket, is_ipv6, transmits) {
            Ok(sent @ 1..) => {
                (transmits, stale) = (&transmits[sent..], 2);
                continue;
            }
            Ok(0) => io::Error::from(io::ErrorKind::WouldBlock),
            Err(error) => error,
        };
        if error.kind() == io::ErrorKind::Interrupted || (stale > 0 && may_be_stale_error(&error)) {
            stale -= u8::from(stale > 0);
            continue;
        }
        transmits = rest;
        if batch.meta(first.slot).segment == 0 {
            failed(first, reason(&error));
            continue;
        }
        // Not every interface supports segmentation offload.
        batch.for_each_segment(first.slot, |batch| {
            if let Err(error) = batch.send(socket, is_ipv6, std::slice::from_ref(first)) {
                failed(first, reason(&error));
            }
        });
    }
}

/// Whether the error may belong to an earlier datagram.
fn may_be_stale_error(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(
            libc::ECONNREFUSED
                | libc::EHOSTUNREACH
                | libc::ENETUNREACH
                | libc::EMSGSIZE
                | libc::EPROTO
        )
    )
}

/// The reason to report when a datagram could not be sent.
fn reason(error: &io::Error) -> Reason {
    match error.raw_os_error() {
        Some(libc::ECONNREFUSED) => Reason::ConnectRefused,
        Some(libc::EMSGSIZE) => Reason::DatagramTooLarge,
        Some(
            libc::ENETUNREACH
            | libc::EHOSTUNREACH
            | libc::EADDRNOTAVAIL
            | libc::ENETDOWN
            | libc::EHOSTDOWN,
        ) => Reason::Unreachable,
        Some(libc::EACCES | libc::EPERM) => Reason::ConnectForbidden,
        _ if error.kind() == io::ErrorKind::WouldBlock => Reason::Overloaded,
        Some(libc::ENOBUFS | libc::ENOMEM) => Reason::Overloaded,
        _ => Reason::ConnectFailed,
    }
}

/// A UDP socket with a single peer, for probes.
#[derive(Debug)]
pub struct DatagramSocket(tokio::net::UdpSocket);

impl DatagramSocket {
    /// A socket for this target, with the pool's source address if there is one.
    pub fn connect(to: SocketAddr, source: Option<IpAddr>) -> io::Result<Self> {
        let socket = open(to)?;
        if let Some(source) = source.filter(|source| source.is_ipv4() == to.is_ipv4()) {
            socket.bind(&SocketAddr::new(source, 0).into())?;
        }
        // Otherwise the kernel reports a closed port, but not a machine that is unreachable.
        sys::udp::enable_icmp_errors(socket.as_fd(), to.is_ipv6())?;
        socket.connect(&to.into())?;
        Ok(Self(tokio::net::UdpSocket::from_std(socket.into())?))
    }

    /// Sends a datagram.
    pub async fn send(&self, bytes: &[u8]) -> io::Result<()> {
        self.0.send(bytes).await.map(drop)
    }

    /// Receives the next datagram, truncated to the buffer's size.
    pub async fn receive(&self, into: &mut [u8]) -> io::Result<usize> {
        self.0.recv(into).await
    }

    /// Waits up to `within` for an ICMP error.
    pub async fn wait_for_icmp_error(&self, within: Duration) -> io::Result<()> {
        match tokio::time::timeout(within, self.0.recv(&mut [0; 1])).await {
            Ok(response) => response.map(drop),
            Err(_) => Ok(()),
        }
    }
}
