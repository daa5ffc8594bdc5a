//! Recommends BBR for connections that cross the Internet.

use evenkeel_config::{Config, Listener};
use evenkeel_net::socket::congestion::{self, BBR};
use evenkeel_types::BindAddr;

use crate::process::congestion::sysctl;

const LOAD_MODULE: &str =
    "#   modprobe tcp_bbr && echo tcp_bbr > /etc/modules-load.d/evenkeel.conf\n";

/// Advice as comments of a shell script, since everything also works without BBR.
pub fn advice_for_congestion(config: &Config) -> String {
    let Some(default) = sysctl("tcp_congestion_control") else { return String::new() };
    advice(config, &default, congestion::check(BBR).is_ok())
}

fn advice(config: &Config, default: &str, has_bbr: bool) -> String {
    let mut text = String::new();
    if default.starts_with(BBR) {
        return text;
    }

    if let Some(listener) = config.listeners.iter().find(|listener| would_gain(listener)) {
        text += &format!(
            "# Advice: the listener {} sends with {default}. A public site is faster with BBR on lines with loss.\n\
             # Set congestion_control = \"bbr\" on the listener, or for the whole machine:\n\
             #   sysctl -w net.ipv4.tcp_congestion_control=bbr\n",
            listener.name
        );
    }

    if !has_bbr && has_default_tunnels(config) {
        text += &format!(
            "# Advice: tunnels send with {default}, so each lost packet slows down all their streams.\n\
             # They use BBR once the kernel has it. Until then, a higher agent.connections helps.\n"
        );
    }

    if !has_bbr && !text.is_empty() {
        text += "# BBR needs its kernel module:\n";
        text += LOAD_MODULE;
    }
    text
}

/// Whether some tunnel or link would use BBR by default.
fn has_default_tunnels(config: &Config) -> bool {
    let has_links = config.cluster.iter().any(|cluster| cluster.congestion_control.is_none());
    has_links
        || config.listeners.iter().any(|listener| match &listener.agent {
            Some(agent) => agent.congestion_control.is_none(),
            None => listener.tunnel().is_some() && listener.congestion_control.is_none(),
        })
}

/// Whether a listener may serve a public site, and leaves the choice to the system.
fn would_gain(listener: &Listener) -> bool {
    listener.http().is_some()
        && listener.congestion_control.is_none()
        && listener.bind.iter().any(may_be_public)
}

fn may_be_public(address: &BindAddr) -> bool {
    match address {
        BindAddr::Any(_) => true,
        BindAddr::Ip(address) => !address.ip().is_loopback(),
        BindAddr::Unix(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn bbr_is_recommended_only_where_it_is_missing() {
        let site = "bind = ':80'\nprotocol = 'http'\npool = 'a'";
        let tunnel = "bind = '127.0.0.1:8001'\nprotocol = 'tunnel'";
        for (keys, default, has_bbr, expected) in [
            (site, "cubic", true, "congestion_control = \"bbr\""),
            (site, "cubic", false, "modprobe"),
            (site, "bbr", true, ""),
            (&site.replace(":80", "127.0.0.1:80"), "cubic", true, ""),
            (&format!("{site}\ncongestion_control = 'system'"), "cubic", true, ""),
            (tunnel, "cubic", false, "tunnels send with cubic"),
            (tunnel, "cubic", true, ""),
        ] {
            let text = format!("[pool.a]\ntargets = []\n[listener.a]\n{keys}");
            let config = crate::load_text(&text, Path::new("test")).unwrap();

            let advice = advice(&config, default, has_bbr);
            assert!(advice.contains(expected), "{keys}: {advice}");
            assert_eq!(advice.is_empty(), expected.is_empty(), "{keys}: {advice}");
            assert!(advice.lines().all(|line| line.starts_with('#')));
        }
    }
}
