//! HAProxy behind Evenkeel. The copy is the text of the original with few lines changed, so it still
//! reads its lists and its environment itself.

use std::collections::{BTreeMap, BTreeSet};

use super::{Selection, Server, only};
use crate::draft::original_route::{COPYING, header_obstacle};
use crate::haproxy::{frontends, options};
use crate::statement::{Error, Forwarding, Line, Source, Statement};

/// The keywords that a listener needs.
const OF_CONNECTIONS: &str = "bind, mode, maxconn, backlog, disabled, enabled, timeout client, timeout http-request, \
    timeout http-keep-alive, timeout tunnel, option httplog";
const OF_PROCESS: &str = "nbthread, maxconn, hard-stop-after, tune.bufsize, ca-base, crt-base, \
    ssl-default-bind-options";
/// The result is for the service, whose unit confines the process.
const OF_PRIVILEGES: &str = "user, uid, group, gid, chroot";
/// These rules run before HAProxy has read the PROXY header.
const CONNECTION_RULE: &str = "tcp-request connection";
const CONNECTION_COUNTERS: [&str; 5] =
    ["conn_cur", "conn_rate", "conn_cnt", "sess_rate", "sess_cnt"];
/// The variable that marks a request whose connection a rule would have closed, in its two scopes.
const REJECTED: [&str; 2] = ["sess.evenkeel_rejected", "txn.evenkeel_rejected"];
/// A proxy in front may add its line after a client's own, and only the first line is passed on.
const ADDRESS_HEADERS: [&str; 2] = ["x-forwarded-for", "x-real-ip"];

pub(super) fn servers(lines: &[Line], source: &dyn Source) -> Result<Vec<Server>, Error> {
    let server =
        |(head, is_http): (Line, bool)| Server::new(&head, &head.words().join(" "), is_http);
    Ok(frontends(lines, source)?.into_iter().map(server).collect())
}

pub(super) fn reduced(sections: &[Line], selection: &Selection) -> Vec<Line> {
    let with_only = |head: &Line, phrases| {
        Statement::new(&head.location, &head.words(), Some(only(head, phrases)))
    };
    let reduce = |head: &Line| match head.word(0) {
        "frontend" | "listen" if selection.has(head) => {
            let forwarding = Forwarding {
                counts_connections: counts_connections(head),
                ..Forwarding::new(&selection.ports, obstacle(head, sections))
            };
            let is_forwarded = !selection.with_own_port.contains(&head.location);
            is_forwarded.then(|| Statement::forwarded(head, only(head, OF_CONNECTIONS), forwarding))
        }
        "global" if selection.is_all => Some(with_only(head, OF_PROCESS)),
        "global" => {
            let lines = head.children().iter().filter(|line| !line.is(OF_PRIVILEGES)).cloned();
            Some(Statement::new(&head.location, &head.words(), Some(lines.collect())))
        }
        "defaults" if selection.is_all => Some(with_only(head, OF_CONNECTIONS)),
        _ => (!selection.is_all && !selection.has(head)).then(|| head.clone()),
    };
    sections.iter().filter_map(reduce).collect()
}

fn counts_connections(frontend: &Line) -> bool {
    let mut words = frontend.children().iter().flat_map(|line| line.words());
    words.any(|word| CONNECTION_COUNTERS.iter().any(|counter| word.contains(counter)))
}

fn obstacle(frontend: &Line, sections: &[Line]) -> Option<&'static str> {
    let blocks = || sections.iter().filter(|head| head.is("defaults")).chain([frontend]);
    let has_rule = |phrase| blocks().any(|block| !block.all(phrase).is_empty());
    let has_option = |word| frontend.all("bind").iter().any(|line| line.rest(2).contains(&word));

    if has_option("h2") && has_option("proto") {
        return Some("HTTP/2 without TLS would reach it as HTTP/1.1");
    }

    let backends = sections.iter().filter(|head| head.is("backend"));
    let lines: Vec<_> = blocks().chain(backends).flat_map(|head| head.children()).collect();
    if let Some(why) = header_obstacle(&lines) {
        return Some(why);
    }
    if reads_address_header(&lines) {
        return Some(
            "a rule reads the client's address from a header whose last line it would not get",
        );
    }

    let needs_own_phase = has_option("accept-proxy")
        || has_rule("tcp-request session, tcp-request connection expect-*");
    (has_rule(CONNECTION_RULE) && needs_own_phase)
        .then_some("its `tcp-request connection` rules would see 127.0.0.1")
}

/// Whether a rule reads one of [`ADDRESS_HEADERS`], or a header that is derived from one.
fn reads_address_header(lines: &[&Line]) -> bool {
    let reads = |words: &[&str], headers: &[String]| {
        let text = words.join(" ").to_ascii_lowercase();
        let mut arguments =
            text.split('(').skip(1).filter_map(|rest| rest.split([',', ')']).next());
        arguments.any(|name| headers.iter().any(|header| header == name))
    };

    let mut headers = Vec::from(ADDRESS_HEADERS.map(str::to_owned));
    for line in lines {
        if line.is("http-request set-header, http-request add-header")
            && reads(&line.words(), &headers)
        {
            headers.push(line.word(2).to_ascii_lowercase());
        }
    }

    lines.iter().any(|line| {
        let mut words = line.words();
        // These lines only repeat a value, so only their conditions decide anything.
        if line.is(COPYING) || line.is("http-request return") {
            let condition = words.iter().position(|word| matches!(*word, "if" | "unless"));
            words.drain(..condition.unwrap_or(words.len()));
        }
        reads(&words, &headers)
    })
}

pub(super) fn copy(
    text: &str,
    sections: &[Line],
    selection: &Selection,
    ports: &BTreeMap<String, u16>,
) -> String {
    let mut texts: Vec<String> = text.lines().map(str::to_owned).collect();

    for head in sections.iter().filter(|head| head.is("defaults, frontend, listen")) {
        let keeps_port = selection.has(head) && selection.with_own_port.contains(&head.location);
        if keeps_port {
            continue;
        }

        // The section itself stays, since others may use it as a backend or read its table.
        for line in head.children() {
            let Some(text) = index(line).and_then(|at| texts.get_mut(at)) else { continue };

            if let Some(port) = ports.get(&line.location) {
                *text = moved_bind(line, *port);
            } else if line.is("bind") {
                text.insert_str(0, "# Evenkeel has taken this over: ");
            } else if line.is(CONNECTION_RULE) {
                *text = text.replacen("connection", "session", 1);
            }
        }

        if selection.has(head) {
            replace_closes(head, &mut texts);
        }
    }
    texts.join("\n") + "\n"
}

/// Lets the rules that close a connection respond with 403, since a close would count as a failure of HAProxy.
fn replace_closes(frontend: &Line, texts: &mut [String]) {
    let mut marks = BTreeSet::new();
    for line in frontend.all("tcp-request, http-request") {
        let position = if line.is("http-request") { 1 } else { 2 };
        let action = line.word(position);
        let text = index(line).and_then(|at| texts.get_mut(at));
        let Some(text) = text.filter(|_| matches!(action, "reject" | "silent-drop")) else {
            continue;
        };

        let Some((start, rest)) = text.split_once(action) else { continue };
        let condition =
            line.rest(position + 1).into_iter().find(|word| matches!(*word, "if" | "unless"));
        let condition = condition.and_then(|word| rest.find(word)).map_or("", |at| &rest[at..]);
        if line.is("http-request") {
            *text = format!("{start}deny {condition}");
            continue;
        }

        // As after a rejection, no later rule of this phase may run.
        let mark = REJECTED[usize::from(line.is("tcp-request content"))];
        *text = format!(
            "{start}set-var({mark}) bool(true) {condition}\n{start}accept if {{ var({mark}) -m found }}"
        );
        marks.insert(mark);
    }

    // HAProxy warns about a `tcp-request` after an `http-request`.
    let denials: String = marks
        .iter()
        .map(|mark| format!("    http-request deny if {{ var({mark}) -m found }}\n"))
        .collect();
    let first_http = frontend.all("http-request").first().and_then(|line| index(line));
    let last_tcp = frontend.all("tcp-request").last().and_then(|line| index(line));
    match (first_http, last_tcp) {
        _ if marks.is_empty() => {}
        (Some(at), _) => texts[at].insert_str(0, &denials),
        (None, Some(at)) => texts[at] += &format!("\n{}", denials.trim_end()),
        (None, None) => {}
    }
}

/// The position of a line in the text.
fn index(line: &Line) -> Option<usize> {
    let (_, number) = line.location.rsplit_once(':')?;
    number.parse::<usize>().ok()?.checked_sub(1)
}

fn moved_bind(line: &Line, port: u16) -> String {
    let mut text = format!("    bind 127.0.0.1:{port} accept-proxy");
    for (name, value) in options(&line.rest(2)) {
        match name {
            "ssl" => text += " ssl",
            "crt" | "crt-list" | "alpn" | "name" | "id" => {
                text.extend([" ", name, " '", &value.replace('\'', r"'\''"), "'"]);
            }
            _ => {}
        }
    }
    text
}
