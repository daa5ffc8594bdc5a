//! Runs a scenario with Evenkeel and with keepalived, which shows that its expectations are right.

use super::*;

/// Makes a test for each [`Product`] from a function with that argument.
macro_rules! with_both {
    ($scenario:ident) => {
        mod $scenario {
            use super::*;

            #[test]
            fn with_evenkeel() {
                $scenario(Product::Evenkeel);
            }

            #[test]
            #[ignore = "needs keepalived"]
            fn with_keepalived() {
                need!("keepalived");
                $scenario(Product::Keepalived);
            }
        }
    };
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Product {
    Evenkeel,
    Keepalived,
}

/// The settings that both have.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    pub(super) address: &'static str,
    pub(super) priority: u8,
    pub(super) preempt: bool,
    pub(super) interval_ms: u32,
    pub(super) peers: &'static [&'static str],
}

/// With [`FAST_INTERVAL`].
pub(super) const FAST: Settings = Settings {
    address: "10.9.0.100/24",
    priority: 100,
    preempt: true,
    interval_ms: 200,
    peers: &[],
};
/// With [`SLOW_INTERVAL`].
pub(super) const SLOW: Settings = Settings { interval_ms: 1000, ..FAST };

/// A running product.
pub(super) enum Machine {
    Evenkeel(Box<Evenkeel>),
    Keepalived { _process: ExternalProcess, _dir: TempDir },
}

impl Product {
    pub(super) fn start(self, lan: &Lan, host: usize, settings: Settings) -> Machine {
        if self == Self::Evenkeel {
            return Machine::Evenkeel(Box::new(start(lan, host, settings, "")));
        }
        let seconds = f64::from(settings.interval_ms) / 1000.0;
        let mut lines =
            format!("priority {}\nadvert_int {seconds}\npromote_secondaries\n", settings.priority);
        if !settings.preempt {
            lines += "nopreempt\n";
        }
        if !settings.peers.is_empty() {
            lines += &format!("unicast_peer {{\n{}\n}}\n", settings.peers.join("\n"));
        }
        let dir = TempDir::new();
        let process = keepalived(&lan.hosts[host], &dir, settings.address, &lines);
        Machine::Keepalived { _process: process, _dir: dir }
    }
}

impl Machine {
    /// For checks of its status and log.
    pub(super) fn evenkeel(&self) -> Option<&Evenkeel> {
        match self {
            Self::Evenkeel(proxy) => Some(proxy),
            Self::Keepalived { .. } => None,
        }
    }
}

/// Starts Evenkeel with further lines for its virtual router.
pub(super) fn start(lan: &Lan, host: usize, settings: Settings, lines: &str) -> Evenkeel {
    let Settings { address, priority, preempt, interval_ms, peers } = settings;
    let peers = if peers.is_empty() { String::new() } else { format!("unicast_peers = {peers:?}") };
    let config = format!(
        "[listener.web]\nbind = ':80'\nprotocol = 'http'\n\
         route = [{{ when = {{ path = '/**' }}, respond = {{ status = 200, body = '{host}' }} }}]\n\
         [vrrp.web]\ninterface = 'eth0'\nrouter_id = 7\naddresses = '{address}'\npriority = {priority}\n\
         preempt = {preempt}\nadvertise_interval = '{interval_ms}ms'\n{peers}\n{lines}\n"
    );
    launch(config).wrap(&lan.hosts[host].wrap()).start()
}

/// Waits until it is faulty, with this text in its fault.
#[track_caller]
pub(super) fn wait_fault(proxy: &Evenkeel, text: &str) {
    wait_until(text, WAIT_TIMEOUT, || {
        let seen = router(proxy);
        seen.role == "faulty" && seen.fault.is_some_and(|fault| fault.contains(text))
    });
}
