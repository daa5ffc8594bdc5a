//! Translates the destination of a `proxy_pass` into a pool.

use evenkeel_config::Value;
use evenkeel_translation::syntax::hash_input;

use super::scope::Scope;
use super::syntax::{address, url, without_path};
use super::variables::Variables;
use crate::draft::{NameLookup, Pool};
use crate::statement::{Line, Status};
use crate::table::{RuleResult, Table};
use crate::values::toml::printed;
use crate::values::{
    DEFAULT_RESPONSE_HEAD_BYTES, duration, has_host_name, list, milliseconds, number, size,
};

const MAX_RETRIES: u64 = 10;
/// The largest weight of a target.
const MAX_WEIGHT: u64 = 1_000;
/// The largest `max_head_bytes` of a pool.
const MAX_HEAD_BYTES: u64 = 1 << 20;

/// A `proxy_pass` for one case of requests.
pub(super) struct Destination<'l> {
    pub(super) line: &'l Line,
    /// Only its path may have variables.
    pub(super) url: String,
}

impl<'l> Destination<'l> {
    pub(super) fn new(line: &'l Line, variables: &mut Variables<'_, '_>) -> RuleResult<Self> {
        let is_fixed = |expanded: &String| {
            let (scheme, host, _) = url(expanded);
            !scheme.contains('$') && !host.contains(['$', '?'])
        };
        let expanded = variables.expand(line.word(1)).filter(is_fixed);
        let expanded = expanded.ok_or_else(|| {
            Table::closed(
                line,
                "the host of a destination must be fixed, or come from `set` or `map`",
            )
        })?;
        if url(&expanded).1.is_empty() {
            return Err(Table::response(500, line));
        }
        line.destinations.borrow_mut().extend(variables.expand(without_path(line.word(1))));
        Ok(Self { line, url: expanded })
    }

    /// nginx's `$proxy_host`, the default `Host` of a request to it.
    pub(super) fn proxy_host(&self) -> &str {
        Some(url(&self.url).1).filter(|host| !host.starts_with("unix:")).unwrap_or("localhost")
    }

    pub(super) fn has_variables(&self) -> bool {
        self.line.word(1).contains('$')
    }
}

pub(super) fn pool(scope: &Scope<'_>, to: &Destination<'_>) -> Pool {
    let pass = to.line;
    let (scheme, host, _) = url(&to.url);
    let is_tls = matches!(scheme, "https" | "grpcs") || scope.on("proxy_ssl").is_some();
    let mut pool = Pool { name: host.to_owned(), ..Pool::default() };
    let upstream = scope.site.upstreams.get(&host.to_ascii_lowercase()).copied();
    if let Some(block) = upstream {
        pool.table.cite(block);
    } else {
        let mut target = Table::default();
        let address = address(host, if is_tls { 443 } else { 80 });
        pool.lookups.extend(lookup(
            &address,
            scope.last("resolver").filter(|_| to.has_variables()),
            pass,
        ));
        target.set(key!("address"), address, pass);
        pool.targets.push(target);
    }
    if pass.is("grpc_pass") {
        pool.table.set(key!("protocol"), "http2", pass);
    }
    if pass.is("fastcgi_pass") {
        pool.table.set(key!("protocol"), "fastcgi", pass);
    }
    let in_module = |name: &str| {
        if pass.is("fastcgi_pass") { name.replace("proxy_", "fastcgi_") } else { name.to_owned() }
    };
    if let Some(line) =
        scope.last(&in_module("proxy_buffer_size")).filter(|_| scope.site.top.is("http"))
        && let Some(bytes) = size(line.word(1)).filter(|bytes| *bytes > DEFAULT_RESPONSE_HEAD_BYTES)
    {
        pool.table.set(key!("max_head_bytes"), bytes.min(MAX_HEAD_BYTES), line);
    }
    if is_tls {
        verification(scope, pass, upstream.map(|_| host), &mut pool.table);
    }
    let plain = [
        "proxy_connect_timeout",
        "proxy_bind",
        "proxy_protocol",
        "proxy_next_upstream_tries",
        "proxy_next_upstream",
    ];
    let secure = [
        "proxy_ssl_name",
        "proxy_ssl_trusted_certificate",
        "proxy_ssl_certificate",
        "proxy_ssl_certificate_key",
    ];
    let settings = plain
        .iter()
        .chain(secure.iter().filter(|_| is_tls))
        .filter_map(|name| scope.last(&in_module(name)));
    let heaviest = upstream.map_or(MAX_WEIGHT, heaviest_weight);
    for line in upstream.into_iter().flat_map(|block| block.children()).chain(settings) {
        if line.is("server") {
            server(line, heaviest, &mut pool);
            let resolver =
                upstream.and_then(|block| block.all("resolver").pop()).or(scope.last("resolver"));
            let resolver = resolver.filter(|_| line.rest(2).contains(&"resolve"));
            pool.lookups.extend(lookup(&address(line.word(1), 80), resolver, line));
        } else if setting(line, &mut pool.table).is_none() {
            line.note(
                if line.is("keepalive*, resolver*, proxy_next_*") {
                    Status::Missing
                } else {
                    Status::Required
                },
                "pools have no such setting; see docs/reference/configuration.md",
            );
        }
    }
    let causes = scope.last(&in_module("proxy_next_upstream"));
    if causes.is_none() && pool.targets.len() > 1 && scope.site.top.is("http") {
        // nginx's default is `error timeout`.
        let causes = list(["connect", "stale", "failure", "timeout"]);
        pool.table.set(key!("retry.on"), causes, upstream.unwrap_or(pass));
    }
    limit_retries(&mut pool, causes);
    pool
}

/// `upstream` is the name of the `upstream` that `pass` leads to, if any.
fn verification(scope: &Scope<'_>, pass: &Line, upstream: Option<&str>, pool: &mut Table) {
    let verify = scope.on("proxy_ssl_verify");
    let line = verify.or(scope.on("proxy_ssl")).unwrap_or(pass);
    pool.set(key!("tls.verify"), verify.is_some(), line);

    if let Some(name) = upstream.filter(|_| verify.is_some()) {
        pool.set(key!("tls.server_name"), name, pass);
    }
}

/// After a status, we would try a server again. nginx tries each one once.
fn limit_retries(pool: &mut Pool, causes: Option<&Line>) {
    let Some(line) =
        causes.filter(|line| line.words().iter().any(|word| word.starts_with("http_")))
    else {
        return;
    };

    let serving = pool.targets.iter().filter(|target| target.number(key!("weight")) != Some(0));
    let others = (serving.count() as u64).saturating_sub(1).min(MAX_RETRIES);
    if others == 0 {
        pool.table.unset(key!("retry.non_idempotent"));
        pool.table.set(key!("retry.on"), list(["connect", "stale"]), line);
    } else if pool.table.number(key!("retry.attempts")).is_none_or(|own| own > others) {
        pool.table.set(key!("retry.attempts"), others, line);
    }
}

/// nginx asks a `resolver` only for names that it looks up while it runs.
fn lookup(target: &str, resolver: Option<&Line>, line: &Line) -> Option<NameLookup> {
    let words = resolver.into_iter().flat_map(|line| line.rest(1));
    let nameservers = words.filter(|word| !word.contains('=')).map(|word| address(word, 53));
    let (named, nameservers): (Vec<_>, Vec<_>) =
        nameservers.partition(|server| has_host_name(server));
    if !has_host_name(target) || target.starts_with("localhost:") {
        return None;
    }
    let line = resolver.unwrap_or(line).clone();
    if !named.is_empty() {
        line.note(Status::Required, "name servers must be IP addresses; see `[resolver]`");
    }
    Some(NameLookup { nameservers, line })
}

/// At least [`MAX_WEIGHT`].
fn heaviest_weight(upstream: &Line) -> u64 {
    let options = upstream.children().iter().flat_map(|line| line.rest(2));
    options.filter_map(|option| number(option.strip_prefix("weight=")?)).fold(MAX_WEIGHT, u64::max)
}

/// Weights are scaled down so that `heaviest` becomes our largest.
fn server(line: &Line, heaviest: u64, pool: &mut Pool) {
    let mut target = Table::default();
    target.set(key!("address"), address(line.word(1), 80), line);
    let mut share = |key, value: Value| match pool.table.value(key) {
        Some(first) if *first != value => {
            let first = printed(first);
            line.note(Status::Changed, &format!("a pool has only one `{key}`; {first} is used"));
        }
        _ => pool.table.set(key, value, line),
    };
    for option in line.rest(2) {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        match (name, number(value)) {
            ("max_conns", Some(0)) | ("resolve" | "down", _) => {}
            ("weight", Some(weight)) => {
                target.set(key!("weight"), (weight * MAX_WEIGHT).div_ceil(heaviest), line);
            }
            ("max_conns", Some(max)) => target.set(key!("max_connections"), max, line),
            ("backup", _) => target.set(key!("priority"), 1, line),
            ("max_fails", _) if line.rest(2).contains(&"fail_timeout=0") => {}
            ("max_fails", Some(max)) => {
                share(key!("passive.connect_errors"), max.min(1_000).into());
            }
            ("fail_timeout", Some(0)) => share(key!("passive.connect_errors"), 0.into()),
            ("fail_timeout", _) if let Some(ms @ 1..) = milliseconds(value, 1_000) => {
                share(key!("passive.eject_for"), duration(ms));
                share(key!("passive.max_eject_for"), duration(ms));
            }
            _ => line.note(
                if name == "service" { Status::Required } else { Status::Missing },
                &format!("`{option}` is not translated"),
            ),
        }
    }
    if line.rest(2).contains(&"down") {
        target.set(key!("weight"), 0, line);
    }
    pool.targets.push(target);
}

fn setting(line: &Line, table: &mut Table) -> Option<()> {
    let name = line.word(0).replace("fastcgi_", "proxy_");
    match [vec![&*name], line.rest(1)].concat()[..] {
        ["least_conn"] => table.set(key!("algorithm"), "least-connections", line),
        ["ip_hash"] | ["hash", "$remote_addr" | "$binary_remote_addr"] => {
            table.set(key!("algorithm"), "ip-hash", line);
        }
        ["hash", "$remote_addr" | "$binary_remote_addr", "consistent"] => {
            table.set(key!("algorithm"), "consistent-hash", line);
        }
        ["hash", key] | ["hash", key, "consistent"] => table.set_hash(&hashed_parts(key)?, line),
        ["random"] => table.set(key!("algorithm"), "random", line),
        ["random", "two", ..] => table.set(key!("algorithm"), "p2c", line),
        ["keepalive", count] => table.set(key!("max_idle"), number(count)?, line),
        ["keepalive_time", time] => {
            table.set(key!("max_connection_age"), duration(milliseconds(time, 1_000)?), line);
        }
        ["keepalive_timeout", time] => {
            table.set(key!("keep_alive_timeout"), duration(milliseconds(time, 1_000)?), line);
        }
        ["zone" | "keepalive_requests" | "resolver", ..]
        | ["proxy_protocol" | "proxy_bind", "off"]
        | ["proxy_next_upstream", "on"] => {}
        ["proxy_connect_timeout", time] => {
            table.set(key!("connect_timeout"), duration(milliseconds(time, 1_000)?), line);
        }
        ["proxy_bind", "$remote_addr", "transparent"] => table.set(key!("source"), "client", line),
        ["proxy_ssl_name", "$proxy_host"] => {}
        [_, value, ..] if value.contains('$') => return None,
        ["proxy_bind", address] => table.set(key!("source"), address, line),
        ["proxy_protocol", "on"] => table.set(key!("send_proxy_protocol"), "v1", line),
        ["proxy_next_upstream_tries", count] => {
            let more = number(count)?.checked_sub(1).filter(|more| *more <= MAX_RETRIES)?;
            table.set(key!("retry.attempts"), more, line);
        }
        ["proxy_next_upstream", "off"] => table.set(key!("retry.attempts"), 0, line),
        ["proxy_next_upstream", ref causes @ ..] => {
            if causes.contains(&"non_idempotent") {
                table.set(key!("retry.non_idempotent"), true, line);
            }
            let on_error = causes.contains(&"error");
            let on_timeout = causes.contains(&"timeout");
            let errors = [
                ("connect", on_error || on_timeout),
                ("stale", on_error),
                ("failure", on_error),
                ("timeout", on_timeout),
            ];
            let errors = errors.into_iter().filter(|(_, is_on)| *is_on).map(|(word, _)| word);
            let statuses = causes.iter().filter_map(|cause| cause.strip_prefix("http_"));
            table.set(key!("retry.on"), list(errors.chain(statuses)), line);
        }
        ["proxy_ssl_name", name] => table.set(key!("tls.server_name"), name, line),
        ["proxy_ssl_trusted_certificate", _] if table.flag(key!("tls.verify")) == Some(false) => {}
        ["proxy_ssl_trusted_certificate", file] => table.set(key!("tls.ca"), file, line),
        ["proxy_ssl_certificate", file] => table.set(key!("tls.certificate"), file, line),
        ["proxy_ssl_certificate_key", file] => table.set(key!("tls.key"), file, line),
        _ => return None,
    }
    Some(())
}

/// The parts of a request in the key of a `hash`. Fixed text between them tells no requests apart.
fn hashed_parts(key: &str) -> Option<Vec<String>> {
    let mut parts = Vec::new();
    for rest in key.split('$').skip(1) {
        let name = rest
            .trim_start_matches('{')
            .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .next()?;
        match name {
            "scheme" | "is_args" => {}
            "document_uri" => parts.push("path".to_owned()),
            "request_uri" => parts.extend(["path", "query"].map(str::to_owned)),
            _ if name.starts_with("http_") => parts.push(hash_input(&name.to_ascii_lowercase())?),
            _ => parts.push(hash_input(name)?),
        }
    }
    (!parts.is_empty()).then_some(parts)
}
