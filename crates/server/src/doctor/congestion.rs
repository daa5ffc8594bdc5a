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

    if !has_bbr && !text.is_empty() {
        text += "# BBR needs its kernel module:\n";
        text += LOAD_MODULE;
    }
    text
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
