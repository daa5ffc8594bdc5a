//! Networks of clients, and addresses of this machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use evenkeel_types::BindAddr;
use ipnet::IpNet;

use crate::diagnostics::problem::Position;
use crate::prelude::*;

/// The syntax of a network.
pub const NETWORK: ValueKind =
    ValueKind::CustomSyntax { what: "a network such as \"10.0.0.0/8\", or an address" };

/// The address `0.0.0.0`.
pub const ANY_IPV4: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
/// The address `::`.
pub const ANY_IPV6: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

text_value!(IpNet, network);

/// The networks of a list.
pub fn networks<T: Table>(reader: &Reader<'_, T>, key: Key<T, List>) -> Vec<IpNet> {
    reader.entries(key).iter().filter_map(IpNet::read).collect()
}

/// Hints at an address that this machine does not have. That may be intended: the address may be
/// added later, or the file may be for another machine.
pub fn hint_unless_local_address(
    cx: &ReadContext<'_>,
    position: &Position,
    address: IpAddr,
    until_then: &str,
) {
    if !address.is_multicast() && !cx.source().has_address(address) {
        let advice = format!("`ip addr` lists its addresses; {until_then}");
        cx.hint(position, format!("this machine has no address {address}"), advice);
    }
}

/// The addresses that one setting occupies: `:80` means `0.0.0.0:80` and `[::]:80`. None for port
/// 0, as the kernel chooses a free one.
pub fn expand(address: &BindAddr) -> Vec<(IpAddr, u16)> {
    match address {
        BindAddr::Any(port) if *port != 0 => vec![(ANY_IPV4, *port), (ANY_IPV6, *port)],
        BindAddr::Ip(address) if address.port() != 0 => {
            vec![(address.ip().to_canonical(), address.port())]
        }
        _ => Vec::new(),
    }
}

/// The address or network in a text such as `[::1]`, `[2001:db8::]/32` or `10.0.0.1:80`.
fn without_brackets_and_port(text: &str) -> Option<String> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Some(address.ip().to_string());
    }
    let bare = text.replace(['[', ']'], "");
    (bare.parse::<IpNet>().is_ok() || bare.parse::<IpAddr>().is_ok()).then_some(bare)
}

fn network(text: &str) -> Result<IpNet, ValueError> {
    let parsed =
        text.parse::<IpNet>().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
    let bare = without_brackets_and_port(text).unwrap_or_default();
    let value_error = match parsed {
        None if !bare.is_empty() => ValueError::new(
            format!("{text:?} is not a network"),
            format!("write \"{bare}\", without brackets or a port"),
        ),
        None => ValueError::new(
            format!("{text:?} is not a network"),
            "write an address and a prefix length: \"10.0.0.0/8\" or \"2001:db8::/32\"; or a single address",
        ),
        Some(net) if net.trunc() != net => ValueError::new(
            format!("{text:?} has host bits set"),
            format!(
                "write \"{}\" for the network, or \"{}\" for the single address",
                net.trunc(),
                net.addr()
            ),
        ),
        Some(IpNet::V6(net)) if net.addr().to_ipv4_mapped().is_some() => ValueError::new(
            format!("{text:?} matches no client"),
            "IPv4 clients always have an IPv4 address: write the IPv4 network",
        ),
        Some(net) => return Ok(net),
    };
    Err(value_error)
}
