//! Metrics of the cache.

use evenkeel_cache::{CacheResult, ResponseCache};
use evenkeel_state::Snapshot;
use evenkeel_telemetry::metrics::{MetricSink, MetricType};

use crate::views::convert::listener_counts;

pub(super) fn collect(sink: &mut dyn MetricSink, snapshot: &Snapshot, cache: &ResponseCache) {
    let help = "Requests on routes with a cache, by where their response came from.";
    sink.family("evenkeel_cache_requests_total", MetricType::Counter, help);
    for (name, view) in &snapshot.listeners {
        if !view.config.routes().iter().any(|route| route.policies.cache.on().is_some()) {
            continue;
        }

        for (result, count) in CacheResult::ALL.into_iter().zip(listener_counts(view).cache) {
            sink.sample(&[("listener", name.as_str()), ("result", result.as_str())], count);
        }
    }

    let help = "Memory of stored responses, including those that are being received or sent.";
    sink.single("evenkeel_cache_memory_bytes", MetricType::Gauge, help, cache.used());
    sink.single(
        "evenkeel_cache_memory_max_bytes",
        MetricType::Gauge,
        "The limit on that memory.",
        cache.limit(),
    );
}
