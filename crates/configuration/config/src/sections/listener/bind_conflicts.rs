//! Finds addresses that would be listened on twice.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::path::Path;

use evenkeel_types::BindAddr;

use crate::VirtualRouter;
use evenkeel_schema::diagnostics::problem::PendingDiagnostic;
use evenkeel_schema::read::{Bind, NamedSection, ReadContext};
use evenkeel_schema::values::networks::{ANY_IPV4, ANY_IPV6, expand, hint_unless_local_address};

/// Reports each address that overlaps an earlier one. Otherwise `bind` would fail as if another
/// process were using the address. TCP listeners may have a wildcard beside a specific address on one
/// port: the kernel gives a connection to the more specific socket.
pub(crate) fn check(
    cx: &ReadContext<'_>,
    binds: &[Bind],
    routers: &[NamedSection<'_, VirtualRouter>],
) {
    let virtual_ips: HashSet<IpAddr> = routers
        .iter()
        .filter_map(|router| router.value.as_ref())
        .flat_map(|router| &router.addresses)
        .map(|(ip, _)| *ip)
        .collect();
    let mut tcp_listeners = UsedAddresses::default();
    let mut other_tcp = UsedAddresses::default();
    let mut udp = UsedAddresses::default();
    for bind in binds {
        let address = &bind.address;
        let (conflict, taken) = if bind.is_udp {
            (udp.overlapping(address), &mut udp)
        } else if bind.is_listener {
            (tcp_listeners.equal(address).or(other_tcp.overlapping(address)), &mut tcp_listeners)
        } else {
            (tcp_listeners.overlapping(address).or(other_tcp.overlapping(address)), &mut other_tcp)
        };

        if let (BindAddr::Ip(address), Some(position)) = (&bind.address, &bind.position)
            && !(bind.is_listener && virtual_ips.contains(&address.ip()))
        {
            hint_unless_local_address(
                cx,
                position,
                address.ip(),
                "nothing can listen on this address until it is added",
            );
        }
        if let (Some(other), Some(position)) = (conflict, &bind.position) {
            let whose = if other.owner == bind.owner { "this listener" } else { &other.owner };
            let mut message = format!("{} is already in use by {whose}", bind.address);
            if other.address != bind.address {
                message.push_str(&format!(", as {}", other.address));
            }
            let diagnostic = PendingDiagnostic::new(position, message);
            cx.add(match &other.position {
                Some(position) => diagnostic
                    .with_advice("an address can only be used once")
                    .with_related(position),
                None => diagnostic
                    .with_advice("this is the admin API's default address: change `bind` in [admin], or this address"),
            });
        }
        taken.add(bind);
    }
}

/// The addresses checked so far. Finding an overlap takes only a look-up or two, since there may be
/// 64,000 addresses.
#[derive(Default)]
struct UsedAddresses<'b> {
    sockets: HashMap<&'b Path, &'b Bind>,
    addresses: HashMap<(IpAddr, u16), &'b Bind>,
    /// The first address on each port, by family: for the kernel, `[::]:80` and `0.0.0.0:80` are
    /// separate.
    ports: HashMap<(bool, u16), &'b Bind>,
}

impl<'b> UsedAddresses<'b> {
    fn equal(&self, address: &BindAddr) -> Option<&'b Bind> {
        if let BindAddr::Unix(path) = address {
            return self.sockets.get(path.as_path()).copied();
        }
        expand(address).iter().find_map(|form| self.addresses.get(form).copied())
    }

    fn overlapping(&self, address: &BindAddr) -> Option<&'b Bind> {
        if matches!(address, BindAddr::Unix(_)) {
            return self.equal(address);
        }
        expand(address).into_iter().find_map(|(ip, port)| {
            if ip.is_unspecified() {
                return self.ports.get(&(ip.is_ipv4(), port)).copied();
            }
            let everywhere = if ip.is_ipv4() { ANY_IPV4 } else { ANY_IPV6 };
            self.addresses
                .get(&(ip, port))
                .or_else(|| self.addresses.get(&(everywhere, port)))
                .copied()
        })
    }

    fn add(&mut self, bind: &'b Bind) {
        if let BindAddr::Unix(path) = &bind.address {
            self.sockets.entry(path).or_insert(bind);
        }
        for (ip, port) in expand(&bind.address) {
            self.addresses.entry((ip, port)).or_insert(bind);
            self.ports.entry((ip.is_ipv4(), port)).or_insert(bind);
        }
    }
}
