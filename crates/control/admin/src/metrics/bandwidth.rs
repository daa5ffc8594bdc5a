//! Bandwidth limits.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_net::Direction;
use evenkeel_state::{BandwidthLimits, BandwidthOwner};
use evenkeel_telemetry::metrics::{MetricSink, MetricType};

pub(super) fn collect(sink: &mut dyn MetricSink, limits: &BandwidthLimits) {
    // The shown labels of several routes may be the same.
    let mut waited = BTreeMap::<_, Duration>::new();
    for (owner, limit) in limits.iter() {
        let (listener, route) = match owner {
            BandwidthOwner::Listener(listener) => (listener.as_str(), ""),
            BandwidthOwner::Site(site) => ("", site.as_str()),
            BandwidthOwner::Route { listener, shown_label, .. } => {
                (listener.as_str(), &**shown_label)
            }
        };

        for (name, direction) in [("download", Direction::Download), ("upload", Direction::Upload)]
        {
            let labels = [("listener", listener), ("route", route), ("direction", name)];
            *waited.entry(labels).or_default() += limit.waited(direction);
        }
    }

    let help = "The sum of the times that transfers have waited for a bandwidth limit.";
    sink.family("evenkeel_bandwidth_wait_seconds_total", MetricType::Counter, help);
    for (labels, time) in waited {
        sink.sample(&labels, time.as_secs_f64());
    }
}
