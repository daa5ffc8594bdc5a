//! OpenTelemetry export.

use std::time::Duration;

use crate::keys::{Secret, ValueKind};
use crate::limits::{MAX_ENTRIES, MAX_URL_BYTES};
use crate::schema::table::table;
use crate::schema::value_spec::*;

table! {
    /// Traces HTTP requests across services: targets get a W3C `traceparent`, and some of the
    /// requests are reported to an OpenTelemetry collector as spans. Enabled by this table.
    TRACING: Tracing = "tracing", alone otlp;

    /// The URL of the collector, which must support OTLP over HTTP. `/v1/traces` is added to it,
    /// unless it ends with that.
    otlp: Text = text("a URL such as \"http://127.0.0.1:4318\"", MAX_URL_BYTES).required();
    /// The share of requests to sample. It applies to requests without a valid `traceparent`; all
    /// others follow the sampling decision in that header.
    /// Why this default: It is enough to show typical requests, and yields only ten spans per 1,000
    /// requests.
    sample: CustomSyntax = form("a percentage of requests such as \"1%\"").or_text("1%");
    /// The name of this service in traces.
    /// Why this default: It distinguishes the balancer's spans from those of the targets. Give each
    /// balancer its own name if you have several.
    service: Text = text("a name", 256).or_text("evenkeel");
    /// Further headers for the collector, such as an API key. The secret has the form
    /// `name=value,name=value`, like the environment variable `OTEL_EXPORTER_OTLP_HEADERS`.
    /// Values are percent-decoded.
    headers: SubTable<Secret> = one();
    /// `https://`: files with the certificates of trusted authorities. Without this key, those that
    /// the system trusts.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES);
}

table! {
    /// Sends the metrics of `/metrics` to an OpenTelemetry collector, too. Enabled by this table.
    METRICS: Metrics = "metrics", alone otlp;

    /// The URL of the collector, which must support OTLP over HTTP. `/v1/metrics` is added to it,
    /// unless it ends with that.
    otlp: Text = text("a URL such as \"http://127.0.0.1:4318\"", MAX_URL_BYTES).required();
    /// How often to send them.
    /// Why this default: OpenTelemetry's own exporters use the same.
    interval: Duration = time(seconds(1), seconds(3600), seconds(60));
    /// The name of this service.
    /// Why this default: It distinguishes the balancer's metrics from those of the targets.
    service: Text = text("a name", 256).or_text("evenkeel");
    /// Further headers for the collector, as in `[tracing]`.
    headers: SubTable<Secret> = one();
    /// `https://`: files with the certificates of trusted authorities, as in `[tracing]`.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES);
}
