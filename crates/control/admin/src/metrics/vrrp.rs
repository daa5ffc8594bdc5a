//! Virtual routers (VRRP).

use evenkeel_state::{RouterRole, VirtualRouters};

use super::writer::{Labels, MetricType, MetricsWriter};

pub(super) fn write(text: &mut MetricsWriter, routers: &VirtualRouters) {
    let all = routers.list();
    let all: Vec<_> = all
        .iter()
        .map(|(name, live)| (Labels::new().with("router", name.as_str()), live.status()))
        .collect();
    let help = "Whether this machine has the addresses of a virtual router.";
    text.family("evenkeel_vrrp_active", MetricType::Gauge, help);
    for (labels, status) in &all {
        text.sample(labels, u8::from(status.role == RouterRole::Active));
    }
    let help = "How often this machine has taken the addresses of a virtual router.";
    text.family("evenkeel_vrrp_takeovers_total", MetricType::Counter, help);
    for (labels, status) in &all {
        text.sample(labels, status.takeovers);
    }
    text.family(
        "evenkeel_vrrp_ignored_total",
        MetricType::Counter,
        "Dropped advertisements that had the ID of a virtual router.",
    );
    for (labels, status) in &all {
        text.sample(labels, status.ignored());
    }
    let help = "Dropped advertisements, by cause.";
    text.family("evenkeel_vrrp_dropped_total", MetricType::Counter, help);
    for (labels, status) in &all {
        for (cause, count) in status.dropped_by_cause() {
            text.sample(&labels.clone().with("cause", cause.as_str()), count);
        }
    }
    let help = "Advertisements that could not be sent, counted per peer.";
    text.family("evenkeel_vrrp_send_errors_total", MetricType::Counter, help);
    for (labels, status) in &all {
        text.sample(labels, status.send_errors);
    }
}
