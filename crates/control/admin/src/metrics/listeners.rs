//! Counters of listeners.

use std::collections::BTreeMap;

use evenkeel_state::{HandshakeCounters, ListenerView, Snapshot};
use evenkeel_telemetry::metrics::{Label, MetricSink, MetricType};
use evenkeel_types::Reason;

use crate::views::certificates::{ciphers, list};
use crate::views::convert::{ListenerCounts, listener_counts};

type Row<'s> = (Label<'s>, &'s ListenerView, ListenerCounts);

pub(super) fn collect(sink: &mut dyn MetricSink, snapshot: &Snapshot) {
    let views =
        snapshot.config.listeners.iter().filter_map(|config| snapshot.listeners.get(&config.name));
    let rows: Vec<Row<'_>> = views
        .map(|view| (("listener", view.config.name.as_str()), &**view, listener_counts(view)))
        .collect();
    let mut each =
        |name: &'static str, kind: MetricType, help: &'static str, value: fn(&Row<'_>) -> u64| {
            sink.family(name, kind, help);
            for row in &rows {
                sink.sample(&[row.0], value(row));
            }
        };
    each(
        "evenkeel_listener_connections_open",
        MetricType::Gauge,
        "Open client connections.",
        |row| u64::from(row.1.live.open()),
    );
    each(
        "evenkeel_listener_connections_max",
        MetricType::Gauge,
        "Limit on concurrent client connections.",
        |row| u64::from(row.1.config.max_connections),
    );
    let help = "Accepted client connections.";
    each("evenkeel_listener_connections_accepted_total", MetricType::Counter, help, |row| {
        row.2.accepted
    });
    let help = "Client connections that used HTTP/2.";
    each("evenkeel_listener_http2_connections_total", MetricType::Counter, help, |row| row.2.http2);
    let help = "Client connections that used HTTP/3.";
    each("evenkeel_listener_http3_connections_total", MetricType::Counter, help, |row| row.2.http3);
    let help = "QUIC clients that were asked to prove their address.";
    each("evenkeel_listener_quic_retries_total", MetricType::Counter, help, |row| {
        row.2.quic_retries
    });
    let help = "Open requests of HTTP/2 and HTTP/3.";
    each("evenkeel_listener_http2_streams_open", MetricType::Gauge, help, |row| row.2.streams);
    let help = "Open sockets to targets (UDP).";
    each("evenkeel_listener_target_sockets_open", MetricType::Gauge, help, |row| row.2.sockets);
    let help = "Ended client connections, including rejected ones.";
    each("evenkeel_listener_connections_closed_total", MetricType::Counter, help, |row| {
        row.2.closed
    });
    each(
        "evenkeel_listener_requests_total",
        MetricType::Counter,
        "Received requests (HTTP), datagrams (UDP) or packets (DSR).",
        |row| row.2.requests,
    );
    each("evenkeel_listener_bytes_in_total", MetricType::Counter, "Bytes from clients.", |row| {
        row.2.bytes_in
    });
    each("evenkeel_listener_bytes_out_total", MetricType::Counter, "Bytes to clients.", |row| {
        row.2.bytes_out
    });
    let help = "Response bytes before compression.";
    each("evenkeel_compression_bytes_in_total", MetricType::Counter, help, |row| {
        row.2.compressed[0]
    });
    let help = "Response bytes after compression.";
    each("evenkeel_compression_bytes_out_total", MetricType::Counter, help, |row| {
        row.2.compressed[1]
    });
    let help = "Panics while serving clients, each of which ended only its own task; any number but 0 is a bug to report.";
    each("evenkeel_panics_total", MetricType::Counter, help, |row| row.2.panics);
    let help =
        "Failed attempts to accept a client for lack of descriptors or memory; the client waits.";
    each("evenkeel_accept_errors_total", MetricType::Counter, help, |row| row.2.accept_errors);
    let help = "Access log lines dropped because the writer could not keep up or failed.";
    each("evenkeel_access_log_dropped_total", MetricType::Counter, help, |row| row.2.log_dropped);
    let help = "Rate limit entries evicted early because too many clients were tracked at once.";
    each("evenkeel_rate_limit_forgotten_total", MetricType::Counter, help, |row| {
        row.1.forgotten_clients()
    });
    let help = "Copies of requests that were sent to the pools of `mirror`.";
    each("evenkeel_mirrored_requests_total", MetricType::Counter, help, |row| {
        row.1.live.worker_counters().map(|cell| cell.mirrored.read()).sum()
    });
    let help = "Requests selected by `mirror` but not copied: the body was too large, or too many copies were in progress.";
    each("evenkeel_mirror_skipped_total", MetricType::Counter, help, |row| {
        row.1.live.worker_counters().map(|cell| cell.mirror_skipped.read()).sum()
    });
    tls(sink, &rows);
    close_reasons(sink, &rows);
}

/// Why connections and requests have ended.
fn close_reasons(sink: &mut dyn MetricSink, rows: &[Row<'_>]) {
    let mut ends =
        |name: &'static str, help: &'static str, of: fn(&ListenerCounts) -> &[(Reason, u64)]| {
            sink.family(name, MetricType::Counter, help);
            for (label, _, counts) in rows {
                for (reason, count) in of(counts) {
                    sink.sample(&[*label, ("reason", reason.as_str())], *count);
                }
            }
        };
    let help = "Ended client connections, by reason.";
    ends("evenkeel_connections_ended_total", help, |counts| &counts.connection_ends);
    let help = "Ended requests (HTTP) or dropped datagrams (UDP), by the reason in the access log.";
    ends("evenkeel_requests_ended_total", help, |counts| &counts.request_ends);
}

/// Failed handshakes are counted with the close reasons of connections instead.
fn tls(sink: &mut dyn MetricSink, rows: &[Row<'_>]) {
    let rows: Vec<_> = rows.iter().filter(|(_, view, _)| view.config.tls.is_some()).collect();
    let cells = |view: &'_ ListenerView, of: &dyn Fn(&HandshakeCounters) -> u64| {
        view.live.worker_counters().map(|cell| of(&cell.handshakes)).sum::<u64>()
    };
    sink.family("evenkeel_tls_handshakes_total", MetricType::Counter, "Successful TLS handshakes.");
    for (label, view, _) in &rows {
        for (version, name) in ["1.2", "1.3"].into_iter().enumerate() {
            for (resumed, is_resumed) in ["false", "true"].into_iter().enumerate() {
                let labels = [*label, ("version", name), ("resumed", is_resumed)];
                sink.sample(&labels, cells(view, &|cell| cell.completed[version][resumed].read()));
            }
        }
    }
    let help = "Successful TLS handshakes, by cipher suite.";
    sink.family("evenkeel_tls_ciphers_total", MetricType::Counter, help);
    for (label, view, _) in &rows {
        for (cipher, count) in ciphers(view) {
            sink.sample(&[*label, ("cipher", cipher)], count);
        }
    }
    let help = "Time that workers have spent on TLS handshakes.";
    sink.family("evenkeel_tls_handshake_work_seconds_total", MetricType::Counter, help);
    for (label, view, _) in &rows {
        sink.sample(&[*label], cells(view, &|cell| cell.cpu_us.read()) as f64 / 1e6);
    }
}

/// When certificates expire, and which of their files, or of the keys for tokens, are broken.
pub(super) fn certificates(sink: &mut dyn MetricSink, snapshot: &Snapshot) {
    let all = list(snapshot);
    let help = "Whole days until the certificate or its chain expires; negative if it has expired.";
    sink.family("evenkeel_certificate_expires_days", MetricType::Gauge, help);
    for one in &all {
        if let Some(days) = one.days_left {
            let name = one.names.first().map_or("", String::as_str);
            sink.sample(&[("file", &one.file), ("name", name)], days);
        }
    }
    let help = "1 while a certificate file is broken; its last valid content stays in use.";
    sink.family("evenkeel_certificate_broken", MetricType::Gauge, help);
    for one in &all {
        sink.sample(&[("file", &one.file)], one.fault.is_some());
    }
    let help = "1 while the JWT keys cannot be read from this file or URL; the last valid keys stay in use.";
    sink.family("evenkeel_token_keys_broken", MetricType::Gauge, help);
    let mut by_source = BTreeMap::new();
    for (source, set) in evenkeel_state::named_key_sets(&snapshot.key_sets) {
        *by_source.entry(source).or_insert(false) |=
            set.live.status().is_some_and(|heard| heard.error.is_some());
    }
    for (source, is_broken) in by_source {
        sink.sample(&[("source", &source)], is_broken);
    }
}
