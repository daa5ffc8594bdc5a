//! Unix sockets that are known by a name instead of a path. An abstract socket needs no writable
//! folder, belongs to the network namespace, and ends with its process.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};

/// Listens under a name; `AddrInUse` if another process does.
pub fn bind_named(name: &str) -> io::Result<UnixListener> {
    UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)
}

/// Connects to a name; `ConnectionRefused` if nothing listens.
pub fn connect_named(name: &str) -> io::Result<UnixStream> {
    UnixStream::connect_addr(&SocketAddr::from_abstract_name(name)?)
}
