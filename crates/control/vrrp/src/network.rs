//! A machine's connection to the network of a virtual router: its sockets, and the addresses while
//! it holds them.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use evenkeel_config::VirtualRouter;
use evenkeel_net::{
    Interface, InterfaceChange, PacketSocket, RawIpReceiver, RawIpSender, ReceivedPacket,
};
use evenkeel_state::{DropCause, RouterLive};

use crate::addresses::{Addresses, Renewal};
use crate::advertisement::{
    Advertisement, CHECKSUM_OFFSET, ChecksumScope, PRIORITY_RESIGN, PROTOCOL, PROTOCOL_AH, Version,
    behind_ah, has_password,
};
use crate::announce::{advertisement, announcement};
use crate::error::{VrrpError, describe};
use crate::own_address::{self, is_link_local};
use crate::peers::PeerReport;
use crate::report_message::ReportMessage;

/// The VRRP multicast groups (RFC 9568 §5.1.1.2 and §5.1.2.2).
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 18);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0x12);
/// The longest IP packet.
pub(crate) const MAX_MESSAGE_BYTES: usize = 65_535;
/// Enough for an IPv4 header, an authentication header and an advertisement with 255 addresses.
const MAX_AH_BYTES: usize = 1200;

/// A message of another machine.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) from: IpAddr,
    pub(crate) content: Content,
}

/// What a message means for this virtual router.
#[derive(Debug)]
pub(crate) enum Content {
    /// An advertisement, with the variant of its checksum.
    Advertisement(Advertisement, ChecksumScope),
    Report(PeerReport),
    /// An advertisement for our addresses from a machine with other settings, which drops ours. A
    /// single active machine is possible only if this one defers to it.
    Incompatible(Advertisement, DropCause),
    Dropped(DropCause),
}

/// What has happened to an interface that is still usable.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LinkChange {
    /// It has lost and regained its carrier.
    pub(crate) has_flapped: bool,
    /// The addresses are at another Ethernet address.
    pub(crate) has_new_mac: bool,
}

/// Where a virtual router is attached to the network.
#[derive(Debug, Clone)]
pub(crate) struct Station {
    pub(crate) router: Arc<VirtualRouter>,
    pub(crate) interface: Interface,
    pub(crate) own: IpAddr,
}

/// A unicast peer, or the multicast group.
#[derive(Debug)]
struct Destination {
    address: IpAddr,
    socket: RawIpSender,
}

/// The sockets and addresses of one virtual router. Dropping it releases the addresses and
/// advertises that.
#[derive(Debug)]
pub(crate) struct RouterNetwork {
    router: Arc<VirtualRouter>,
    addresses: Addresses,
    packet_socket: PacketSocket,
    receiver: RawIpReceiver,
    /// With IPv4, for noticing peers that use an authentication header.
    ah_receiver: Option<RawIpReceiver>,
    destinations: Vec<Destination>,
    /// Our own address, from which we advertise.
    own: IpAddr,
    /// The checksum variant that the peers use.
    checksum_scope: ChecksumScope,
    live: Arc<RouterLive>,
}

impl RouterNetwork {
    /// `others`: the addresses of the other virtual routers on the interface.
    pub(crate) fn open(
        router: Arc<VirtualRouter>,
        others: Vec<IpAddr>,
        live: Arc<RouterLive>,
    ) -> Result<Self, VrrpError> {
        let name = &router.interface;
        let mut addresses = Addresses::new(running_interface(name)?, others);
        let parent = &addresses.parent;
        let own = own_address::select(parent, &router, |ip| addresses.is_shared(&router, ip))?;
        let open_receiver = |protocol| {
            RawIpReceiver::open(parent, protocol, group(own), CHECKSUM_OFFSET)
                .map_err(|error| VrrpError::of(&format!("VRRP on {name}"), &error))
        };
        let receiver = open_receiver(PROTOCOL)?;
        let ah_receiver = own.is_ipv4().then(|| open_receiver(PROTOCOL_AH)).transpose()?;
        let destinations = destinations(parent, &router, own)?;
        let packet_socket = parent
            .packet_socket()
            .map_err(|error| VrrpError::of(&format!("Ethernet on {name}"), &error))?;
        addresses.refresh_macvlan(&router)?;
        Ok(Self {
            router,
            addresses,
            packet_socket,
            receiver,
            ah_receiver,
            destinations,
            own,
            // The default until a peer shows its variant. Other implementations keep advertising
            // when they get a wrong checksum, so we can learn theirs; keepalived falls silent and
            // keeps the addresses.
            checksum_scope: ChecksumScope::Addresses,
            live,
        })
    }

    /// Our own address.
    pub(crate) fn own(&self) -> IpAddr {
        self.own
    }

    /// Where it is attached, as of the last refresh.
    pub(crate) fn station(&self) -> Station {
        let interface = self.addresses.parent.clone();
        Station { router: Arc::clone(&self.router), interface, own: self.own }
    }

    /// Sends with the checksum variant of a peer.
    pub(crate) fn adopt_checksum_scope(&mut self, checksum_scope: ChecksumScope) {
        self.checksum_scope = checksum_scope;
    }

    /// Whether this calls for [`RouterNetwork::refresh`]. The renewals of other virtual routers do
    /// not.
    pub(crate) fn is_affected_by(&self, change: InterfaceChange) -> bool {
        let addresses = &self.addresses;
        [addresses.parent.index(), addresses.holder().index()].contains(&change.index)
            && change.address.is_none_or(|ip| !addresses.others.contains(&ip))
    }

    /// Reads the interface again, and applies new settings, except those that need a new receiver.
    /// Fails if the interface has become unusable.
    pub(crate) fn refresh(
        &mut self,
        router: Arc<VirtualRouter>,
        others: Vec<IpAddr>,
    ) -> Result<LinkChange, VrrpError> {
        let name = &router.interface;
        let parent = running_interface(name)?;
        let addresses = &mut self.addresses;
        if parent.index() != addresses.parent.index() {
            return Err(VrrpError::Missing(format!("interface {name} has been replaced")));
        }
        let change = LinkChange {
            has_flapped: parent.carrier_changes() != addresses.parent.carrier_changes(),
            has_new_mac: !router.virtual_mac && parent.mac() != addresses.parent.mac(),
        };
        addresses.parent = parent;
        addresses.others = others;
        let parent = &addresses.parent;
        let own = own_address::select(parent, &router, |ip| addresses.is_shared(&router, ip))?;
        if own != self.own || router.unicast_peers != self.router.unicast_peers {
            self.destinations = destinations(parent, &router, own)?;
            self.own = own;
        }
        addresses.refresh_macvlan(&router)?;
        self.router = router;
        Ok(change)
    }

    /// Sends an advertisement to every peer, and returns the errors.
    pub(crate) fn advertise(&self, priority: u8) -> Vec<String> {
        let send = |to: &Destination| {
            let sent = if self.router.virtual_mac {
                self.send_frame(priority)
            } else {
                to.socket.send(&self.encode(priority, to.address))
            };
            Some(describe(&format!("sending advertisements to {}", to.address), &sent.err()?))
        };
        self.destinations.iter().filter_map(send).collect()
    }

    /// As a backup, tells the active machine that this one has been active too. It never uses the
    /// virtual MAC address, which switches would learn.
    pub(crate) fn notify_active(&self, priority: u8) {
        for to in &self.destinations {
            let _ = to.socket.send(&self.encode(priority, to.address));
        }
    }

    /// Sends a report to every peer. Errors show when advertisements are sent.
    pub(crate) fn send_report(&self, report: PeerReport) {
        let addresses = self.router.addresses.iter().map(|(address, _)| *address).collect();
        let message = ReportMessage { router: self.router.router_id, addresses, report };
        let bytes = message.encode(self.own.is_ipv4());
        for to in &self.destinations {
            let _ = to.socket.send(&bytes);
        }
    }

    /// The next message that concerns this virtual router.
    pub(crate) async fn receive(&self, buffer: &mut [u8]) -> Result<Received, VrrpError> {
        let received = tokio::select! {
            received = self.receive_plain(buffer) => received,
            received = self.receive_with_ah() => received,
        };
        received.map_err(|error| VrrpError::of("receiving advertisements", &error))
    }

    /// Takes the addresses, or restores them. Returns whether one was missing.
    pub(crate) fn hold_addresses(&mut self, renewal: Renewal) -> Result<bool, VrrpError> {
        self.addresses.hold(&self.router, renewal)
    }

    /// Announces the addresses on the network.
    pub(crate) fn announce(&self) {
        let mac = self.addresses.holder().mac();
        for address in self.addresses.held() {
            // An interface without Ethernet needs no announcement.
            let _ = self.packet_socket.send(&announcement(*address, mac));
        }
    }

    /// Removes the addresses from this machine. Returns one of them, if it had any.
    pub(crate) fn release_addresses(&mut self) -> Option<IpAddr> {
        self.addresses.release(&self.router)
    }

    async fn receive_plain(&self, buffer: &mut [u8]) -> io::Result<Received> {
        loop {
            let packet = self.receiver.receive(buffer).await?;
            if let Some(content) = self.read(packet, &buffer[packet.range.0..packet.range.1]) {
                return Ok(Received { from: packet.from, content });
            }
        }
    }

    async fn receive_with_ah(&self) -> io::Result<Received> {
        let Some(receiver) = &self.ah_receiver else { return std::future::pending().await };
        let mut buffer = [0; MAX_AH_BYTES];
        loop {
            let packet = receiver.receive(&mut buffer).await?;
            let message = behind_ah(&buffer[packet.range.0..packet.range.1]);
            // Such a message has an authentication type, so it is incompatible.
            if let Some(content) = message.and_then(|message| self.read(packet, message)) {
                return Ok(Received { from: packet.from, content });
            }
        }
    }

    /// `None` for our own messages, and those of unrelated virtual routers.
    fn read(&self, packet: ReceivedPacket, message: &[u8]) -> Option<Content> {
        let from = packet.from;
        if from == self.own {
            return None;
        }

        let sender_problem = self.sender_problem(packet);
        if let Some(message) = ReportMessage::decode(message, from.is_ipv4()) {
            let is_ours =
                message.router == self.router.router_id && self.shares_address(&message.addresses);
            return (is_ours && sender_problem.is_none())
                .then_some(Content::Report(message.report));
        }

        let to = packet.to.unwrap_or(self.own);
        let decoded = Advertisement::decode(message, Version::of(message), from, to);
        if message.get(1).is_some_and(|id| *id != self.router.router_id) {
            let (advert, _) = decoded.ok()?;
            let is_ours =
                |ip: &IpAddr| self.router.has_address(*ip) && !self.addresses.others.contains(ip);
            return advert.addresses.iter().any(is_ours).then_some(match sender_problem {
                None => Content::Incompatible(advert, DropCause::RouterId),
                Some(_) => Content::Dropped(DropCause::RouterId),
            });
        }

        if let Some(cause) = sender_problem {
            return Some(Content::Dropped(cause));
        }
        Some(match decoded {
            Err(_) if Version::of(message) != self.version() => {
                Content::Dropped(DropCause::Version)
            }
            Err(cause) => Content::Dropped(cause),
            Ok((advert, _)) if !self.shares_address(&advert.addresses) => {
                Content::Dropped(DropCause::Addresses)
            }
            Ok((advert, _)) if advert.version != self.version() => {
                Content::Incompatible(advert, DropCause::Version)
            }
            Ok((advert, _)) if has_password(message) => {
                Content::Incompatible(advert, DropCause::Authentication)
            }
            Ok((advert, checksum_scope)) => Content::Advertisement(advert, checksum_scope),
        })
    }

    /// Why the sender of a packet cannot be a peer.
    fn sender_problem(&self, packet: ReceivedPacket) -> Option<DropCause> {
        if packet.is_routed && !self.router.unicast_peers.contains(&packet.from) {
            return Some(DropCause::HopLimit);
        }
        (!self.is_peer(packet.from)).then_some(DropCause::UnknownPeer)
    }

    /// A peer that is listed by its global IPv6 address may send from its link-local one, as
    /// keepalived does by default.
    fn is_peer(&self, from: IpAddr) -> bool {
        let peers = &self.router.unicast_peers;
        peers.is_empty()
            || peers.contains(&from)
            || is_link_local(from) && !peers.iter().copied().any(is_link_local)
    }

    /// One common address is enough, so that the list can be changed one machine at a time. An
    /// empty list has none (RFC 9568 §5.2.5).
    fn shares_address(&self, addresses: &[IpAddr]) -> bool {
        addresses.iter().any(|ip| self.router.has_address(*ip))
    }

    fn version(&self) -> Version {
        if self.router.version == 2 { Version::V2 } else { Version::V3 }
    }

    fn encode(&self, priority: u8, to: IpAddr) -> Vec<u8> {
        let advert = Advertisement {
            version: self.version(),
            router: self.router.router_id,
            priority,
            interval: self.router.advertise_interval,
            addresses: self.router.addresses.iter().map(|(address, _)| *address).collect(),
        };
        advert.encode(self.own, to, self.checksum_scope)
    }

    /// Advertises to the group, from the Ethernet address at which the addresses are.
    fn send_frame(&self, priority: u8) -> io::Result<()> {
        let to = group(self.own);
        let mac = self.addresses.holder().mac();
        self.packet_socket.send(&advertisement(self.encode(priority, to), self.own, to, mac))
    }

    /// Lets a backup take over without waiting for its timeout.
    fn resign(&self) {
        let parent = &self.addresses.parent;
        let has_own = parent.addresses().iter().any(|address| address.ip == self.own);
        if !has_own && self.router.unicast_peers.is_empty() && parent.mac() != [0; 6] {
            // An IP socket cannot send from an address that has been removed.
            let _ = self.send_frame(PRIORITY_RESIGN);
        } else {
            self.advertise(PRIORITY_RESIGN);
        }
    }
}

impl Drop for RouterNetwork {
    fn drop(&mut self) {
        if self.live.is_handed_over.load(Relaxed) {
            return;
        }
        if !self.addresses.held().is_empty() {
            self.resign();
            self.release_addresses();
        }
        if let Some(macvlan) = &self.addresses.macvlan {
            let _ = macvlan.remove();
        }
    }
}

/// The interface with this name, if it can carry packets.
fn running_interface(name: &str) -> Result<Interface, VrrpError> {
    let interface = Interface::find(name)
        .map_err(|error| VrrpError::Missing(describe(&format!("interface {name}"), &error)))?;
    if !interface.is_running() {
        let state = if interface.is_up() { "has no carrier" } else { "is down" };
        return Err(VrrpError::InterfaceDown(format!("interface {name} {state}")));
    }
    Ok(interface)
}

/// The multicast group for the family of this address.
pub(crate) fn group(own: IpAddr) -> IpAddr {
    if own.is_ipv4() { GROUP_V4.into() } else { GROUP_V6.into() }
}

fn destinations(
    interface: &Interface,
    router: &VirtualRouter,
    own: IpAddr,
) -> Result<Vec<Destination>, VrrpError> {
    let group = [group(own)];
    let peers = if router.unicast_peers.is_empty() { &group[..] } else { &router.unicast_peers };
    let open = |&address: &IpAddr| {
        RawIpSender::open(interface, PROTOCOL, own, address, CHECKSUM_OFFSET)
            .map(|socket| Destination { address, socket })
            .map_err(|error| VrrpError::of(&format!("VRRP on {}", router.interface), &error))
    };
    peers.iter().filter(|peer| **peer != own).map(open).collect()
}
