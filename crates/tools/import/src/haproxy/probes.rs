//! Translates the health checks of a backend.

use super::sections::Proxy;
use crate::statement::{Line, LineStatus};
use crate::table::Table;
use crate::values::{duration, key, text};

const CHECKS: &str = "option httpchk, option tcp-check, option redis-check, option pgsql-check, option mysql-check, \
    option smtpchk, option ssl-hello-chk";

pub(super) fn health(proxy: &Proxy, interval_ms: u64, server: &Line, table: &mut Table) {
    let (timeout_ms, line) = proxy.timeout_ms("check").unwrap_or((interval_ms, server.clone()));
    table.set("health.timeout", duration(timeout_ms.min(interval_ms)), &line);
    if timeout_ms > interval_ms {
        line.note(LineStatus::Changed, "a probe takes at most its interval");
    }
    let Some(option) = proxy.last(CHECKS) else { return };
    let rules = match option.word(1) {
        "httpchk" => proxy.all("http-check"),
        "tcp-check" => proxy.all("tcp-check"),
        _ => Vec::new(),
    };
    let mut steps = Vec::new();
    let mut seen: Vec<&Line> = Vec::new();
    for line in [option].into_iter().chain(rules.into_iter().filter(|line| !line.is("* comment"))) {
        // A probe has one connection, and an HTTP probe one request and one expectation of each kind.
        let is_like = |other: &&Line| {
            other.word(1) == line.word(1) && (line.is("* send") || other.word(2) == line.word(2))
        };
        let done = match line.words()[..] {
            [_, "connect", ref options @ ..] if seen.len() == 1 => connect(options, line, table),
            ["tcp-check", ref rule @ ..] => step(rule).map(|step| {
                steps.push(step);
                table.cite(line);
            }),
            _ if seen.iter().any(is_like) => None,
            _ => probe(line, table),
        };
        if done.is_none() {
            line.note(
                LineStatus::Required,
                "probes cannot do all of this; see docs/guides/health-checks.md",
            );
        }
        seen.push(line);
    }
    if !steps.is_empty() {
        table.set("health.script", format!("[\n{}]", steps.concat()), option);
    }
}

/// Unlike an implicit `connect`, this one does not take TLS or the PROXY header from the server.
fn connect(options: &[&str], line: &Line, table: &mut Table) -> Option<()> {
    table.cite(line);
    let is_plain = !["tls.", "health.verify", "send_proxy"].iter().any(|key| table.has(key));
    match options {
        ["default"] => Some(()),
        [] | ["linger"] if is_plain => Some(()),
        _ => None,
    }
}

/// A `tcp-check` rule as a line of `script`.
fn step(rule: &[&str]) -> Option<String> {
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
    value.is_ascii().then(|| format!("  {{ {key} = {} }},\n", text(value)))
}

fn probe(line: &Line, table: &mut Table) -> Option<()> {
    let mut set = |key: &str, value: &str| table.set(&format!("health.{key}"), text(value), line);
    match line.rest(1)[..] {
        ["httpchk", ref request @ ..] => {
            set("check", "http");
            set("method", if request.len() > 1 { request[0] } else { "OPTIONS" });
            set(
                "path",
                Some(request.get(1).or(request.first()).unwrap_or(&"/"))
                    .filter(|path| path.starts_with('/'))?,
            );
            for header in request.get(2).into_iter().flat_map(|version| version.lines().skip(1)) {
                set("host", header.strip_prefix("Host:")?.trim());
            }
        }
        ["tcp-check"] => set("check", "tcp"),
        ["ssl-hello-chk"] => {
            set("check", "tls");
            table.unset("health.tls");
            if !table.has("tls.") && !table.has("health.verify") {
                table.set("health.verify", false, line);
            }
            line.note(LineStatus::Changed, "the probe completes the handshake");
        }
        ["redis-check"] => set("check", "redis"),
        ["smtpchk", ..] => set("check", "smtp"),
        [name @ ("pgsql-check" | "mysql-check"), ref options @ ..] => {
            set("check", if name == "pgsql-check" { "postgres" } else { "mysql" });
            if let ["user", user, ..] = options {
                set("user", user);
            }
        }
        ["expect", "status", status] => set("expect.status", status),
        ["expect", "string", body] => set("expect.body", body),
        ["expect", "rstring", regex] => set("expect.regex", regex),
        ["send", ref options @ ..] => {
            let mut words = options.iter();
            while let Some(name) = words.next() {
                match (*name, words.next()?) {
                    ("meth", method) => set("method", method),
                    ("uri", path) => set("path", path),
                    ("ver", _) => {}
                    ("hdr", name) if name.eq_ignore_ascii_case("host") => {
                        set("host", words.next()?);
                    }
                    ("hdr", name) => set(&format!("headers.{}", key(name)), words.next()?),
                    _ => return None,
                }
            }
        }
        _ => return None,
    }
    Some(())
}
