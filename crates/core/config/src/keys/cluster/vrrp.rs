//! `[vrrp.NAME]`.

use std::time::Duration;

use crate::keys::ValueKind;
use crate::keys::table_macro::table;
use crate::keys::value_spec::*;
use crate::limits::{MAX_ENTRIES, MAX_INTERFACE_BYTES, MAX_PATH_BYTES};

const WORD: ValueKind = ValueKind::Text { what: "a program or an argument", max: MAX_PATH_BYTES };

table! {
    /// A virtual router (VRRP, RFC 9568): addresses that one of several machines has. If it fails,
    /// another one takes them over. Needs the capabilities `CAP_NET_ADMIN` and `CAP_NET_RAW`.
    VRRP: Vrrp = "vrrp.NAME";

    /// The network interface that gets the addresses, and on which the machines talk to each other.
    interface: Text = text("the name of an interface such as \"eth0\"", MAX_INTERFACE_BYTES).required();
    /// The number of the virtual router, the same on all its machines. Others on the same network
    /// need other numbers.
    router_id: Option<u8> = count(1, 255).required();
    /// The addresses, with the length of their network's prefix. All are IPv4, or all are IPv6.
    addresses: List = one_or_list(
        &ValueKind::CustomSyntax { what: "an address such as \"10.0.0.10/24\"" }, MAX_ENTRIES).required();
    /// The machine with the highest priority has the addresses. 255 takes them without waiting for
    /// others.
    /// Why this default: It is the default of RFC 9568 §6.1.
    priority: u8 = count(1, 255).or(100);
    /// Take the addresses back from a machine with a lower priority. Without it, they stay where
    /// they are while that machine works.
    /// Why this default: The preferred machine serves whenever it can. `false` avoids a second
    /// move, which ends open connections.
    preempt: bool = flag(true);
    /// How often the active machine reports to the others. After three missing reports, another one
    /// takes over.
    /// Why this default: It is the standard's default, and gives a failover in 3 to 4 s. `"100ms"`
    /// gives half a second, if the network never delays packets that long.
    advertise_interval: Duration = time(Duration::from_millis(10), Duration::from_millis(40_950), seconds(1));
    /// The other machines, if the network does not support multicast, like those of most clouds.
    /// They may be behind routers.
    unicast_peers: List = one_or_list(&ValueKind::CustomSyntax { what: "an address such as \"10.0.0.2\"" }, MAX_ENTRIES);
    /// The version of the protocol. 2 is for old peers: IPv4 only, with an interval of whole
    /// seconds.
    /// Why this default: Version 2 is obsolete, lacks IPv6, and needs at least 3 s to fail over.
    version: u8 = count(2, 3).or(3);
    /// Leave the addresses to another machine while one of these pools has no available target.
    pools: List = one_or_list(&ValueKind::Text { what: "the name of a pool", max: 64 }, MAX_ENTRIES);
    /// Also leave them while less than this share of the targets of one of `pools` is available.
    /// Why this default: Both machines usually see the same targets, and a move ends open
    /// connections.
    min_available_percent: u8 = count(0, 100).or(0);
    /// A program with its arguments. The addresses are left to another machine once it has failed
    /// twice in a row, until it has succeeded twice.
    check: List = one_or_list(&WORD, MAX_ENTRIES);
    /// How often `check` is run, and how long it may take.
    /// Why this default: It equals the interval of probes. Two consecutive results decide, so one
    /// slow run causes no failover.
    check_interval: Duration = time(Duration::from_millis(100), seconds(3600), seconds(2));
    /// A program with its arguments, run when the role of this machine has changed, or another
    /// machine was active at the same time: for example to move an address through the API of a
    /// cloud. `{role}` stands for `active`, `backup` or `faulty`, and `{name}` for the virtual
    /// router.
    on_change: List = one_or_list(&WORD, MAX_ENTRIES);
    /// Use the Ethernet address of the virtual router, which moves with the addresses, instead of
    /// that of the interface. For neighbours that ignore gratuitous ARP.
    /// Why this default: Hypervisors and switches with port security drop frames from a second
    /// Ethernet address.
    virtual_mac: bool = flag(false);
}
