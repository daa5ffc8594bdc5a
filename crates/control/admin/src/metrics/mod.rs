//! Collects the metrics, and serves them at `/metrics`.

mod acme;
mod bandwidth;
mod cache;
mod cluster;
mod listeners;
mod pools;
mod problems;
mod process_stats;
mod routes;
mod scripts;
mod sharing;
mod targets;
mod totals;
mod transitions;
mod vrrp;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use evenkeel_net::process;
use evenkeel_net::task::{spawn, spawn_blocking};
use evenkeel_state::{Snapshot, uptime};
use evenkeel_telemetry::metrics::{MetricSink, MetricType, PrometheusText};
use evenkeel_types::Reason;
use http_body_util::channel::{Channel, Sender};
use tokio::sync::OwnedSemaphorePermit;

use crate::app::{ApiResult, AppState, SharedState};
use crate::control::ApiRejection;

/// How much to send at a time: about the size of a socket's buffer.
const CHUNK_BYTES: usize = 256 << 10;
/// How long a client may take to read the page: enough for 60 MB at 8 Mbit/s.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(60);

/// Counters and histograms in the Prometheus text format. A target's latency histogram appears with
/// its first response.
#[cfg_attr(test, utoipa::path(get, path = "/metrics", operation_id = "metrics", tag = "probes",
    responses(
        (status = 200, body = String, content_type = "text/plain; version=0.0.4"),
        (status = 503, description = "Too many scrapes are in progress.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn show(State(app): SharedState) -> ApiResult<impl IntoResponse> {
    let permit = Arc::clone(&app.scrapes).try_acquire_owned();
    let permit = permit
        .map_err(|_| ApiRejection::new(Reason::Overloaded, "too many scrapes are in progress"))?;
    // With ten thousand targets, this generates tens of megabytes of text, which must not block the
    // control plane.
    let page = spawn_blocking(move || page(&app)).await;
    let page = page
        .map_err(|_| ApiRejection::new(Reason::Internal, "the metrics could not be collected"))?;
    let (sender, body) = Channel::new(1);
    spawn(send(Bytes::from(page), sender, permit));
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], Body::new(body)))
}

/// Sends the page piece by piece, then returns its permit. Scrapers may not need a token, so one
/// that reads a byte now and then must not keep a page in memory forever.
async fn send(mut page: Bytes, mut sender: Sender<Bytes, io::Error>, permit: OwnedSemaphorePermit) {
    let all = async {
        while !page.is_empty() {
            let piece = page.split_to(page.len().min(CHUNK_BYTES));
            if sender.send_data(piece).await.is_err() {
                break;
            }
        }
    };
    if tokio::time::timeout(SCRAPE_TIMEOUT, all).await.is_err() {
        sender.abort(io::ErrorKind::TimedOut.into());
    }
    drop(permit);
}

fn page(app: &AppState) -> String {
    let snapshot = app.registry.snapshot();
    let targets = snapshot.pools.values().map(|pool| pool.targets.len()).sum::<usize>();
    let mut text =
        PrometheusText::with_capacity(16_384 + targets.saturating_mul(targets::BYTES_PER_TARGET));
    collect(app, &snapshot, &mut text);
    text.finish()
}

/// Reports all metrics, in one pass over one snapshot.
pub(crate) fn collect(app: &AppState, snapshot: &Snapshot, sink: &mut dyn MetricSink) {
    process_metrics(app, sink, snapshot.generation);
    process_stats::collect(sink, app.registry.process_stats());
    listeners::collect(sink, snapshot);
    listeners::certificates(sink, snapshot);
    acme::collect(sink, app.registry.automatic_certificates());
    routes::collect(sink, snapshot);
    pools::collect(sink, snapshot);
    problems::collect(sink, app, snapshot);
    cluster::collect(sink, &app.registry);
    cache::collect(sink, snapshot, app.registry.cache());
    scripts::collect(sink, snapshot, app.registry.script_stats());
    sharing::collect(sink, &app.registry);
    bandwidth::collect(sink, &snapshot.bandwidth);
    vrrp::collect(sink, app.registry.routers());
    targets::collect(sink, snapshot);
    app.transitions.catch_up(app.registry.events());
    transitions::collect(sink, &app.transitions, snapshot);
}

fn process_metrics(app: &AppState, sink: &mut dyn MetricSink, generation: u64) {
    let process_info = app.control.process_info();
    let ready = process_info.ready && !process_info.draining;
    sink.family(
        "evenkeel_build_info",
        MetricType::Gauge,
        "Always 1, with the running version as a label.",
    );
    sink.sample(&[("version", &process_info.version)], 1_u64);
    sink.single(
        "evenkeel_uptime_seconds",
        MetricType::Gauge,
        "Time since the process started.",
        uptime().as_secs_f64(),
    );
    sink.single("evenkeel_ready", MetricType::Gauge, "1 while the process accepts work.", ready);
    sink.single("evenkeel_workers", MetricType::Gauge, "Data workers.", process_info.workers);
    let help = "Number of the current routing state.";
    sink.single("evenkeel_config_generation", MetricType::Gauge, help, generation);
    sink.family(
        "evenkeel_admin_refused_total",
        MetricType::Counter,
        "Requests to the admin API rejected by access control.",
    );
    for (reason, count) in
        [(Reason::Unauthorized, &app.unauthorized), (Reason::Forbidden, &app.forbidden)]
    {
        sink.sample(&[("reason", reason.as_str())], count.load(Relaxed));
    }
    let help = "Audit log lines lost because the writer could not keep up or failed.";
    sink.single("evenkeel_audit_log_dropped_total", MetricType::Counter, help, app.audit.dropped());
    let help = "Spans of traced requests that a collector has accepted.";
    sink.single(
        "evenkeel_spans_exported_total",
        MetricType::Counter,
        help,
        app.registry.spans().exported(),
    );
    let help = "Spans dropped because the collector did not accept them, or not fast enough.";
    sink.single(
        "evenkeel_spans_dropped_total",
        MetricType::Counter,
        help,
        app.registry.spans().dropped(),
    );
    if let Some(bytes) = process::resident_bytes() {
        sink.single(
            "process_resident_memory_bytes",
            MetricType::Gauge,
            "Resident memory of the process.",
            bytes,
        );
    }
    if let Some(count) = process::open_descriptors() {
        sink.single("process_open_fds", MetricType::Gauge, "Open file descriptors.", count);
    }
}
