//! `[tracing]` and `[metrics]`.

use std::sync::Arc;

use evenkeel_auth::unwrap_secret;

use crate::check::TopReader;
use crate::check::secret::secret;
use crate::checked::{Collector, MetricsExport, Secret, Tracing, percent_decoded};
use crate::keys::{self, Key, List, METRICS, SECRET, SubTable, TOP, TRACING, Table, Text};
use crate::read::{Item, Reader};
use crate::sections::pool::service_url::service_url_without_token;

pub(crate) fn tracing(top: &TopReader<'_>) -> Option<Arc<Tracing>> {
    let reader = top.table(TOP.tracing)?;
    let sample = match reader.item(TRACING.sample) {
        Some(item) => item.parse(),
        None => "1%".parse().ok(),
    };
    let keys = CollectorKeys {
        otlp: TRACING.otlp,
        service: TRACING.service,
        headers: TRACING.headers,
        ca: TRACING.ca,
    };
    Some(Arc::new(Tracing { collector: collector(&reader, &keys)?, sample: sample? }))
}

pub(crate) fn metrics(top: &TopReader<'_>) -> Option<Arc<MetricsExport>> {
    let reader = top.table(TOP.metrics)?;
    let keys = CollectorKeys {
        otlp: METRICS.otlp,
        service: METRICS.service,
        headers: METRICS.headers,
        ca: METRICS.ca,
    };
    let interval = reader.duration(METRICS.interval);
    Some(Arc::new(MetricsExport { collector: collector(&reader, &keys)?, interval }))
}

/// The keys of a collector, which several tables have.
struct CollectorKeys<T> {
    otlp: Key<T, Text>,
    service: Key<T, Text>,
    headers: Key<T, SubTable<keys::Secret>>,
    ca: Key<T, List>,
}

fn collector<T: Table>(reader: &Reader<'_, T>, keys: &CollectorKeys<T>) -> Option<Collector> {
    let CollectorKeys { otlp, service, headers, ca } = *keys;
    // Read all keys before returning early, so that all problems are reported.
    let endpoint =
        reader.required(otlp).and_then(|item| service_url_without_token(reader, ca, &item));
    let service = reader.plain(service);
    let headers = reader.item(headers).map(|item| {
        let title = reader.title_of(headers.name());
        let (text, from) = secret::<keys::Secret>(
            &item,
            title,
            SECRET.env,
            SECRET.file,
            "OTEL_EXPORTER_OTLP_HEADERS",
        )?;
        Some((pairs(&item, &text)?, from))
    });
    let mut endpoint = endpoint?;
    if endpoint.tls.is_none() && reader.has(ca) {
        reader.conflict(
            ca,
            "`ca` is not used without TLS",
            "write https:// in `otlp`, or remove `ca`",
        );
    }
    if endpoint.path.contains('?') {
        reader.conflict(otlp, "the collector URL must not have a query", "remove the query");
    }
    endpoint.path.truncate(endpoint.path.trim_end_matches('/').len());
    let (headers, headers_from) = match headers {
        None => (Vec::new(), None),
        Some(headers) => headers.map(|(headers, from)| (headers, Some(from)))?,
    };
    Some(Collector { endpoint, service: service?.to_owned(), headers, headers_from })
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
