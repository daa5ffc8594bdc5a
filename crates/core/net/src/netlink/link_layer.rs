//! Local network access below TCP and UDP: interfaces, their addresses, and raw sockets. Needs the
//! capabilities `CAP_NET_ADMIN` and `CAP_NET_RAW`.

use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use libc::{
    BPF_ABS, BPF_B, BPF_H, BPF_IND, BPF_JEQ, BPF_JMP, BPF_JSET, BPF_LD, BPF_LDX, BPF_MSH, BPF_RET,
};
use socket2::{Domain, InterfaceIndexOrAddress, Protocol, SockAddr, SockFilter, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::netlink::interface::{self, InterfaceAddress, Link, Neighbour};
use crate::netlink::raw;
use crate::sys;

/// Packets are sent with this hop limit, so a lower one shows that they have passed a router.
const HOP_LIMIT: u32 = 255;
/// The offset at which a socket filter reads the type of a frame.
const ETHER_TYPE: u32 = (libc::SKF_AD_OFF + libc::SKF_AD_PROTOCOL).cast_unsigned();

/// Whether this process has the capabilities that this module needs.
pub fn has_network_capabilities() -> bool {
    use rustix::thread::{CapabilitySet, capabilities};
    let needed = CapabilitySet::NET_ADMIN | CapabilitySet::NET_RAW;
    capabilities(None).is_ok_and(|own| own.effective.contains(needed))
}

/// A network interface, as it was when it was read.
#[derive(Debug, Clone)]
pub struct Interface {
    name: String,
    link: Link,
    addresses: Vec<InterfaceAddress>,
}

impl Interface {
    /// The interface with this name, as it is now.
    pub fn find(name: &str) -> io::Result<Self> {
        let link = interface::link(name)?;
        Ok(Self { name: name.to_owned(), link, addresses: interface::addresses(link.index)? })
    }

    /// Reads it again, even if it has been renamed. Fails if it has been removed.
    pub fn refresh(&mut self) -> io::Result<()> {
        self.link = interface::link_by_index(self.index())?;
        self.addresses = interface::addresses(self.index())?;
        Ok(())
    }

    /// Its index. An interface that is removed and added again gets a new one.
    pub fn index(&self) -> u32 {
        self.link.index
    }

    /// Its Ethernet address; 0 if it has none.
    pub fn mac(&self) -> [u8; 6] {
        self.link.mac
    }

    /// Whether it is administratively up.
    pub fn is_up(&self) -> bool {
        self.link.flags & libc::IFF_UP != 0
    }

    /// Whether it has a carrier and is operational (RFC 2863).
    pub fn is_running(&self) -> bool {
        let needed = libc::IFF_LOWER_UP | libc::IFF_RUNNING;
        self.link.flags & needed == needed
    }

    /// How often it has lost or regained its carrier.
    pub fn carrier_changes(&self) -> u32 {
        self.link.carrier_changes
    }

    /// Its addresses, the primary one first.
    pub fn addresses(&self) -> &[InterfaceAddress] {
        &self.addresses
    }

    /// Reads how many frames it has received, before any firewall. 0 if its driver does not count.
    pub fn read_received_frames(&self) -> io::Result<u64> {
        Ok(interface::link_by_index(self.index())?.received_frames)
    }

    /// Reads the neighbours that the kernel has resolved on it.
    pub fn read_neighbours(&self) -> io::Result<Vec<Neighbour>> {
        interface::neighbours(self.index())
    }

    /// Adds an address with this lifetime, in whole seconds. Call it again to renew the lifetime:
    /// if this process dies, the kernel removes the address. An IPv6 address is added as deprecated.
    pub fn add_address(&self, address: InterfaceAddress, time: Duration) -> io::Result<()> {
        interface::add_address(self.index(), address, time)
    }

    /// Makes the kernel keep the other addresses of a network when its primary one is removed.
    pub fn promote_secondaries(&self) -> io::Result<()> {
        interface::promote_secondaries(self.index())
    }

    /// Removes an address.
    pub fn remove_address(&self, address: IpAddr, prefix: u8) -> io::Result<()> {
        interface::remove_address(self.index(), address, prefix)
    }

    /// Returns the macvlan interface on top of this one with this Ethernet address. If it is
    /// missing, it is created in the down state.
    pub fn ensure_macvlan(&self, name: &str, mac: [u8; 6]) -> io::Result<Self> {
        match Self::find(name) {
            Ok(found) if found.mac() == mac => Ok(found),
            _ => interface::add_macvlan(name, self.index(), mac).and_then(|()| Self::find(name)),
        }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Sets it up or down.
    pub fn set_up(&self, is_up: bool) -> io::Result<()> {
        interface::set_link(self.index(), is_up)
    }

    /// Removes an interface that [`Interface::ensure_macvlan`] created.
    pub fn remove(&self) -> io::Result<()> {
        interface::remove_link(self.index())
    }

    /// Opens a packet socket on this interface.
    pub fn packet_socket(&self) -> io::Result<PacketSocket> {
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), None)?;
        Ok(PacketSocket { socket, interface: raw::link_address(self.index(), 0)? })
    }
}

/// Sends Ethernet frames. Keep it open: closing it blocks for milliseconds.
#[derive(Debug)]
pub struct PacketSocket {
    socket: Socket,
    interface: SockAddr,
}

impl PacketSocket {
    /// Sends a frame. If the interface's queue is full, the frame is dropped, as it could be on the
    /// wire.
    pub fn send(&self, frame: &[u8]) -> io::Result<()> {
        match self.socket.send_to(frame, &self.interface) {
            Err(error) if matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::ENOBUFS)) => {
                Ok(())
            }
            sent => sent.map(drop),
        }
    }
}

/// Gets copies of the packets of one IP protocol on an interface, even of those that the firewall then
/// drops. Closing it blocks for milliseconds.
#[derive(Debug)]
pub struct PacketTap {
    socket: Socket,
    is_ipv4: bool,
}

impl PacketTap {
    /// Opens it for the family of `address`.
    pub fn open(interface: &Interface, protocol: u8, address: IpAddr) -> io::Result<Self> {
        Self::with_condition(interface, protocol, address, Vec::new())
    }

    /// Opens it for the TCP segments with a SYN, in both directions, and the family of `address`.
    pub fn for_handshakes(interface: &Interface, address: IpAddr) -> io::Result<Self> {
        const TCP: u8 = 6;
        const FLAGS_OFFSET: u32 = 13;
        const SYN: u32 = 2;

        let header_length = if address.is_ipv4() {
            SockFilter::new((BPF_LDX | BPF_B | BPF_MSH) as u16, 0, 0, 0)
        } else {
            SockFilter::new(BPF_LDX as u16, 0, 0, 40)
        };
        let flags = SockFilter::new((BPF_LD | BPF_B | BPF_IND) as u16, 0, 0, FLAGS_OFFSET);
        let has_syn = SockFilter::new((BPF_JMP | BPF_JSET) as u16, 0, 1, SYN);
        Self::with_condition(interface, TCP, address, vec![header_length, flags, has_syn])
    }

    /// `condition` rejects a packet by skipping one instruction at its end.
    fn with_condition(
        interface: &Interface,
        protocol: u8,
        address: IpAddr,
        condition: Vec<SockFilter>,
    ) -> io::Result<Self> {
        let is_ipv4 = address.is_ipv4();
        let ether_type = if is_ipv4 { libc::ETH_P_IP } else { libc::ETH_P_IPV6 };
        let protocol_offset = if is_ipv4 { 9 } else { 6 };
        let further = condition.len() as u8;

        let mut program = vec![
            SockFilter::new((BPF_LD | BPF_H | BPF_ABS) as u16, 0, 0, ETHER_TYPE),
            SockFilter::new((BPF_JMP | BPF_JEQ) as u16, 0, further + 3, ether_type.cast_unsigned()),
            SockFilter::new((BPF_LD | BPF_B | BPF_ABS) as u16, 0, 0, protocol_offset),
            SockFilter::new((BPF_JMP | BPF_JEQ) as u16, 0, further + 1, protocol.into()),
        ];
        program.extend(condition);
        program.push(SockFilter::new(BPF_RET as u16, 0, 0, u32::MAX));
        program.push(SockFilter::new(BPF_RET as u16, 0, 0, 0));

        let socket = Socket::new(Domain::PACKET, Type::DGRAM.nonblocking(), None)?;
        socket.attach_filter(&program)?;
        // Only a socket for all types comes before the filters of the interface.
        socket.bind(&raw::link_address(interface.index(), libc::ETH_P_ALL as u16)?)?;
        Ok(Self { socket, is_ipv4 })
    }

    /// Takes the next packet without waiting. `None` if there is none, or if it is malformed.
    pub fn try_receive(&self, into: &mut [u8]) -> Option<ReceivedPacket> {
        let len = (&self.socket).read(into).ok()?;
        let packet = &into[..len];

        let (from, to, hops, start) =
            if self.is_ipv4 { parse_ipv4_header(packet)? } else { parse_ipv6_header(packet)? };
        let is_routed = u32::from(hops) != HOP_LIMIT;
        Some(ReceivedPacket { from, to, is_routed, range: (start, len) })
    }
}

/// Sends packets of a portless IP protocol to one destination. Packets that wait for the ARP reply
/// of a dead host fill a socket's buffer, so destinations must not share one.
#[derive(Debug)]
pub struct RawIpSender {
    socket: Socket,
    to: SockAddr,
}

impl RawIpSender {
    /// Opens the protocol on this interface, from the address `own` to a host or a group.
    /// `checksum_at`: where the messages have their checksum, which the kernel handles for IPv6.
    pub fn open(
        interface: &Interface,
        protocol: u8,
        own: IpAddr,
        to: IpAddr,
        checksum_at: i32,
    ) -> io::Result<Self> {
        let socket = raw_socket(interface, protocol, own, checksum_at)?;
        if let IpAddr::V4(own) = own {
            socket.set_multicast_ttl_v4(HOP_LIMIT)?;
            socket.set_ttl_v4(HOP_LIMIT)?;
            socket.set_multicast_loop_v4(false)?;
            socket.set_multicast_if_v4(&own)?;
        } else {
            socket.set_multicast_hops_v6(HOP_LIMIT)?;
            socket.set_unicast_hops_v6(HOP_LIMIT)?;
            socket.set_multicast_loop_v6(false)?;
            socket.set_multicast_if_v6(interface.index())?;
        }
        // It is never read, but gets copies of incoming packets.
        socket.set_recv_buffer_size(0)?;
        socket.bind(&destination(own, interface.index()))?;
        Ok(Self { socket, to: destination(to, interface.index()) })
    }

    /// Keeps the messages to a group on this machine. They pass the firewall as if they had arrived
    /// on the interface.
    pub fn loop_back(&self) -> io::Result<()> {
        if self.to.is_ipv4() {
            self.socket.set_multicast_ttl_v4(0)?;
            self.socket.set_multicast_loop_v4(true)
        } else {
            self.socket.set_multicast_hops_v6(0)?;
            self.socket.set_multicast_loop_v6(true)
        }
    }

    /// Sends a message without blocking.
    pub fn send(&self, message: &[u8]) -> io::Result<()> {
        self.socket.send_to(message, &self.to).map(drop)
    }
}

/// Receives the packets of a portless IP protocol on one interface.
#[derive(Debug)]
pub struct RawIpReceiver {
    socket: AsyncFd<OwnedFd>,
    is_ipv4: bool,
}

/// A packet of a portless IP protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReceivedPacket {
    /// The sender.
    pub from: IpAddr,
    /// The destination address; `None` for IPv6 from a [`RawIpReceiver`].
    pub to: Option<IpAddr>,
    /// Its hop limit is below 255.
    pub is_routed: bool,
    /// Offset and end of the message in the buffer.
    pub range: (usize, usize),
}

impl RawIpReceiver {
    /// Receives what is sent to this machine or to `group`. With IPv6, the kernel drops messages
    /// whose checksum at `checksum_at` is wrong.
    pub fn open(
        interface: &Interface,
        protocol: u8,
        group: IpAddr,
        checksum_at: i32,
    ) -> io::Result<Self> {
        let socket = raw_socket(interface, protocol, group, checksum_at)?;
        match group {
            IpAddr::V4(group) => {
                let index = InterfaceIndexOrAddress::Index(interface.index());
                socket.join_multicast_v4_n(&group, &index)?;
            }
            IpAddr::V6(group) => {
                socket.join_multicast_v6(&group, interface.index())?;
                socket.set_recv_hoplimit_v6(true)?;
            }
        }
        let socket = sys::register_fd(socket.into(), Interest::READABLE)?;
        Ok(Self { socket, is_ipv4: group.is_ipv4() })
    }

    /// Receives the next packet.
    pub async fn receive(&self, into: &mut [u8]) -> io::Result<ReceivedPacket> {
        loop {
            let mut ready = self.socket.readable().await?;
            let received = match ready.try_io(|socket| raw::receive_with_hops(socket.as_fd(), into))
            {
                Ok(received) => received?,
                Err(_would_block) => continue,
            };
            let (len, from, hops) = received;
            let message = if self.is_ipv4 {
                parse_ipv4_header(&into[..len])
            } else {
                from.map(|from| (from, None, hops, 0))
            };
            if let Some((from, to, hops, start)) = message {
                let is_routed = u32::from(hops) != HOP_LIMIT;
                return Ok(ReceivedPacket { from, to, is_routed, range: (start, len) });
            }
        }
    }
}

/// A non-blocking socket on this interface, for the family of `address`.
fn raw_socket(
    interface: &Interface,
    protocol: u8,
    address: IpAddr,
    checksum_at: i32,
) -> io::Result<Socket> {
    let domain = Domain::for_address(SocketAddr::new(address, 0));
    let protocol = Protocol::from(i32::from(protocol));
    let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(protocol))?;
    socket.bind_device(Some(interface.name.as_bytes()))?;
    // The kernel always handles the checksum of ICMPv6, and rejects the option.
    if address.is_ipv6() && protocol != Protocol::ICMPV6 {
        raw::set_checksum_offset(socket.as_fd(), checksum_at)?;
    }
    Ok(socket)
}

/// The sender, the destination, the hop limit and the offset of the payload.
fn parse_ipv4_header(packet: &[u8]) -> Option<(IpAddr, Option<IpAddr>, u8, usize)> {
    let head = packet.first_chunk::<20>()?;
    let address =
        |at: usize| IpAddr::V4(Ipv4Addr::new(head[at], head[at + 1], head[at + 2], head[at + 3]));
    let start = usize::from(head[0] & 0xf) * 4;
    (start <= packet.len()).then(|| (address(12), Some(address(16)), head[8], start))
}

/// Like [`parse_ipv4_header`], for a packet without extension headers.
fn parse_ipv6_header(packet: &[u8]) -> Option<(IpAddr, Option<IpAddr>, u8, usize)> {
    let head = packet.first_chunk::<40>()?;
    let address = |at: usize| head[at..].first_chunk::<16>().copied().map(IpAddr::from);
    Some((address(8)?, address(24), head[7], head.len()))
}

fn destination(to: IpAddr, scope: u32) -> SockAddr {
    match to {
        IpAddr::V4(to) => SocketAddr::from((to, 0)).into(),
        IpAddr::V6(to) => {
            let is_local = to.is_unicast_link_local() || to.is_multicast();
            SocketAddrV6::new(to, 0, 0, if is_local { scope } else { 0 }).into()
        }
    }
}
