//! Checks what this machine lacks for pools with `source = "client"`: the capability to use client
//! addresses, and routes that deliver the targets' return traffic to this process instead of to the
//! clients.
//!
//! We query the kernel for the route that a return packet would take, so any working setup passes.
//! The checks for direct server return are in `dsr`.

mod acme;
mod capabilities;
mod congestion;
mod dsr;
mod firewalls;
mod http3;
mod keys;
mod lists;
mod login;
mod paths;
mod portless;
mod reload;
mod system;
#[cfg(not(portable))]
mod vrrp;

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use evenkeel_config::{Config, SourceAddr};
use evenkeel_net::task::spawn_blocking;
use evenkeel_types::PoolName;
use tracing::warn;

pub use self::acme::{doctor_of_issuers, try_dns_providers};
pub use self::congestion::advice_for_congestion;
pub use self::dsr::advice_for_targets;
pub use self::firewalls::{FirewallTrial, try_firewalls};
pub use self::keys::doctor_of_keys;
pub use self::lists::try_address_lists;
pub use self::login::try_login_providers;
pub use self::paths::doctor_of_service;
pub use self::reload::doctor_of_reload;
use self::system::{LocalSystem, System};
use crate::balancer::Balancer;

/// The routing table suggested for return traffic, unless the machine already has another one.
const ROUTING_TABLE: &str = "100";
/// Clients that cannot exist, as these addresses are reserved for documentation (RFC 5737,
/// RFC 3849).
const EXAMPLE_CLIENTS: [&str; 2] = ["192.0.2.1", "2001:db8::1"];

/// An unmet requirement, and the commands that fix it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingRequirement {
    /// What does not work without it.
    pub what: String,
    /// Commands for a root shell; empty if there is no single fix.
    pub commands: Vec<String>,
}

impl fmt::Display for MissingRequirement {
    /// As a shell script.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "# {}", self.what)?;
        self.commands.iter().try_for_each(|command| writeln!(f, "{command}"))
    }
}

/// What this machine lacks for this configuration. Takes some milliseconds per target, and resolves
/// their names.
pub fn doctor(config: &Config) -> Vec<MissingRequirement> {
    let all = [
        examine(config, &LocalSystem),
        http3::examine(config),
        #[cfg(not(portable))]
        vrrp::examine(config, &LocalSystem),
        #[cfg(not(portable))]
        dsr::examine(config, &LocalSystem),
    ];
    capabilities::adapt(all.concat(), config, &LocalSystem.program())
}

/// Whether the configuration needs anything that [`doctor`] checks.
pub fn needs_doctor(config: &Config) -> bool {
    is_transparent(config)
        || http3::is_used(config)
        || config.listeners.iter().any(|listener| listener.dsr().is_some())
}

fn is_transparent(config: &Config) -> bool {
    config.pools.iter().any(|pool| pool.source == Some(SourceAddr::Client))
}

/// Logs one line at startup if a requirement is not met. Direct server return reports its own
/// problems.
pub(crate) async fn warn(balancer: Arc<Balancer>) {
    let config = Arc::clone(&balancer.registry.snapshot().config);
    if !is_transparent(&config) {
        return;
    }
    // The checks block on external programs and DNS.
    let missing = spawn_blocking(move || examine(&config, &LocalSystem)).await.unwrap_or_default();
    if let [first, others @ ..] = &missing[..] {
        let more =
            if others.is_empty() { String::new() } else { format!(", and {} more", others.len()) };
        let line = format!(
            "source = \"client\" will not work fully: {}{more}; `evenkeel doctor` shows the remedy",
            first.what
        );
        warn!("{line}");
    }
}

fn examine(config: &Config, system: &dyn System) -> Vec<MissingRequirement> {
    if !is_transparent(config) {
        return Vec::new();
    }
    let mut all = Vec::new();
    if !system.may_use_any_address() {
        let what = "this process may not connect from its clients' addresses without CAP_NET_ADMIN";
        // setcap replaces the file's existing capabilities, and [vrrp] needs both.
        let capabilities =
            if config.routers.is_empty() { "cap_net_admin" } else { "cap_net_admin,cap_net_raw" };
        let commands = vec![format!("setcap {capabilities}+ep {}", system.program())];
        all.push(MissingRequirement { what: what.to_owned(), commands });
    }
    // Two pools may have the same target.
    let transparent = config.pools.iter().filter(|pool| pool.source == Some(SourceAddr::Client));
    let targets = transparent.flat_map(|pool| {
        let targets = pool.targets.iter().map(|target| &target.address);
        let addresses = targets.chain(&pool.emergency).flat_map(|address| system.resolve(address));
        addresses.flat_map(|address| {
            transports(config, &pool.name).map(move |transport| (address, transport))
        })
    });
    let targets: BTreeSet<(SocketAddr, &str)> = targets.collect();
    let mut routed = [false; 2];
    for (target, transport) in &targets {
        all.extend(check_return_path(*target, transport, system, &mut routed));
    }
    all.extend(portless::examine(config, &targets, system, &mut routed));
    all
}

/// The transport protocols used to reach a pool's targets, as `ip` names them.
fn transports(config: &Config, pool: &PoolName) -> impl Iterator<Item = &'static str> + use<> {
    let is_used = |by_udp: bool| {
        let mut listeners =
            config.listeners.iter().filter(|listener| listener.udp().is_some() == by_udp);
        listeners.any(|listener| {
            let routed = listener.routes().iter().flat_map(|route| route.action.pools());
            routed.chain(listener.pool()).any(|used| used == pool)
        })
    };
    let by_udp = is_used(true);
    (!by_udp || is_used(false)).then_some("tcp").into_iter().chain(by_udp.then_some("udp"))
}

/// Checks the return path from one target. `routed` tracks, for IPv4 and IPv6, whether an earlier
/// command already adds the route.
fn check_return_path(
    target: SocketAddr,
    transport: &str,
    system: &dyn System,
    routed: &mut [bool; 2],
) -> Option<MissingRequirement> {
    let ip = target.ip().to_string();
    let port = target.port().to_string();
    let is_ipv6 = target.is_ipv6();
    let family = if is_ipv6 { "-6" } else { "-4" };
    let way = match system.ip(&[family, "route", "get", &ip]) {
        Ok(way) => way,
        Err(cause) => {
            let what = format!("the route to {target} cannot be examined: {cause}");
            return Some(MissingRequirement { what, commands: Vec::new() });
        }
    };
    let device = word_after(&way, "dev").unwrap_or("lo");
    let client = EXAMPLE_CLIENTS[usize::from(is_ipv6)];
    let mut query =
        vec![family, "route", "get", client, "from", &ip, "ipproto", transport, "sport", &port];
    // Packets from a local target have no input interface.
    if device != "lo" {
        query.extend(["iif", device]);
    }
    let comes_back = |more: &[&str]| system.ip(&[&query[..], more].concat());
    let without_mark = comes_back(&[]);
    let is_local =
        |way: &Result<String, String>| way.as_ref().is_ok_and(|way| way.starts_with("local "));
    // A firewall may mark the packets of our connections.
    let rules = system.ip(&[family, "rule", "show"]).unwrap_or_default();
    let mut marks = rules.lines().filter_map(|rule| word_after(rule, "fwmark"));
    if is_local(&without_mark) || marks.any(|mark| is_local(&comes_back(&["mark", mark]))) {
        return None;
    }
    if without_mark.is_err_and(|cause| cause.contains("cross-device")) {
        let what = format!(
            "the kernel drops the responses of {target}, because the reverse path is different"
        );
        let loose = |device| format!("sysctl -w net.ipv4.conf.{device}.rp_filter=2");
        return Some(MissingRequirement { what, commands: vec![loose("all"), loose(device)] });
    }
    let ip_command = if is_ipv6 { "ip -6" } else { "ip" };
    let mut commands = vec![format!(
        "{ip_command} rule add from {ip} ipproto {transport} sport {port} lookup {ROUTING_TABLE}"
    )];
    commands.extend(add_local_route(is_ipv6, system, routed));
    let what = format!("responses of {target} to clients would not come back to this process");
    Some(MissingRequirement { what, commands })
}

/// The command that adds the route of [`ROUTING_TABLE`], unless it exists or was already suggested.
fn add_local_route(is_ipv6: bool, system: &dyn System, routed: &mut [bool; 2]) -> Option<String> {
    let (family, ip_command) = if is_ipv6 { ("-6", "ip -6") } else { ("-4", "ip") };
    let has_route = || {
        let routes = system.ip(&[family, "route", "show", "table", ROUTING_TABLE, "type", "local"]);
        routes.is_ok_and(|routes| routes.lines().any(|route| route.contains("default")))
    };
    (!std::mem::replace(&mut routed[usize::from(is_ipv6)], true) && !has_route())
        .then(|| format!("{ip_command} route add local default dev lo table {ROUTING_TABLE}"))
}

/// The word that follows `key`.
fn word_after<'t>(text: &'t str, key: &str) -> Option<&'t str> {
    text.split_whitespace().skip_while(|word| *word != key).nth(1)
}

#[cfg(test)]
mod tests;
