//! Direct server return.

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use evenkeel_types::PoolName;

/// Packets are forwarded with their addresses unchanged, and targets reply to their clients
/// directly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DsrService {
    /// From `bind`. They do not overlap.
    pub addresses: Vec<ServiceAddr>,
    /// Where packets go. `None` only if the configuration is invalid.
    pub pool: Option<PoolName>,
    /// The interface on which packets arrive and leave.
    pub interface: String,
    /// How they get to a target.
    pub mode: DsrMode,
    /// Which ones are forwarded.
    pub transport: DsrTransport,
    /// Respond to ARP and NDP for the addresses.
    pub announce: bool,
    /// Where the program runs. The same for all listeners of an interface.
    pub xdp: XdpMode,
    /// An absolute path in a BPF file system. The same for all listeners of an interface.
    pub pin_directory: String,
    /// A flow expires after this time without a packet from its client; `None`: only when its slot
    /// is needed.
    pub idle_timeout: Option<Duration>,
    /// `idle_timeout` is written in the configuration, and so applies after a single datagram too.
    pub is_idle_timeout_set: bool,
}

/// An address with one port, a range, or all of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceAddr {
    /// A unicast address.
    pub ip: IpAddr,
    /// Not empty.
    pub ports: RangeInclusive<u16>,
}

impl fmt::Display for ServiceAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip {
            IpAddr::V4(ip) => write!(f, "{ip}:")?,
            IpAddr::V6(ip) => write!(f, "[{ip}]:")?,
        }
        match (*self.ports.start(), *self.ports.end()) {
            (0, u16::MAX) => f.write_str("*"),
            (first, last) if first == last => write!(f, "{first}"),
            (first, last) => write!(f, "{first}-{last}"),
        }
    }
}

/// How a packet gets to its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DsrMode {
    /// With the target's Ethernet address.
    L2,
    /// Inside another IP packet.
    Ipip,
}

/// Which protocols a DSR listener forwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DsrTransport {
    /// TCP and UDP.
    Both,
    /// Only TCP.
    Tcp,
    /// Only UDP.
    Udp,
}

impl DsrTransport {
    /// Their numbers in IP headers.
    pub const fn numbers(self) -> &'static [u8] {
        match self {
            Self::Both => &[6, 17],
            Self::Tcp => &[6],
            Self::Udp => &[17],
        }
    }
}

/// Where an XDP program runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum XdpMode {
    /// In the driver if that works.
    Auto,
    /// In the driver.
    Native,
    /// Behind any driver.
    Generic,
}
