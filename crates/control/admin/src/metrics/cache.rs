//! Metrics of the cache.

use evenkeel_cache::{CacheResult, DiskUsage, ResponseCache};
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

    if let (Some(level), Some(config)) = (cache.second_level(), &snapshot.config.cache.disk) {
        collect_disk(sink, &level.usage(), config.size);
    }
}

fn collect_disk(sink: &mut dyn MetricSink, usage: &DiskUsage, max_bytes: u64) {
    use MetricType::{Counter, Gauge};

    let help = "What stored responses occupy in the folder of the cache.";
    sink.single("evenkeel_cache_disk_bytes", Gauge, help, usage.bytes);
    sink.single("evenkeel_cache_disk_max_bytes", Gauge, "The limit on that folder.", max_bytes);

    let help = "Responses in that folder, in whole or in part.";
    sink.single("evenkeel_cache_disk_responses", Gauge, help, usage.responses);

    let help = "Requests that got a response from that folder.";
    sink.single("evenkeel_cache_disk_hits_total", Counter, help, usage.hits);

    let help = "Responses that were deleted from that folder to make room.";
    sink.single("evenkeel_cache_disk_evictions_total", Counter, help, usage.evictions);

    let help = "Operations on that folder that have failed or timed out.";
    sink.single("evenkeel_cache_disk_errors_total", Counter, help, usage.errors);
}
