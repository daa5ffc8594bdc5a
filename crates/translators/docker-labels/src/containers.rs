//! Converts the entries of `/containers/json` into targets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use evenkeel_config::listing::{at, collect, weight_of};
use evenkeel_config::{Target, TargetList};
use evenkeel_types::{LabelError, Labels, PoolName, TargetAddr};
use serde_json::Value as Json;

/// The state of a container that has stopped, but whose routes are kept.
pub const STOPPED: &str = "exited";

/// The prefix of container labels.
const LABEL_PREFIX: &str = "evenkeel";
/// IPv4 is preferred, because many servers listen only there.
const ADDRESS_KEYS: [&str; 2] = ["IPAddress", "GlobalIPv6Address"];

/// The running containers of a pool.
#[derive(Debug, Default)]
pub struct PoolContainers {
    /// Those that can serve, each with its ID.
    serving: Vec<(String, Target)>,
    /// The addresses of those whose health check has not passed, by ID.
    pub unhealthy: BTreeMap<String, TargetAddr>,
    /// Why others are unusable.
    skipped: Vec<String>,
}

impl PoolContainers {
    /// Their targets.
    pub fn list(&self) -> TargetList {
        let serving = self.serving.iter().map(|(_, target)| Ok(target.clone()));
        collect(serving.chain(self.skipped.iter().cloned().map(Err)))
    }

    /// Returns whether any of these containers was known.
    pub fn remove(&mut self, ids: &[String]) -> bool {
        let before = self.serving.len() + self.unhealthy.len();
        self.serving.retain(|(id, _)| !ids.contains(id));
        self.unhealthy.retain(|id, _| !ids.contains(id));
        self.serving.len() + self.unhealthy.len() < before
    }
}

/// What is needed to interpret a container's entry.
#[derive(Debug, Default)]
pub struct ContainerReader<'a> {
    /// Whether the pool receives datagrams.
    pub is_udp: bool,
    /// The host at which the daemon's machine is reached.
    pub daemon_host: &'a str,
    /// Containers that are not healthy, although their entries do not say so.
    pub unhealthy: &'a [Json],
    /// The containers whose networks others may share.
    pub all: &'a [Json],
    /// The networks in which this process has no address.
    pub unshared_networks: &'a [String],
    /// Set if the daemon is on another machine: the networks that reach beyond that machine. An address
    /// in any other network may be that of an unrelated container here.
    pub remote_networks: Option<&'a [String]>,
}

impl ContainerReader<'_> {
    /// Those of the containers that have the label of this pool.
    pub fn read(&self, pool: &PoolName, containers: &[Json]) -> PoolContainers {
        let mut found = PoolContainers::default();
        for container in containers {
            if label(container, "pool") != Some(pool.as_str()) || container["State"] != "running" {
                continue;
            }
            let id = container["Id"].as_str().unwrap_or_else(|| name(container)).to_owned();
            let target =
                self.target(container, label(container, "port"), label(container, "network"));
            match (target, self.is_healthy(container)) {
                (Ok(target), true) => found.serving.push((id, target)),
                (Ok(target), false) => drop(found.unhealthy.insert(id, target.address)),
                (Err(why), true) => {
                    found.skipped.push(format!("the container {:?} {why}", name(container)));
                }
                (Err(_), false) => {}
            }
        }
        found
    }

    pub(crate) fn is_ready(&self, container: &Json) -> bool {
        container["State"] == "running" && self.is_healthy(container)
    }

    /// True without a health check. `Health` exists since API version 1.52; Docker also describes
    /// it in `Status`, but Podman does not.
    pub(crate) fn is_healthy(&self, container: &Json) -> bool {
        let status = container["Status"].as_str().unwrap_or_default();
        !(matches!(container["Health"]["Status"].as_str(), Some("starting" | "unhealthy"))
            || status.contains("(unhealthy)")
            || status.contains("(health: starting)")
            || self.unhealthy.iter().any(|other| other["Id"] == container["Id"]))
    }

    /// Without a port, its only one; without a network, the first that we share.
    pub(crate) fn target(
        &self,
        container: &Json,
        port: Option<&str>,
        network: Option<&str>,
    ) -> Result<Target, String> {
        let address = self.address(container, port, network)?;
        let weight = label(container, "weight").map(|text| {
            text.parse().map_err(|_| format!("has a weight of {text:?}, which is not a number"))
        });
        let weight = weight_of(weight.transpose()?);
        let labels = target_labels(container)
            .map_err(|error| format!("has a label that cannot be used: {error}"))?;
        Ok(Target { name: name(container).parse().ok(), labels, weight, ..Target::new(address) })
    }

    /// Whether it is in this network, directly or through `--network container:…`.
    pub(crate) fn is_attached(&self, container: &Json, network: &str) -> bool {
        self.owner(container)
            .is_some_and(|owner| owner["NetworkSettings"]["Networks"][network].is_object())
    }

    pub(crate) fn is_unshared(&self, network: &str) -> bool {
        self.unshared_networks.iter().any(|name| name == network)
    }

    /// The network of a container's target, if we are not in it.
    pub(crate) fn unshared_network_of(
        &self,
        container: &Json,
        chosen: Option<&str>,
    ) -> Option<&String> {
        let networks = &self.owner(container)?["NetworkSettings"]["Networks"];
        let ip = self.network_ip(networks, chosen)?;
        self.unshared_networks
            .iter()
            .find(|name| ADDRESS_KEYS.iter().any(|key| networks[name][key] == ip))
    }

    /// The address in the chosen network, or else in the first that has one. Shared networks come first.
    fn network_ip<'c>(&self, networks: &'c Json, chosen: Option<&str>) -> Option<&'c str> {
        let networks = networks.as_object()?.iter();
        let allowed = networks.filter(|(name, _)| {
            chosen.is_none_or(|only| only == *name)
                && self.remote_networks.is_none_or(|reachable| reachable.contains(name))
        });

        let addresses = ADDRESS_KEYS.iter().flat_map(|key| {
            allowed.clone().filter_map(move |(name, network)| Some((name, network[key].as_str()?)))
        });
        let assigned = addresses.filter(|(_, ip)| !ip.is_empty());
        assigned.min_by_key(|(name, _)| self.is_unshared(name)).map(|(_, ip)| ip)
    }

    /// The container whose networks it uses; `None` if that is not running.
    fn owner<'c>(&'c self, container: &'c Json) -> Option<&'c Json> {
        match network_owner(container) {
            Some(owner) => self.all.iter().find(|other| is_named(other, owner)),
            None => Some(container),
        }
    }

    fn address(
        &self,
        container: &Json,
        port: Option<&str>,
        chosen: Option<&str>,
    ) -> Result<TargetAddr, String> {
        let owner =
            self.owner(container).ok_or("shares the network of a container that is not running")?;
        let mut port = match port {
            Some(text) => text
                .parse()
                .map_err(|_| format!("has a port label of {text:?}, which is not a port"))?,
            None => self.only_port(container)?,
        };
        // `HostConfig.NetworkMode` is of no use here: Podman always reports "host".
        let networks = &owner["NetworkSettings"]["Networks"];
        let host = if let Some(ip) = self.network_ip(networks, chosen) {
            ip
        } else if networks["host"].is_object() {
            self.daemon_host
        } else if self.remote_networks.is_some() {
            let advice =
                format!("is on another machine; publish its port {port} on that machine's address");
            let mut published = self.published_ports(owner, port);
            let published = published.find(|one| !is_loopback(&one["IP"])).ok_or(advice)?;
            port = published["PublicPort"].as_u64().unwrap_or(0);
            self.published_host(published)
        } else if let Some(name) = chosen {
            return Err(format!("has no address in the network {name:?}"));
        } else if networks.is_null()
            || ["pasta", "slirp4netns"].iter().any(|mode| networks[mode].is_object())
        {
            // Rootless Podman: only published ports can be reached.
            let published = self.published_ports(owner, port).next();
            let published = published.ok_or(format!("has no address; publish its port {port}"))?;
            port = published["PublicPort"].as_u64().unwrap_or(0);
            self.published_host(published)
        } else {
            return Err("has no address".to_owned());
        };
        at(host, port).ok_or_else(|| {
            format!("has the address {host:?} and the port {port}, which cannot be used")
        })
    }

    /// The port that a container exposes for the pool's protocol, if there is exactly one.
    fn only_port(&self, container: &Json) -> Result<u64, String> {
        let exposed = |protocol: &str| -> BTreeSet<u64> {
            let of_protocol = ports(container).filter(|port| port["Type"] == protocol);
            of_protocol.filter_map(|port| port["PrivatePort"].as_u64()).collect()
        };
        let tcp = exposed("tcp");
        let udp = exposed("udp");
        // `EXPOSE 53` means TCP, also in images that serve UDP there.
        let is_tcp_decisive = udp.is_empty() || tcp.len() == 1 && tcp.is_subset(&udp);
        let candidates = if self.is_udp && !is_tcp_decisive { udp } else { tcp };
        match Vec::from_iter(candidates)[..] {
            [port] => Ok(port),
            [] => Err(format!("exposes no port for this pool; add the label {LABEL_PREFIX}.port")),
            _ => {
                Err(format!("exposes several ports; choose one with the label {LABEL_PREFIX}.port"))
            }
        }
    }

    fn published_host<'c>(&'c self, published: &'c Json) -> &'c str {
        let is_specific = |ip: &&str| !["", "0.0.0.0", "::"].contains(ip);
        published["IP"].as_str().filter(is_specific).unwrap_or(self.daemon_host)
    }

    fn published_ports<'c>(
        &self,
        container: &'c Json,
        private: u64,
    ) -> impl Iterator<Item = &'c Json> {
        let protocol = if self.is_udp { "udp" } else { "tcp" };
        ports(container).filter(move |port| {
            port["Type"] == protocol
                && port["PrivatePort"] == private
                && port["PublicPort"].as_u64().is_some_and(|public| public > 0)
        })
    }
}

/// The ID or name of the container whose network this one shares (`--network container:…`).
pub fn network_owner(container: &Json) -> Option<&str> {
    container["HostConfig"]["NetworkMode"].as_str()?.strip_prefix("container:")
}

fn is_loopback(address: &Json) -> bool {
    address.as_str().and_then(|text| text.parse::<IpAddr>().ok()).is_some_and(|ip| ip.is_loopback())
}

fn is_named(container: &Json, id_or_name: &str) -> bool {
    name(container) == id_or_name
        || container["Id"].as_str().is_some_and(|id| id.starts_with(id_or_name))
}

/// A container's own name. Legacy links add others, such as `/web/db`.
pub fn name(container: &Json) -> &str {
    let names = container["Names"].as_array().into_iter().flatten().filter_map(Json::as_str);
    names.map(|name| name.trim_start_matches('/')).find(|name| !name.contains('/')).unwrap_or("")
}

/// The value of the label `evenkeel.NAME`.
pub fn label<'c>(container: &'c Json, name: &str) -> Option<&'c str> {
    container["Labels"][format!("{LABEL_PREFIX}.{name}")].as_str()
}

/// Each `evenkeel.label.NAME` of a container is the label `NAME` of its target.
fn target_labels(container: &Json) -> Result<Labels, LabelError> {
    let all = container["Labels"].as_object().into_iter().flatten();
    Labels::new(
        all.filter_map(|(key, value)| key.strip_prefix("evenkeel.label.").zip(value.as_str())),
    )
}

fn ports(container: &Json) -> impl Iterator<Item = &Json> {
    container["Ports"].as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The target of a container with these members, or why it has none.
    fn read(members: &Json, is_udp: bool) -> String {
        let mut container = json!({
            "Id": "8dfafdbc3a40", "Names": ["/shop/db", "/web"], "State": "running", "Status": "Up 3 hours",
            "Labels": { "evenkeel.pool": "app" }, "Ports": exposing("80/tcp 80/tcp"),
            "HostConfig": { "NetworkMode": "host" },
            "NetworkSettings": { "Networks": {
                "a6": { "IPAddress": "", "GlobalIPv6Address": "2001:db8::2" },
                "bridge": { "IPAddress": "172.17.0.2", "GlobalIPv6Address": "2001:db8:1::2" },
                "inner": { "IPAddress": "10.9.0.2" }, "none": { "IPAddress": "" },
            } },
        });
        for (key, value) in members.as_object().unwrap() {
            match key.as_str() {
                "Networks" => container["NetworkSettings"][key] = value.clone(),
                label if label.starts_with("evenkeel.") => container["Labels"][key] = value.clone(),
                _ => container[key] = value.clone(),
            }
        }
        let owner = json!({ "Id": "77aa", "NetworkSettings": { "Networks": { "vpn": { "IPAddress": "10.7.0.2" } } } });
        let reader = ContainerReader {
            is_udp,
            daemon_host: "192.0.2.1",
            unhealthy: &[json!({ "Id": "sick" })],
            all: &[owner],
            unshared_networks: &[],
            remote_networks: None,
        };
        let found = reader.read(&PoolName::new("app").unwrap(), &[container]);
        let TargetList { targets, skipped } = found.list();
        let serving = targets.iter().map(|target| {
            assert_eq!(target.name.as_ref().unwrap().as_str(), "web");
            format!("{} {} {}", target.address, target.weight.as_u16(), target.labels)
                .trim_end()
                .to_owned()
        });
        let unhealthy = found.unhealthy.values().map(|address| format!("unhealthy {address}"));
        serving.chain(unhealthy).chain(skipped).collect()
    }

    fn exposing(ports: &str) -> Json {
        let port = |text: &str| {
            let (number, protocol) = text.split_once('/').unwrap();
            json!({ "PrivatePort": number.parse::<u16>().unwrap(), "Type": protocol })
        };
        ports.split_whitespace().map(port).collect()
    }

    #[test]
    fn address_follows_labels_and_network_mode() {
        let published =
            json!([{ "IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": 8080, "Type": "tcp" }]);
        for (members, expected) in [
            (json!({}), "172.17.0.2:80 1"),
            (json!({ "Ports": published }), "172.17.0.2:80 1"),
            (
                json!({ "evenkeel.port": "81", "evenkeel.network": "inner", "evenkeel.weight": "3" }),
                "10.9.0.2:81 3",
            ),
            (json!({ "evenkeel.label.app.shard": "a" }), "172.17.0.2:80 1 app.shard=a"),
            (json!({ "evenkeel.network": "a6" }), "[2001:db8::2]:80 1"),
            (json!({ "Networks": { "host": { "IPAddress": "" } } }), "192.0.2.1:80 1"),
            (json!({ "Networks": null, "Ports": published }), "192.0.2.1:8080 1"),
            (
                json!({ "Networks": {}, "HostConfig": { "NetworkMode": "container:77aa" } }),
                "10.7.0.2:80 1",
            ),
        ] {
            assert_eq!(read(&members, false), expected, "{members}");
        }
        for (members, expected) in [
            (json!({ "Ports": null }), "exposes no port"),
            (json!({ "evenkeel.port": "http" }), "which is not a port"),
            (json!({ "evenkeel.port": "65536" }), "which cannot be used"),
            (json!({ "evenkeel.network": "none" }), "has no address in the network \"none\""),
            (json!({ "evenkeel.label.": "a" }), "has a label that cannot be used"),
            (json!({ "evenkeel.weight": "much" }), "which is not a number"),
            (json!({ "Networks": {}, "Ports": published }), "has no address"),
            (json!({ "Networks": { "pasta": {} } }), "publish its port 80"),
            (json!({ "HostConfig": { "NetworkMode": "container:gone" } }), "is not running"),
        ] {
            let why = read(&members, false);
            assert!(why.starts_with("the container \"web\"") && why.contains(expected), "{why}");
        }
    }

    #[test]
    fn a_shared_network_counts_as_attached() {
        let all = [json!({ "Id": "77aa", "NetworkSettings": { "Networks": { "proxy": {} } } })];
        let reader = ContainerReader { all: &all, ..ContainerReader::default() };
        let sidecar = json!({ "HostConfig": { "NetworkMode": "container:77aa" } });
        assert!(reader.is_attached(&sidecar, "proxy"));
        assert!(!reader.is_attached(&sidecar, "other"));
    }

    #[test]
    fn port_follows_the_protocol_of_the_pool() {
        for (ports, is_udp, expected) in [
            ("80/tcp 443/udp 9/sctp", false, ":80 "),
            ("53/udp 9153/tcp", true, ":53 "),
            ("53/tcp", true, ":53 "),
            ("53/tcp 53/udp 67/udp", true, ":53 "),
            ("53/udp", false, "exposes no port"),
            ("80/tcp 81/tcp", false, "exposes several ports"),
            ("53/udp 67/udp", true, "exposes several ports"),
        ] {
            let found = read(&json!({ "Ports": exposing(ports) }), is_udp);
            assert!(found.contains(expected), "{ports}: {found}");
        }
    }

    #[test]
    fn only_running_and_healthy_containers_of_the_pool_serve() {
        const SERVING: &str = "172.17.0.2:80 1";
        const UNHEALTHY: &str = "unhealthy 172.17.0.2:80";
        for (members, expected) in [
            (
                json!({ "Status": "Up 3 hours (healthy)", "Health": { "Status": "healthy" } }),
                SERVING,
            ),
            (json!({ "Health": { "Status": "none" } }), SERVING),
            (json!({ "Status": "Up 3 hours (unhealthy)" }), UNHEALTHY),
            (json!({ "Status": "Up 1 second (health: starting)" }), UNHEALTHY),
            (json!({ "Health": { "Status": "unhealthy" } }), UNHEALTHY),
            (json!({ "Health": { "Status": "starting" } }), UNHEALTHY),
            (json!({ "Id": "sick" }), UNHEALTHY),
            (json!({ "State": "paused" }), ""),
            (json!({ "State": "restarting" }), ""),
            (json!({ "evenkeel.pool": "other" }), ""),
        ] {
            assert_eq!(read(&members, false), expected, "{members}");
        }
    }

    #[test]
    fn a_remote_container_is_reached_at_its_published_port() {
        let reachable = ["overlay".to_owned()];
        let reader = ContainerReader {
            daemon_host: "192.0.2.1",
            remote_networks: Some(&reachable),
            ..ContainerReader::default()
        };
        let address = |network: &str, ip: &str, public: u16| {
            let container = json!({
                "Ports": [{ "IP": ip, "PrivatePort": 80, "PublicPort": public, "Type": "tcp" }],
                "NetworkSettings": { "Networks": { network: { "IPAddress": "172.17.0.2" } } },
            });
            reader.target(&container, None, None).map(|target| target.address.to_string())
        };

        assert_eq!(address("bridge", "0.0.0.0", 8000).unwrap(), "192.0.2.1:8000");
        assert_eq!(address("bridge", "192.0.2.7", 8000).unwrap(), "192.0.2.7:8000");
        assert_eq!(address("overlay", "", 0).unwrap(), "172.17.0.2:80");
        for (ip, public) in [("", 0), ("127.0.0.1", 8000)] {
            assert!(address("bridge", ip, public).unwrap_err().contains("on another machine"));
        }
    }
}
