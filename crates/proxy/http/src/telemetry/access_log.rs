//! Counts and logs each request when it ends.

use evenkeel_config::LogField;
use evenkeel_http1::{Head, Version};
use evenkeel_state::ClientInfo;
use evenkeel_types::Reason;

use crate::downstream::client::Downstream;
use crate::exchange::Exchange;
use crate::filters::{CacheRequest, authenticated_user};
use crate::message::malformed::MalformedHead;
use crate::message::request::{LoggedRequest, header_name};
use crate::sources::source::Source;
use crate::telemetry::log_line::{LogLine, LoggedTarget, Timings};
use crate::telemetry::trace::TraceIdHex;
use crate::telemetry::{span, tail};

/// Counts and logs a request however it ends, also when an operator closes the connection. After a
/// panic, the error response that the client gets is counted instead.
impl Drop for Exchange<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return self.report_end_to_filters(Reason::Internal);
        }
        let reason = self.stats.reason.unwrap_or_else(|| self.admitted.reason());
        self.record(reason);
        self.record_outcome(reason);
        // A request that has moved in an upgrade ends in the new process.
        if reason != Reason::HandedOver {
            if self.admitted.worker.log.is_on() {
                self.with_log_line(|line| line.write(&self.admitted.client_info(), reason));
            }
            if self.admitted.worker.tail.is_watched() {
                report_to_watchers(self, reason);
            }
            self.admitted.counters().request_ends.count(reason);
            if self.view.has_end_hooks {
                run_end_hooks(self, reason);
            }
        } else {
            // Its observers cannot move with it.
            self.report_end_to_filters(reason);
        }
        span::report(self, reason);
        self.admitted.counters().count_response(self.stats.status);
        self.admitted.live.set_target(None);
        count_for_route(self);
        self.admitted.count_bytes(self.client.transport.received(), self.client.transport.sent());
    }
}

#[inline(never)]
fn run_end_hooks(exchange: &mut Exchange<'_>, reason: Reason) {
    if exchange.view.offences.is_some() {
        count_offence(exchange, reason);
    }
    exchange.report_end_to_filters(reason);
}

fn count_offence(exchange: &Exchange<'_>, reason: Reason) {
    let Exchange { request, stats, view, admitted, .. } = exchange;

    // A client that hangs up right after the status has still learnt it.
    let route = request.route_match.route(view).filter(|_| stats.attempts > 0);
    let is_listed = route.is_some_and(|route| route.policies.ban_on.contains(&stats.status));
    let reason = if is_listed && !reason.is_error() { Reason::TargetRejected } else { reason };

    if reason.status() < 500 {
        let (peer, forwarded) = (admitted.live.client, request.client.forwarded());
        admitted.worker.count_offence(view, reason, peer, forwarded);
    }
}

#[inline]
fn count_for_route(exchange: &Exchange<'_>) {
    let Some(route_stats) = &exchange.view.stats else { return };
    let stats = &exchange.stats;
    // Measure up to the response head, because the client controls how long downloads and
    // WebSockets take. A local response has just been sent.
    let latency =
        if stats.first_byte.is_zero() { exchange.started.elapsed() } else { stats.first_byte };
    route_stats.count(
        exchange.admitted.worker.id,
        exchange.request.route_match.index(),
        stats.status,
        latency.as_micros() as u64,
    );
}

/// Reports an exchange to the watchers of `evenkeel tail`.
#[cold]
#[inline(never)]
fn report_to_watchers(exchange: &Exchange<'_>, reason: Reason) {
    let Exchange { request, stats, view, admitted, .. } = exchange;
    let client_info = admitted.client_info();
    if request.logged.is_some() {
        return exchange.with_log_line(|line| tail::report(line, &client_info, reason));
    }

    // It began before the first watcher, so only the head for the target is left of its text.
    let head = MalformedHead::of(request.outgoing.as_bytes());
    let pool = match request.last_source(view) {
        Source::Pool(pool) => stats.last_target.and_then(|_| admitted.worker.pool(pool.name())),
        _ => None,
    };
    let target = pool.as_ref().and_then(|pool| pool.target(stats.last_target?));
    exchange.with_log_line(|line| {
        let completed = LogLine {
            method: head.map(|head| head.method),
            host: head.and_then(|head| head.field("host")),
            path: head.map(|head| head.target),
            pool: pool.as_ref().map(|pool| pool.name().as_str()),
            target: target.map(|target| LoggedTarget::Address(&target.address)),
            ..*line
        };
        tail::report(&completed, &client_info, reason);
    });
}

impl Exchange<'_> {
    /// Calls `use_line` with the values of the request's log line as they are now.
    pub(crate) fn with_log_line(&self, use_line: impl FnOnce(&LogLine<'_>)) {
        let Self { request, stats, client, start_offsets, .. } = self;
        let text = request.logged.as_ref();
        let trace_id = request.trace.map(|trace| trace.id_hex());
        let matched_route = request.route_match.route(self.view);
        use_line(&LogLine {
            client_version: client.version(),
            stream: client.stream_number,
            is_http10: request.version == Version::Http10,
            forwarded: request.client.forwarded(),
            method: text.map(LoggedRequest::method),
            host: text.map(LoggedRequest::host),
            path: text.map(LoggedRequest::target),
            fields: LogField::OF_REQUEST.map(|field| text?.field(field)),
            headers: text.and_then(LoggedRequest::headers),
            malformed: None,
            user: authenticated_user(&request.filter_state),
            trace_id: trace_id.as_ref().map(TraceIdHex::as_str),
            route: matched_route.map(|route| &*route.label),
            matched_route,
            pool: stats.pool.as_ref().map(|pool| pool.name().as_str()),
            target: stats.target.as_ref().map(|target| LoggedTarget::Address(&target.address)),
            cache: CacheRequest::of(&request.filter_state).and_then(|request| request.status),
            status: stats.status,
            timings: Some(Timings {
                attempts: stats.attempts,
                reused: stats.reused,
                queued: stats.queued,
                connected: stats.connected,
                first_byte: stats.first_byte,
                total: self.started.elapsed(),
            }),
            bytes_in: client.bytes_consumed() - start_offsets.0,
            bytes_out: client.transport.sent() - start_offsets.1,
            head_bytes: stats.body_offset.saturating_sub(start_offsets.1),
            detail: stats.detail(stats.reason.unwrap_or_else(|| self.admitted.reason())),
        });
    }
}

/// Logs a malformed request, or a client that was not admitted. `begin`: see
/// [`Exchange::start_offsets`].
pub(crate) fn log_rejection(
    client_info: &ClientInfo,
    client: &Downstream,
    begin: (u64, u64),
    reason: Reason,
    status: u16,
    response: &Head,
) {
    client_info.count_response(status);
    if !client_info.worker.log.is_on() && !client_info.worker.tail.is_watched() {
        return;
    }
    let malformed = MalformedHead::of(client.buffer.filled());
    let line = LogLine {
        client_version: client.version(),
        stream: client.stream_number,
        method: malformed.map(|head| head.method),
        host: malformed.and_then(|head| head.field("host")),
        path: malformed.map(|head| head.target),
        fields: LogField::OF_REQUEST.map(|field| malformed?.field(header_name(field))),
        malformed,
        detail: malformed.and_then(|head| head.detail(reason)),
        status,
        // A malformed request has not been consumed, but counts as received.
        bytes_in: client.bytes_consumed() + client.buffer.len() as u64 - begin.0,
        bytes_out: client.transport.sent() - begin.1,
        head_bytes: response.as_bytes().len() as u64,
        ..LogLine::default()
    };
    line.write(client_info, reason);
    tail::report(&line, client_info, reason);
}
