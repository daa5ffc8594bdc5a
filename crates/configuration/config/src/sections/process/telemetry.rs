//! `[tracing]` and `[metrics]`: OpenTelemetry export.

use std::time::Duration;

use evenkeel_auth::unwrap_secret;

use crate::ServiceUrl;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::percentage::Percentage;
use evenkeel_schema::values::secret::{self, Secret, SecretSource};
use evenkeel_schema::values::service_url::service_url_without_token;

section! {
    /// Traces HTTP requests across services: targets get a W3C `traceparent`, and some of the
    /// requests are reported to an OpenTelemetry collector as spans. Enabled by this table.
    TRACING: TracingKeys = "tracing", alone otlp;
    pub struct Tracing, read(reader);

    /// The URL of the collector, which must support OTLP over HTTP. `/v1/traces` is added to it,
    /// unless it ends with that.
    otlp: Text = text("a URL such as \"http://127.0.0.1:4318\"", MAX_URL_BYTES).required(),
        print |tracing, out| out.text(TRACING.otlp, &tracing.collector.endpoint.url);
    /// The share of requests to sample. It applies to requests without a valid `traceparent`; all
    /// others follow the sampling decision in that header.
    /// Why this default: It is enough to show typical requests, and yields only ten spans per 1,000
    /// requests.
    pub sample: Percentage = form("a percentage of requests such as \"1%\"").or_text("1%");
    /// The name of this service in traces.
    /// Why this default: It distinguishes the balancer's spans from those of the targets. Give each
    /// balancer its own name if you have several.
    service: Text = text("a name", 256).or_text("evenkeel"),
        print |tracing, out| OF_TRACING.print(&tracing.collector, out);
    /// Further headers for the collector, such as an API key. The secret has the form
    /// `name=value,name=value`, like the environment variable `OTEL_EXPORTER_OTLP_HEADERS`.
    /// Values are percent-decoded.
    headers: Option<SecretSource> = one();
    /// `https://`: files with the certificates of trusted authorities. Without this key, those that
    /// the system trusts.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES).privileged();

    /// The collector that receives spans.
    pub collector: Collector => OF_TRACING.read(reader)?;
}

section! {
    /// Sends the metrics of `/metrics` to an OpenTelemetry collector, too. Enabled by this table.
    METRICS: MetricsKeys = "metrics", alone otlp;
    pub struct MetricsExport, read(reader);

    /// The URL of the collector, which must support OTLP over HTTP. `/v1/metrics` is added to it,
    /// unless it ends with that.
    otlp: Text = text("a URL such as \"http://127.0.0.1:4318\"", MAX_URL_BYTES).required(),
        print |metrics, out| out.text(METRICS.otlp, &metrics.collector.endpoint.url);
    /// How often to send them.
    /// Why this default: OpenTelemetry's own exporters use the same.
    pub interval: Duration = time(seconds(1), seconds(3600), seconds(60));
    /// The name of this service.
    /// Why this default: It distinguishes the balancer's metrics from those of the targets.
    service: Text = text("a name", 256).or_text("evenkeel"),
        print |metrics, out| OF_METRICS.print(&metrics.collector, out);
    /// Further headers for the collector, as in `[tracing]`.
    headers: Option<SecretSource> = one();
    /// `https://`: files with the certificates of trusted authorities, as in `[tracing]`.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES).privileged();

    /// The collector that receives metrics.
    pub collector: Collector => OF_METRICS.read(reader)?;
}

/// A server that speaks OTLP over HTTP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Collector {
    /// Its URL, without the path of what is sent.
    pub endpoint: ServiceUrl,
    /// The service name of this process.
    pub service: String,
    /// Sent with each request.
    pub headers: Vec<(String, Secret)>,
    /// Where these headers are stored.
    pub headers_from: Option<SecretSource>,
}

/// Decodes a value in one of OpenTelemetry's lists of `name=value`. A `+`, and a `%` that no two
/// hexadecimal digits follow, stand for themselves.
pub fn percent_decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// The keys of a collector, which several tables have.
struct CollectorKeys<T> {
    otlp: Key<T, Text>,
    service: Key<T, Text>,
    headers: Key<T, Option<SecretSource>>,
    ca: Key<T, List>,
}

const OF_TRACING: CollectorKeys<TracingKeys> = CollectorKeys {
    otlp: TRACING.otlp,
    service: TRACING.service,
    headers: TRACING.headers,
    ca: TRACING.ca,
};

const OF_METRICS: CollectorKeys<MetricsKeys> = CollectorKeys {
    otlp: METRICS.otlp,
    service: METRICS.service,
    headers: METRICS.headers,
    ca: METRICS.ca,
};

impl<T: Table> CollectorKeys<T> {
    fn read(&self, reader: &Reader<'_, T>) -> Option<Collector> {
        let Self { otlp, service, headers, ca } = *self;
        // Read all keys before returning early, so that all problems are reported.
        let endpoint =
            reader.required(otlp).and_then(|item| service_url_without_token(reader, ca, &item));
        let service = reader.plain(service);
        let (headers, headers_from) =
            secret::read(reader, headers, "OTEL_EXPORTER_OTLP_HEADERS", pairs).unzip();
        let mut endpoint = endpoint?;
        if endpoint.tls.is_none() && reader.has(ca) {
            let advice = "write https:// in `otlp`, or remove `ca`";
            reader.conflict(ca, "`ca` is not used without TLS", advice);
        }
        if endpoint.path.contains('?') {
            reader.conflict(otlp, "the collector URL must not have a query", "remove the query");
        }
        endpoint.path.truncate(endpoint.path.trim_end_matches('/').len());
        let headers = headers.unwrap_or_default();
        Some(Collector { endpoint, service: service?.to_owned(), headers, headers_from })
    }

    /// Adds all but `otlp`.
    fn print(&self, collector: &Collector, out: &mut TableEntries) {
        out.text(self.service, &collector.service);
        out.put(self.headers, &collector.headers_from);
        out.texts(self.ca, collector.endpoint.tls.iter().flat_map(|tls| &tls.ca));
    }
}

/// Headers in the form `name=value,name=value`, with percent-encoded values.
fn pairs(item: &Item<'_>, text: &str) -> Option<Vec<(String, Secret)>> {
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let name = evenkeel_http_filters::field_name(name.trim()).ok()?;
        let value = match value.trim().split_once(' ') {
            Some((scheme, credentials)) if credentials.contains('\n') => {
                format!("{scheme} {}", unwrap_secret(credentials))
            }
            _ => unwrap_secret(value),
        };
        let value = percent_decoded(&value);
        let is_valid =
            !value.is_empty() && value.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
        is_valid.then(|| (name.into(), Secret(value)))
    };
    let all: Option<Vec<_>> =
        text.split(',').filter(|pair| !pair.trim().is_empty()).map(pair).collect();
    let all = all.filter(|all| !all.is_empty());
    if all.is_none() {
        let advice = "write them as in the environment variable OTEL_EXPORTER_OTLP_HEADERS: name=value,name=value";
        item.problem("the secret has no headers in the expected form", Some(advice.into()));
    }
    all
}
