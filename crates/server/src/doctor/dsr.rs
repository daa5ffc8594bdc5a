//! What direct server return needs of this machine, and of its targets.

use std::collections::BTreeSet;

use evenkeel_config::{Config, DsrMode};

#[cfg(not(portable))]
use super::{MissingRequirement, system::System};

#[cfg(not(portable))]
pub(super) fn examine(config: &Config, system: &dyn System) -> Vec<MissingRequirement> {
    let found = evenkeel_dsr::check_requirements(config, |target| system.resolve(target));
    let missing = |error: evenkeel_dsr::DsrError| MissingRequirement {
        what: error.what,
        commands: error.commands,
    };
    found.into_iter().map(missing).collect()
}

/// What the targets of DSR listeners need, which cannot be checked from here: comments of a shell
/// script.
pub fn advice_for_targets(config: &Config) -> String {
    let mut script = String::new();
    for listener in &config.listeners {
        let Some(dsr) = listener.dsr() else { continue };
        let addresses: BTreeSet<_> = dsr.addresses.iter().map(|address| address.ip).collect();
        let mut commands = Vec::new();
        if addresses.iter().any(std::net::IpAddr::is_ipv4) {
            commands.push(
                "sysctl -w net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2"
                    .to_owned(),
            );
        }
        commands.extend(addresses.iter().map(|ip| format!("ip address add {ip} dev lo")));
        let tunnel = if dsr.mode == DsrMode::Ipip {
            "a tunnel device (see docs/guides/direct-server-return.md) and "
        } else {
            ""
        };
        script += &format!(
            "# not checked: each target of listener {} needs {tunnel}this:\n",
            listener.name
        );
        script.extend(commands.iter().map(|command| format!("#   {command}\n")));
    }
    script
}
