//! Recent TLS handshake rates of listeners, computed from the differences of monotonic counters.

use std::collections::HashMap;
use std::sync::Weak;
use std::time::Duration;

use evenkeel_state::{Counter, ListenerView, Registry, Snapshot, uptime};
use evenkeel_types::ListenerName;
use parking_lot::Mutex;

/// The time between samples. Rates are measured from the second-to-last sample, so they cover at
/// least one interval.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// Each listener's counters at the last two samples.
#[derive(Debug, Default)]
pub(crate) struct TlsRates(Mutex<HashMap<ListenerName, [HandshakeSample; 2]>>);

/// A listener's cumulative TLS handshakes at one time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct HandshakeSample {
    at: Duration,
    done: u64,
    worked_us: u64,
}

/// A listener's recent handshake rate and cost.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct HandshakeRates {
    pub(crate) handshakes_per_s: f64,
    /// The percentage of all workers' time spent on handshakes.
    pub(crate) work_percent: f64,
}

impl HandshakeSample {
    fn of(view: &ListenerView, at: Duration) -> Self {
        let mut sum = Self { at, ..Self::default() };
        for cell in view.live.worker_counters() {
            sum.done += cell.handshakes.completed.iter().flatten().map(Counter::read).sum::<u64>();
            sum.worked_us += cell.handshakes.cpu_us.read();
        }
        sum
    }

    fn since(self, before: Self, workers: usize) -> HandshakeRates {
        let seconds = self.at.saturating_sub(before.at).as_secs_f64();
        if seconds <= 0.0 {
            return HandshakeRates::default();
        }
        let worked = self.worked_us.saturating_sub(before.worked_us) as f64 / 1e6;
        let hundredths = |value: f64| (value * 100.0).round() / 100.0;
        HandshakeRates {
            handshakes_per_s: hundredths(self.done.saturating_sub(before.done) as f64 / seconds),
            work_percent: hundredths(worked * 100.0 / (seconds * workers.max(1) as f64)),
        }
    }
}

impl TlsRates {
    /// Samples periodically, until the rates or the registry are dropped.
    pub(crate) async fn run(this: Weak<Self>, registry: Weak<Registry>) {
        while let (Some(this), Some(registry)) = (this.upgrade(), registry.upgrade()) {
            this.record(&registry.snapshot(), uptime());
            drop((this, registry));
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    fn record(&self, snapshot: &Snapshot, now: Duration) {
        let mut known = self.0.lock();
        let tls_listener = |name: &ListenerName| {
            snapshot.listeners.get(name).filter(|view| view.config.tls.is_some())
        };
        known.retain(|name, _| tls_listener(name).is_some());
        for (name, view) in
            snapshot.listeners.iter().filter(|(name, _)| tls_listener(name).is_some())
        {
            let sample = HandshakeSample::of(view, now);
            let [_, last] = known.get(name).copied().unwrap_or([sample; 2]);
            known.insert(name.clone(), [last, sample]);
        }
    }

    /// The listener's rates between the second-to-last sample and now, or since it started if there
    /// is no sample yet.
    pub(crate) fn of(&self, view: &ListenerView, now: Duration) -> HandshakeRates {
        let known = self.0.lock();
        let before =
            known.get(&view.config.name).map_or(HandshakeSample::default(), |[before, _]| *before);
        HandshakeSample::of(view, now).since(before, view.live.workers())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_cover_the_time_between_two_samples() {
        let at = |seconds, done, worked_us| HandshakeSample {
            at: Duration::from_secs(seconds),
            done,
            worked_us,
        };
        let recent = at(110, 350, 900_000).since(at(100, 300, 500_000), 2);
        assert_eq!(recent, HandshakeRates { handshakes_per_s: 5.0, work_percent: 2.0 });
        assert_eq!(
            at(100, 9, 9).since(at(100, 0, 0), 2),
            HandshakeRates::default(),
            "no time has passed"
        );
        assert_eq!(
            at(110, 0, 0).since(at(100, 9, 9), 2),
            HandshakeRates::default(),
            "a new listener of an old name"
        );
    }
}
