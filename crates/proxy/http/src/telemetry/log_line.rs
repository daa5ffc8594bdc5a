//! The access log line of a request. Every line has the same keys, even those without a value. Only
//! those of the cache are limited to routes that have one.

use std::time::Duration;

use evenkeel_cache::CacheStatus;
use evenkeel_config::{LineFormat, LogField, Route, before_credential};
use evenkeel_state::ClientInfo;
use evenkeel_telemetry::access_log::LineWriter;
use evenkeel_types::{ClientAddr, HandoverRecord, Reason, TargetAddr};

use crate::downstream::client_stream::ClientVersion;
use crate::message::malformed::MalformedHead;

/// The values of a line.
#[derive(Default)]
pub(crate) struct LogLine<'a> {
    pub(crate) client_version: ClientVersion,
    /// The stream; 0 for HTTP/1.
    pub(crate) stream: u32,
    pub(crate) is_http10: bool,
    /// The client according to a trusted proxy's header.
    pub(crate) forwarded: Option<ClientAddr>,
    pub(crate) method: Option<&'a [u8]>,
    pub(crate) host: Option<&'a [u8]>,
    pub(crate) path: Option<&'a [u8]>,
    /// Those of [`LogField::OF_REQUEST`].
    pub(crate) fields: [Option<&'a [u8]>; LogField::OF_REQUEST.len()],
    /// The configured headers, preformatted.
    pub(crate) headers: Option<(LineFormat, &'a [u8])>,
    /// Where the configured headers are found otherwise.
    pub(crate) malformed: Option<MalformedHead<'a>>,
    pub(crate) user: Option<&'a str>,
    pub(crate) trace_id: Option<&'a str>,
    pub(crate) route: Option<&'a str>,
    /// The route with that label, if it is at hand.
    pub(crate) matched_route: Option<&'a Route>,
    pub(crate) pool: Option<&'a str>,
    pub(crate) target: Option<LoggedTarget<'a>>,
    pub(crate) cache: Option<CacheStatus>,
    pub(crate) status: u16,
    /// `None` for a request that was rejected before it was routed.
    pub(crate) timings: Option<Timings>,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    /// The part of `bytes_out` before the response's body.
    pub(crate) head_bytes: u64,
    pub(crate) detail: Option<&'a str>,
}

/// A target's address.
#[derive(Clone, Copy)]
pub(crate) enum LoggedTarget<'a> {
    Address(&'a TargetAddr),
    /// As the old process of an upgrade has written it.
    Text(&'a str),
}

/// The attempts of a request, and how long its phases took.
#[derive(Clone, Copy, Default)]
pub(crate) struct Timings {
    pub(crate) attempts: u32,
    pub(crate) reused: bool,
    pub(crate) queued: Duration,
    pub(crate) connected: Duration,
    /// Zero if no target responded.
    pub(crate) first_byte: Duration,
    pub(crate) total: Duration,
}

impl<'a> LogLine<'a> {
    /// Writes the line, if the access log is on.
    pub(crate) fn write(&self, client_info: &ClientInfo, reason: Reason) {
        let log = &client_info.worker.log;
        let wanted = log.fields().unwrap_or_default();
        log.line(&client_info.view.live, |out, format| {
            let protocol = match self.client_version {
                ClientVersion::Http1 => "http",
                ClientVersion::Http2 => "http2",
                ClientVersion::Http3 => "http3",
            };
            let mut line = client_info.forwarded_line(out, format, protocol, self.forwarded);
            match self.stream {
                0 => line.absent("stream"),
                number => line.number("stream", u64::from(number)),
            }
            line.version(self.version());
            line.maybe_bytes("method", self.method);
            line.maybe_bytes("host", self.host);
            line.maybe_bytes("path", self.path);
            for (field, value) in LogField::OF_REQUEST.into_iter().zip(self.fields) {
                if wanted.has(field) {
                    line.maybe_bytes(field.as_str(), value);
                }
            }
            if wanted.has(LogField::User) {
                line.maybe_bytes("user", self.user.map(str::as_bytes));
            }
            match self.headers.filter(|(written, _)| *written == format) {
                Some((_, headers)) => line.append_raw(headers),
                None => {
                    let mut headers = Vec::new();
                    log.write_headers(&mut headers, |name| self.malformed?.field(name));
                    line.append_raw(&headers);
                }
            }
            let route = self.route.map(|label| before_credential(label).unwrap_or(label));
            for (key, value) in [("trace_id", self.trace_id), ("route", route), ("pool", self.pool)]
            {
                match value {
                    Some(value) => line.text(key, value),
                    None => line.absent(key),
                }
            }
            match self.target {
                Some(LoggedTarget::Address(TargetAddr::Ip(address))) => {
                    line.address("target", *address);
                }
                Some(LoggedTarget::Address(address)) => line.display("target", address),
                Some(LoggedTarget::Text(address)) => line.text("target", address),
                None => line.absent("target"),
            }
            if let Some(CacheStatus { result, detail, .. }) = self.cache {
                line.text("cache", result.as_str());
                line.maybe_bytes("cache_detail", detail.map(|detail| detail.as_str().as_bytes()));
            }
            line.number("status", u64::from(self.status));
            write_timings(&mut line, self.timings);
            line.number("bytes_in", self.bytes_in);
            line.response_bytes(self.bytes_out, self.head_bytes);
            line.maybe_bytes("detail", self.detail.map(str::as_bytes));
            line.text("end", reason.as_str());
            line.end();
        });
    }

    /// The HTTP version in the form that web servers log.
    pub(super) fn version(&self) -> &'static str {
        match self.client_version {
            ClientVersion::Http1 if self.is_http10 => "HTTP/1.0",
            ClientVersion::Http1 => "HTTP/1.1",
            ClientVersion::Http2 => "HTTP/2.0",
            ClientVersion::Http3 => "HTTP/3.0",
        }
    }

    /// Records the values of an HTTP/1.1 request that has switched protocols, for the new process
    /// of an upgrade. Its lease records the pool and the target.
    pub(crate) fn describe(&self, record: &mut HandoverRecord) {
        record.set_optional("forwarded", self.forwarded);
        record.set_bytes("method", self.method);
        record.set_bytes("host", self.host);
        record.set_bytes("path", self.path);
        for (field, value) in LogField::OF_REQUEST.into_iter().zip(self.fields) {
            record.set_bytes(field.as_str(), value);
        }
        for (name, format) in HEADER_FIELDS {
            let headers = self.headers.filter(|(written, _)| *written == format);
            record.set_bytes(name, headers.map(|(_, headers)| headers));
        }
        record.set_optional("user", self.user);
        record.set_optional("trace_id", self.trace_id);
        record.set_optional("route", self.route);
        record.set("status", self.status);
        record.set("head_bytes", self.head_bytes);
        if let Some(timings) = self.timings {
            record.set("attempts", timings.attempts);
            record.set("reused", timings.reused);
            record.set_duration("queue_us", timings.queued);
            record.set_duration("connect_us", timings.connected);
            record.set_duration("first_byte_us", timings.first_byte);
            record.set_duration("total_us", timings.total);
        }
    }

    /// The reverse of [`LogLine::describe`].
    pub(crate) fn resume(record: &'a HandoverRecord) -> Self {
        let duration = |name| record.duration(name).unwrap_or_default();
        Self {
            forwarded: record.get("forwarded"),
            method: record.bytes("method"),
            host: record.bytes("host"),
            path: record.bytes("path"),
            fields: LogField::OF_REQUEST.map(|field| record.bytes(field.as_str())),
            headers: (HEADER_FIELDS.into_iter())
                .find_map(|(name, format)| Some((format, record.bytes(name)?))),
            user: record.text("user"),
            trace_id: record.text("trace_id"),
            route: record.text("route"),
            pool: record.text("pool"),
            target: record.text("target").map(LoggedTarget::Text),
            status: record.get("status").unwrap_or_default(),
            head_bytes: record.get("head_bytes").unwrap_or_default(),
            timings: Some(Timings {
                attempts: record.get("attempts").unwrap_or_default(),
                reused: record.get("reused").unwrap_or_default(),
                queued: duration("queue_us"),
                connected: duration("connect_us"),
                first_byte: duration("first_byte_us"),
                total: duration("total_us"),
            }),
            ..Self::default()
        }
    }
}

/// The field of a [`HandoverRecord`] for the preformatted headers, for each format that has any.
const HEADER_FIELDS: [(&str, LineFormat); 2] =
    [("headers.json", LineFormat::Json), ("headers.text", LineFormat::Text)];

fn write_timings(line: &mut LineWriter<'_>, timings: Option<Timings>) {
    let Some(timings) = timings else {
        for key in ["attempts", "reused", "queue_us", "connect_us", "first_byte_us", "total_us"] {
            line.absent(key);
        }
        return;
    };
    line.number("attempts", u64::from(timings.attempts));
    line.number("reused", u64::from(timings.reused));
    line.micros("queue_us", timings.queued);
    line.micros("connect_us", timings.connected);
    match timings.first_byte.is_zero() {
        true => line.absent("first_byte_us"),
        false => line.micros("first_byte_us", timings.first_byte),
    }
    line.micros("total_us", timings.total);
}
