//! Counts the traffic that a node reports to the others.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use evenkeel_admin_api::FleetTraffic;
use evenkeel_config::Protocol;
use evenkeel_state::{ListenerView, Registry, uptime};
use evenkeel_types::{ListenerName, Reason};

/// With a sample every three seconds, the window is the last minute.
const MAX_SAMPLES: usize = 21;
/// A shorter time may have no request by chance.
const MIN_RATE_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default)]
struct RequestCounts {
    requests: u64,
    errors: u64,
}

/// The counters of all listeners at one moment.
#[derive(Clone)]
pub(crate) struct Sample {
    at: Duration,
    listeners: HashMap<ListenerName, RequestCounts>,
    connections: u64,
}

/// The recent samples, the oldest first.
#[derive(Default)]
pub(crate) struct TrafficWindow {
    samples: VecDeque<Sample>,
    /// Between the last two samples that were pushed.
    rates: FleetTraffic,
}

impl Sample {
    pub(crate) fn take(registry: &Registry) -> Self {
        let snapshot = registry.snapshot();
        let listeners = snapshot.listeners.iter().map(|(name, view)| (name.clone(), counts(view)));
        let connections = registry.connections().len() as u64;
        Self { at: uptime(), listeners: listeners.collect(), connections }
    }

    fn since(&self, before: &Self) -> RequestCounts {
        let mut sum = RequestCounts::default();
        for (name, now) in &self.listeners {
            let then = before.listeners.get(name).copied().unwrap_or_default();
            sum.requests += now.requests.saturating_sub(then.requests);
            sum.errors += now.errors.saturating_sub(then.errors);
        }
        sum
    }

    fn rates_since(&self, before: &Self) -> FleetTraffic {
        let millis = (self.at.saturating_sub(before.at).as_millis() as u64).max(1);
        let rate = |count: u64| count.saturating_mul(1_000).div_ceil(millis);

        let RequestCounts { requests, errors } = self.since(before);
        FleetTraffic {
            requests: rate(requests),
            errors: rate(errors),
            connections: self.connections,
        }
    }
}

impl TrafficWindow {
    pub(crate) fn push(&mut self, sample: Sample) {
        if let Some(last) = self.samples.back()
            && sample.at.saturating_sub(last.at) >= MIN_RATE_TIME
        {
            self.rates = sample.rates_since(last);
        }

        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    pub(crate) fn rates(&self) -> FleetTraffic {
        self.rates
    }

    /// The requests of the last minute. A node with little traffic often has a rate of 0.
    pub(crate) fn recent_requests(&self) -> u64 {
        let ends = self.samples.back().zip(self.samples.front());
        ends.map_or(0, |(newest, oldest)| newest.since(oldest).requests)
    }
}

fn counts(view: &ListenerView) -> RequestCounts {
    let protocol = view.config.protocol();
    let failures = || Reason::ALL.iter().copied().filter(|reason| reason.is_failure());

    let mut sum = RequestCounts::default();
    for cell in view.live.worker_counters() {
        let (started, ends) = match protocol {
            Protocol::Tcp => (&cell.accepted, &cell.connection_ends),
            _ => (&cell.requests, &cell.request_ends),
        };
        let failed: u64 = failures().map(|reason| ends.get(reason)).sum();

        sum.requests += started.read();
        // An HTTP request that we have failed has a 5xx response, unless it was cut off.
        sum.errors += if protocol == Protocol::Http { cell.responses[4].read() } else { failed };
    }
    sum
}
