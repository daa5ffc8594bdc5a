//! Virtual routers (VRRP).

use evenkeel_state::{RouterRole, VirtualRouters};
use evenkeel_telemetry::metrics::{MetricSink, MetricType};

pub(super) fn collect(sink: &mut dyn MetricSink, routers: &VirtualRouters) {
    let all = routers.list();
    let all: Vec<_> =
        all.iter().map(|(name, live)| (("router", name.as_str()), live.status())).collect();
    let help = "Whether this machine has the addresses of a virtual router.";
    sink.family("evenkeel_vrrp_active", MetricType::Gauge, help);
    for (label, status) in &all {
        sink.sample(&[*label], status.role == RouterRole::Active);
    }
    let help = "How often this machine has taken the addresses of a virtual router.";
    sink.family("evenkeel_vrrp_takeovers_total", MetricType::Counter, help);
    for (label, status) in &all {
        sink.sample(&[*label], status.takeovers);
    }
    sink.family(
        "evenkeel_vrrp_ignored_total",
        MetricType::Counter,
        "Dropped advertisements that had the ID of a virtual router.",
    );
    for (label, status) in &all {
        sink.sample(&[*label], status.ignored());
    }
    let help = "Dropped advertisements, by cause.";
    sink.family("evenkeel_vrrp_dropped_total", MetricType::Counter, help);
    for (label, status) in &all {
        for (cause, count) in status.dropped_by_cause() {
            sink.sample(&[*label, ("cause", cause.as_str())], count);
        }
    }
    let help = "Advertisements that could not be sent, counted per peer.";
    sink.family("evenkeel_vrrp_send_errors_total", MetricType::Counter, help);
    for (label, status) in &all {
        sink.sample(&[*label], status.send_errors);
    }
}
