//! Checks that the kernel offers the congestion control that a configuration names.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use evenkeel_config::Config;
use evenkeel_net::socket::congestion;
use evenkeel_types::{Capability, CongestionControl};

use crate::process::privileges;

/// Each algorithm that cannot be used, as the first key that names it and the error.
pub(crate) fn unavailable(config: &Config) -> Vec<(String, String)> {
    let mut keys = BTreeMap::new();
    for (table, algorithm) in choices(config) {
        if let Some(name) = algorithm.name() {
            keys.entry(name).or_insert_with(|| format!("{table}.congestion_control"));
        }
    }

    keys.into_iter().filter_map(|(name, key)| Some((key, problem(name, config)?))).collect()
}

/// The value of a sysctl in `net.ipv4`.
pub(crate) fn sysctl(name: &str) -> Option<String> {
    let text = std::fs::read_to_string(format!("/proc/sys/net/ipv4/{name}")).ok()?;
    Some(text.trim().to_owned())
}

/// The tables that choose an algorithm.
fn choices(config: &Config) -> Vec<(String, &CongestionControl)> {
    let mut all = Vec::new();
    for listener in &config.listeners {
        if let Some(algorithm) = &listener.congestion_control {
            all.push((format!("listener.{}", listener.name), algorithm));
        }
        if let Some(agent) = &listener.agent
            && let Some(algorithm) = &agent.congestion_control
        {
            all.push((format!("listener.{}.agent", listener.name), algorithm));
        }
    }
    for pool in &config.pools {
        if let Some(algorithm) = &pool.congestion_control {
            all.push((format!("pool.{}", pool.name), algorithm));
        }
    }
    if let Some(cluster) = &config.cluster
        && let Some(algorithm) = &cluster.congestion_control
    {
        all.push(("cluster".to_owned(), algorithm));
    }
    all
}

fn problem(name: &str, config: &Config) -> Option<String> {
    let kind = match congestion::check(name) {
        Ok(()) if is_lost_with_privileges(name, config) => ErrorKind::PermissionDenied,
        Ok(()) => return None,
        Err(error) => error.kind(),
    };

    match kind {
        ErrorKind::NotFound => {
            let available = sysctl("tcp_available_congestion_control");
            let others =
                available.map(|names| format!(", or choose one of: {names}")).unwrap_or_default();
            Some(format!(
                "the kernel has no congestion control {name:?}; run `modprobe tcp_{name}`{others}"
            ))
        }
        ErrorKind::PermissionDenied => Some(format!(
            "the congestion control {name:?} needs privileges; add it to the sysctl \
             net.ipv4.tcp_allowed_congestion_control"
        )),
        ErrorKind::Unsupported => {
            Some("choosing it needs the Linux build of Evenkeel; remove this key".to_owned())
        }
        // A shortage of descriptors says nothing about the algorithm, and must not fail a reload.
        _ => None,
    }
}

/// Whether the algorithm needs a capability that `privileges.user` gives up.
fn is_lost_with_privileges(name: &str, config: &Config) -> bool {
    let Some(wanted) = &config.privileges else { return false };
    let keeps_capability = wanted.user.is_none()
        || wanted.keep.contains(&Capability::NetAdmin)
        || privileges::needed(config).contains(&Capability::NetAdmin);

    let allowed = sysctl("tcp_allowed_congestion_control");
    !keeps_capability && allowed.is_some_and(|names| names.split(' ').all(|one| one != name))
}
