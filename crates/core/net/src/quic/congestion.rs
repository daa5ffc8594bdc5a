//! CUBIC with HyStart++ (RFC 9406), which ends slow start when the round trip grows.
//!
//! The library's CUBIC doubles its window until a packet is lost. By then the line's queue is full,
//! and an urgent response waits behind that queue and the retransmissions.
//!
//! We add one rule to the RFC, whose five conservative rounds triple the window and so fill even a
//! deep queue: slow start also ends once a long queue has lasted for a round trip. The window then
//! falls to a little more than the line has carried in that time.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory, Cubic, CubicConfig};

// The constants of RFC 9406 §4.3.
const MIN_RTT_THRESH: Duration = Duration::from_millis(4);
const MAX_RTT_THRESH: Duration = Duration::from_millis(16);
const MIN_RTT_DIVISOR: u32 = 8;
const N_RTT_SAMPLE: u32 = 8;
const CSS_GROWTH_DIVISOR: u64 = 4;
const CSS_ROUNDS: u32 = 5;

/// Twenty packets, twice what RFC 9002 §7.2 recommends. A line of 2 Mbit/s and 50 ms holds that many
/// with its queue, and loses packets with more.
const INITIAL_WINDOW_BYTES: u64 = 20 * 1200;

/// A queue is long if it adds half a round trip, and at least this much. Less may be jitter.
const MIN_LONG_QUEUE: Duration = Duration::from_millis(30);

/// Builds the controller of each path.
#[derive(Debug)]
pub(super) struct HyStartFactory(Arc<CubicConfig>);

impl HyStartFactory {
    pub(super) fn new() -> Self {
        let mut config = CubicConfig::default();
        config.initial_window(INITIAL_WINDOW_BYTES);
        Self(Arc::new(config))
    }
}

impl ControllerFactory for HyStartFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(HyStartCubic {
            cubic: Cubic::new(Arc::clone(&self.0), now, mtu),
            slow_start: Some(SlowStart::new(now)),
            newest_acked: None,
            mtu,
        })
    }
}

#[derive(Debug, Clone)]
struct HyStartCubic {
    cubic: Cubic,
    /// `None` after the first slow start. Later ones end at CUBIC's threshold.
    slow_start: Option<SlowStart>,
    /// When the newest packet of the present ACK frame was sent.
    newest_acked: Option<Instant>,
    mtu: u16,
}

impl Controller for HyStartCubic {
    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        let growth = self.slow_start.as_mut().map_or(bytes, |start| start.handle_delivery(bytes));
        self.cubic.on_ack(now, sent, growth, app_limited, rtt);
        self.newest_acked = self.newest_acked.max(Some(sent));
    }

    fn on_end_acks(&mut self, now: Instant, _: u64, app_limited: bool, _: Option<u64>) {
        let Some(sent) = self.newest_acked.take() else { return };
        let Some(slow_start) = &mut self.slow_start else { return };
        // While the window is not used up, a delay says nothing about its size.
        if app_limited {
            slow_start.long_queue = None;
            return;
        }

        slow_start.handle_ack(sent, now);
        if let Some(window) = slow_start.final_window(self.cubic.window(), now) {
            // The library's CUBIC leaves slow start only on congestion. It then keeps 70 % of its
            // window, and grows back to all of it.
            let mut config = CubicConfig::default();
            config.initial_window(window);
            self.cubic = Cubic::new(Arc::new(config), now, self.mtu);
            self.on_congestion_event(now, sent, false, 0);
        }
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
        self.slow_start = None;
        self.cubic.on_congestion_event(now, sent, is_persistent, lost);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// The round trips of a slow start. One that is not known yet is `Duration::MAX`.
#[derive(Debug, Clone)]
struct SlowStart {
    /// The round ends when a packet that was sent since then is acknowledged.
    round_start: Instant,
    samples: u32,
    round_min_rtt: Duration,
    last_round_min_rtt: Duration,
    min_rtt: Duration,
    conservative: Option<ConservativePhase>,
    long_queue: Option<LongQueue>,
}

/// An unbroken series of acknowledgements that show a long queue. The line was busy all that time.
#[derive(Debug, Clone, Copy)]
struct LongQueue {
    since: Instant,
    samples: u32,
    acked_bytes: u64,
}

/// The round trip has grown, which may still turn out to be jitter.
#[derive(Debug, Clone, Copy)]
struct ConservativePhase {
    baseline_rtt: Duration,
    rounds: u32,
}

impl SlowStart {
    fn new(now: Instant) -> Self {
        Self {
            round_start: now,
            samples: 0,
            round_min_rtt: Duration::MAX,
            last_round_min_rtt: Duration::MAX,
            min_rtt: Duration::MAX,
            conservative: None,
            long_queue: None,
        }
    }

    /// Returns how much the window grows for `acked` bytes.
    fn handle_delivery(&mut self, acked: u64) -> u64 {
        if let Some(queue) = &mut self.long_queue {
            queue.acked_bytes += acked;
        }

        if self.conservative.is_some() { acked / CSS_GROWTH_DIVISOR } else { acked }
    }

    fn handle_ack(&mut self, sent: Instant, now: Instant) {
        if sent >= self.round_start {
            self.begin_round(now);
        }

        let rtt = now.saturating_duration_since(sent);
        self.watch_queue(rtt, now);
        self.round_min_rtt = self.round_min_rtt.min(rtt);
        self.samples = self.samples.saturating_add(1);
        if self.samples < N_RTT_SAMPLE {
            return;
        }

        let increase = self.round_min_rtt.saturating_sub(self.last_round_min_rtt);
        let threshold =
            (self.last_round_min_rtt / MIN_RTT_DIVISOR).clamp(MIN_RTT_THRESH, MAX_RTT_THRESH);
        match self.conservative {
            None if increase >= threshold => {
                self.conservative =
                    Some(ConservativePhase { baseline_rtt: self.round_min_rtt, rounds: 0 });
            }
            Some(phase) if self.round_min_rtt < phase.baseline_rtt => self.conservative = None,
            _ => {}
        }
    }

    fn begin_round(&mut self, now: Instant) {
        self.round_start = now;
        self.samples = 0;
        self.last_round_min_rtt = std::mem::replace(&mut self.round_min_rtt, Duration::MAX);

        if let Some(phase) = &mut self.conservative {
            phase.rounds += 1;
        }
    }

    fn watch_queue(&mut self, rtt: Duration, now: Instant) {
        self.min_rtt = self.min_rtt.min(rtt);
        if rtt - self.min_rtt < MIN_LONG_QUEUE.max(self.min_rtt / 2) {
            self.long_queue = None;
            return;
        }

        let queue =
            self.long_queue.get_or_insert(LongQueue { since: now, samples: 0, acked_bytes: 0 });
        queue.samples += 1;
    }

    /// If slow start is over, returns the window that CUBIC should aim at.
    fn final_window(&self, window: u64, now: Instant) -> Option<u64> {
        if self.conservative.is_some_and(|phase| phase.rounds >= CSS_ROUNDS) {
            return Some(window);
        }

        let queue = self.long_queue?;
        let elapsed = now.saturating_duration_since(queue.since);
        if queue.samples < N_RTT_SAMPLE || elapsed < MIN_LONG_QUEUE.max(self.min_rtt) {
            return None;
        }

        // The lower bound matters if the queue belongs to other connections.
        let product = queue.acked_bytes as f64 * self.min_rtt.div_duration_f64(elapsed);
        Some(((2.0 * product) as u64).clamp(window / 2, window))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const PACKET_BYTES: u64 = 1200;

    /// From the window after slow start to the largest one, in bandwidth-delay products.
    fn windows(mbit_per_second: u64, round_trip: Duration) -> std::ops::Range<f64> {
        let packet_time = Duration::from_nanos(PACKET_BYTES * 8000 / mbit_per_second);
        let product = round_trip.div_duration_f64(packet_time) * PACKET_BYTES as f64;
        let mut now = Instant::now();
        let mut slow_start = SlowStart::new(now);
        let mut window = 10 * PACKET_BYTES;
        let mut busy_until = now;
        let mut in_flight = VecDeque::new();

        while slow_start.final_window(window, now).is_none() && (window as f64) < 20.0 * product {
            while (in_flight.len() as u64) < window / PACKET_BYTES {
                busy_until = busy_until.max(now) + packet_time;
                in_flight.push_back(now..busy_until + round_trip);
            }

            let flight = in_flight.pop_front().unwrap();
            now = flight.end;
            window += slow_start.handle_delivery(PACKET_BYTES);
            slow_start.handle_ack(flight.start, now);
        }

        let reduced = 0.7 * slow_start.final_window(window, now).unwrap() as f64;
        reduced / product..window as f64 / product
    }

    /// Acknowledges one round for each of these round trips, and returns whether the window shrank.
    fn ends_after(rounds_ms: &[u64], app_limited: bool) -> bool {
        let mut now = Instant::now();
        let controller = Arc::new(HyStartFactory::new()).build(now, PACKET_BYTES as u16);
        let mut controller = controller.into_any().downcast::<HyStartCubic>().unwrap();

        for round_ms in rounds_ms {
            let sent = now;
            now += Duration::from_millis(*round_ms);
            for _ in 0..N_RTT_SAMPLE {
                controller.newest_acked = Some(sent);
                controller.on_end_acks(now, 0, app_limited, None);
            }
        }
        controller.window() < controller.initial_window()
    }

    #[test]
    fn slow_start_fills_the_line_but_not_a_deep_queue() {
        for (rate, round_trip_ms) in [(2, 200), (20, 70), (100, 30), (100, 150), (200, 20)] {
            let windows = windows(rate, Duration::from_millis(round_trip_ms));
            let case = format!("{rate} Mbit/s, {round_trip_ms} ms: {windows:?}");
            assert!((1.0..2.0).contains(&windows.start), "{case}");
            assert!(windows.end < 6.0, "a queue of five round trips is full; {case}");
        }
    }

    #[test]
    fn only_a_lasting_delay_ends_slow_start() {
        assert!(!ends_after(&[100, 110, 100, 111, 111, 111, 111, 111, 111], false), "jitter");
        assert!(!ends_after(&[100, 300, 100, 100, 100, 100, 100, 100], false), "one late round");
        assert!(!ends_after(&[100, 120, 120, 120, 120, 120], false));
        assert!(ends_after(&[100, 120, 120, 120, 120, 120, 120], false), "five rounds");
        assert!(ends_after(&[100, 150, 150], false), "a long queue");
        assert!(!ends_after(&[100, 150, 150], true), "the queue of another connection");
    }
}
