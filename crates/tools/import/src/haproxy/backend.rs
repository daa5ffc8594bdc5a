//! Translates a backend into a pool.

use super::sections::{Proxy, Sections};
use super::syntax::{address, options};
use crate::draft::Pool;
use crate::statement::{Line, LineStatus};
use crate::table::Table;
use crate::values::{MIN_TABLE_SIZE, duration, key, milliseconds, number, size, text};

/// The pool, or the rejection that replaces it.
pub(super) fn pool(sections: &Sections<'_>, proxy: &Proxy) -> Result<Pool, Table> {
    let mut pool = Pool { name: proxy.head.word(1).to_owned(), ..Pool::default() };
    pool.table.cite(&proxy.head);
    for keyword in ["balance", "retries", "source", "stick on src", "cookie"] {
        if let Some(line) = proxy.last(keyword)
            && setting(proxy, line, &mut pool.table).is_none()
        {
            line.note(
                LineStatus::Missing,
                "pools have no such setting; see docs/reference/configuration.md",
            );
        }
    }
    for (name, key) in [("connect", "connect_timeout"), ("queue", "limits.queue_timeout")] {
        pool.table.set_longest(key, proxy.timeout_ms(name).as_slice());
    }
    let mut defaults = Vec::new();
    let mut servers = Vec::new();
    let mut backups = 0;
    for line in proxy.all("server, default-server") {
        if line.is("default-server") {
            defaults.push(line);
            continue;
        }
        let mut server = Server::new(sections, &defaults, line)?;
        if server.is_backup {
            // Without this option, only the first available backup is used.
            let all = proxy.last("option allbackups");
            backups = if all.is_some() { 1 } else { backups + 1 };
            server.target.set("priority", backups, all.unwrap_or(line));
        }
        servers.push((line, server));
    }
    let checked = servers.iter().find(|(_, server)| server.is_checked);
    for (line, server) in &servers {
        if sorted(&server.transport) != sorted(&servers[0].1.transport) {
            return Err(Table::closed(
                line,
                "all targets of a pool share their connection settings, but this server differs from the first; see `split`",
            ));
        }
        if checked.is_some_and(|(_, first)| {
            !server.is_checked || sorted(&first.health) != sorted(&server.health)
        }) {
            line.note(
                LineStatus::Changed,
                "all targets of a pool are probed like the first with `check`",
            );
        }
        pool.table.extend(&server.transport);
        pool.table.extend(&server.shared);
        pool.targets.push(server.target.clone());
    }
    if let Some((line, server)) = checked {
        pool.table.set("health.check", text("tcp"), line);
        pool.table.extend(&server.health);
        health(proxy, server.interval_ms, line, &mut pool.table);
    }
    Ok(pool)
}

fn sorted(table: &Table) -> Vec<(&str, &str)> {
    let mut content = table.content();
    content.sort_unstable();
    content
}

fn setting(proxy: &Proxy, line: &Line, table: &mut Table) -> Option<()> {
    match line.words()[..] {
        ["balance", "source"] if let Some(kind) = proxy.last("hash-type consistent") => {
            table.cite(kind);
            table.set("algorithm", text("consistent-hash"), line);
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
            table.set("algorithm", text(ours), line);
        }
        ["retries", count] => {
            table.set("retry.attempts", number(count).filter(|count| *count <= 10)?, line);
        }
        ["source", _, "usesrc", "client" | "clientip"] => table.set("source", text("client"), line),
        ["source", address] => {
            table.set("source", text(address.parse::<std::net::IpAddr>().ok()?), line);
        }
        ["cookie", name, ref options @ ..] if proxy.is_http() => {
            table.set("affinity.by", text("cookie"), line);
            // Otherwise, the name is that of the application's own cookie.
            if options.contains(&"insert") {
                table.set("affinity.cookie", text(name), line);
            }
            line.note(
                LineStatus::Changed,
                "clients get a new, signed cookie; set `affinity.secret` to keep it valid over restarts",
            );
        }
        ["stick", "on", "src"] => {
            table.set("affinity.by", text("client-ip"), line);
            let line = proxy.last("stick-table")?;
            for pair in line.words().windows(2) {
                match pair {
                    ["size", count] => {
                        table.set("affinity.table_size", size(count)?.max(MIN_TABLE_SIZE), line);
                    }
                    ["expire", time] => {
                        table.set("affinity.ttl", duration(milliseconds(time, 1)?), line);
                    }
                    _ => {}
                }
            }
        }
        _ => return None,
    }
    Some(())
}

/// The options of a server, grouped by where they go in our configuration.
#[derive(Default)]
struct Server {
    target: Table,
    /// Keys of the pool on which all its servers must agree.
    transport: Table,
    /// Its other keys.
    shared: Table,
    health: Table,
    interval_ms: u64,
    is_checked: bool,
    is_backup: bool,
    is_tls: bool,
    is_disabled: bool,
}

impl Server {
    fn new(sections: &Sections<'_>, defaults: &[&Line], line: &Line) -> Result<Self, Table> {
        let mut server = Self { interval_ms: 2_000, ..Self::default() };
        let address = address(line.word(2)).filter(|address| !address.starts_with("0.0.0.0:"));
        server.target.set(
            "address",
            text(
                address.ok_or_else(|| {
                    Table::closed(line, "a target needs a fixed address and port")
                })?,
            ),
            line,
        );
        let lax = sections.global("ssl-server-verify none");
        server.transport.set("tls.verify", lax.is_none(), lax.unwrap_or(line));
        for (line, first) in defaults.iter().map(|line| (*line, 1)).chain([(line, 3)]) {
            for (name, value) in options(&line.rest(first)) {
                if server.option(sections, name, value, line).is_none() {
                    line.note(LineStatus::Missing, &format!("`{name}` is not translated"));
                }
            }
        }
        if !server.is_tls {
            server.transport.unset("tls.");
        } else if server.transport.value("tls.verify") == Some("false") {
            server.transport.unset("tls.ca");
        }
        if server.is_disabled {
            server.target.set("weight", 0, line);
        }
        Ok(server)
    }

    fn option(
        &mut self,
        sections: &Sections<'_>,
        name: &str,
        value: &str,
        line: &Line,
    ) -> Option<()> {
        match (name, value) {
            ("maxconn", "0") | ("cookie" | "id" | "init-addr", _) | ("alpn", "http/1.1") => {}
            ("weight", _) => self.target.set("weight", number(value)?, line),
            ("maxconn", _) => self.target.set("max_connections", number(value)?, line),
            ("check" | "no-check", _) => self.is_checked = name == "check",
            ("backup" | "no-backup", _) => self.is_backup = name == "backup",
            ("ssl" | "no-ssl", _) => self.is_tls = name == "ssl",
            ("disabled" | "enabled", _) => self.is_disabled = name == "disabled",
            ("rise" | "fall" | "port", _) => {
                self.health.set(&format!("health.{name}"), number(value)?, line);
            }
            ("inter", _) => {
                self.interval_ms = milliseconds(value, 1)?;
                self.health.set("health.interval", duration(self.interval_ms), line);
            }
            ("on-marked-down", "shutdown-sessions") => {
                self.health.set("health.close_on_down", true, line);
            }
            ("on-marked-up", "shutdown-backup-sessions") => {
                self.health.set("health.close_on_failback", true, line);
            }
            ("slowstart", _) => {
                self.shared.set("slow_start", duration(milliseconds(value, 1)?), line);
            }
            ("send-proxy", _) => self.transport.set("send_proxy_protocol", text("v1"), line),
            ("send-proxy-v2", _) => self.transport.set("send_proxy_protocol", text("v2"), line),
            ("proto" | "alpn", "h2") => self.transport.set("protocol", text("http2"), line),
            ("alpn", "h2,http/1.1") => self.transport.set("protocol", text("auto"), line),
            ("verify", _) => self.transport.set("tls.verify", value != "none", line),
            ("ca-file", "@system-ca") => self.transport.unset("tls.ca"),
            ("ca-file", _) => {
                self.transport.set("tls.ca", text(sections.path("ca-base", value)), line);
            }
            ("crt", _) => {
                self.transport.set("tls.certificate", text(sections.path("crt-base", value)), line);
            }
            ("verifyhost", _) => self.transport.set("tls.server_name", text(value), line),
            ("sni", _) => self.transport.set(
                "tls.server_name",
                text(value.strip_prefix("str(")?.strip_suffix(')')?),
                line,
            ),
            _ => return None,
        }
        Some(())
    }
}

fn health(proxy: &Proxy, interval_ms: u64, server: &Line, table: &mut Table) {
    let (timeout_ms, line) = proxy.timeout_ms("check").unwrap_or((interval_ms, server.clone()));
    table.set("health.timeout", duration(timeout_ms.min(interval_ms)), &line);
    if timeout_ms > interval_ms {
        line.note(LineStatus::Changed, "a probe takes at most its interval");
    }
    let Some(option) = proxy
        .last("option httpchk, option redis-check, option pgsql-check, option mysql-check, option smtpchk")
    else {
        return;
    };
    let details = if option.is("option httpchk") { proxy.all("http-check") } else { Vec::new() };
    for line in [option].into_iter().chain(details) {
        if probe(line, table).is_none() {
            line.note(
                LineStatus::Missing,
                "probes cannot do all of this; see docs/guides/health-checks.md",
            );
        }
    }
}

fn probe(line: &Line, table: &mut Table) -> Option<()> {
    let mut set = |key: &str, value: &str| table.set(&format!("health.{key}"), text(value), line);
    match line.rest(1)[..] {
        ["httpchk", ref request @ ..] => {
            set("check", "http");
            set("method", if request.len() > 1 { request[0] } else { "OPTIONS" });
            set("path", request.get(1).or(request.first()).unwrap_or(&"/"));
            for header in request.get(2).into_iter().flat_map(|version| version.lines().skip(1)) {
                set("host", header.strip_prefix("Host:")?.trim());
            }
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
