//! A line with a rate, a delay and losses between two network namespaces. Unlike a
//! [`Link`](crate::Link), it carries IP packets, so TCP sees the real round trip and the losses.

use std::net::Ipv4Addr;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use crate::system::external::{ExternalProcess, ReadyCheck};
use crate::system::netns::Netns;
use crate::system::programs::have;
use crate::wait::{WAIT_TIMEOUT, wait_until};

/// The queue in front of the line holds one bandwidth-delay product, and at least this much.
const MIN_QUEUE_BYTES: f64 = 48.0 * 1024.0;
/// From this rate on, packets are jumbo frames, so that forwarding them takes little CPU time.
const JUMBO_MBIT_PER_SECOND: u32 = 20;

/// The properties of a line, in each direction.
#[derive(Debug, Clone, Copy)]
pub struct LinePlan {
    /// The rate, including packet headers.
    pub mbit_per_second: u32,
    /// The round-trip time without queueing.
    pub round_trip: Duration,
    /// The share of packets that are lost at random, from 0 to 1.
    pub loss: f64,
}

/// Two new namespaces and the line between them. First drop what runs inside.
#[derive(Debug)]
pub struct EmulatedLine {
    forwarder: ExternalProcess,
    /// Has the address [`EmulatedLine::NEAR`].
    pub near: Netns,
    /// Has the address [`EmulatedLine::FAR`].
    pub far: Netns,
}

impl EmulatedLine {
    /// The address of one end.
    pub const NEAR: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
    /// The address of the other end.
    pub const FAR: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);

    /// Fails without root, Python or TUN devices.
    pub fn new(plan: LinePlan) -> Result<Self, String> {
        if !have("python3") || !Path::new("/dev/net/tun").exists() {
            return Err("an emulated line needs python3 and /dev/net/tun".to_owned());
        }
        let near = Netns::new()?;
        let far = Netns::new()?;
        let rate = f64::from(plan.mbit_per_second) * 1e6;
        let round_trip = plan.round_trip.as_secs_f64();
        let queue_bytes = (rate / 8.0 * round_trip).max(MIN_QUEUE_BYTES);
        let mut command = near.command("python3");
        command.args(["-c", include_str!("emulated_line.py"), "near", "far"]);
        command.args([rate, round_trip, plan.loss, queue_bytes].map(|number| number.to_string()));
        let forwarder = ExternalProcess::spawn(command, &ReadyCheck::Prints("ready".to_owned()));
        near.ip(&["link", "set", "far", "netns", far.name()])?;
        let mtu = if plan.mbit_per_second < JUMBO_MBIT_PER_SECOND { "1500" } else { "9000" };
        for (netns, device, address) in [(&near, "near", Self::NEAR), (&far, "far", Self::FAR)] {
            netns.ip(&["address", "add", &format!("{address}/24"), "dev", device])?;
            netns.ip(&["link", "set", device, "mtu", mtu, "txqueuelen", "10000", "up"])?;
        }
        Ok(Self { forwarder, near, far })
    }

    /// Waits until at least `bytes` have arrived at the near end, and hardly any more do.
    #[track_caller]
    pub fn wait_until_quiet(&self, bytes: u64) {
        wait_until("the line to be quiet", 12 * WAIT_TIMEOUT, || {
            let before = self.received_bytes();
            sleep(Duration::from_millis(300));
            before >= bytes && self.received_bytes() - before < 16 * 1024
        });
    }

    fn received_bytes(&self) -> u64 {
        let table = std::fs::read_to_string(format!("/proc/{}/net/dev", self.forwarder.pid()));
        let table = table.expect("the forwarder is running");
        let (_, counters) = table.split_once("near:").expect("the device exists");
        counters.split_whitespace().next().and_then(|bytes| bytes.parse().ok()).expect("a counter")
    }
}
