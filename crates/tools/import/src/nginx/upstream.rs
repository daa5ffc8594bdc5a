//! Translates the destination of a `proxy_pass` into a pool.

use super::directives::{RuleResult, Scope};
use super::syntax::{address, url};
use crate::draft::Pool;
use crate::statement::{Line, LineStatus};
use crate::table::Table;
use crate::values::{duration, list, milliseconds, number, text};

pub(super) fn pool(scope: &Scope<'_>, pass: &Line) -> RuleResult<Pool> {
    if pass.word(1).contains(['$', '?']) {
        return Err(Table::closed(
            pass,
            "a destination with variables or a query is not translated",
        ));
    }
    let (scheme, host, _) = url(pass.word(1));
    let is_tls = matches!(scheme, "https" | "grpcs") || scope.on("proxy_ssl").is_some();
    let mut pool = Pool { name: host.to_owned(), ..Pool::default() };
    let upstream = scope
        .top()
        .all("upstream")
        .into_iter()
        .find(|block| block.word(1).eq_ignore_ascii_case(host));
    if let Some(block) = upstream {
        pool.table.cite(block);
    } else {
        let mut target = Table::default();
        target.set("address", text(address(host, if is_tls { 443 } else { 80 })), pass);
        pool.targets.push(target);
    }
    if pass.is("grpc_pass") {
        pool.table.set("protocol", text("http2"), pass);
    }
    if is_tls {
        let verify = scope.on("proxy_ssl_verify");
        pool.table.set(
            "tls.verify",
            verify.is_some(),
            verify.or(scope.on("proxy_ssl")).unwrap_or(pass),
        );
        if upstream.is_some() && verify.is_some() {
            pool.table.set("tls.server_name", text(host), pass);
        }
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
    let settings =
        plain.iter().chain(secure.iter().filter(|_| is_tls)).filter_map(|name| scope.last(name));
    for line in upstream.into_iter().flat_map(|block| block.children()).chain(settings) {
        if line.is("server") {
            server(line, &mut pool);
        } else if setting(line, &mut pool.table).is_none() {
            line.note(
                if line.is("keepalive*, resolver*, proxy_next_*, proxy_connect_*") {
                    LineStatus::Missing
                } else {
                    LineStatus::Required
                },
                "pools have no such setting; see docs/reference/configuration.md",
            );
        }
    }
    Ok(pool)
}

fn server(line: &Line, pool: &mut Pool) {
    let mut target = Table::default();
    target.set("address", text(address(line.word(1), 80)), line);
    let mut share = |key, value: String| match pool.table.value(key) {
        Some(first) if first != value => {
            line.note(
                LineStatus::Changed,
                &format!("a pool has only one `{key}`; {first} is used"),
            );
        }
        _ => pool.table.set(key, value, line),
    };
    for option in line.rest(2) {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        match (name, number(value)) {
            ("max_conns", Some(0)) | ("resolve" | "down", _) => {}
            ("weight", Some(weight)) => target.set("weight", weight, line),
            ("max_conns", Some(max)) => target.set("max_connections", max, line),
            ("backup", _) => target.set("priority", 1, line),
            ("max_fails", Some(max)) => share("passive.connect_errors", max.to_string()),
            ("fail_timeout", _) if let Some(ms @ 1..) = milliseconds(value, 1_000) => {
                share("passive.eject_for", duration(ms));
                share("passive.max_eject_for", duration(ms));
            }
            _ => line.note(
                if name == "service" { LineStatus::Required } else { LineStatus::Missing },
                &format!("`{option}` is not translated"),
            ),
        }
    }
    if line.rest(2).contains(&"down") {
        target.set("weight", 0, line);
    }
    pool.targets.push(target);
}

fn setting(line: &Line, table: &mut Table) -> Option<()> {
    let (key, value) = match line.words()[..] {
        ["least_conn"] => ("algorithm", text("least-connections")),
        ["ip_hash"] | ["hash", "$remote_addr" | "$binary_remote_addr"] => {
            ("algorithm", text("ip-hash"))
        }
        ["hash", "$remote_addr" | "$binary_remote_addr", "consistent"] => {
            ("algorithm", text("consistent-hash"))
        }
        ["random"] => ("algorithm", text("random")),
        ["random", "two", ..] => ("algorithm", text("p2c")),
        ["keepalive", count] => ("max_idle", number(count)?.to_string()),
        ["keepalive_timeout", time] => ("keep_alive_timeout", duration(milliseconds(time, 1_000)?)),
        ["zone" | "keepalive_requests", ..]
        | ["proxy_protocol" | "proxy_bind", "off"]
        | ["proxy_next_upstream", "on"] => return Some(()),
        ["proxy_connect_timeout", time] => {
            ("connect_timeout", duration(milliseconds(time, 1_000)?))
        }
        ["proxy_bind", "$remote_addr", "transparent"] => ("source", text("client")),
        [_, value, ..] if value.contains('$') => return None,
        ["proxy_bind", address] => ("source", text(address)),
        ["proxy_protocol", "on"] => ("send_proxy_protocol", text("v1")),
        ["proxy_next_upstream_tries", count] => (
            "retry.attempts",
            number(count)?.checked_sub(1).filter(|more| *more <= 10)?.to_string(),
        ),
        ["proxy_next_upstream", "off"] => ("retry.attempts", "0".to_owned()),
        ["proxy_next_upstream", ref causes @ ..] => {
            if causes.contains(&"non_idempotent") {
                table.set("retry.non_idempotent", true, line);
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
            (
                "retry.on",
                list(errors.chain(causes.iter().filter_map(|cause| cause.strip_prefix("http_")))),
            )
        }
        ["proxy_ssl_name", name] => ("tls.server_name", text(name)),
        ["proxy_ssl_trusted_certificate", _] if table.value("tls.verify") == Some("false") => {
            return Some(());
        }
        ["proxy_ssl_trusted_certificate", file] => ("tls.ca", text(file)),
        ["proxy_ssl_certificate", file] => ("tls.certificate", text(file)),
        ["proxy_ssl_certificate_key", file] => ("tls.key", text(file)),
        _ => return None,
    };
    table.set(key, value, line);
    Some(())
}
