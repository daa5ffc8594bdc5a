//! A line with a rate, a delay and losses between two network namespaces. Unlike a
//! [`Link`](crate::Link), it carries IP packets, so TCP sees the real round trip and the losses.

use std::net::Ipv4Addr;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use crate::system::external::{ExternalProcess, ReadyCheck};
use crate::system::netns::Netns;
use crate::system::programs::{command, have};
use crate::wait::{WAIT_TIMEOUT, wait_until};

/// By default, the queue holds one bandwidth-delay product, and at least this much.
const MIN_QUEUE_BYTES: f64 = 48.0 * 1024.0;
/// From this rate on, packets are jumbo frames by default, which take less CPU time.
const JUMBO_MBIT_PER_SECOND: u32 = 20;

/// The properties of a line. Rates include packet headers.
#[derive(Debug, Clone, Copy)]
pub struct LinePlan {
    /// The rate from the near end to the far end.
    pub mbit_per_second: u32,
    /// The rate from the far end to the near end.
    pub up_mbit_per_second: u32,
    /// The round-trip time without queueing.
    pub round_trip: Duration,
    /// The longest wait in each direction's queue. `None` is one round trip, or 48 KiB if that is more.
    pub queue: Option<Duration>,
    /// The share of packets that are lost at random in each direction, from 0 to below 1.
    pub loss: f64,
    /// The mean number of packets that are lost in a row. With 1, losses are independent.
    pub loss_burst_packets: f64,
    /// Chooses the packets that are lost.
    pub seed: u64,
    /// The size of the largest packet.
    pub mtu: u16,
}

impl LinePlan {
    /// A symmetric line without random losses.
    pub const fn new(mbit_per_second: u32, round_trip: Duration) -> Self {
        Self {
            mbit_per_second,
            up_mbit_per_second: mbit_per_second,
            round_trip,
            queue: None,
            loss: 0.0,
            loss_burst_packets: 1.0,
            seed: 0,
            mtu: if mbit_per_second < JUMBO_MBIT_PER_SECOND { 1500 } else { 9000 },
        }
    }

    /// The forwarder's argument for the direction that has this rate.
    fn direction(&self, mbit_per_second: u32) -> String {
        let rate = f64::from(mbit_per_second) * 1e6;
        let round_trip = self.round_trip.as_secs_f64();
        let default_queue = round_trip.max(MIN_QUEUE_BYTES * 8.0 / rate);
        let queue = self.queue.map_or(default_queue, |queue| queue.as_secs_f64());
        format!(
            "{rate},{round_trip},{queue},{},{},{}",
            self.loss, self.loss_burst_packets, self.seed
        )
    }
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
        let mut command = near.command("python3");
        command.args(["-c", include_str!("emulated_line.py"), "near", "far"]);
        command
            .args([plan.mbit_per_second, plan.up_mbit_per_second].map(|rate| plan.direction(rate)));
        let forwarder = ExternalProcess::spawn(command, &ReadyCheck::Prints("ready".to_owned()));
        near.ip(&["link", "set", "far", "netns", far.name()])?;
        let mtu = &plan.mtu.to_string();
        for (netns, device, address) in [(&near, "near", Self::NEAR), (&far, "far", Self::FAR)] {
            netns.ip(&["address", "add", &format!("{address}/24"), "dev", device])?;
            netns.ip(&["link", "set", device, "mtu", mtu, "txqueuelen", "10000", "up"])?;
        }
        Ok(Self { forwarder, near, far })
    }

    /// Makes TCP use this algorithm across the line, unless a connected socket chooses another.
    pub fn set_congestion_control(&self, name: &str) -> Result<(), String> {
        // A namespace may choose only some algorithms as its default, but a route may choose any.
        for (netns, device, peer) in
            [(&self.near, "near", Self::FAR), (&self.far, "far", Self::NEAR)]
        {
            netns.ip(&["route", "replace", &peer.to_string(), "dev", device, "congctl", name])?;
        }
        Ok(())
    }

    /// Forwards packets with real-time priority, so that busy cores add no delay.
    pub fn raise_priority(&self) -> Result<(), String> {
        let pid = self.forwarder.pid().to_string();
        match command("chrt").args(["--fifo", "--pid", "1", &pid]).status() {
            Ok(status) if status.success() => Ok(()),
            failure => Err(format!("chrt cannot give the line real-time priority: {failure:?}")),
        }
    }

    /// The bytes of all packets that the near end has sent.
    pub fn sent_bytes(&self) -> u64 {
        self.device_counter(8)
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
        self.device_counter(0)
    }

    fn device_counter(&self, column: usize) -> u64 {
        let table = std::fs::read_to_string(format!("/proc/{}/net/dev", self.forwarder.pid()));
        let table = table.expect("the forwarder is running");
        let (_, counters) = table.split_once("near:").expect("the device exists");
        counters
            .split_whitespace()
            .nth(column)
            .and_then(|bytes| bytes.parse().ok())
            .expect("a counter")
    }
}
