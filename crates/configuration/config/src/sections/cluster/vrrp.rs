//! `[vrrp.NAME]`.

pub(crate) mod tracking;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use evenkeel_types::{PoolName, RouterName};
use ipnet::IpNet;

use evenkeel_schema::prelude::*;

const WORD: ValueKind = ValueKind::Text { what: "a program or an argument", max: MAX_PATH_BYTES };

section! {
    /// A virtual router (VRRP, RFC 9568): addresses that one of several machines has. If it fails,
    /// another one takes them over. Needs the capabilities `CAP_NET_ADMIN` and `CAP_NET_RAW`.
    VRRP: VrrpKeys = "vrrp.NAME";
    pub struct VirtualRouter, read(reader, name: Option<RouterName>);

    /// Its name, for people.
    pub name: RouterName => name?;
    /// The network interface that gets the addresses, and on which the machines talk to each other.
    pub interface?: String = text("the name of an interface such as \"eth0\"", MAX_INTERFACE_BYTES).required();
    /// The number of the virtual router, the same on all its machines. Others on the same network
    /// need other numbers.
    pub router_id?: u8 = count(1, 255).required();
    /// The addresses, with the length of their network's prefix. All are IPv4, or all are IPv6.
    addresses: List = one_or_list(
        &ValueKind::CustomSyntax { what: "an address such as \"10.0.0.10/24\"" }, MAX_ENTRIES).required(),
        print |router, out| {
            let text = |(address, prefix): &(IpAddr, u8)| format!("{address}/{prefix}");
            out.texts(VRRP.addresses, router.addresses.iter().map(text));
        };
    let (addresses, is_ipv4) = addresses(reader);
    /// The addresses, with the lengths of their prefixes; at least one, and all of the same family.
    pub addresses: Vec<(IpAddr, u8)> => Some(addresses).filter(|all| !all.is_empty())?;
    /// Virtual routers with the same group [move together](../reference/vrrp.md#groups). They need
    /// the same `priority`, `preempt` and `advertise_interval`.
    pub group: Option<String> = text("the name of a group", 64);
    /// The machine with the highest priority has the addresses. 255 takes them without waiting for
    /// others.
    /// Why this default: It is the default of RFC 9568 §6.1.
    pub priority: u8 = count(1, 255).or(100);
    /// Take the addresses back from a machine with a lower priority. Without it, they stay where
    /// they are while that machine works.
    /// Why this default: The preferred machine serves whenever it can. `false` avoids a second
    /// move, which ends open connections.
    pub preempt: bool = flag(true);
    /// How often the active machine reports to the others. After three missing reports, another one
    /// takes over.
    /// Why this default: It is the standard's default, and gives a failover in 3 to 4 s. `"100ms"`
    /// gives half a second, if the network never delays packets that long.
    pub advertise_interval: Duration = time(Duration::from_millis(10), Duration::from_millis(40_950), seconds(1));
    /// The other machines, if the network does not support multicast, like those of most clouds.
    /// They may be behind routers.
    pub unicast_peers: Vec<IpAddr> = one_or_list(&ValueKind::CustomSyntax { what: "an address such as \"10.0.0.2\"" }, MAX_ENTRIES),
        read reader.get_with(VRRP.unicast_peers, |item| peer(item, is_ipv4));
    /// The version of the protocol. 2 is for old peers: IPv4 only, with an interval of whole
    /// seconds.
    /// Why this default: Version 2 is obsolete, lacks IPv6, and needs at least 3 s to fail over.
    pub version: u8 = count(2, 3).or(3);
    /// The addresses belong to the machine that can [serve the most](../reference/vrrp.md#election)
    /// of these pools.
    pub pools: Vec<PoolName> = one_or_list(&ValueKind::Text { what: "the name of a pool", max: 64 }, MAX_ENTRIES);
    /// Like `pools`, for sites and pools that need not be in this file, such as those of a fleet.
    /// `"*"` stands for all pools in use that have targets on other machines.
    pub track: Vec<String> = one_or_list(&ValueKind::Text { what: "a site, a pool or \"*\"", max: 300 }, MAX_ENTRIES);
    /// Also prefer a machine for which at least this share of the targets of a pool is available, if
    /// `pools` or `track` names the pool or its site.
    /// Why this default: Both machines usually see the same targets, and a move ends open
    /// connections.
    pub min_available_percent: u8 = count(0, 100).or(0);
    /// How long running requests may take before this machine [leaves the
    /// addresses](../reference/vrrp.md#planned-failover) for a stop or a `give-up`. With `"0s"`, it
    /// leaves them at once, and closes no connections.
    /// Why this default: Most requests end within it, and new clients are served meanwhile.
    pub drain_timeout: Duration = time(Duration::ZERO, seconds(10), seconds(2));
    /// A program with its arguments. Once it has failed twice in a row, and until it has succeeded
    /// twice, a machine on which it passes takes the addresses over.
    pub check: Vec<String> = one_or_list(&WORD, MAX_ENTRIES).privileged();
    /// Release the addresses while `check` fails, even if no other machine takes them over.
    /// Why this default: A check that fails on all machines would otherwise cause an outage.
    pub check_required: bool = flag(false);
    /// How often `check` is run, and how long it may take.
    /// Why this default: It equals the interval of probes. Two consecutive results decide, so one
    /// slow run causes no failover.
    pub check_interval: Duration = time(Duration::from_millis(100), seconds(3600), seconds(2));
    /// A program with its arguments, run when the role of this machine has changed, or another
    /// machine was active at the same time: for example to move an address through the API of a
    /// cloud. `{role}` stands for `active`, `backup` or `faulty`, and `{name}` for the virtual
    /// router.
    pub on_change: Vec<String> = one_or_list(&WORD, MAX_ENTRIES).privileged();
    /// Use the Ethernet address of the virtual router, which moves with the addresses, instead of
    /// that of the interface. For neighbours that ignore gratuitous ARP.
    /// Why this default: Hypervisors and switches with port security drop frames from a second
    /// Ethernet address.
    pub virtual_mac: bool = flag(false);

    let () = if version == 2 { check_version_2(reader, is_ipv4, advertise_interval) };
    let () = if check_required && check.is_empty() {
        reader.conflict(VRRP.check_required, "`check_required` has no effect without `check`", "set `check`");
    };
    let () = hint_at_low_priority(reader, priority);
    let () = check_dependent_keys(reader, virtual_mac, min_available_percent);
}

impl VirtualRouter {
    /// The highest priority that a machine advertises while it cannot serve all that it tracks.
    pub const MAX_REDUCED_PRIORITY: u8 = 40;

    /// Whether its addresses are IPv4.
    pub fn is_ipv4(&self) -> bool {
        self.addresses.iter().any(|(address, _)| address.is_ipv4())
    }

    /// Whether this is one of its addresses.
    pub fn has_address(&self, ip: IpAddr) -> bool {
        self.addresses.iter().any(|(address, _)| *address == ip)
    }

    /// Its table, to print or to compare.
    pub(crate) fn tables(&self) -> Vec<TableEntries> {
        TableEntries::all(&["vrrp", self.name.as_str()], |out| self.print(out))
    }
}

/// The addresses, and whether they are IPv4.
fn addresses(reader: &Reader<'_, VrrpKeys>) -> (Vec<(IpAddr, u8)>, bool) {
    reader.required(VRRP.addresses);
    let addresses: Vec<_> = reader.entries(VRRP.addresses).iter().filter_map(address).collect();
    let is_ipv4 = addresses.first().is_none_or(|(address, _)| address.is_ipv4());
    if addresses.iter().any(|(address, _)| address.is_ipv4() != is_ipv4) {
        let message = "a virtual router cannot mix IPv4 and IPv6 addresses";
        let advice = "move the IPv6 addresses to a second virtual router, which may have the same \
            `router_id`, and give both the same `group`";
        reader.conflict(VRRP.addresses, message, advice);
    }
    (addresses, is_ipv4)
}

fn check_dependent_keys(reader: &Reader<'_, VrrpKeys>, virtual_mac: bool, min_percent: u8) {
    if virtual_mac && reader.has_entries(VRRP.unicast_peers) {
        let message =
            "`virtual_mac` needs multicast advertisements, from which switches learn the address";
        let advice = "remove either `virtual_mac` or `unicast_peers`";
        reader.conflict(VRRP.virtual_mac, message, advice);
    }
    if min_percent > 0 && !reader.has(VRRP.pools) && !reader.has(VRRP.track) {
        let message = "`min_available_percent` has no effect without `pools`";
        reader.conflict(VRRP.min_available_percent, message, "list the pools in `pools`");
    }
}

fn hint_at_low_priority(reader: &Reader<'_, VrrpKeys>, priority: u8) {
    let limit = VirtualRouter::MAX_REDUCED_PRIORITY;
    if priority <= limit
        && (reader.has(VRRP.pools) || reader.has(VRRP.track) || reader.has(VRRP.group))
    {
        let message = format!(
            "a machine with a fault advertises a priority of up to {limit}, \
             and may keep the addresses from this one"
        );
        let advice = format!("use priorities above {limit} on all machines");
        reader.cx.hint(&reader.key_position(VRRP.priority), message, advice);
    }
}

fn check_version_2(reader: &Reader<'_, VrrpKeys>, is_ipv4: bool, interval: Duration) {
    if !is_ipv4 {
        reader.conflict(
            VRRP.version,
            "VRRP version 2 does not support IPv6",
            "leave `version` out",
        );
    }
    if interval.subsec_nanos() != 0 {
        let advice = "write an interval such as \"1s\"";
        reader.conflict(
            VRRP.advertise_interval,
            "with version 2, the interval must be in whole seconds",
            advice,
        );
    }
}

/// Without a prefix length, the address is a network of its own.
fn address(item: &Item<'_>) -> Option<(IpAddr, u8)> {
    item.read(|text| {
        let parsed =
            text.parse::<IpNet>().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
        let usable =
            parsed.filter(|net| !net.addr().is_unspecified() && !net.addr().is_multicast());
        usable.map(|net| (net.addr(), net.prefix_len())).ok_or_else(|| {
            let advice =
                "write the address and the length of its network's prefix: \"10.0.0.10/24\"";
            ValueError::new(format!("{text:?} is not an address that a machine can have"), advice)
        })
    })
}

fn peer(item: &Item<'_>, is_ipv4: bool) -> Option<IpAddr> {
    let peer: IpAddr = item.parse()?;
    if peer.is_ipv4() != is_ipv4 {
        item.problem("a peer must have the same address family as the virtual router", None);
        return None;
    }
    Some(peer)
}

/// Checks the virtual routers against each other.
pub(crate) fn check(cx: &ReadContext<'_>, routers: &[NamedSection<'_, VirtualRouter>]) {
    check_router_ids(cx, routers);
    check_groups(cx, routers);
}

/// The members of a group have one election, so they must agree on its settings.
fn check_groups(cx: &ReadContext<'_>, routers: &[NamedSection<'_, VirtualRouter>]) {
    let settings =
        |router: &VirtualRouter| (router.priority, router.preempt, router.advertise_interval);

    let mut first_members = BTreeMap::new();
    for router in routers {
        let Some(value) = &router.value else { continue };
        let Some(group) = &value.group else { continue };

        let (first, expected) = *first_members.entry(group).or_insert((router, settings(value)));
        if settings(value) != expected {
            let message = format!(
                "{:?} and {:?} are in the group {group:?}, but would elect differently",
                first.name, router.name
            );
            let advice = "give both the same `priority`, `preempt` and `advertise_interval`";
            cx.add(
                PendingDiagnostic::new(&router.position, message)
                    .with_advice(advice)
                    .with_related(&first.position),
            );
        }
    }
}

/// Rejects duplicate router ids on one interface: the routers would take over each other's
/// addresses.
fn check_router_ids(cx: &ReadContext<'_>, routers: &[NamedSection<'_, VirtualRouter>]) {
    let known = |router: &VirtualRouter| {
        (
            router.interface.clone(),
            router.router_id,
            router.addresses.first().is_some_and(|a| a.0.is_ipv4()),
        )
    };
    for (index, router) in routers.iter().enumerate() {
        let Some(value) = &router.value else { continue };
        let same = |other: &&NamedSection<'_, VirtualRouter>| {
            other.value.as_ref().is_some_and(|other| known(other) == known(value))
        };
        if let Some(other) = routers[..index].iter().find(same) {
            let message = format!("{:?} has the `router_id` of {:?}", router.name, other.name);
            let advice = "each virtual router on a network needs its own number";
            cx.add(
                PendingDiagnostic::new(&router.position, message)
                    .with_advice(advice)
                    .with_related(&other.position),
            );
        }
    }
}
