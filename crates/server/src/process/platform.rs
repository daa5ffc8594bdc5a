//! The settings that work only on Linux, or only with some kernels.

use evenkeel_config::{Config, SourceAddr};
use evenkeel_types::Capability;

use crate::process::{congestion, privileges};

/// The settings that this build cannot apply, each as its configuration key and the error.
pub(crate) fn unsupported(config: &Config) -> Vec<(String, String)> {
    let mut found = if cfg!(portable) { linux_only(config) } else { Vec::new() };
    found.extend(congestion::unavailable(config));
    found
}

/// Fails with all that is [`unsupported`], in one line.
pub(crate) fn check(config: &Config) -> Result<(), String> {
    let lines: Vec<_> =
        unsupported(config).iter().map(|(key, error)| format!("{key}: {error}")).collect();
    if lines.is_empty() { Ok(()) } else { Err(lines.join("; ")) }
}

fn linux_only(config: &Config) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut reject = |key: String, feature: &str, advice: &str| {
        found.push((key, format!("{feature} needs the Linux build of Evenkeel; {advice}")));
    };
    for router in &config.routers {
        reject(format!("vrrp.{}", router.name), "VRRP", "move the address with another program");
    }
    for listener in config.listeners.iter().filter(|listener| listener.dsr().is_some()) {
        let key = format!("listener.{}", listener.name);
        reject(key, "direct server return", "use a TCP or UDP listener");
    }
    for pool in config.pools.iter().filter(|pool| pool.source == Some(SourceAddr::Client)) {
        let key = format!("pool.{}.source", pool.name);
        reject(key, "transparent mode", "pass the client's address with `send_proxy_protocol`");
    }
    let Some(wanted) = &config.privileges else { return found };
    if wanted.seccomp {
        reject("privileges.seccomp".to_owned(), "seccomp", "remove this key");
    }
    if !wanted.keep.is_empty() {
        reject("privileges.keep".to_owned(), "keeping capabilities", "remove this key");
    }
    if wanted.user.is_some() && privileges::needed(config).contains(&Capability::NetBindService) {
        let feature = "keeping the right to bind ports below 1024";
        reject("privileges.user".to_owned(), feature, "use higher ports, or start as that user");
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_that_needs_linux_is_found() {
        let router = "vrrp.a = { interface = 'eth0', router_id = 1, addresses = '10.0.0.9/24' }";
        for (port, setting, expected) in [
            (80, "", None),
            (80, router, Some("vrrp.a")),
            (80, "pool.app.source = 'client'", Some("pool.app.source")),
            (80, "pool.app.source = '10.0.0.2'", None),
            (80, "privileges.user = 'nobody'", Some("privileges.user")),
            (8080, "privileges.user = 'nobody'", None),
            (8080, "privileges = { user = 'nobody', seccomp = true }", Some("privileges.seccomp")),
        ] {
            let text = format!(
                "listener.web = {{ bind = ':{port}', protocol = 'tcp', pool = 'app' }}\n\
                 pool.app.targets = ['10.0.0.1:81']\n{setting}"
            );
            let config = crate::load_text(&text, "a.toml".as_ref()).unwrap();
            let keys: Vec<_> = linux_only(&config).into_iter().map(|(key, _)| key).collect();
            assert_eq!(keys, expected.as_slice(), "{setting}");
            assert_eq!(check(&config).is_err(), cfg!(portable) && expected.is_some());
        }
    }
}
