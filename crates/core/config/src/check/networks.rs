//! Networks of clients.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use crate::diagnostics::value_error::ValueError;
use crate::keys::{Key, List, Table};
use crate::read::{Item, Reader};

/// The networks of a list.
pub(crate) fn networks<T: Table>(reader: &Reader<'_, T>, key: Key<T, List>) -> Vec<IpNet> {
    reader.entries(key).iter().filter_map(network).collect()
}

/// The address or network in a text such as `[::1]`, `[2001:db8::]/32` or `10.0.0.1:80`.
fn without_brackets_and_port(text: &str) -> Option<String> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Some(address.ip().to_string());
    }
    let bare = text.replace(['[', ']'], "");
    (bare.parse::<IpNet>().is_ok() || bare.parse::<IpAddr>().is_ok()).then_some(bare)
}

fn network(item: &Item<'_>) -> Option<IpNet> {
    let text = item.text()?;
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
        Some(net) => return Some(net),
    };
    item.report(value_error);
    None
}
