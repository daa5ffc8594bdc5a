//! The options of `reverse_proxy` and its relatives that make a pool.

use evenkeel_translation::syntax::caddy_duration;

use crate::caddy::options::{bytes, time};
use crate::caddy::request::{Request, unsupported};
use crate::draft::Pool;
use crate::statement::Status::{Changed, Missing, Required, Unneeded};
use crate::statement::{Line, NoteRule};
use crate::table::{Key, RuleResult, Table};
use crate::values::{list, number};

const MAX_PORT_RANGE: usize = 1_000;

const REMARKS: &[NoteRule] = &[
    (Unneeded, "flush_interval", "responses are passed on as they arrive"),
    (Unneeded, "stream_close_delay", "a reload closes no stream"),
    (
        Unneeded,
        "compression, read_buffer, write_buffer, dial_fallback_delay, verbose_logs, capture_stderr",
        "it tunes Caddy",
    ),
    (
        Required,
        "lb_try_duration, lb_try_interval",
        "a request does not wait for a target to come back; see docs/guides/retries.md",
    ),
    (Changed, "lb_retry_match", "a failed attempt is repeated at once; see docs/guides/retries.md"),
    (
        Changed,
        "fail_duration, max_fails, unhealthy_status, unhealthy_latency",
        "failing targets are ejected by the pool's `passive` settings",
    ),
    (
        Changed,
        "trusted_proxies",
        "proxies are trusted for a whole listener; see `http.trust_forwarded`",
    ),
    (
        Changed,
        "resolve_root_symlink",
        "PHP resolves the links in the root; reload PHP when a link changes",
    ),
    (
        Required,
        "health_*, lb_policy, resolvers",
        "pools have no such setting; see docs/reference/configuration.md",
    ),
    (
        Missing,
        "keepalive_*, expect_continue_timeout, tls_timeout, tls_renegotiation, tls_curves, stream_timeout, stream_buffer_size",
        "there is no such setting",
    ),
];

pub(super) struct Upstreams<'l> {
    /// The name of the pool.
    pub(super) pool: String,
    /// The `Host` that targets with TLS get by default.
    pub(super) tls_host: Option<String>,
    /// The options that are not about the pool, including those of `transport`.
    pub(super) other_options: Vec<&'l Line>,
}

/// Adds the pool to the draft, and defines the placeholders for its address if it has only one.
pub(super) fn read<'l>(
    addresses: &[&str],
    line: &'l Line,
    request: &mut Request<'_>,
) -> RuleResult<Upstreams<'l>> {
    let mut pool = Pool::default();
    let mut targets = Vec::new();
    let more = line
        .all("to")
        .into_iter()
        .flat_map(|to| to.rest(1).into_iter().map(move |word| (word, to)));
    for (word, line) in addresses.iter().map(|word| (*word, line)).chain(more) {
        let found = request
            .constant(word, line)
            .and_then(|word| target_addresses(&word, line, &mut pool.table));
        for address in found.ok_or_else(|| Table::closed(line, "a target needs a fixed address"))? {
            let mut target = Table::default();
            target.set(key!("address"), &address, line);
            pool.targets.push(target);
            targets.push(address);
        }
    }

    let first = targets
        .first()
        .ok_or_else(|| Table::closed(line, "see `discover` in docs/guides/service-discovery.md"))?;
    pool.name.clone_from(first);
    set_defaults(line, &mut pool);

    let transports = line
        .all("transport http, transport fastcgi")
        .into_iter()
        .flat_map(|block| block.children());
    let mut other_options = Vec::new();
    for option in line.children().iter().chain(transports) {
        let is_known = option.is("to, transport http, transport fastcgi")
            || balancing(option, &mut pool).is_some()
            || health(option, &mut pool.table).is_some()
            || transport(option, request, &mut pool.table).is_some();
        if is_known {
            drop(option.cite());
        } else if option.remark(REMARKS).is_none() {
            other_options.push(option);
        }
    }
    finish(line, &mut pool.table)?;

    request.variables.retain(|name, _| !name.starts_with("upstream_"));
    let only = first.rsplit_once(':').filter(|_| targets.len() == 1 && !first.starts_with("unix:"));
    if let Some((host, port)) = only {
        let values = [("hostport", &**first), ("address", first), ("host", host), ("port", port)];
        request
            .variables
            .extend(values.map(|(name, value)| (format!("upstream_{name}"), value.to_owned())));
    }

    let gets_own_host = pool.table.has(key!("tls"))
        && !line.all("header_up").iter().any(|header| header.word(1).eq_ignore_ascii_case("host"));
    match only {
        _ if !gets_own_host => {}
        Some(_) => line
            .note(Changed, "a target with TLS gets its own address as Host, as since Caddy 2.11"),
        None => line.note(Changed, "targets with TLS get the client's Host, as before Caddy 2.11"),
    }
    let tls_host = (gets_own_host && only.is_some()).then(|| first.clone());
    Ok(Upstreams { pool: request.draft.pool(pool), tls_host, other_options })
}

/// Several for a range of ports. The scheme sets keys of the pool.
fn target_addresses(word: &str, line: &Line, pool: &mut Table) -> Option<Vec<String>> {
    let (scheme, rest) =
        word.split_once("://").or_else(|| word.split_once('/')).unwrap_or(("", word));
    match scheme {
        "https" => pool.set(key!("tls.verify"), true, line),
        "h2c" | "unix+h2c" => pool.set(key!("protocol"), "http2", line),
        "" | "http" | "tcp" | "tcp4" | "tcp6" | "unix" => {}
        _ => return None,
    }
    if scheme.starts_with("unix") {
        return Some(vec![format!("unix:{rest}")]);
    }

    let default = if scheme == "https" { "443" } else { "80" };
    let (host, ports) =
        rest.rsplit_once(':').filter(|_| !rest.ends_with(']')).unwrap_or((rest, default));
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let ports = first.parse::<u16>().ok()?..=last.parse().ok()?;

    let host = if matches!(host, "" | "0.0.0.0") { "127.0.0.1" } else { host };
    (ports.len() <= MAX_PORT_RANGE && !host.contains('/'))
        .then(|| ports.map(|port| format!("{host}:{port}")).collect())
}

fn set_defaults(line: &Line, pool: &mut Pool) {
    if pool.targets.len() > 1 {
        pool.table.set(key!("algorithm"), "random", line);
    }
    if line.is("php_fastcgi") || !line.all("transport fastcgi").is_empty() {
        pool.table.set(key!("protocol"), "fastcgi", line);
    }
    if let Some(line) = line.all("health_uri, health_path, health_port").pop() {
        pool.table.set(key!("health.check"), "http", line);
        pool.table.set(key!("health.interval"), "30s", line);
        pool.table.set(key!("health.timeout"), "5s", line);
        pool.table.set(key!("health.expect.status"), "200-299", line);
        pool.table.set(key!("health.rise"), 1, line);
        pool.table.set(key!("health.fall"), 1, line);
    }
}

fn finish(line: &Line, pool: &mut Table) -> RuleResult {
    if !pool.has(key!("health.check")) {
        pool.unset(key!("health"));
    }

    if pool.flag(key!("tls.verify")) == Some(false) {
        pool.unset(key!("tls.ca"));
    }
    match (pool.has(key!("tls")), pool.string(key!("protocol"))) {
        (true, None) => pool.set(key!("protocol"), "auto", line),
        (true, Some("fastcgi")) => return Err(unsupported(line)),
        _ => {}
    }
    Ok(())
}

fn balancing(line: &Line, pool: &mut Pool) -> Option<()> {
    let table = &mut pool.table;
    match line.words()[..] {
        ["lb_policy", "cookie", ref rest @ ..] => {
            line.note(Changed, "clients get a new, signed cookie; set `affinity.secret` to keep it valid over restarts");
            table.set(key!("affinity.cookie"), *rest.first().unwrap_or(&"lb"), line);
            table.set(key!("affinity.by"), "cookie", line);
        }
        ["lb_policy", "header", name] => {
            table.set(key!("affinity.by"), format!("header:{}", name.to_ascii_lowercase()), line);
            table.set(key!("affinity.learn"), false, line);
        }
        ["lb_policy", "weighted_round_robin", ref weights @ ..] => {
            for (target, weight) in pool.targets.iter_mut().zip(weights) {
                target.set(key!("weight"), number(weight)?, line);
            }
            table.set(key!("algorithm"), "round-robin", line);
        }
        ["lb_policy", name @ ("random" | "first" | "round_robin")] => {
            table.set(key!("algorithm"), name.replace('_', "-"), line);
        }
        ["lb_policy", "uri_hash"] => table.set_hash(&["path", "query"], line),
        ["lb_policy", "query", name] => table.set_hash(&[format!("query:{name}")], line),
        ["lb_policy", "least_conn"] => table.set(key!("algorithm"), "least-connections", line),
        ["lb_policy", "random_choose", "2"] => table.set(key!("algorithm"), "p2c", line),
        ["lb_policy", "ip_hash" | "client_ip_hash"] => {
            table.set(key!("algorithm"), "rendezvous", line);
        }
        ["max_fails", count] => {
            table.set(key!("passive.connect_errors"), number(count)?.max(1), line);
        }
        ["fail_duration", value] if !is_zero(value) => {
            table.set(key!("passive.max_eject_for"), time(value)?, line);
            table.set(key!("passive.eject_for"), time(value)?, line);
        }
        ["lb_retries", count] => {
            table.set(key!("retry.attempts"), number(count)?, line);
        }
        ["unhealthy_request_count" | "max_conns_per_host", count] => {
            let count = number(count)?;
            if count > 0 {
                for target in &mut pool.targets {
                    target.set(key!("max_connections"), count, line);
                }
            }
        }
        _ => return None,
    }
    Some(())
}

fn health(line: &Line, pool: &mut Table) -> Option<()> {
    let value = line.word(1);
    match line.word(0).strip_prefix("health_")? {
        "uri" | "path" => pool.set(key!("health.path"), value, line),
        "method" => pool.set(key!("health.method"), value, line),
        "port" => pool.set(key!("health.port"), number(value)?, line),
        "passes" => pool.set(key!("health.rise"), number(value)?, line),
        "fails" => pool.set(key!("health.fall"), number(value)?, line),
        // Caddy then uses its default.
        "interval" | "timeout" if is_zero(value) => pool.cite(line),
        "interval" => pool.set(key!("health.interval"), time(value)?, line),
        "timeout" => pool.set(key!("health.timeout"), time(value)?, line),
        "body" => pool.set(key!("health.expect.regex"), value, line),
        "status" if let Some(class) = value.strip_suffix("xx") => {
            pool.set(key!("health.expect.status"), format!("{class}00-{class}99"), line);
        }
        "status" => pool.set(key!("health.expect.status"), value, line),
        "headers" => {
            for header in line.children() {
                let key = Key::probe_header(&header.word(0).to_ascii_lowercase());
                pool.set(key, header.rest(1).join(", "), header);
            }
        }
        _ => return None,
    }
    Some(())
}

fn transport(line: &Line, request: &mut Request<'_>, pool: &mut Table) -> Option<()> {
    let source = request.site.source;
    match line.words()[..] {
        ["tls"] if pool.has(key!("tls")) => {}
        ["tls"] => pool.set(key!("tls.verify"), true, line),
        ["tls_insecure_skip_verify"] => pool.set(key!("tls.verify"), false, line),
        ["tls_server_name", name] => {
            pool.set(key!("tls.server_name"), request.constant(name, line)?, line);
        }
        ["tls_trusted_ca_certs", ref files @ ..] | ["tls_trust_pool", "file", ref files @ ..]
            if line.block.is_none() =>
        {
            pool.set(key!("tls.ca"), list(files.iter().map(|file| source.absolute(file))), line);
        }
        ["tls_client_auth", certificate, key] => {
            pool.set(key!("tls.certificate"), source.absolute(certificate), line);
            pool.set(key!("tls.key"), source.absolute(key), line);
        }
        ["versions", ref versions @ ..] if versions.contains(&"h2c") || versions == ["2"] => {
            pool.set(key!("protocol"), "http2", line);
        }
        ["versions", "1.1"] => pool.set(key!("protocol"), "http1", line),
        ["versions", "1.1", "2"] | ["versions", "2", "1.1"] => {}
        ["proxy_protocol", version @ ("v1" | "v2")] => {
            pool.set(key!("send_proxy_protocol"), version, line);
        }
        ["dial_timeout", value] => pool.set(key!("connect_timeout"), time(value)?, line),
        ["keepalive", "off"] => pool.set(key!("max_idle"), 0, line),
        ["keepalive", value] => pool.set(key!("keep_alive_timeout"), time(value)?, line),
        ["max_response_header", size] => {
            pool.set(key!("max_head_bytes"), bytes(size)?.clamp(1 << 10, 1 << 20), line);
        }
        _ => return None,
    }
    Some(())
}

fn is_zero(time: &str) -> bool {
    caddy_duration(time).is_some_and(|time| time.is_zero())
}
