//! Reports a request as a span of its trace.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use evenkeel_config::LogField;
use evenkeel_http1::Version;
use evenkeel_telemetry::otlp::{AttributeValue, Span};
use evenkeel_types::{ClientAddr, Reason};

use crate::downstream::client_stream::ClientVersion;
use crate::exchange::Exchange;
use crate::message::request::LoggedRequest;
use crate::message::request_context::scheme;
use crate::telemetry::trace::Trace;

/// Longer values are cut, so that queued spans and export requests stay small.
const MAX_VALUE_BYTES: usize = 2048;

/// The methods that may appear in span names, separated by commas.
static KNOWN_METHODS: LazyLock<String> = LazyLock::new(|| {
    let known = std::env::var("OTEL_INSTRUMENTATION_HTTP_KNOWN_METHODS").ok();
    known
        .filter(|known| !known.is_empty())
        .unwrap_or_else(|| "CONNECT,DELETE,GET,HEAD,OPTIONS,PATCH,POST,PUT,QUERY,TRACE".to_owned())
});

type Attributes = Vec<(&'static str, AttributeValue)>;

/// Reports a finished request, if it was sampled.
pub(crate) fn report(exchange: &Exchange<'_>, reason: Reason) {
    if let Some(trace) = exchange.request.trace.filter(Trace::is_reported)
        && let Some(text) = &exchange.request.logged
    {
        exchange.admitted.worker.spans.put(span(exchange, &trace, text, reason));
    }
}

fn span(exchange: &Exchange<'_>, trace: &Trace, text: &LoggedRequest, reason: Reason) -> Span {
    let request = &exchange.request;
    let stats = &exchange.stats;
    let view = exchange.view;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let begin = now.saturating_sub(exchange.started.elapsed());
    let at = |after: Duration| u64::try_from((begin + after).as_nanos()).unwrap_or(u64::MAX);
    let original = String::from_utf8_lossy(text.method());
    let known = KNOWN_METHODS.split(',').map(str::trim).find(|known| *known == original);
    let method = known.unwrap_or("HTTP").to_owned();
    let chosen = request.route_match.route(view);
    let route = chosen.and_then(|route| route.when.path.as_ref()).map(ToString::to_string);
    let version = match request.version {
        _ if exchange.client.version() == ClientVersion::Http2 => "2",
        _ if exchange.client.version() == ClientVersion::Http3 => "3",
        Version::Http10 => "1.0",
        Version::Http11 => "1.1",
    };
    let mut attributes = vec![
        ("http.request.method", text_of(known.unwrap_or("_OTHER").as_bytes())),
        ("network.protocol.version", AttributeValue::Text(version.to_owned())),
        ("evenkeel.listener", AttributeValue::Text(view.config.name.to_string())),
        ("evenkeel.attempts", AttributeValue::Number(stats.attempts.into())),
        ("evenkeel.end", AttributeValue::Text(reason.to_string())),
    ];
    if known.is_none() {
        attributes.push(("http.request.method_original", text_of(text.method())));
    }
    if stats.status != 0 {
        attributes.push(("http.response.status_code", AttributeValue::Number(stats.status.into())));
    }
    let error = error_type(stats.status, reason);
    let is_error = error.is_some();
    attributes.extend(error.map(|error| ("error.type", AttributeValue::Text(error))));
    add_url(&mut attributes, text, request.client.is_secure);
    add_peers(&mut attributes, exchange);
    let [state, _] = text.span_fields();
    let state = if state.len() <= MAX_VALUE_BYTES { state } else { &[] };
    attributes.extend(
        text.field(LogField::UserAgent).map(|agent| ("user_agent.original", text_of(agent))),
    );
    attributes.extend(
        chosen
            .map(|route| ("evenkeel.route", AttributeValue::Text(route.shown_label().to_owned()))),
    );
    attributes.extend(route.clone().map(|route| ("http.route", AttributeValue::Text(route))));
    attributes.extend(
        stats
            .pool
            .as_ref()
            .map(|pool| ("evenkeel.pool", AttributeValue::Text(pool.name().to_string()))),
    );
    let target = stats.target.as_ref().map(|target| target.address.to_string());
    attributes.extend(target.map(|target| ("evenkeel.target", AttributeValue::Text(target))));
    let events = [
        ("target chosen", stats.queued, stats.target.is_some()),
        ("connected", stats.connected, !stats.connected.is_zero()),
        ("answer begun", stats.first_byte, !stats.first_byte.is_zero()),
    ];
    Span {
        trace: trace.context.trace_id,
        id: trace.context.parent_id,
        parent: trace.parent.unwrap_or_default(),
        name: route.map_or(method.clone(), |route| format!("{method} {route}")),
        times: (at(Duration::ZERO), u64::try_from(now.as_nanos()).unwrap_or(u64::MAX)),
        attributes,
        events: events
            .into_iter()
            .filter(|one| one.2)
            .map(|(name, after, _)| (name, at(after)))
            .collect(),
        is_error,
        state: String::from_utf8_lossy(state).into_owned(),
        flags: trace.context.flags,
    }
}

fn text_of(bytes: &[u8]) -> AttributeValue {
    let bytes = bytes.get(..MAX_VALUE_BYTES).unwrap_or(bytes);
    AttributeValue::Text(String::from_utf8_lossy(bytes).into_owned())
}

/// `error.type`, if the request has failed: its 5xx status, or why its response is incomplete.
fn error_type(status: u16, reason: Reason) -> Option<String> {
    let is_interrupted = matches!(
        reason,
        Reason::ClientClosed
            | Reason::ClientReset
            | Reason::ClientVanished
            | Reason::BodyTimeout
            | Reason::WriteTimeout
            | Reason::IdleTimeout
            | Reason::Draining
            | Reason::ClosedByAdmin
    );
    match status {
        500.. => Some(status.to_string()),
        400.. => None,
        // An upgraded connection has no end of its own.
        101 => reason.is_failure().then(|| reason.to_string()),
        _ => (status == 0 || is_interrupted || reason.is_failure()).then(|| reason.to_string()),
    }
}

fn add_url(attributes: &mut Attributes, text: &LoggedRequest, is_secure: bool) {
    attributes.push(("url.scheme", text_of(scheme(is_secure).as_bytes())));
    let target = String::from_utf8_lossy(text.target());
    let mut parts = target.splitn(2, '?');
    attributes.extend(parts.next().map(|path| ("url.path", text_of(path.as_bytes()))));
    attributes.extend(parts.next().map(|query| ("url.query", text_of(redact(query).as_bytes()))));
    let [_, forwarded] = text.span_fields();
    let hosts = String::from_utf8_lossy(if forwarded.is_empty() { text.host() } else { forwarded });
    let authority = hosts.split(',').next().unwrap_or_default().trim();
    let (host, port) =
        authority.rsplit_once(':').filter(|_| !authority.ends_with(']')).unwrap_or((authority, ""));
    if !host.is_empty() {
        let port = port.parse::<u16>().unwrap_or(if is_secure { 443 } else { 80 });
        attributes.push(("server.address", text_of(host.trim_matches(['[', ']']).as_bytes())));
        attributes.push(("server.port", AttributeValue::Number(port.into())));
    }
}

/// Keeps only the names in a query, since any value may be a secret.
fn redact(query: &str) -> String {
    let redact = |pair: &str| match pair.split_once('=') {
        Some((name, _)) => format!("{name}=REDACTED"),
        None => "REDACTED".to_owned(),
    };
    query.split('&').filter(|pair| !pair.is_empty()).map(redact).collect::<Vec<_>>().join("&")
}

fn add_peers(attributes: &mut Attributes, exchange: &Exchange<'_>) {
    let live = &exchange.admitted.live;
    let peer = live.proxy_header_info.as_ref().map_or(live.client, |info| info.proxy);
    for (address_key, port_key, address) in [
        ("client.address", "client.port", exchange.client_addr()),
        ("network.peer.address", "network.peer.port", peer),
    ] {
        let ClientAddr::Ip(socket) = address else {
            attributes.push((address_key, AttributeValue::Text(address.to_string())));
            continue;
        };
        attributes.push((address_key, AttributeValue::Text(socket.ip().to_string())));
        // A proxy does not report its client's port.
        if socket.port() != 0 {
            attributes.push((port_key, AttributeValue::Number(socket.port().into())));
        }
    }
}
