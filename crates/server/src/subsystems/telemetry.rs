//! Sends the spans of traced requests, and metrics, to OpenTelemetry collectors. If a collector is
//! slow or unavailable, spans are dropped and counted, and nothing else is affected.

mod environment;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use evenkeel_admin::AdminApi;
use evenkeel_config::Collector;
use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_discovery::RemoteService;
use evenkeel_http_client::{Bytes, Error, Response};
use evenkeel_net::task::spawn_blocking;
use evenkeel_state::{EventKind, Registry};
use evenkeel_telemetry::otlp::{PartialSuccess, Resource, Span, metrics, status_message, traces};
use evenkeel_types::{Reason, SplitMix64, is_unsafe_char};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::admin::SharedApi;
use crate::balancer::Balancer;
use crate::lifecycle::{BoxFuture, Subsystem, Task, Tasks};
use crate::process::seed::seed;

/// How long spans are collected for one export request.
const BATCH_TIMEOUT: Duration = Duration::from_secs(1);
/// A request with this many spans is sent at once.
const FULL_BATCH_SPANS: usize = 512;
/// The delays between retries. They cover a restart of the collector. Each is up to a fifth
/// longer, at random.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(4)];
/// The statuses after which the specification of OTLP allows a retry.
const TEMPORARY_STATUSES: [u16; 4] = [429, 502, 503, 504];
/// The longest `Retry-After` that is honoured, so that a wrong one cannot end the export for good.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);
/// How much of a collector's message is logged.
const MAX_MESSAGE_CHARS: usize = 200;
const USER_AGENT: &str = concat!(
    "evenkeel/",
    env!("CARGO_PKG_VERSION"),
    " OTel-OTLP-Exporter-Rust/",
    env!("CARGO_PKG_VERSION")
);
/// How long a stop waits for the last spans to be accepted.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The tasks that send.
pub(super) struct Telemetry {
    balancer: Arc<Balancer>,
    api: SharedApi,
    stopping: watch::Sender<bool>,
    tasks: Vec<Task>,
}

impl Telemetry {
    pub(super) fn new(balancer: Arc<Balancer>, api: SharedApi) -> Self {
        Self { balancer, api, stopping: watch::Sender::new(false), tasks: Vec::new() }
    }
}

impl Subsystem for Telemetry {
    /// Starts the export tasks, which follow the configuration across reloads.
    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        Box::pin(async move {
            let Self { balancer, stopping, .. } = &*self;
            let Some(api) = self.api.get() else { return };
            let host = evenkeel_net::host_name().unwrap_or_default();
            let instance = format!("{host}-{}", std::process::id());
            balancer.registry.metric_history().begin(instance, nanoseconds(balancer.started));
            let instance = balancer.registry.metric_history().instance().to_owned();
            let exporter = |what, path| Exporter {
                registry: Arc::clone(&balancer.registry),
                stopping: stopping.subscribe(),
                what,
                path,
                to: None,
                failing: None,
                instance: instance.clone(),
                throttled_until: Instant::now(),
                random: SplitMix64::new(seed()),
            };
            let spans = tasks.spawn("span export", send_spans(exporter("traces", "/v1/traces")));
            let metrics = tasks.spawn(
                "metrics export",
                send_metrics(exporter("metrics", "/v1/metrics"), api.clone(), Arc::clone(balancer)),
            );
            self.tasks = vec![spans, metrics];
        })
    }

    /// Sends what is left, once the workers have ended.
    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.stopping.send_replace(true);
            let until = Instant::now() + FLUSH_TIMEOUT;
            for task in self.tasks.drain(..) {
                task.finish_by(until).await;
            }
        })
    }
}

async fn send_spans(mut exporter: Exporter) {
    let registry = Arc::clone(&exporter.registry);
    let Some(mut batches) = registry.spans().take_batches() else { return };
    loop {
        let is_last = *exporter.stopping.borrow();
        let spans = if is_last {
            rest(&mut batches)
        } else {
            gather(&mut batches, &mut exporter.stopping).await
        };
        for spans in spans.chunks(FULL_BATCH_SPANS) {
            let tracing = registry.snapshot().config.tracing.clone();
            let rejected = match &tracing {
                // It was turned off in the meantime.
                None => None,
                Some(tracing) => {
                    let body = traces(&exporter.resource(&tracing.collector), spans);
                    exporter.send(&tracing.collector, body).await
                }
            };
            let dropped = rejected.map_or(spans.len(), |rejected| rejected.min(spans.len()));
            registry.spans().count_exported(spans.len() - dropped);
            registry.spans().count_dropped(dropped);
        }
        if is_last {
            return;
        }
    }
}

/// The spans of the next second, from the first one on.
async fn gather(
    batches: &mut mpsc::Receiver<Vec<Span>>,
    stopping: &mut watch::Receiver<bool>,
) -> Vec<Span> {
    let mut spans = tokio::select! {
        batch = batches.recv() => batch.unwrap_or_default(),
        _ = stopping.wait_for(|stopping| *stopping) => return Vec::new(),
    };
    let until = Instant::now() + BATCH_TIMEOUT;
    while spans.len() < FULL_BATCH_SPANS {
        let more = tokio::select! {
            batch = timeout_at(until, batches.recv()) => batch,
            _ = stopping.wait_for(|stopping| *stopping) => break,
        };
        let Ok(Some(more)) = more else { break };
        spans.extend(more);
    }
    spans
}

fn rest(batches: &mut mpsc::Receiver<Vec<Span>>) -> Vec<Span> {
    std::iter::from_fn(|| batches.try_recv().ok()).flatten().collect()
}

async fn send_metrics(mut exporter: Exporter, api: AdminApi, balancer: Arc<Balancer>) {
    let mut changes = exporter.registry.subscribe();
    let mut sent: Option<Instant> = None;
    // After an upgrade, the new process continues the same series, which must have one writer.
    while balancer.new_process_id().is_none() {
        changes.mark_unchanged();
        let export = exporter.registry.snapshot().config.metrics.clone();
        let is_last = *exporter.stopping.borrow();
        let due = match (&export, sent) {
            (None, _) => None,
            (Some(_), None) => Some(Instant::now()),
            (Some(export), Some(sent)) => Some(sent + export.interval),
        };
        if let Some(export) =
            export.filter(|_| is_last || due.is_some_and(|due| due <= Instant::now()))
        {
            sent = Some(Instant::now());
            let api = api.clone();
            let resource = exporter.resource(&export.collector);
            let registry = Arc::clone(&exporter.registry);
            let write = move || {
                let mut history = registry.metric_history();
                let now = nanoseconds(SystemTime::now());
                metrics(&resource, &mut history, now, |sink| api.collect_metrics(sink))
            };
            for body in spawn_blocking(write).await.unwrap_or_default() {
                exporter.send(&export.collector, body).await;
            }
        } else if !is_last {
            let mut stopping = exporter.stopping.clone();
            tokio::select! {
                () = wait_until(due) => {}
                changed = changes.changed() => if changed.is_err() { return },
                _ = stopping.wait_for(|stopping| *stopping) => {}
            }
        }
        if is_last {
            return;
        }
    }
}

/// Sleeps until `time`, or forever if it is `None`.
async fn wait_until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// Sends one kind of data, traces or metrics, to a collector.
struct Exporter {
    registry: Arc<Registry>,
    stopping: watch::Receiver<bool>,
    what: &'static str,
    path: &'static str,
    /// The collector of the last request, and its client.
    to: Option<(Collector, RemoteService)>,
    /// The URL that was last reported as failing, until something is accepted.
    failing: Option<String>,
    /// `service.instance.id`.
    instance: String,
    /// The collector wants no request before this time.
    throttled_until: Instant,
    random: SplitMix64,
}

impl Exporter {
    fn resource(&self, collector: &Collector) -> Resource {
        environment::resource(&collector.service, &self.instance)
    }

    /// Sends a request, retrying temporary failures. If the collector accepts it, returns how many
    /// of its items were rejected.
    async fn send(&mut self, collector: &Collector, body: Vec<u8>) -> Option<usize> {
        if self.to.as_ref().is_none_or(|(known, _)| known != collector) {
            self.to = Some((
                collector.clone(),
                RemoteService::new(&collector.endpoint, Arc::clone(&self.registry)),
            ));
            self.throttled_until = Instant::now();
        }
        let body = Bytes::from(body);
        let mut pauses = RETRY_DELAYS.into_iter();
        let mut due = Instant::now();
        loop {
            self.pause(collector, due.max(self.throttled_until)).await;
            if Instant::now() < self.throttled_until {
                return None;
            }
            let (_, service) = self.to.as_ref()?;
            let mut wanted = None;
            let (failure, is_temporary) = match self.post(service, collector, body.clone()).await {
                Err(error) => (error.to_string(), true),
                Ok(response) => {
                    let status = response.status;
                    let retry_after = response.header("retry-after");
                    wanted = retry_after.and_then(|text| retry_delay(text, SystemTime::now()));
                    // The status alone tells whether the request was accepted.
                    let body = response.body(MAX_FILE_BYTES).await.unwrap_or_default();
                    if status.is_success() {
                        return Some(self.record_accepted(collector, &body));
                    }
                    let detail = detail(collector, &status_message(&body));
                    let is_temporary = TEMPORARY_STATUSES.contains(&status.as_u16());
                    (format!("{}{detail}", Error::Status(status)), is_temporary)
                }
            };
            self.record_result(collector, Some(failure));
            if !is_temporary || *self.stopping.borrow() {
                return None;
            }
            self.throttled_until = Instant::now() + wanted.unwrap_or_default();
            let pause = pauses.next()?;
            due = Instant::now() + pause + pause / 1000 * self.random.below(200) as u32;
        }
    }

    /// Makes one attempt, and waits for the response head.
    async fn post(
        &self,
        service: &RemoteService,
        collector: &Collector,
        body: Bytes,
    ) -> Result<Response, Error> {
        let base = &collector.endpoint.path;
        let path = format!("{}{}", base.strip_suffix(self.path).unwrap_or(base), self.path);
        let own = collector.headers.iter().map(|(name, value)| (name.as_str(), value.0.as_str()));
        let headers: Vec<_> = [("user-agent", USER_AGENT)]
            .into_iter()
            .chain(own)
            .chain([("content-type", "application/x-protobuf")])
            .collect();
        let limit = environment::timeout(self.what);
        let attempt = async { service.client().await?.post(&path, &headers, body, limit).await };
        timeout(limit, attempt).await.unwrap_or(Err(Error::Timeout))
    }

    /// Records the response to an accepted request, and returns how many items it rejects.
    fn record_accepted(&mut self, collector: &Collector, response: &[u8]) -> usize {
        let PartialSuccess { rejected, message } = PartialSuccess::of(response);
        let detail = detail(collector, &message);
        let failure = (rejected > 0).then(|| format!("it rejected {rejected} of them{detail}"));
        self.record_result(collector, failure);
        usize::try_from(rejected).unwrap_or(usize::MAX)
    }

    /// Waits until this time, a stop, or a reload that changes the collector.
    async fn pause(&mut self, collector: &Collector, until: Instant) {
        if until <= Instant::now() {
            return;
        }
        let mut changes = self.registry.subscribe();
        let registry = &self.registry;
        let is_traces = self.what == "traces";
        let is_current = || {
            let config = &registry.snapshot().config;
            if is_traces {
                config.tracing.as_ref().is_some_and(|now| now.collector == *collector)
            } else {
                config.metrics.as_ref().is_some_and(|now| now.collector == *collector)
            }
        };
        tokio::select! {
            () = sleep_until(until) => {}
            () = async { while is_current() && changes.changed().await.is_ok() {} } => {}
            _ = self.stopping.wait_for(|stopping| *stopping) => {}
        }
    }

    /// Reports when a collector begins to fail, and when it works again.
    fn record_result(&mut self, collector: &Collector, failure: Option<String>) {
        let failing = failure.is_some().then(|| collector.endpoint.url.clone());
        if self.failing == failing {
            return;
        }
        self.failing = failing;
        let reason =
            if failure.is_some() { Reason::CollectorFailed } else { Reason::CollectorRecovered };
        let error = failure.map(|failure| format!("cannot export the {}: {failure}", self.what));
        self.registry
            .events()
            .emit(EventKind::Collector { url: collector.endpoint.url.clone(), error }, reason);
    }
}

/// A collector's message as the end of a log line, without any credentials that it repeats.
fn detail(collector: &Collector, message: &str) -> String {
    let secrets =
        collector.headers.iter().filter_map(|(_, value)| value.0.split_whitespace().last());
    let message = secrets.fold(message.to_owned(), |text, secret| text.replace(secret, "…"));
    let message = message.replace(is_unsafe_char, " ");
    if message.is_empty() { message } else { format!(": {message:.MAX_MESSAGE_CHARS$}") }
}

/// Reads `Retry-After`: a number of seconds, or a date (RFC 9110 §10.2.3).
fn retry_delay(text: &str, now: SystemTime) -> Option<Duration> {
    let until_date = || {
        let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
        SystemTime::try_from(date).ok()?.duration_since(now).ok()
    };
    Some(text.parse().ok().map(Duration::from_secs).or_else(until_date)?.min(MAX_RETRY_AFTER))
}

fn nanoseconds(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        for (text, seconds) in [
            ("7", Some(7)),
            ("99999999999", Some(600)),
            ("Thu, 01 Jan 1970 00:01:00 GMT", Some(60)),
            ("-1", None),
            ("soon", None),
        ] {
            assert_eq!(retry_delay(text, UNIX_EPOCH), seconds.map(Duration::from_secs), "{text}");
        }
    }
}
