//! Translates `cookie` and `stick` into the affinity of a pool.

use super::sections::{Proxy, Sections};
use super::syntax::request_part;
use crate::draft::Pool;
use crate::statement::{Line, Status};
use crate::table::Table;
use crate::values::{MIN_TABLE_SIZE, duration, milliseconds, size};

/// Our longest `affinity.ttl`, for bindings that never expire in HAProxy.
const MAX_TTL: &str = "30d";

/// The pool must have its targets and its algorithm.
pub(super) fn translate(sections: &Sections<'_>, proxy: &Proxy, pool: &mut Pool) {
    if let Some(line) = proxy.last("cookie")
        && proxy.is_http()
    {
        let servers = proxy.all("server*, default-server");
        let has_values = servers.iter().any(|server| server.words().contains(&"cookie"));
        if has_values || line.words().contains(&"dynamic") {
            cookie(line, &mut pool.table);
        }
    }

    let rules = proxy.all("stick");
    if pool.table.has(key!("affinity")) || stick(sections, proxy, &rules, &mut pool.table).is_none()
    {
        for line in rules {
            line.note(Status::Required, "a pool binds all its clients by one address, header or cookie, in a table of its own");
        }
    }
    if pool.table.has(key!("affinity"))
        && let Some(line) = pool.table.line(key!("hash_by"))
    {
        line.note(
            Status::Required,
            "a pool with affinity cannot hash requests, so new clients are balanced in turn",
        );
    }
    if pool.has_target_limits() {
        wait_for_full_target(proxy, &mut pool.table);
    }
    if pool.table.has(key!("affinity")) && pool.table.has(key!("hash_by")) {
        pool.table.unset(key!("hash_by"));
        pool.table.unset(key!("algorithm"));
    }
}

fn cookie(line: &Line, table: &mut Table) {
    let name = line.word(1);
    let options = line.rest(2);
    if options.contains(&"prefix") {
        table.set(key!("affinity.by"), format!("cookie:{name}"), line);
        table.set(key!("affinity.ttl"), MAX_TTL, line);
        return line.note(Status::Changed, "the cookie gets no prefix; its target is kept in a table, which survives upgrades but not restarts");
    }

    table.set(key!("affinity.by"), "cookie", line);
    // Otherwise, the name is that of the application's own cookie.
    if options.contains(&"insert") {
        table.set(key!("affinity.cookie"), name, line);
    }
    for pair in options.windows(2) {
        let value = pair[1].to_ascii_lowercase();
        match pair[0] {
            "domain" if table.has(key!("affinity.domain")) => {
                line.note(Status::Required, "a cookie has one domain");
            }
            "domain" => table.set(key!("affinity.domain"), value.trim_start_matches('.'), line),
            "attr" if let Some(mode) = value.strip_prefix("samesite=") => {
                table.set(key!("affinity.same_site"), mode, line);
            }
            _ => {}
        }
    }
    line.note(
        Status::Changed,
        "clients get a new, signed cookie; set `affinity.secret` to keep it valid over restarts",
    );
}

/// Returns `None` unless the rules store and look up one and the same value.
fn stick(sections: &Sections<'_>, proxy: &Proxy, rules: &[&Line], table: &mut Table) -> Option<()> {
    let lookup = rules.iter().find(|line| line.is("stick on, stick match"))?;
    let by = stick_key(proxy, lookup)?;
    let stores = rules.iter().any(|line| line.is("stick on, stick store-*"));
    if !stores || rules.iter().any(|line| stick_key(proxy, line).as_ref() != Some(&by)) {
        return None;
    }

    let line = proxy.last("stick-table")?;
    rules.iter().for_each(|rule| table.cite(rule));
    let learns = rules.iter().any(|line| line.is("stick store-response"));
    bind_by(table, by, learns, lookup);
    table.set(key!("affinity.ttl"), MAX_TTL, line);
    for pair in line.words().windows(2) {
        match pair {
            ["size", count] => {
                table.set(key!("affinity.table_size"), size(count)?.max(MIN_TABLE_SIZE), line);
            }
            ["expire", time] => {
                table.set(key!("affinity.ttl"), duration(milliseconds(time, 1)?), line);
            }
            ["peers", name] => {
                // A single peer only keeps the table across reloads.
                let peers = sections.peers.iter().find(|head| head.word(1) == *name)?;
                if peers.all("peer, server").len() > 1 {
                    line.note(
                        Status::Required,
                        "to share this table between machines, add `[sync]`",
                    );
                }
            }
            _ => {}
        }
    }
    Some(())
}

/// States `learn` too, since its default depends on the name of the header.
fn bind_by(table: &mut Table, by: String, learns: bool, line: &Line) {
    let can_learn = by != "client-ip";
    table.set(key!("affinity.by"), by, line);
    if can_learn {
        table.set(key!("affinity.learn"), learns, line);
    }
}

/// The `affinity.by` for a `stick` rule.
fn stick_key(proxy: &Proxy, line: &Line) -> Option<String> {
    let words = line.rest(3);
    let own_table = ["table", proxy.head.word(1)];
    let condition = words.strip_prefix(&own_table).unwrap_or(&words);
    // A rule does nothing without its value anyway.
    let always_applies =
        condition.is_empty() || condition == ["if", "{", line.word(2), "-m", "found", "}"];

    let by = request_part(line.word(2))?;
    let is_readable = by == "client-ip" || (proxy.is_http() && !by.starts_with("query:"));
    (always_applies && is_readable).then_some(by)
}

/// HAProxy queues a request at the server that a binding or a hash names.
fn wait_for_full_target(proxy: &Proxy, table: &mut Table) {
    // Our hashes skip a full target, so only a binding can make the client wait.
    if !table.has(key!("affinity"))
        && let Some(line) = proxy.last("balance")
        && (line.is("balance source") || table.has(key!("hash_by")))
    {
        let by = match line.rest(1)[..] {
            ["source"] => request_part("src"),
            ["url_param", name] => Some(format!("query:{name}")),
            ["hash", fetch] | [fetch] => request_part(fetch),
            _ => None,
        };
        let why = "a request for a full target goes to another one instead of waiting";
        match by {
            Some(by) if by.starts_with("query:") => line.note(Status::Required, why),
            Some(by) if by != "header:host" => {
                bind_by(table, by, false, line);
                table.set(key!("affinity.fail_back"), true, line);
            }
            // A path or a host names no session.
            _ => line.note(Status::Changed, why),
        }
    }

    if let Some(line) = table.line(key!("affinity.by")).cloned() {
        table.set(key!("affinity.wait"), true, &line);
    }
}
