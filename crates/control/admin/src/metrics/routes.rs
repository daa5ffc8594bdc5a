//! Counters of routes.

use evenkeel_state::Snapshot;
use evenkeel_telemetry::metrics::{MetricSink, MetricType};

use super::totals::{latency, response_counts};
use crate::views::convert::route_totals;

pub(super) fn collect(sink: &mut dyn MetricSink, snapshot: &Snapshot) {
    // Skip unused routes; there may be thousands.
    let rows: Vec<_> = route_totals(snapshot).filter(|(_, _, totals)| totals.started > 0).collect();
    let totals = || {
        rows.iter()
            .map(|(listener, route, totals)| ([("listener", *listener), ("route", *route)], totals))
    };
    sink.family("evenkeel_route_requests_total", MetricType::Counter, "Requests that have ended.");
    totals().for_each(|(labels, totals)| sink.sample(&labels, totals.started));
    sink.family(
        "evenkeel_route_answers_total",
        MetricType::Counter,
        "Responses sent to clients, by status class.",
    );
    response_counts(sink, totals());
    let help = "Time to the response head, including queueing and retries.";
    sink.family("evenkeel_route_latency_seconds", MetricType::Histogram, help);
    totals().for_each(|(labels, totals)| latency(sink, &labels, totals));
}
