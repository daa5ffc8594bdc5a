//! Addresses on 127.0.0.1 without a server: reserved ports and black holes.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

/// A TCP port of 127.0.0.1 that the kernel assigns to no other socket while this exists. Any server
/// that sets `SO_REUSEADDR` can listen on it, there or on all addresses; until then, connections
/// are refused. Displayed as a target for a configuration.
#[derive(Debug)]
pub struct ReservedPort {
    addr: SocketAddr,
    _hold: Socket,
}

impl ReservedPort {
    /// The address.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }
}

impl fmt::Display for ReservedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.addr.fmt(f)
    }
}

/// Reserves a port for a server that cannot report which port the kernel chose.
pub fn reserve_port() -> ReservedPort {
    let everywhere = [IpAddr::from(Ipv6Addr::UNSPECIFIED), Ipv4Addr::UNSPECIFIED.into()];
    // Without IPv6, only the second works.
    let hold =
        everywhere.into_iter().find_map(|address| bind_socket((address, 0).into()).ok()).unwrap();
    ReservedPort { addr: (Ipv4Addr::LOCALHOST, addr_of(&hold).port()).into(), _hold: hold }
}

/// An address that neither accepts nor refuses connections: its accept queue is full, so the kernel
/// drops every further SYN. Displayed as a target for a configuration.
#[derive(Debug)]
pub struct BlackHole {
    addr: SocketAddr,
    _held: (Socket, Vec<TcpStream>),
}

impl BlackHole {
    /// On a port of 127.0.0.1 that the kernel chooses.
    #[expect(clippy::new_without_default, reason = "it opens sockets; that is no default value")]
    pub fn new() -> Self {
        let listener = bind_socket(any_port()).unwrap();
        listener.listen(0).unwrap();
        let addr = addr_of(&listener);
        let mut waiting = Vec::new();
        while let Ok(stream) = TcpStream::connect_timeout(&addr, Duration::from_millis(300)) {
            waiting.push(stream);
            assert!(waiting.len() < 8, "the accept queue of {addr} does not fill");
        }
        Self { addr, _held: (listener, waiting) }
    }

    /// The address.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }
}

impl fmt::Display for BlackHole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.addr.fmt(f)
    }
}

/// A port of 127.0.0.1 that the kernel chooses.
pub(crate) fn any_port() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 0))
}

/// A TCP socket bound to `addr`. Others of ours can be bound there too, as long as it does not
/// listen.
pub(crate) fn bind_socket(addr: SocketAddr) -> io::Result<Socket> {
    crate::admit_test();
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&addr.into())?;
    Ok(socket)
}

/// Where a TCP socket is bound.
pub(crate) fn addr_of(socket: &Socket) -> SocketAddr {
    socket.local_addr().unwrap().as_socket().unwrap()
}
