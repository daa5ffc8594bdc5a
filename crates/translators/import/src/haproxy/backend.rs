//! Translates a backend into a pool.

use std::collections::HashSet;

use super::probes::{has_protocol, health};
use super::sections::{Proxy, Sections};
use super::server::{ListenPort, Server};
use super::syntax::request_part;
use super::{affinity, retries};
use crate::draft::Pool;
use crate::statement::{Line, Status};
use crate::table::{MAX_TIMEOUT_MS, Table};
use crate::values::{DEFAULT_RESPONSE_HEAD_BYTES, number};

/// HAProxy's queue has room for all clients. This is our default limit for those of a listener.
const QUEUE_LENGTH: u64 = 50_000;

/// The pool, or the rejection that replaces it. Servers without a port get `port`, the listener's.
pub(super) fn pool(
    sections: &Sections<'_>,
    proxy: &Proxy,
    port: Option<ListenPort>,
    use_server: Option<&Line>,
) -> Result<Pool, Table> {
    let mut pool = Pool { name: proxy.head.word(1).to_owned(), ..Pool::default() };
    pool.table.cite(&proxy.head);
    for keyword in ["balance", "retries", "retry-on", "source"] {
        if let Some(line) = proxy.last(keyword)
            && setting(proxy, line, &mut pool.table).is_none()
        {
            line.note(
                Status::Required,
                "pools have no such setting; see docs/reference/configuration.md",
            );
        }
    }
    for (name, key) in
        [("connect", key!("connect_timeout")), ("queue", key!("limits.queue_timeout"))]
    {
        pool.table.set_longest(key, proxy.timeout_ms(name).as_slice());
    }
    let mut defaults = Vec::new();
    let mut servers = Vec::new();
    let mut backups = 0;
    for line in proxy.all("server, server-template, default-server") {
        if line.is("default-server") {
            defaults.push(line);
            continue;
        }
        let mut server = Server::new(sections, &defaults, line, port)?;
        pool.lookups.extend(server.lookup.clone());
        if server.is_backup {
            // Without this option, only the first available backup is used.
            let all = proxy.last("option allbackups");
            backups = if all.is_some() { 1 } else { backups + 1 };
            server.target.set(key!("priority"), backups, all.unwrap_or(line));
        }
        servers.push((line, server));
    }
    if let Some(rule) = use_server {
        prefer(rule, &mut servers)?;
        pool.name = format!("{}-{}", pool.name, rule.word(1));
    }
    add_servers(proxy, &servers, &mut pool)?;
    affinity::translate(sections, proxy, &mut pool);
    if proxy.is_http() {
        http_settings(sections, proxy, &mut pool.table);
        // An ejection would move sessions, and HAProxy counts statuses only with `observe`.
        if pool.targets.len() > 1 || pool.table.has(key!("discover")) {
            pool.table.set(key!("passive.http_5xx_percent"), 0, &proxy.head);
        }
    }
    Ok(pool)
}

fn http_settings(sections: &Sections<'_>, proxy: &Proxy, table: &mut Table) {
    let mode = proxy.last("option http-server-close, option httpclose, option http-keep-alive");
    for line in mode.into_iter().chain(proxy.last("http-reuse")) {
        if line.is("* http-server-close, * httpclose, * never") {
            table.set(key!("max_idle"), 0, line);
        }
    }
    if let Some(line) = proxy.last(
        "option accept-invalid-http-response, option accept-unsafe-violations-in-http-response",
    ) {
        table.set(key!("lenient"), true, line);
    }
    if let Some(line) = sections.global("tune.bufsize")
        && let Some(bytes) = number(line.word(1))
        && bytes > DEFAULT_RESPONSE_HEAD_BYTES
    {
        table.set(key!("max_head_bytes"), bytes, line);
    }
}

/// Adds the targets, and the settings that a pool has for all of them.
fn add_servers(proxy: &Proxy, servers: &[(&Line, Server)], pool: &mut Pool) -> Result<(), Table> {
    let checked = servers.iter().find(|(_, server)| server.is_checked);
    for (line, server) in servers {
        if differ(&server.transport, &servers[0].1.transport) {
            return Err(Table::closed(
                line,
                "all targets of a pool share their connection settings, but this server differs from the first; see `split`",
            ));
        }
        if checked
            .is_some_and(|(_, first)| !server.is_checked || differ(&first.health, &server.health))
        {
            line.note(
                Status::Changed,
                "all targets of a pool are probed like the first with `check`",
            );
        }
        if checked.is_some() && !server.is_checked && has_protocol(proxy) {
            line.note(
                Status::Required,
                "this server has no `check`, but is probed like the others",
            );
        }
        if server.is_checked
            && checked.is_some_and(|(_, first)| differ(&first.probe_tls, &server.probe_tls))
        {
            line.note(Status::Required, "all probes of a pool share their TLS settings");
        }
        if differ(&server.agent, &servers[0].1.agent) {
            line.note(Status::Required, "all targets of a pool have the same `agent_check`");
        }
        if checked.is_none() && server.agent.has_keys() {
            line.note(Status::Changed, "probes also connect to the server itself");
        }
        pool.table.extend(&server.agent);
        pool.table.extend(&server.transport);
        pool.table.extend(&server.shared);
        if line.is("server-template") && server.lookup.is_some() {
            discover(line, &server.target, servers.len() == 1, &mut pool.table);
        } else {
            pool.targets.push(server.target.clone());
        }
    }
    if pool.has_target_limits() {
        let unlimited = (MAX_TIMEOUT_MS, proxy.head.clone());
        let timeout = proxy.timeout_ms("queue").or_else(|| proxy.timeout_ms("connect"));
        pool.table.set_longest(key!("limits.queue_timeout"), &[timeout.unwrap_or(unlimited)]);
        pool.table.set(key!("limits.pending"), QUEUE_LENGTH, &proxy.head);
    }
    if let Some((line, server)) = checked {
        pool.table.set(key!("health.check"), "tcp", line);
        pool.table.extend(&server.health);
        pool.table.extend(&server.probe_tls);
        health(proxy, server.interval_ms, &server.connect_tls, line, &mut pool.table);
        if pool.table.has(key!("health.port")) {
            pool.targets.iter_mut().for_each(|target| target.unset(key!("health_port")));
        }
    }
    Ok(())
}

/// Makes each address of a template's name a target. `is_alone` is true without other servers.
fn discover(line: &Line, template: &Table, is_alone: bool, table: &mut Table) {
    if table.has(key!("discover.dns")) {
        return line.note(Status::Required, "a pool discovers its targets under one name");
    }

    line.note(Status::Changed, "all addresses of this name are targets, whatever their number");
    for (key, value) in template.pairs() {
        if key.path == key!("address") {
            table.set(key!("discover.dns"), value.clone(), line);
        } else if is_alone && key.path == key!("health_port") {
            table.set(key!("health.port"), value.clone(), line);
        } else if !is_alone || key.path != key!("weight") || *value == 0.into() {
            line.note(Status::Required, &format!("discovered targets have no `{key}`"));
        }
    }
}

/// Gives the server that a `use-server` names all requests while it is up, even with weight 0.
fn prefer(rule: &Line, servers: &mut Vec<(&Line, Server)>) -> Result<(), Table> {
    let at = servers
        .iter()
        .position(|(line, server)| line.word(1) == rule.word(1) && !server.is_disabled);
    let (line, mut chosen) =
        servers.remove(at.ok_or_else(|| Table::closed(rule, "no enabled server has this name"))?);
    chosen.target.unset(key!("weight"));
    chosen.target.unset(key!("priority"));

    // Without a check, HAProxy never takes it for down.
    servers.retain(|_| chosen.is_checked);
    for (_, other) in servers.iter_mut() {
        let priority = other.target.number(key!("priority")).unwrap_or(0);
        other.target.set(key!("priority"), priority + 1, rule);
    }
    servers.insert(0, (line, chosen));

    rule.note(Status::Changed, "these requests have a pool of their own, with its own limits and affinity; if the server is down, later rules are not tried");
    Ok(())
}

/// The parts of a request that a `balance` hashes.
fn hashed_parts(rule: &[&str]) -> Option<Vec<String>> {
    let part = match *rule {
        ["uri"] | ["uri", "path-only"] | ["hash", "path"] => "path".to_owned(),
        ["uri", "whole"] | ["hash", "url" | "pathq"] => {
            return Some(vec!["path".to_owned(), "query".to_owned()]);
        }
        ["url_param", name] => format!("query:{name}"),
        ["hash", fetch] | [fetch] => request_part(fetch)?,
        _ => return None,
    };
    Some(vec![part])
}

/// Whether the tables differ in more than the order of their keys.
fn differ(one: &Table, other: &Table) -> bool {
    one.pairs().collect::<HashSet<_>>() != other.pairs().collect()
}

fn setting(proxy: &Proxy, line: &Line, table: &mut Table) -> Option<()> {
    match line.words()[..] {
        ["balance", "source"] if let Some(kind) = proxy.last("hash-type consistent") => {
            table.cite(kind);
            table.set(key!("algorithm"), "consistent-hash", line);
        }
        // HAProxy falls back to round robin without an RDP cookie, which HTTP clients never send.
        ["balance", name, ..] if name.starts_with("rdp-cookie") && proxy.is_http() => {
            table.set(key!("algorithm"), "round-robin", line);
        }
        ["balance", ref rule @ ..]
            if proxy.is_http()
                && let Some(parts) = hashed_parts(rule) =>
        {
            if let Some(kind) = proxy.last("hash-type") {
                table.cite(kind);
            }
            table.set_hash(&parts, line);
        }
        ["balance", name] => {
            let ours = match name {
                "roundrobin" | "static-rr" => "round-robin",
                "leastconn" => "least-connections",
                "source" => "ip-hash",
                "first" => "first",
                "random" | "random(2)" => "p2c",
                "random(1)" => "random",
                _ => return None,
            };
            table.set(key!("algorithm"), ours, line);
        }
        ["retries", count] => table.set(key!("retry.attempts"), number(count)?, line),
        ["retry-on", ..] => retries::translate(proxy, line, table)?,
        ["source", _, "usesrc", "client" | "clientip"] => table.set(key!("source"), "client", line),
        ["source", address] => {
            table.set(key!("source"), address.parse::<std::net::IpAddr>().ok()?.to_string(), line);
        }
        _ => return None,
    }
    Some(())
}
