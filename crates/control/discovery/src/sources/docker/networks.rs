//! Finds the networks that this process is not attached to. Docker drops packets between networks.
//!
//! The routing table tells, both in a container and on the host: in a shared network, our source
//! address is in the container's subnet.

use std::collections::BTreeMap;
use std::net::IpAddr;

use evenkeel_net::source_ip;
use ipnet::IpNet;
use serde_json::Value as Json;

/// Any port will do, since no packet is sent.
const DISCARD_PORT: u16 = 9;

/// The names of those networks of these containers in which we have no address.
pub(super) fn unshared<'c>(containers: impl Iterator<Item = &'c Json>) -> Vec<String> {
    let networks = containers.filter_map(|one| one["NetworkSettings"]["Networks"].as_object());
    let mut subnets: BTreeMap<_, _> =
        networks.flatten().filter_map(|(name, network)| Some((name, subnet(network)?))).collect();

    subnets.retain(|_, subnet| {
        let own = source_ip((subnet.addr(), DISCARD_PORT).into());
        own.is_none_or(|own| !subnet.contains(&own))
    });
    subnets.into_keys().cloned().collect()
}

/// A container's address, with the prefix length of its network.
fn subnet(network: &Json) -> Option<IpNet> {
    let read = |address: &str, length: &str| {
        let address: IpAddr = network[address].as_str()?.parse().ok()?;
        IpNet::new(address, network[length].as_u64()?.try_into().ok()?).ok()
    };
    read("IPAddress", "IPPrefixLen").or_else(|| read("GlobalIPv6Address", "GlobalIPv6PrefixLen"))
}
