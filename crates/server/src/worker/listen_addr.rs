//! Where a socket listens.

use std::fmt;
use std::str::FromStr;

use evenkeel_config::{Listener, Protocol};
use evenkeel_net::Transport;
use evenkeel_types::{AddrError, BindAddr};

/// An address, for TCP or for UDP.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct ListenAddr {
    pub(crate) transport: Transport,
    pub(crate) address: BindAddr,
}

impl ListenAddr {
    /// All addresses that this listener is configured to listen on.
    pub(crate) fn all(listener: &Listener) -> impl Iterator<Item = Self> + '_ {
        let transports: &[Transport] = match listener.protocol() {
            Protocol::Udp => &[Transport::Datagram],
            Protocol::Dsr => &[],
            Protocol::Dns => &[Transport::Stream, Transport::Datagram],
            Protocol::Tcp | Protocol::Http | Protocol::Tunnel => &[Transport::Stream],
        };
        listener.bind.iter().flat_map(move |address| {
            transports.iter().map(move |&transport| Self { transport, address: address.clone() })
        })
    }

    /// `None` for a unix socket.
    pub(crate) fn port(&self) -> Option<u16> {
        match &self.address {
            BindAddr::Ip(addr) => Some(addr.port()),
            BindAddr::Any(port) => Some(*port),
            BindAddr::Unix(_) => None,
        }
    }

    /// Removes the file that a unix socket leaves behind.
    pub(crate) fn unlink(&self) {
        if let BindAddr::Unix(path) = &self.address {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Marks UDP addresses in the text form, which is sent to other processes.
const UDP_PREFIX: &str = "udp:";

impl fmt::Display for ListenAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = if self.transport == Transport::Datagram { UDP_PREFIX } else { "" };
        write!(f, "{prefix}{}", self.address)
    }
}

impl FromStr for ListenAddr {
    type Err = AddrError;

    fn from_str(text: &str) -> Result<Self, AddrError> {
        let (transport, address) = match text.strip_prefix(UDP_PREFIX) {
            Some(address) => (Transport::Datagram, address),
            None => (Transport::Stream, text),
        };
        Ok(Self { transport, address: address.parse()? })
    }
}
