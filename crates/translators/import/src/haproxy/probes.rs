//! Translates the health checks of a backend.

use evenkeel_config::Value;

use super::sections::Proxy;
use crate::pattern::Pattern;
use crate::statement::{Line, Status};
use crate::table::{Key, Table};
use crate::values::{duration, inline_table, list, number};

pub(super) const CHECKS: &str = "option httpchk, option tcp-check, option redis-check, option pgsql-check, option mysql-check, \
    option smtpchk, option ssl-hello-chk, option external-check";

/// Whether probes do more than connect.
pub(super) fn has_protocol(proxy: &Proxy) -> bool {
    proxy
        .last(CHECKS)
        .is_some_and(|line| !line.is("* tcp-check") || proxy.last("tcp-check").is_some())
}

/// `tls` has the keys that make probes use TLS in a pool without it.
pub(super) fn health(
    proxy: &Proxy,
    interval_ms: u64,
    tls: &Table,
    server: &Line,
    table: &mut Table,
) {
    let (timeout_ms, line) = proxy.timeout_ms("check").unwrap_or((interval_ms, server.clone()));
    table.set(key!("health.timeout"), duration(timeout_ms), &line);
    let Some(option) = proxy.last(CHECKS) else { return };
    let rules = match option.word(1) {
        "external-check" => return external_check(proxy, option, table),
        "httpchk" => proxy.all("http-check"),
        "tcp-check" => proxy.all("tcp-check"),
        _ => Vec::new(),
    };
    // This setting is no step of the probe, so it may precede `connect`.
    let (drains, rules): (Vec<_>, Vec<_>) =
        rules.into_iter().partition(|line| line.is("* disable-on-404"));
    if let Some(line) = drains.last() {
        table.set(key!("health.drain_status"), 404, line);
    }

    let mut steps = Vec::new();
    let mut seen: Vec<&Line> = Vec::new();
    for line in [option].into_iter().chain(rules.into_iter().filter(|line| !line.is("* comment"))) {
        // A probe has one connection, and an HTTP probe one request and one expectation of each kind.
        let is_like = |other: &&Line| {
            other.word(1) == line.word(1) && (line.is("* send") || other.word(2) == line.word(2))
        };
        let done = match line.words()[..] {
            [_, "connect", ref options @ ..] if seen.len() == 1 => {
                connect(options, tls, line, table)
            }
            ["tcp-check", ref rule @ ..] => step(rule).map(|step| {
                steps.push(step);
                table.cite(line);
            }),
            _ if seen.iter().any(is_like) => None,
            _ => probe(line, table),
        };
        if done.is_none() {
            line.note(
                Status::Required,
                "probes cannot do all of this; see docs/guides/health-checks.md",
            );
        }
        seen.push(line);
    }
    // A rule about the body replaces HAProxy's default rule about the status.
    if table.has(key!("health.expect")) && !table.has(key!("health.expect.status")) {
        table.set(key!("health.expect.status"), "200-599", option);
    }
    if !steps.is_empty() {
        table.set(key!("health.script"), steps, option);
    }
}

/// The program gets HAProxy's arguments, and those of its variables that name the target.
fn external_check(proxy: &Proxy, option: &Line, table: &mut Table) {
    let Some(program) = proxy.last("external-check command") else {
        return option.note(Status::Required, "there is no `external-check command`");
    };

    let mut command =
        vec!["/usr/bin/env".to_owned(), format!("HAPROXY_PROXY_NAME={}", proxy.head.word(1))];
    if let Some(path) = proxy.last("external-check path") {
        table.cite(path);
        command.push(format!("PATH={}", path.word(2)));
    }
    let variables = ["HAPROXY_SERVER_ADDR={host}", "HAPROXY_SERVER_PORT={port}"];
    let arguments = [program.word(2), "NOT_USED", "NOT_USED", "{host}", "{port}"];
    command.extend(variables.into_iter().chain(arguments).map(str::to_owned));

    table.set(key!("health.check"), "exec", option);
    table.set(key!("health.command"), list(command), program);
    program.note(
        Status::Changed,
        "the program gets the server's address and port, but not its name or the address of the frontend",
    );
}

/// Unlike an implicit `connect`, this one does not take TLS or the PROXY header from the server.
fn connect(mut options: &[&str], tls: &Table, line: &Line, table: &mut Table) -> Option<()> {
    table.cite(line);
    if matches!(options, ["default"] | ["default", "linger"]) {
        return Some(());
    }
    let mut is_tls = false;
    let mut port = None;
    while let Some(option) = options.split_off_first() {
        match *option {
            "linger" => {}
            "ssl" => is_tls = true,
            "port" => port = Some(number(options.split_off_first()?)?),
            _ => return None,
        }
    }
    table.unset(key!("health.tls"));
    tls.pairs().for_each(|(key, _)| table.unset(key.path));
    if is_tls {
        table.extend(tls);
    } else if table.has(key!("tls")) {
        table.set(key!("health.tls"), false, line);
    }
    if is_tls && table.flag(key!("health.verify")) == Some(true) && !table.has(key!("health.host"))
    {
        line.note(Status::Required, "the certificate must also name the target, or `health.host`");
    }
    if let Some(port) = port {
        table.set(key!("health.port"), port, line);
    }
    (port.is_some() || !table.has(key!("send_proxy_protocol"))).then_some(())
}

/// The statuses that an `http-check expect` accepts, if it is about them.
pub(super) fn statuses(rule: &[&str]) -> Option<Vec<u64>> {
    let (is_negated, rule) = rule.strip_prefix(&["!"]).map_or((false, rule), |rule| (true, rule));
    let listed: Vec<_> = match *rule {
        ["rstatus", regex] => {
            let regex = Pattern::search(regex, false)?;
            (200..600)
                .filter(|status: &u64| regex.covers(&Pattern::exact(&status.to_string(), false)))
                .collect()
        }
        ["status", ranges] => {
            let range = |range: &str| {
                let (low, high) = range.split_once('-').unwrap_or((range, range));
                Some(number(low)?..=number(high)?.min(599))
            };
            ranges
                .split(',')
                .map(range)
                .collect::<Option<Vec<_>>>()?
                .into_iter()
                .flatten()
                .collect()
        }
        _ => return None,
    };
    Some((200..600).filter(|status| listed.contains(status) != is_negated).collect())
}

/// A `tcp-check` rule as a step of `script`.
fn step(rule: &[&str]) -> Option<Value> {
    let (key, value) = match *rule {
        [ref rule @ .., "comment", _] => return step(rule),
        ["send", value] => ("send", value),
        ["send-binary", value] => ("send_hex", value),
        ["expect", "string", value] => ("expect", value),
        ["expect", "binary", value] => ("expect_hex", value),
        ["expect", "rstring", value] => ("expect_regex", value),
        _ => return None,
    };
    // `\xff` is one byte for HAProxy, and two in TOML.
    value.is_ascii().then(|| inline_table([(key, value)]).into())
}

fn probe(line: &Line, table: &mut Table) -> Option<()> {
    match line.rest(1)[..] {
        ["httpchk", ref request @ ..] => {
            table.set(key!("health.check"), "http", line);
            let method = if request.len() > 1 { request[0] } else { "OPTIONS" };
            table.set(key!("health.method"), method, line);
            let path = request.get(1).or(request.first()).unwrap_or(&"/");
            if !path.starts_with('/') {
                return None;
            }
            table.set(key!("health.path"), *path, line);
            headers_after_version(request.get(2).unwrap_or(&""), line, table)?;
        }
        ["tcp-check"] => table.set(key!("health.check"), "tcp", line),
        ["ssl-hello-chk"] => {
            table.set(key!("health.check"), "tls", line);
            table.unset(key!("health.tls"));
            if !table.has(key!("tls")) && !table.has(key!("health.verify")) {
                table.set(key!("health.verify"), false, line);
            }
            line.note(Status::Changed, "the probe completes the handshake");
        }
        ["redis-check"] => table.set(key!("health.check"), "redis", line),
        ["smtpchk", ..] => table.set(key!("health.check"), "smtp", line),
        [name @ ("pgsql-check" | "mysql-check"), ref options @ ..] => {
            let check = if name == "pgsql-check" { "postgres" } else { "mysql" };
            table.set(key!("health.check"), check, line);
            if let ["user", user, ..] = options {
                table.set(key!("health.user"), *user, line);
            }
        }
        ["expect", ref rule @ ..] if let Some(all) = statuses(rule) => {
            let ranges = all.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
                [low, .., high] => format!("{low}-{high}"),
                _ => run[0].to_string(),
            });
            table.set(key!("health.expect.status"), list(ranges), line);
        }
        ["expect", "string", body] => table.set(key!("health.expect.body"), body, line),
        ["expect", "rstring", regex] => table.set(key!("health.expect.regex"), regex, line),
        ["send", ref options @ ..] => {
            let mut words = options.iter();
            while let Some(name) = words.next() {
                match (*name, words.next()?) {
                    ("meth", method) => table.set(key!("health.method"), *method, line),
                    ("uri", path) => table.set(key!("health.path"), *path, line),
                    ("ver", version) => headers_after_version(version, line, table)?,
                    ("hdr", name) => table.set(Key::probe_header(name), *words.next()?, line),
                    _ => return None,
                }
            }
        }
        _ => return None,
    }
    Some(())
}

/// Older manuals put headers behind the version, as in `HTTP/1.1\r\nHost:\ example.com`.
fn headers_after_version(version: &str, line: &Line, table: &mut Table) -> Option<()> {
    for header in version.lines().skip(1) {
        let (name, value) = header.split_once(':')?;
        table.set(Key::probe_header(name), value.trim(), line);
    }
    Some(())
}
