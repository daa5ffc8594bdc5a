//! Changes of targets' states.

use evenkeel_state::Snapshot;
use evenkeel_telemetry::metrics::{MetricSink, MetricType};

use crate::stats::transitions::TransitionCounters;

pub(super) fn collect(
    sink: &mut dyn MetricSink,
    transitions: &TransitionCounters,
    snapshot: &Snapshot,
) {
    let help = "Changes of a target's state, by the new state and the reason.";
    sink.family("evenkeel_target_transitions_total", MetricType::Counter, help);
    let uncounted = transitions.each(snapshot, |(pool, target, to, reason), count| {
        let labels = [
            ("pool", pool.as_str()),
            ("target", &target.to_string()),
            ("to", to),
            ("reason", reason.as_str()),
        ];
        sink.sample(&labels, count);
    });
    let help = "State changes not counted in a series, because too many occurred at once or there are too many series.";
    sink.single("evenkeel_target_transitions_untold_total", MetricType::Counter, help, uncounted);
}
