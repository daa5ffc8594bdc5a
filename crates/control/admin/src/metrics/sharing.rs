//! Metrics of bans, and of what nodes share.

use std::sync::atomic::Ordering::Relaxed;

use evenkeel_state::Registry;
use evenkeel_telemetry::metrics::{MetricSink, MetricType};

pub(super) fn collect(sink: &mut dyn MetricSink, registry: &Registry) {
    let (bans, sharing) = (registry.bans(), registry.sharing());
    let active = bans.active_count();
    sink.single("evenkeel_bans", MetricType::Gauge, "Bans in force.", active);
    let help = "Clients that this node has banned for their offences.";
    sink.single("evenkeel_bans_automatic_total", MetricType::Counter, help, bans.automatic_total());
    let [connected, expected] = sharing.peers.each_ref().map(|count| count.load(Relaxed));
    let help = "Nodes that share certificates, limits and bans with this one now.";
    sink.single("evenkeel_peers_connected", MetricType::Gauge, help, connected);
    sink.single("evenkeel_peers_expected", MetricType::Gauge, "Nodes that should do so.", expected);
    let help = "Requests under a shared limit that a connected node did not count: too many, too late, or it lacks the limit.";
    sink.single(
        "evenkeel_limit_unshared_total",
        MetricType::Counter,
        help,
        sharing.unshared.load(Relaxed),
    );
}
