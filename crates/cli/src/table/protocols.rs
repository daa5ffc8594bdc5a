//! Protocol details of listeners (TLS, HTTP/2 and token keys), shown in lines below their table,
//! since there is too much for columns.

use std::collections::BTreeMap;

use evenkeel_admin_api::{Listener, ListenerTls, TokenKeys, Uplinks};
use evenkeel_telemetry::humanize::count;

use crate::table::TableStyle;

/// The detail lines of each listener that has any.
pub(crate) fn lines(listeners: &[Listener], table_style: TableStyle) -> String {
    let mut text = String::new();
    for listener in listeners {
        let tls = listener.tls.iter().flat_map(tls);
        for line in tls.chain(versions(listener)).chain(listener.keys.iter().map(keys)) {
            text.push_str(&table_style.wrapped(&format!("{}: {line}", listener.name)));
        }
    }
    text += &agents(listeners, table_style);
    if text.is_empty() { text } else { format!("\n{text}") }
}

fn tls(tls: &ListenerTls) -> Vec<String> {
    let done: u64 = tls.handshakes.values().sum();
    let mut lines = vec![format!(
        "TLS {} or newer, {} handshakes/s, {} % of the workers' time",
        tls.min_version, tls.handshakes_per_s, tls.work_percent
    )];
    if let Some(resumed) = (tls.resumed * 100).checked_div(done) {
        lines
            .push(format!("TLS versions: {}; {resumed} % resumed", format_counts(&tls.handshakes)));
        lines.extend(
            tls.ciphers.iter().map(|(cipher, times)| format!("{cipher} ({})", count(*times))),
        );
    }
    if !tls.failures.is_empty() {
        lines.push(format!("TLS failures: {}", format_counts(&tls.failures)));
    }
    lines
}

fn keys(keys: &TokenKeys) -> String {
    let state = match (&keys.fault, keys.known) {
        (Some(error), true) => format!("{error}; the last valid keys stay in use"),
        (Some(error), false) => format!("{error}; no token is accepted"),
        (None, true) => "up to date".to_owned(),
        (None, false) => "no response yet".to_owned(),
    };
    format!("keys for tokens from {}: {state}", keys.source)
}

/// The keys for tokens that cannot be read.
pub(crate) fn broken_keys(listeners: &[Listener], table_style: TableStyle) -> String {
    let all = listeners
        .iter()
        .flat_map(|listener| listener.keys.iter().map(move |keys| (listener, keys)));
    let broken = all.filter(|(_, keys)| keys.fault.is_some());
    broken
        .map(|(listener, of)| table_style.wrapped(&format!("{}: {}", listener.name, keys(of))))
        .collect()
}

/// The connection state of listeners that are agents.
pub(crate) fn agents(listeners: &[Listener], table_style: TableStyle) -> String {
    let line = |listener: &Listener| {
        let Uplinks { connect, endpoint, tunnels, wanted } = listener.agent.as_ref()?;
        let state = format!("agent for {endpoint} at {connect}, {tunnels} of {wanted} tunnels");
        Some(table_style.wrapped(&format!("{}: {state}", listener.name)))
    };
    listeners.iter().filter_map(line).collect()
}

fn versions(listener: &Listener) -> Option<String> {
    let used = [("HTTP/2", listener.http2), ("HTTP/3", listener.http3)]
        .into_iter()
        .filter(|(_, connections)| *connections > 0);
    let used: Vec<_> =
        used.map(|(version, connections)| format!("{version} on {}", count(connections))).collect();
    let all = count(listener.accepted);
    let line = format!(
        "{} of {all} connections, {} streams open",
        used.join(" and "),
        count(listener.streams)
    );
    (!used.is_empty()).then_some(line)
}

/// The most frequent first.
fn format_counts(counts: &BTreeMap<String, u64>) -> String {
    let mut all: Vec<_> = counts.iter().filter(|(_, times)| **times > 0).collect();
    all.sort_by_key(|(_, times)| std::cmp::Reverse(**times));
    all.iter()
        .map(|(name, times)| format!("{name} ({})", count(**times)))
        .collect::<Vec<_>>()
        .join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_lines_show_protocol_details() {
        let counts = |all: &[(&str, u64)]| -> BTreeMap<String, u64> {
            all.iter().map(|(name, times)| ((*name).to_owned(), *times)).collect()
        };
        let tls = ListenerTls {
            min_version: "1.2".into(),
            certificates: 1,
            client_certificate: None,
            handshakes: counts(&[("1.2", 1), ("1.3", 3)]),
            ciphers: counts(&[
                ("TLS_AES_128_GCM_SHA256", 3),
                ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", 1),
            ]),
            handshakes_per_s: 0.4,
            work_percent: 0.02,
            resumed: 1,
            worked_ms: 3,
            failures: counts(&[("tls-failed", 2)]),
        };
        let plain = Listener {
            agent: None,
            name: "plain".into(),
            protocol: "http".into(),
            bound: vec![],
            pool: None,
            routes: 0,
            open: 0,
            max_connections: 1,
            accepted: 5,
            http2: 0,
            http3: 0,
            streams: 0,
            sockets: 0,
            requests: 0,
            bytes_in: 0,
            bytes_out: 0,
            connections_ended: BTreeMap::new(),
            requests_ended: BTreeMap::new(),
            server_errors: 0,
            errors: BTreeMap::new(),
            recent: evenkeel_admin_api::Traffic::default(),
            tls: None,
            keys: Vec::new(),
        };
        let table_style = TableStyle { width: 80, is_colored: false, is_terminal: false };
        assert_eq!(lines(std::slice::from_ref(&plain), table_style), "");
        let web = Listener { name: "web".into(), http2: 3, streams: 2, tls: Some(tls), ..plain };
        let expected = "
web: TLS 1.2 or newer, 0.4 handshakes/s, 0.02 % of the workers' time
web: TLS versions: 1.3 (3), 1.2 (1); 25 % resumed
web: TLS_AES_128_GCM_SHA256 (3)
web: TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 (1)
web: TLS failures: tls-failed (2)
web: HTTP/2 on 3 of 5 connections, 2 streams open
";
        assert_eq!(lines(&[web], table_style), expected);
    }
}
