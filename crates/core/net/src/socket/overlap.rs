//! Finds a TCP listener on an overlapping address, such as `127.0.0.1:80` for `:80`.
//!
//! Linux refuses such a binding. With `SO_REUSEADDR`, macOS and FreeBSD allow it, and the more
//! specific socket silently gets the clients.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

/// The address is our own, so only a firewall delays the response.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// For a wildcard address, this finds only listeners that loopback reaches.
pub(super) fn has_listener(address: SocketAddr, dual_stack: bool) -> bool {
    let ip = match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        specific => specific,
    };
    let port = address.port();
    is_accepting((ip, port).into())
        || dual_stack && is_accepting((Ipv4Addr::LOCALHOST, port).into())
}

fn is_accepting(address: SocketAddr) -> bool {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None);
    let bound = socket.and_then(|socket| socket.bind(&address.into()));

    // Without `SO_REUSEADDR`, closed connections in TIME_WAIT also count as a use.
    bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
        && TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_socket_that_listens_is_found() {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).unwrap();
        let port = socket.local_addr().unwrap().as_socket().unwrap().port();
        assert!(!has_listener((Ipv4Addr::UNSPECIFIED, port).into(), false));

        socket.listen(8).unwrap();
        assert!(has_listener((Ipv4Addr::UNSPECIFIED, port).into(), false));
        assert!(has_listener((Ipv6Addr::UNSPECIFIED, port).into(), true));
    }
}
