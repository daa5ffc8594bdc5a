//! Keeps downloads from filling the queue of an agent's uplink while datagrams use that line.
//!
//! A sender without BBR fills every queue, and datagrams wait in it although they have tunnels of
//! their own. So while a UDP agent is in use, the other tunnels from its address get a TCP receive
//! window that is just large enough for the line and [`TARGET_DELAY`]. That works with every agent,
//! also if the two are separate processes.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_net::Stream;
use evenkeel_net::rt::{self, Instant};
use evenkeel_types::AgentKind;
use parking_lot::Mutex;

/// How long packets may wait in the line's queue.
const TARGET_DELAY: Duration = Duration::from_millis(15);
/// How often the window is adjusted.
const ADJUST_INTERVAL: Duration = Duration::from_millis(100);
/// How long an address counts as having datagrams after the last of them.
const DATAGRAM_TTL: Duration = Duration::from_secs(10);
/// More bytes than this between two checks are datagrams, and not only pings.
const MIN_DATAGRAM_BYTES: u64 = 256;
/// About four packets, so that acknowledgements are not delayed.
const MIN_WINDOW_BYTES: f64 = 6000.0;
/// If other traffic fills the queue, a smaller window gains nothing. A tunnel then keeps this share
/// of its best rate.
const MIN_RATE_SHARE: f64 = 0.125;

/// When each address of agents last had datagrams. Shared by all workers.
#[derive(Debug, Clone, Default)]
pub(crate) struct DatagramLines(Arc<Mutex<HashMap<IpAddr, Instant>>>);

/// The part of one tunnel: it reports its datagrams, or else yields to those of others.
pub(crate) struct QueueLimiter<'t> {
    lines: &'t DatagramLines,
    connection: &'t Stream,
    address: Option<IpAddr>,
    kind: AgentKind,
    /// The bytes in both directions at the last check.
    counted: u64,
    window: DelayWindow,
}

/// One interval of a tunnel.
#[derive(Debug, Clone, Copy)]
struct Sample {
    /// Received bytes per second.
    rate: f64,
    round_trip: Duration,
    min_round_trip: Duration,
}

/// Sizes a receive window by the delay in the line's queue.
#[derive(Debug, Default)]
struct DelayWindow {
    /// `None` until the delay first exceeds its target.
    bytes: Option<f64>,
    best_rate: f64,
}

impl DatagramLines {
    fn record(&self, address: IpAddr, now: Instant) {
        let mut lines = self.0.lock();
        if lines.len() == lines.capacity() {
            lines.retain(|_, used_at| now < *used_at + DATAGRAM_TTL);
        }
        lines.insert(address, now);
    }

    fn has_datagrams(&self, address: IpAddr, now: Instant) -> bool {
        self.0.lock().get(&address).is_some_and(|used_at| now < *used_at + DATAGRAM_TTL)
    }
}

impl<'t> QueueLimiter<'t> {
    pub(crate) fn new(
        lines: &'t DatagramLines,
        connection: &'t Stream,
        address: Option<IpAddr>,
        kind: AgentKind,
    ) -> Self {
        let counted = connection.received() + connection.sent();
        Self { lines, connection, address, kind, counted, window: DelayWindow::default() }
    }

    /// Runs for `period`. An idle tunnel only sleeps.
    pub(crate) async fn run_for(&mut self, period: Duration, is_idle: bool) {
        let now = Instant::now();
        let total = self.connection.received() + self.connection.sent();
        let moved = total - std::mem::replace(&mut self.counted, total);
        match self.address {
            Some(address) if self.kind == AgentKind::Datagrams => {
                if moved > MIN_DATAGRAM_BYTES {
                    self.lines.record(address, now);
                }
            }
            Some(address) if !is_idle && self.lines.has_datagrams(address, now) => {
                while now.elapsed() < period {
                    self.adjust().await;
                }
                return;
            }
            _ => {
                if std::mem::take(&mut self.window).bytes.is_some()
                    && let Some(socket) = self.connection.transport_socket()
                {
                    socket.limit_receive_window(None);
                }
            }
        }
        rt::sleep(period).await;
    }

    /// Measures one interval, and sets the window.
    async fn adjust(&mut self) {
        let started_at = Instant::now();
        let before = self.connection.received();
        rt::sleep(ADJUST_INTERVAL).await;
        let rate =
            (self.connection.received() - before) as f64 / started_at.elapsed().as_secs_f64();

        // Our window updates are acknowledged through the same queue, so their round trip shows it.
        let Some(socket) = self.connection.transport_socket() else { return };
        let Some(stats) = socket.tcp_stats() else { return };
        let Some(min_round_trip) = stats.min_round_trip else { return };
        self.window.update(Sample { rate, round_trip: stats.round_trip, min_round_trip });
        // It is set each time, since the kernel raises it together with the receive buffer.
        if let Some(bytes) = self.window.bytes {
            socket.limit_receive_window(Some(bytes as u32));
        }
    }
}

impl DelayWindow {
    fn update(&mut self, Sample { rate, round_trip, min_round_trip }: Sample) {
        self.best_rate = self.best_rate.max(rate);
        let wanted = (min_round_trip + TARGET_DELAY).as_secs_f64();
        let actual = round_trip.as_secs_f64();

        // A tunnel that hardly uses its window is not the cause of a delay, and needs no more.
        let in_flight = rate * actual;
        if in_flight < self.bytes.unwrap_or(MIN_WINDOW_BYTES) / 2.0 {
            return;
        }
        if actual > wanted {
            let floor = (self.best_rate * MIN_RATE_SHARE * actual).max(MIN_WINDOW_BYTES);
            self.bytes = Some((rate * wanted).max(floor));
        } else if let Some(bytes) = &mut self.bytes {
            *bytes *= (wanted / actual).clamp(1.0, 2.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The state after five seconds on a line whose sender fills its window, or a queue of 200 ms.
    fn run(window: &mut DelayWindow, capacity: f64, base: Duration, foreign: Duration) -> Sample {
        let mut sample = Sample { rate: 0.0, round_trip: base, min_round_trip: base };
        for _ in 0..50 {
            let most = capacity * (base.as_secs_f64() + 0.2);
            let in_flight = window.bytes.map_or(most, |bytes| bytes.min(most));
            sample.round_trip = (base + foreign).max(Duration::from_secs_f64(in_flight / capacity));
            sample.rate = in_flight / sample.round_trip.as_secs_f64();
            window.update(sample);
        }
        sample
    }

    #[test]
    fn the_line_stays_full_with_a_short_queue_and_its_rate_is_followed() {
        for base in [4, 30, 100].map(Duration::from_millis) {
            let mut window = DelayWindow::default();
            for capacity in [1.25e6, 12.5e6, 5e6] {
                let Sample { rate, round_trip, .. } =
                    run(&mut window, capacity, base, Duration::ZERO);
                assert!(rate > 0.99 * capacity, "{base:?}, {capacity}: {rate}");
                assert!(round_trip < base + TARGET_DELAY.mul_f64(1.1), "{base:?}: {round_trip:?}");
            }
        }
    }

    #[test]
    fn a_queue_of_other_traffic_does_not_starve_the_tunnel() {
        let (capacity, base) = (12.5e6, Duration::from_millis(20));
        let mut window = DelayWindow::default();
        run(&mut window, capacity, base, Duration::ZERO);

        let crowded = run(&mut window, capacity, base, Duration::from_millis(150));
        assert!(crowded.rate > 0.99 * capacity * MIN_RATE_SHARE, "{}", crowded.rate);
        assert!(run(&mut window, capacity, base, Duration::ZERO).rate > 0.99 * capacity);
    }
}
