//! Return traffic that a rule for the target's port does not match: fragments and ICMP errors,
//! which have no ports, and replies from other ports.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use evenkeel_config::{Config, ReplyPort};

use super::system::System;
use super::{EXAMPLE_CLIENTS, MissingRequirement, ROUTING_TABLE, add_local_route, word_after};

const TFTP_PORT: u16 = 69;
/// Stands for the ports that servers choose for a transfer.
const EPHEMERAL_PORT: &str = "49999";
/// Rules without a preference, such as those for ports, are inserted before this one.
const LAST_PREFERENCE: u32 = 32_765;
/// The rule for the main table.
const MAIN_PREFERENCE: u32 = 32_766;
/// The firewall mark for ICMP errors that concern our sockets.
const ICMP_MARK: &str = "0x656b";

/// `targets` are those of transparent pools, with their transports. For `routed`, see
/// [`add_local_route`].
pub(super) fn examine(
    config: &Config,
    targets: &BTreeSet<(SocketAddr, &str)>,
    system: &dyn System,
    routed: &mut [bool; 2],
) -> Vec<MissingRequirement> {
    let any_port = any_port_addresses(config, system);
    let mut all = Vec::new();
    let mut lacks_icmp = [false; 2];
    for ip in targets.iter().map(|(target, _)| target.ip()).collect::<BTreeSet<_>>() {
        let Some(path) = ReturnPath::of(ip, system) else { continue };
        let udp_ports: Vec<u16> = (targets.iter())
            .filter(|(target, transport)| target.ip() == ip && *transport == "udp")
            .map(|(target, _)| target.port())
            .collect();
        let is_udp = !udp_ports.is_empty();
        let is_any_port = udp_ports.contains(&TFTP_PORT) || (is_udp && any_port.contains(&ip));
        // Packets of a local target are routed before they are fragmented, and pass no prerouting
        // hook.
        let is_remote = path.device != "lo";
        let lacking = if is_any_port && !path.is_local(&["udp", "sport", EPHEMERAL_PORT]) {
            Some(path.rule_for_all_ports())
        } else {
            (is_udp && is_remote && !path.is_local(&["udp"])).then(|| path.rules_for_fragments())
        };
        if let Some(mut missing) = lacking {
            missing.commands.extend(add_local_route(ip.is_ipv6(), system, routed));
            all.push(missing);
        }
        // TCP needs ICMP only for the path MTU, which takes a router.
        lacks_icmp[usize::from(ip.is_ipv6())] |= is_remote
            && (is_udp || path.has_router)
            && !path.is_local(&[icmp_protocol(ip.is_ipv6())]);
    }
    all.extend(lacks_icmp.contains(&true).then(|| rules_for_icmp(lacks_icmp, system, routed)));
    all
}

/// The addresses of the targets that are configured to reply from any port.
fn any_port_addresses(config: &Config, system: &dyn System) -> BTreeSet<IpAddr> {
    let services = config.listeners.iter().filter_map(|listener| listener.udp());
    let names: Vec<_> = services
        .filter(|udp| matches!(udp.reply_port, Some(ReplyPort::Any | ReplyPort::Follow)))
        .filter_map(|udp| udp.pool.as_ref())
        .collect();
    let pools = config.pools.iter().filter(|pool| names.contains(&&pool.name));
    let targets = pools
        .flat_map(|pool| pool.targets.iter().map(|target| &target.address).chain(&pool.emergency));
    targets.flat_map(|address| system.resolve(address)).map(|address| address.ip()).collect()
}

/// The way from a target back to its clients.
struct ReturnPath<'s> {
    system: &'s dyn System,
    ip: IpAddr,
    family: &'static str,
    device: String,
    has_router: bool,
}

impl<'s> ReturnPath<'s> {
    /// `None` if there is no route, which the check of the target's port reports.
    fn of(ip: IpAddr, system: &'s dyn System) -> Option<Self> {
        let family = if ip.is_ipv6() { "-6" } else { "-4" };
        let way = system.ip(&[family, "route", "get", &ip.to_string()]).ok()?;
        let device = word_after(&way, "dev").unwrap_or("lo").to_owned();
        Some(Self { system, ip, family, device, has_router: word_after(&way, "via").is_some() })
    }

    /// Whether packets with this protocol and further selectors are delivered to this machine,
    /// possibly with a firewall's mark.
    fn is_local(&self, selectors: &[&str]) -> bool {
        let client = EXAMPLE_CLIENTS[usize::from(self.ip.is_ipv6())];
        let ip = self.ip.to_string();
        let mut query = vec![self.family, "route", "get", client, "from", &ip, "ipproto"];
        query.extend(selectors);
        if self.device != "lo" {
            query.extend(["iif", &self.device]);
        }
        let is_local = |more: &[&str]| {
            let way = self.system.ip(&[&query[..], more].concat());
            way.is_ok_and(|way| way.starts_with("local "))
        };
        let rules = self.system.ip(&[self.family, "rule", "show"]).unwrap_or_default();
        let mut marks = rules.lines().filter_map(|rule| word_after(rule, "fwmark"));
        is_local(&[]) || marks.any(|mark| is_local(&["mark", mark]))
    }

    fn rule_for_all_ports(&self) -> MissingRequirement {
        let ip = self.ip;
        MissingRequirement {
            what: format!(
                "replies from other ports of {ip} would not come back to this process; with this \
                 rule, none of its UDP traffic is forwarded"
            ),
            commands: vec![format!(
                "{} rule add from {ip} ipproto udp lookup {ROUTING_TABLE}",
                ip_command(ip.is_ipv6())
            )],
        }
    }

    /// No selector matches only fragments, so the first rule lets everything with a port skip the
    /// second. The target's other UDP traffic is thus still forwarded.
    fn rules_for_fragments(&self) -> MissingRequirement {
        let ip = self.ip;
        let command = ip_command(ip.is_ipv6());
        let rule = format!("{command} rule add pref {LAST_PREFERENCE} from {ip} ipproto udp");
        MissingRequirement {
            what: format!(
                "fragments of large responses of {ip} would not come back to this process"
            ),
            commands: vec![
                format!("{rule} sport 1-65534 goto {MAIN_PREFERENCE}"),
                format!("{rule} lookup {ROUTING_TABLE}"),
            ],
        }
    }
}

/// Routing rules cannot tell errors from pings, or whose packet an error is about, but nftables
/// can. `lacks`: for IPv4 and IPv6.
fn rules_for_icmp(
    lacks: [bool; 2],
    system: &dyn System,
    routed: &mut [bool; 2],
) -> MissingRequirement {
    let chain = "inet evenkeel icmp_errors";
    let mut commands = vec![
        "nft add table inet evenkeel".to_owned(),
        format!("nft add chain {chain} '{{ type filter hook prerouting priority mangle; }}'"),
    ];
    for is_ipv6 in [false, true].into_iter().filter(|is_ipv6| lacks[usize::from(*is_ipv6)]) {
        let protocol = icmp_protocol(is_ipv6);
        let command = ip_command(is_ipv6);
        commands.extend([
            format!("nft add rule {chain} meta l4proto {protocol} socket transparent 1 meta mark set {ICMP_MARK}"),
            format!("{command} rule add fwmark {ICMP_MARK} ipproto {protocol} lookup {ROUTING_TABLE}"),
        ]);
        commands.extend(add_local_route(is_ipv6, system, routed));
    }
    let what = "ICMP errors about closed ports and the path MTU would go to clients instead of this \
                process; the remedy needs nftables";
    MissingRequirement { what: what.to_owned(), commands }
}

/// As a number, since names need `/etc/protocols`.
fn icmp_protocol(is_ipv6: bool) -> &'static str {
    if is_ipv6 { "58" } else { "1" }
}

fn ip_command(is_ipv6: bool) -> &'static str {
    if is_ipv6 { "ip -6" } else { "ip" }
}
