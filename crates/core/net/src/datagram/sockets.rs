//! Upstream UDP sockets. There may be thousands, so one task polls them all through one epoll
//! or kqueue instance.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_types::Reason;
use mio::unix::SourceFd;
use socket2::SockAddr;
use tokio::io::unix::AsyncFd;

use super::batch::{Batch, IcmpError, Transmit};
use super::connection::Connection;
use super::ports::{LocalPortGuard, OPEN_SOCKETS};
use crate::{fd_reserve, sys};

/// An upstream socket. Unless it is connected, it may have a flow with each of many targets.
#[derive(Debug)]
pub struct TargetSocket {
    socket: OwnedFd,
    is_ipv6: bool,
    connection: Option<Box<Connection>>,
    _port: LocalPortGuard,
}

impl TargetSocket {
    /// Lets it send from any address, such as that of a client.
    ///
    /// # Errors
    /// `PermissionDenied` without the capability `CAP_NET_ADMIN`.
    pub fn make_transparent(&self) -> io::Result<()> {
        sys::socket::set_transparent(self.socket.as_fd(), !self.is_ipv6)
    }

    /// Sends datagrams; `failed` is called for each that could not be sent.
    pub fn send(
        &self,
        batch: &mut Batch,
        transmits: &[Transmit],
        failed: impl FnMut(&Transmit, Reason),
    ) {
        match self.connection() {
            Some(connection) => connection.send(self.socket.as_fd(), batch, transmits, failed),
            None => super::send(self.socket.as_fd(), self.is_ipv6, batch, transmits, failed),
        }
    }

    /// Receives into at most `most` slots, starting at `first`, and returns how many were filled. A
    /// lower count means that the socket is empty.
    pub fn receive(&self, batch: &mut Batch, first: usize, max: usize) -> usize {
        // A pending ICMP error is returned first, and only once.
        for _ in 0..3 {
            match batch.receive(self.socket.as_fd(), first, max) {
                Ok(count) => return count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return 0,
                Err(_) => {}
            }
        }
        0
    }

    /// Reads the next ICMP error, if any. The returned part of the datagram goes into `slot`.
    pub fn next_icmp_error(&self, batch: &mut Batch, slot: usize) -> Option<IcmpError> {
        match self.connection() {
            Some(connection) => connection.next_icmp_error(self.socket.as_fd(), batch, slot),
            None => batch.next_icmp_error(self.socket.as_fd(), slot),
        }
    }

    #[inline]
    fn connection(&self) -> Option<&Connection> {
        self.connection.as_deref().filter(|_| TargetSockets::NEEDS_CONNECTING)
    }
}

/// A readiness event of a socket.
#[derive(Debug, Clone, Copy)]
pub struct Readiness {
    /// The token that the socket was registered with.
    pub token: u64,
    /// ICMP errors may be queued for the socket.
    pub has_errors: bool,
}

/// A set of upstream sockets.
pub struct TargetSockets {
    poller: AsyncFd<mio::Poll>,
    events: mio::Events,
}

impl std::fmt::Debug for TargetSockets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TargetSockets").field("poller", &self.poller).finish_non_exhaustive()
    }
}

/// How many ready sockets one call reports.
const MAX_EVENTS: usize = 64;

impl TargetSockets {
    /// Whether only connected sockets get ICMP errors on this system.
    pub const NEEDS_CONNECTING: bool = sys::udp::ERROR_QUEUE.is_none();

    /// Creates an empty set.
    pub fn new() -> io::Result<Self> {
        Ok(Self { poller: sys::nested_poller()?, events: mio::Events::with_capacity(MAX_EVENTS) })
    }

    /// Whether all sets together have half of the workers' descriptors. A single datagram can
    /// occupy one for a long time, so the other half is left to connections.
    pub fn have_used_their_share() -> bool {
        OPEN_SOCKETS.load(Relaxed) >= fd_reserve::usable_count() / 2
    }

    /// Opens a socket with this local address (unspecified for any) and registers it under a token.
    /// A socket with a `peer` must not send to any other, and may get replies only from that one.
    pub fn open(
        &self,
        source: IpAddr,
        peer: Option<SocketAddr>,
        token: u64,
    ) -> io::Result<TargetSocket> {
        let address = SocketAddr::new(source, 0);
        let socket = super::open(address)?;
        fd_reserve::allow(&socket)?;
        if address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        sys::udp::enable_icmp_errors(socket.as_fd(), address.is_ipv6())?;
        let _ = sys::udp::enable_gro(socket.as_fd());
        socket.bind(&SockAddr::from(address))?;
        if let Some(peer) = peer.filter(|_| Self::NEEDS_CONNECTING) {
            // If there is no route, the socket stays unconnected, and sending reports the error.
            let _ = socket.connect(&peer.into());
        }
        self.watch(socket.into(), source, peer, token)
    }

    /// Watches a socket that has this local address and is connected to `peer` or not at all. It may
    /// have been opened by another process for the same target.
    pub fn watch(
        &self,
        socket: OwnedFd,
        source: IpAddr,
        peer: Option<SocketAddr>,
        token: u64,
    ) -> io::Result<TargetSocket> {
        let view = socket2::SockRef::from(&socket);
        let is_connected = Self::NEEDS_CONNECTING && view.peer_addr().is_ok();
        // Connecting replaces an unspecified local address with that of the route.
        let is_expected = |address: &SocketAddr| match is_connected {
            true => peer.is_some() && (source.is_unspecified() || address.ip() == source),
            false => address.ip() == source,
        };
        let address = view.local_addr()?.as_socket();
        let address = address.filter(is_expected).ok_or(io::ErrorKind::InvalidInput)?;
        let connection =
            peer.filter(|_| is_connected).map(|peer| Box::new(Connection::new(peer, source)));
        // Edge-triggered, so the reader must drain the socket.
        self.poller.get_ref().registry().register(
            &mut SourceFd(&socket.as_raw_fd()),
            mio::Token(usize::try_from(token).map_err(io::Error::other)?),
            mio::Interest::READABLE,
        )?;
        Ok(TargetSocket {
            socket,
            is_ipv6: address.is_ipv6(),
            connection,
            _port: LocalPortGuard::new(address, is_connected),
        })
    }

    /// Deregisters a socket so that it can be passed to another process.
    pub fn release(&self, socket: TargetSocket) -> OwnedFd {
        let _ =
            self.poller.get_ref().registry().deregister(&mut SourceFd(&socket.socket.as_raw_fd()));
        socket.socket
    }

    /// Collects the sockets that are readable. The caller must drain each one.
    pub fn poll_ready(
        &mut self,
        cx: &mut Context<'_>,
        ready: &mut Vec<Readiness>,
    ) -> Poll<io::Result<()>> {
        loop {
            let mut readiness = ready!(self.poller.poll_read_ready_mut(cx))?;
            readiness.get_inner_mut().poll(&mut self.events, Some(Duration::ZERO))?;
            let count = self.events.iter().count();
            if count < MAX_EVENTS {
                readiness.clear_ready();
            }
            if count > 0 {
                let of = |event: &mio::event::Event| Readiness {
                    token: event.token().0 as u64,
                    // kqueue reports a pending error only as readability.
                    has_errors: event.is_error() || Self::NEEDS_CONNECTING,
                };
                ready.extend(self.events.iter().map(of));
                return Poll::Ready(Ok(()));
            }
        }
    }
}
