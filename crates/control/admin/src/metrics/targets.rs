//! Counters of targets.

use evenkeel_state::{Snapshot, Target, TargetStatus, TargetTotals};
use evenkeel_telemetry::metrics::{Label, MetricSink, MetricType};

use super::totals::{latency, response_counts};
use crate::views::convert::ordered_pools;

/// The space for one target on the page, including its histogram, so that the page is allocated
/// only once.
pub(super) const BYTES_PER_TARGET: usize = 5_500;

struct Row<'s> {
    pool: &'s str,
    address: String,
    target: &'s Target,
    totals: TargetTotals,
}

impl Row<'_> {
    fn labels(&self) -> [Label<'_>; 2] {
        [("pool", self.pool), ("target", &self.address)]
    }
}

pub(super) fn collect(sink: &mut dyn MetricSink, snapshot: &Snapshot) {
    let mut rows = Vec::new();
    for pool in ordered_pools(snapshot) {
        for target in &pool.targets {
            let address = target.address.to_string();
            rows.push(Row {
                pool: pool.name().as_str(),
                address,
                target,
                totals: target.live.totals(),
            });
        }
    }
    states(sink, &rows);
    counters(sink, &rows);
    let totals = || rows.iter().map(|row| (row.labels(), &row.totals));
    sink.family(
        "evenkeel_target_answers_total",
        MetricType::Counter,
        "Responses by status class (HTTP).",
    );
    response_counts(sink, totals());
    let help = "Time to the response head (HTTP), to connect (TCP), or to the first reply (UDP).";
    sink.family("evenkeel_target_latency_seconds", MetricType::Histogram, help);
    totals().for_each(|(labels, totals)| latency(sink, &labels, totals));
}

fn each(
    sink: &mut dyn MetricSink,
    rows: &[Row<'_>],
    family: (&'static str, MetricType, &'static str),
    value: fn(&Row<'_>) -> u64,
) {
    let (name, kind, help) = family;
    sink.family(name, kind, help);
    for row in rows {
        sink.sample(&row.labels(), value(row));
    }
}

fn states(sink: &mut dyn MetricSink, rows: &[Row<'_>]) {
    let up = (
        "evenkeel_target_up",
        MetricType::Gauge,
        "0 while the target is failing, down, ejected, blocked by its circuit breaker, draining, disabled or unresolved; otherwise 1.",
    );
    each(sink, rows, up, |row| {
        u64::from(matches!(row.target.status(), TargetStatus::Available | TargetStatus::Unknown))
    });
    let stale = (
        "evenkeel_target_stale",
        MetricType::Gauge,
        "1 while no name server confirms the target's addresses.",
    );
    each(sink, rows, stale, |row| u64::from(row.target.stale.is_some()));
    let weight = ("evenkeel_target_weight", MetricType::Gauge, "The target's weight; 0 drains it.");
    each(sink, rows, weight, |row| u64::from(row.target.weight.as_u16()));
    let in_flight = (
        "evenkeel_target_in_flight",
        MetricType::Gauge,
        "Requests (HTTP) or connections (TCP) in flight.",
    );
    each(sink, rows, in_flight, |row| row.totals.in_flight);
}

fn counters(sink: &mut dyn MetricSink, rows: &[Row<'_>]) {
    let mut count = |name, help, value| each(sink, rows, (name, MetricType::Counter, help), value);
    let help = "Requests (HTTP) or connections (TCP) sent to the target, including retries.";
    count("evenkeel_target_requests_total", help, |row| row.totals.started);
    count("evenkeel_target_connects_total", "Connections opened.", |row| row.totals.connects);
    count("evenkeel_target_connect_errors_total", "Failed connection attempts.", |row| {
        row.totals.connect_errors
    });
    count("evenkeel_target_reused_total", "Requests over reused connections.", |row| {
        row.totals.reused
    });
    count(
        "evenkeel_target_retries_total",
        "Failed attempts that were retried on another target.",
        |row| row.totals.retries,
    );
    let help = "Failed attempts that were not retried because the retry budget was used up.";
    count("evenkeel_target_retry_budget_exceeded_total", help, |row| {
        row.totals.retries_over_budget
    });
    let help = "Requests or connections without a valid response.";
    count("evenkeel_target_failures_total", help, |row| row.totals.failures);
    let help = "gRPC calls that ended with a status in `passive.grpc_status`.";
    count("evenkeel_target_grpc_failures_total", help, |row| row.totals.failed_calls);
    count("evenkeel_target_bytes_to_total", "Bytes sent to the target.", |row| row.totals.bytes_to);
    count("evenkeel_target_bytes_from_total", "Bytes received from the target.", |row| {
        row.totals.bytes_from
    });
}
