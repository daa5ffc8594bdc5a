//! `[listener.NAME.dsr]`: direct server return, and the restrictions on its pools.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_balance::Algorithm;
use evenkeel_types::{BindAddr, PoolName, TargetAddr};

use super::{LISTENER, ListenerKeys};
use crate::{DiscoverySource, Listener, Pool, VirtualRouter};
use evenkeel_schema::prelude::*;

section! {
    /// Direct server return: a program in the kernel (XDP) forwards packets, and targets reply to
    /// their clients directly. Required with `protocol = "dsr"`. The listener's `max_connections`
    /// and `idle_timeout` set how many flows are tracked, and for how long. `evenkeel doctor` shows
    /// what this machine and the targets need.
    DSR: DsrKeys = "listener.NAME.dsr", alone interface;
    pub struct DsrService, read(
        reader,
        listener: &Reader<'_, ListenerKeys>,
        addresses: Vec<ServiceAddr>,
        pool: Option<PoolName>,
        idle_timeout: Option<Duration>,
    );

    /// The Ethernet interface by which packets come in, and go out to the targets.
    pub interface?: String = text("the name of an interface such as \"eth0\"", MAX_INTERFACE_BYTES).required();
    /// `l2` changes only Ethernet addresses, so targets must be in the same network. `ipip` puts
    /// each packet into another one for the target's IPv4 or IPv6 address, which may be behind
    /// routers.
    /// Why this default: Packets do not grow, and targets need no tunnel device.
    pub mode?: DsrMode = word().or_text("l2");
    /// Which packets are forwarded. This machine handles the others as usual.
    /// Why this default: DNS, HTTPS and SIP use the same port for TCP and UDP.
    pub transport?: DsrTransport = word().or_text("both");
    /// Respond to ARP and NDP for the addresses in `bind`. Leave it off if routes or `[vrrp]` bring
    /// their packets here.
    /// Why this default: Two machines that announce the same address take it from each other.
    pub announce: bool = flag(false);
    /// `native` runs the program in the interface's driver, which is fastest; `generic` works with
    /// every driver. `auto`: native if the driver supports it, except on veth. A reload that would
    /// change the mode in use is rejected.
    /// Why this default: Native mode is fastest, but not every driver supports it.
    pub xdp?: XdpMode = word().or_text("auto");
    /// A folder in a BPF file system, where the next process finds the program and its flows. Each
    /// network namespace needs its own. A reload that changes it is rejected.
    /// Why this default: Most systems mount a BPF file system at `/sys/fs/bpf`.
    pub pin_directory?: String = text("a folder", MAX_PATH_BYTES).or_text("/sys/fs/bpf/evenkeel").privileged(),
        read pin_directory(reader);

    /// From `bind`. They do not overlap.
    pub addresses: Vec<ServiceAddr> => addresses;
    /// Where packets go. `None` only if the configuration is invalid.
    pub pool: Option<PoolName> => pool;
    /// A flow expires after this time without a packet from its client; `None`: only when its slot
    /// is needed.
    pub idle_timeout: Option<Duration> => idle_timeout;
    /// `idle_timeout` is written in the configuration, and so applies after a single datagram too.
    pub is_idle_timeout_set: bool => listener.has(LISTENER.idle_timeout);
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

keyword_enum! {
    /// How a packet gets to its target.
    pub enum DsrMode {
        /// With the target's Ethernet address.
        L2 = "l2",
        /// Inside another IP packet.
        Ipip = "ipip",
    }
}

keyword_enum! {
    /// Which protocols a DSR listener forwards.
    pub enum DsrTransport {
        /// TCP and UDP.
        Both = "both",
        /// Only TCP.
        Tcp = "tcp",
        /// Only UDP.
        Udp = "udp",
    }
}

keyword_enum! {
    /// Where an XDP program runs.
    pub enum XdpMode {
        /// In the driver if that works.
        Auto = "auto",
        /// In the driver.
        Native = "native",
        /// Behind any driver.
        Generic = "generic",
    }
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

type DsrListener<'a> = (&'a NamedSection<'a, Listener>, &'a DsrService);

/// Reads the table, and the keys of its listener that apply.
pub(super) fn read(named: &NamedTable<'_, ListenerKeys>) -> Option<DsrService> {
    let listener = &named.reader;
    let pool = listener.get(LISTENER.pool);
    let idle_timeout = listener.get(LISTENER.idle_timeout);
    let mut addresses: Vec<ServiceAddr> = Vec::new();
    for entry in listener.entries(LISTENER.bind) {
        let Some(address) = entry.read(address) else { continue };
        if let Some(other) = addresses.iter().find(|other| overlap(other, &address)) {
            entry.problem(
                format!("{address} overlaps {other}"),
                Some("write each port once".into()),
            );
        }
        addresses.push(address);
    }
    if !listener.has(LISTENER.dsr) {
        let advice =
            "add dsr = { interface = \"eth0\" }, naming the interface on which its packets arrive";
        listener.cx.problem(
            &named.position,
            "a DSR listener needs an interface",
            Some(advice.into()),
        );
    }
    DsrService::read(&listener.table(LISTENER.dsr)?, listener, addresses, pool, idle_timeout)
}

fn pin_directory(reader: &Reader<'_, DsrKeys>) -> Option<String> {
    let path = reader.try_get(DSR.pin_directory)?;
    if !path.starts_with('/') {
        let advice = "write one such as \"/sys/fs/bpf/evenkeel\"";
        reader.conflict(DSR.pin_directory, "`pin_directory` is not an absolute path", advice);
    }
    Some(path)
}

fn address(text: &str) -> Result<ServiceAddr, ValueError> {
    let (host, ports) = text.rsplit_once(':').unwrap_or((text, ""));
    let ip = format!("{host}:0").parse::<SocketAddr>().map(|address| address.ip().to_canonical());
    let Some(ip) =
        ip.ok().filter(|ip| !ip.is_unspecified() && !ip.is_multicast() && !ip.is_loopback())
    else {
        let advice =
            "write the address that clients use, such as \"10.0.0.9:80\" or \"[2001:db8::9]:80\"";
        return Err(ValueError::new(
            format!("{text:?} is not an address that targets can respond from"),
            advice,
        ));
    };
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    match (first.parse(), last.parse()) {
        _ if ports == "*" => Ok(ServiceAddr { ip, ports: 0..=u16::MAX }),
        (Ok(first @ 1..), Ok(last)) if first <= last => Ok(ServiceAddr { ip, ports: first..=last }),
        _ => {
            let advice = format!("write \"{host}:80\", \"{host}:5000-5999\" or \"{host}:*\"");
            Err(ValueError::new(
                format!("{text:?} has no port or range of ports from 1 to 65535"),
                advice,
            ))
        }
    }
}

fn overlap(a: &ServiceAddr, b: &ServiceAddr) -> bool {
    a.ip == b.ip && a.ports.start() <= b.ports.end() && b.ports.start() <= a.ports.end()
}

/// Checks DSR listeners against each other, and against the rest of the configuration.
pub(crate) fn check(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Arc<Pool>>],
    listeners: &[NamedSection<'_, Listener>],
    routers: &[NamedSection<'_, VirtualRouter>],
) {
    let mut by_interface = BTreeMap::<&str, Vec<DsrListener<'_>>>::new();
    let mut checked = HashSet::new();
    for placed in listeners {
        let Some(dsr) = placed.value.as_ref().and_then(Listener::dsr) else { continue };
        let earlier = by_interface.entry(&dsr.interface).or_default();
        if earlier.len() == MAX_DSR_LISTENERS {
            let message =
                format!("{} has more than {MAX_DSR_LISTENERS} DSR listeners", dsr.interface);
            return cx.problem(
                &placed.position,
                message,
                Some("one listener can have many addresses".into()),
            );
        }
        earlier.iter().for_each(|(other, theirs)| check_pair(cx, placed, dsr, other, theirs));
        earlier.push((placed, dsr));
        check_sockets(cx, placed, dsr, listeners);
        let pool =
            pools.iter().find(|pool| Some(pool.name) == dsr.pool.as_ref().map(PoolName::as_str));
        check_routers(cx, placed, dsr, pool.and_then(|pool| pool.value.as_deref()), routers);
        if let Some(pool) = pool.filter(|pool| checked.insert(pool.name)) {
            check_pool(cx, pool, dsr);
        }
    }
}

/// Listeners on the same interface share one XDP program.
fn check_pair(
    cx: &ReadContext<'_>,
    placed: &NamedSection<'_, Listener>,
    dsr: &DsrService,
    other: &NamedSection<'_, Listener>,
    theirs: &DsrService,
) {
    let reject = |message: String, advice: &str| {
        cx.add(
            PendingDiagnostic::new(&placed.position, message)
                .with_advice(advice)
                .with_related(&other.position),
        );
    };
    if (dsr.xdp, &dsr.pin_directory) != (theirs.xdp, &theirs.pin_directory) {
        let message =
            format!("`xdp` or `pin_directory` differs from that of listener {:?}", other.name);
        reject(message, "listeners on the same interface need the same values");
    }
    let compete =
        dsr.transport.numbers().iter().any(|number| theirs.transport.numbers().contains(number));
    let is_taken = |ours: &&ServiceAddr| {
        compete && theirs.addresses.iter().any(|address| overlap(ours, address))
    };
    if let Some(address) = dsr.addresses.iter().find(is_taken) {
        let message = format!("{address} overlaps an address of listener {:?}", other.name);
        reject(message, "give them different ports, or a different `transport`");
    }
}

/// The XDP program takes packets before any socket receives them.
fn check_sockets(
    cx: &ReadContext<'_>,
    placed: &NamedSection<'_, Listener>,
    dsr: &DsrService,
    listeners: &[NamedSection<'_, Listener>],
) {
    let is_taken = |bind: &&BindAddr| {
        let BindAddr::Ip(bind) = bind else { return false };
        dsr.addresses
            .iter()
            .any(|address| address.ip == bind.ip() && address.ports.contains(&bind.port()))
    };
    for other in listeners.iter().filter_map(|other| other.value.as_ref()) {
        let apart = if other.udp().is_some() { DsrTransport::Tcp } else { DsrTransport::Udp };
        if let Some(bind) = other
            .bind
            .iter()
            .find(is_taken)
            .filter(|_| dsr.transport != apart || other.dns().is_some())
        {
            let message = format!(
                "listener {:?} gets no packets for {bind} from {}",
                other.name.as_str(),
                dsr.interface
            );
            cx.hint(&placed.position, message, "leave this port out, or set `transport`");
        }
    }
}

fn check_routers(
    cx: &ReadContext<'_>,
    placed: &NamedSection<'_, Listener>,
    dsr: &DsrService,
    pool: Option<&Pool>,
    routers: &[NamedSection<'_, VirtualRouter>],
) {
    let shared =
        routers.iter().flat_map(|router| &router.value).flat_map(|router| &router.addresses);
    let is_ipv6 = |address: &TargetAddr| matches!(address, TargetAddr::Ip(SocketAddr::V6(_)));
    let has_any_source =
        |pool: &Pool| pool.source.is_none() && pool.targets.iter().any(|one| is_ipv6(&one.address));
    for (ip, _) in shared.filter(|(ip, _)| dsr.addresses.iter().any(|address| address.ip == *ip)) {
        if dsr.announce {
            let message =
                format!("{ip} belongs to a virtual router, but all its machines would announce it");
            cx.problem(&placed.position, message, Some("remove `announce`".into()));
        }
        if ip.is_ipv6() && pool.is_some_and(has_any_source) {
            let message =
                format!("probes may come from {ip}, which targets treat as their own address");
            cx.hint(
                &placed.position,
                message,
                "set the pool's `source` to this machine's own address",
            );
        }
    }
}

fn check_pool(cx: &ReadContext<'_>, placed: &NamedSection<'_, Arc<Pool>>, dsr: &DsrService) {
    let Some(pool) = &placed.value else { return };
    let about =
        |what: &str| format!("the pool {:?} is used by a DSR listener, {what}", placed.name);
    let reject =
        |what: &str, advice: &str| cx.problem(&placed.position, about(what), Some(advice.into()));
    let hint = |what: &str, advice: &str| cx.hint(&placed.position, about(what), advice);
    let addresses = pool.targets.iter().map(|target| &target.address).chain(&pool.emergency);
    let ports = addresses.map(|address| match address {
        TargetAddr::Ip(address) => Some(address.port()),
        TargetAddr::Name { port, .. } => Some(*port),
        _ => None,
    });
    let ports: Vec<_> = ports.collect();
    if ports.contains(&None)
        || pool
            .discover
            .as_ref()
            .is_some_and(|one| matches!(one.discovery_source, DiscoverySource::Agents(_)))
    {
        reject("which cannot reach unix sockets or agents", "write addresses with a port");
    }
    if ports.len() > MAX_DSR_TARGETS {
        reject(&format!("which can have {MAX_DSR_TARGETS} targets at most"), "split the pool");
    }
    if pool.send_proxy_protocol.is_some() {
        reject(
            "which cannot add a PROXY header",
            "remove `send_proxy_protocol`: targets already see the client addresses",
        );
    }
    if pool.tls.is_some() {
        reject("which cannot add TLS", "remove `tls`: the clients' TLS passes through unchanged");
    }
    let is_served = |port: &&u16| dsr.addresses.iter().any(|address| address.ports.contains(port));
    if let Some(port) =
        ports.iter().flatten().find(|port| !is_served(port) && !dsr.addresses.is_empty())
    {
        hint(
            &format!("which cannot change ports to {port}"),
            "targets must serve the ports in `bind`",
        );
    }
    if matches!(
        pool.algorithm,
        Algorithm::LeastConnections | Algorithm::P2c | Algorithm::PeakEwma | Algorithm::Auto
    ) {
        hint(
            "which chooses by hash and weight, not by load",
            "remove `algorithm`, or write \"maglev\"",
        );
    }
    if pool.has_limit() || pool.targets.iter().any(|target| target.max_connections.is_some()) {
        hint("which does not enforce connection limits", "let the targets limit them");
    }
    if pool.health.is_none() {
        hint("which sees no responses, so it cannot detect a failed target", "add `health`");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_a_port_a_range_or_all() {
        for text in
            ["10.0.0.9:80", "10.0.0.9:1-65535", "10.0.0.9:*", "[fd00::9]:5-6", "[fd00::9]:*"]
        {
            assert_eq!(
                address(text).ok().map(|address| address.to_string()).as_deref(),
                Some(text)
            );
        }
        for text in [
            ":80",
            "0.0.0.0:80",
            "224.0.0.1:1",
            "a:80",
            "fd00::9",
            "10.0.0.9",
            "10.0.0.9:0",
            "10.0.0.9:6-5",
        ] {
            assert!(address(text).is_err(), "{text}");
        }
    }
}
