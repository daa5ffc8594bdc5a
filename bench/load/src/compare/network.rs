//! Faults of the network. Each trial has a namespace of its own, where nftables drops packets on the
//! loopback device. No FIN, reset or ICMP message tells either end.

use std::time::Duration;

use anyhow::{Error, Result};
use evenkeel_testkit::{Netns, has_network_capabilities};

use super::situation::{Feature, Situation};
use crate::environment::{installed, output};

/// After this time without a packet, the NAT forgets a connection.
const NAT_TIMEOUT: Duration = Duration::from_secs(35);

/// What happens to the line between the proxy and its clients, or its targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The clients vanish, or the first target does.
    PowerLoss,
    ForgetfulNat,
    Blackout(Duration),
}

impl Fault {
    pub(super) fn of(situation: &Situation) -> Option<Self> {
        let faults = [
            (Feature::PowerLoss, Self::PowerLoss),
            (Feature::ForgetfulNat, Self::ForgetfulNat),
            (Feature::Blackout5s, Self::Blackout(Duration::from_secs(5))),
            (Feature::Blackout20s, Self::Blackout(Duration::from_secs(20))),
            (Feature::Blackout40s, Self::Blackout(Duration::from_secs(40))),
        ];
        faults.into_iter().find(|(feature, _)| situation.has(*feature)).map(|(_, fault)| fault)
    }
}

/// How long a late response, a download and an upload pause. The fault begins within that time.
pub(super) fn pause(situation: &Situation) -> Duration {
    if situation.has(Feature::ForgetfulNat) {
        return NAT_TIMEOUT + Duration::from_secs(15);
    }
    Duration::from_secs(3)
}

/// The namespace of one trial.
pub(super) struct Network {
    pub(super) netns: Netns,
}

impl Network {
    pub(super) fn is_available() -> bool {
        has_network_capabilities() && installed("ip").is_ok() && installed("nft").is_ok()
    }

    pub(super) fn new() -> Result<Self> {
        let netns = Netns::new().map_err(Error::msg)?;
        // With the loopback device's usual MTU, the buffers of a socket would hold a whole transfer.
        netns.ip(&["link", "set", "lo", "mtu", "1500"]).map_err(Error::msg)?;
        Ok(Self { netns })
    }

    /// Drops all packets to and from the servers with these ports.
    pub(super) fn interrupt(&self, ports: &[u16]) -> Result<()> {
        let ports = port_set(ports);
        self.set_rules(&format!("th dport {ports} drop; th sport {ports} drop;"))
    }

    pub(super) fn repair(&self) -> Result<()> {
        self.set_rules("")
    }

    /// Puts a NAT before the servers with these ports. Only a SYN or a datagram to them opens a flow.
    pub(super) fn add_nat(&self, ports: &[u16]) -> Result<()> {
        let ports = port_set(ports);
        self.set_rules(&format!(
            "tcp dport {ports} tcp flags syn update @flows {{ tcp sport }} accept;
             udp dport {ports} update @flows {{ udp sport }} accept;
             th dport {ports} th sport @flows update @flows {{ th sport }} accept;
             th sport {ports} th dport @flows update @flows {{ th dport }} accept;
             th dport {ports} drop;
             th sport {ports} drop;"
        ))
    }

    fn set_rules(&self, rules: &str) -> Result<()> {
        let timeout = NAT_TIMEOUT.as_secs();
        let script = format!(
            "flush ruleset; table ip line {{
                set flows {{ type inet_service; flags dynamic, timeout; timeout {timeout}s; }};
                chain input {{ type filter hook input priority 0; {rules} }};
            }}"
        );
        output(self.netns.command("nft").arg(script)).map(drop)
    }
}

fn port_set(ports: &[u16]) -> String {
    let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
    format!("{{ {} }}", ports.join(", "))
}
