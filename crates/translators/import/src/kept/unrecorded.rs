//! A copy that release 0.8.0 has written. It has no record of its ports, and the original reads it directly.
//!
//! If an import moved its ports, the next reload of the original would cut off a running Evenkeel. So the
//! ports are numbered as that release did, provided that this leaves each server at its port.

use std::collections::BTreeSet;

/// Whether each server of the `earlier` copy listens on the same ports in the `new` one.
pub(super) fn keeps_servers(earlier: &str, new: &str) -> bool {
    servers_at_ports(earlier).is_subset(&servers_at_ports(new))
}

/// Each port with the name of a server that listens there. A server without a name is known by its text.
fn servers_at_ports(copy: &str) -> BTreeSet<(u16, String)> {
    let lines: Vec<_> = copy.lines().map(str::trim).collect();
    let mut pairs = BTreeSet::new();

    for server in lines.chunk_by(|_, next| !begins_server(next)) {
        let name = server.iter().find(|line| is_name(line));
        let name = name.map_or_else(|| stable_text(server), |line| first_name(line));

        let ports = server.iter().filter_map(|line| port(line));
        pairs.extend(ports.map(|port| (port, name.clone())));
    }
    pairs
}

/// A server may have got further names.
fn first_name(line: &str) -> String {
    line.split([' ', ';']).take(2).collect()
}

/// Without the rules that close a connection, which the import now replaces, and the end of the file.
fn stable_text(server: &[&str]) -> String {
    let is_stable = |line: &&str| {
        *line != "}" && !["return 4", "abort", "error "].iter().any(|start| line.starts_with(start))
    };
    server.iter().copied().filter(is_stable).collect()
}

fn begins_server(line: &str) -> bool {
    line == "server {" || is_haproxy_section(line) || caddy_address(line).is_some()
}

fn is_name(line: &str) -> bool {
    line.starts_with("server_name ") && line != "server_name _;"
        || is_haproxy_section(line)
        || caddy_address(line).is_some_and(|address| !address.starts_with(':'))
}

fn is_haproxy_section(line: &str) -> bool {
    matches!(line.split_whitespace().next(), Some("frontend" | "listen")) && !line.ends_with(';')
}

fn caddy_address(line: &str) -> Option<&str> {
    let address = line.strip_prefix("http://").or_else(|| line.strip_prefix("https://"))?;
    address.strip_suffix(" {")
}

fn port(line: &str) -> Option<u16> {
    let address = match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["listen" | "bind", address, ..] if address.starts_with("127.0.0.1:") => address,
        _ => caddy_address(line)?,
    };
    address.rsplit(':').next()?.parse().ok()
}
