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
const SHORT_ID_BYTES: usize = 12;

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

/// Whether the containers of a daemon show that it runs on this machine, although its address is none
/// of ours. That address is then the one of a container, such as a proxy for its socket, or the gateway
/// of one; or our own container is among them, whose host name is the start of its ID.
pub(super) fn shows_same_machine(all: &[Json], daemon: &[IpAddr], own_name: Option<&str>) -> bool {
    let is_daemon = |address: &Json| {
        address.as_str().and_then(|text| text.parse().ok()).is_some_and(|ip| daemon.contains(&ip))
    };
    all.iter().any(|container| {
        let id = container["Id"].as_str().and_then(|id| id.get(..SHORT_ID_BYTES));
        let networks = container["NetworkSettings"]["Networks"].as_object();
        (id.is_some() && id == own_name)
            || networks.into_iter().flatten().any(|(_, network)| {
                ["IPAddress", "GlobalIPv6Address", "Gateway"]
                    .iter()
                    .any(|key| is_daemon(&network[key]))
            })
    })
}

/// The names of those entries of `/networks` whose addresses are the same on other machines.
pub(super) fn beyond_one_machine(networks: &[Json]) -> Vec<String> {
    let reaching = networks.iter().filter(|network| {
        matches!(network["Driver"].as_str(), Some("overlay" | "macvlan" | "ipvlan"))
    });
    reaching.filter_map(|network| network["Name"].as_str()).map(str::to_owned).collect()
}

/// The address that a hosts file gives to the machine of Docker or Podman, unless we run on that machine.
pub(super) fn machine_address(hosts: &str) -> Option<IpAddr> {
    let is_machine =
        |name: &str| ["host.docker.internal", "host.containers.internal"].contains(&name);
    let address = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let ip: IpAddr = words.next()?.parse().ok()?;
        words.any(is_machine).then_some(ip)
    };

    let addresses = hosts.lines().filter_map(address);
    addresses.filter(|ip| !evenkeel_net::is_local(*ip)).min_by_key(IpAddr::is_ipv6)
}

/// A container's address, with the prefix length of its network.
fn subnet(network: &Json) -> Option<IpNet> {
    let read = |address: &str, length: &str| {
        let address: IpAddr = network[address].as_str()?.parse().ok()?;
        IpNet::new(address, network[length].as_u64()?.try_into().ok()?).ok()
    };
    read("IPAddress", "IPPrefixLen").or_else(|| read("GlobalIPv6Address", "GlobalIPv6PrefixLen"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_socket_proxy_a_gateway_or_our_own_container_shows_a_local_daemon() {
        let all = [json!({
            "Id": "0123456789abcdef",
            "NetworkSettings": {
                "Networks": { "a": { "IPAddress": "172.18.0.2", "Gateway": "172.18.0.1" } },
            },
        })];
        let is_same =
            |daemon: &str, name| shows_same_machine(&all, &[daemon.parse().unwrap()], name);

        assert!(is_same("172.18.0.2", None) && is_same("172.18.0.1", None));
        assert!(is_same("192.0.2.1", Some("0123456789ab")));
        assert!(!is_same("192.0.2.1", Some("0123")) && !is_same("192.0.2.1", None));
    }

    #[test]
    fn the_machine_is_found_by_the_name_that_the_runtime_gives_it() {
        let hosts = "127.0.0.1 localhost\n2001:db8::1\thost.docker.internal\n\
                     198.51.100.1 gateway host.docker.internal # Docker\n";
        assert_eq!(machine_address(hosts), "198.51.100.1".parse().ok());
        assert_eq!(machine_address("127.0.0.1 host.containers.internal"), None);
        assert_eq!(machine_address("# 198.51.100.1 host.docker.internal"), None);
    }
}
