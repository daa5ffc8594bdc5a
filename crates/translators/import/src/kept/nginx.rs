//! nginx behind Evenkeel. The copy has every server of a forwarded address, so that the default server and
//! the TLS settings of that address stay the same. It includes the files that need no change, so that
//! their later edits take effect, and has the content of the others.

use std::collections::{BTreeMap, BTreeSet};

use super::{Selection, Server, only};
use crate::draft::original_route::{CLIENT_HEADER, RELAY_SOURCE, has_effect, header_obstacle};
use crate::nginx::real_ip::{FORGEABLE_NOTE, skips_clients, tests_address};
use crate::nginx::{is_implied, listen_address};
use crate::statement::{Forwarding, Line, Statement, flattened};

/// The directives that a listener needs.
const OF_CONNECTIONS: &str = "listen, server_name, ssl_certificate, ssl_certificate_key, ssl_protocols, ssl_verify_client, \
    ssl_client_certificate, ssl_crl, ssl_reject_handshake, http2 on, set_real_ip_from, real_ip_*, keepalive_timeout, \
    client_header_timeout, client_body_timeout, send_timeout, client_header_buffer_size, large_client_header_buffers, \
    proxy_read_timeout, access_log";
const REAL_IP: &str = "set_real_ip_from, real_ip_*";
/// The blocks that are not for HTTP.
const OTHER_SERVICES: &str = "stream, mail";

/// The variables about the connection, and those that have their values behind a proxy.
const VARIABLES: [(&str, &str); 4] = [
    ("server_port", "proxy_protocol_server_port"),
    ("server_addr", "proxy_protocol_server_addr"),
    ("realip_remote_addr", "proxy_protocol_addr"),
    ("realip_remote_port", "proxy_protocol_port"),
];

pub(super) fn is_partial(lines: &[Line]) -> bool {
    lines.iter().any(|line| line.is("http") && is_implied(line))
}

pub(super) fn servers(lines: &[Line]) -> Vec<Server> {
    let mut servers = Vec::new();
    for top in lines {
        if top.is(OTHER_SERVICES) {
            servers.push(Server::new(top, top.word(0), false));
        }
        for server in top.all("server").into_iter().filter(|_| top.is("http")) {
            let name = ["server"].into_iter().chain(hosts(server)).collect::<Vec<_>>().join(" ");
            servers.push(Server::new(server, &name, true));
        }
    }
    servers
}

pub(super) fn reduced(lines: &[Line], selection: &Selection) -> Vec<Line> {
    let reduce = |top: &Line| match top.word(0) {
        "http" => Some(reduced_http(top, selection)),
        "stream" | "mail" => (!selection.has(top)).then(|| top.clone()),
        // The result is for the service, whose unit sets the user.
        "user" => None,
        "worker_processes" => Some(top.clone()),
        _ => (!selection.is_all).then(|| top.clone()),
    };
    lines.iter().filter_map(reduce).collect()
}

fn reduced_http(http: &Line, selection: &Selection) -> Line {
    let mut lines = Vec::new();
    let served: BTreeSet<_> = http.all("server").into_iter().flat_map(hosts_without_tls).collect();

    for line in http.children() {
        let line = &with_challenges(line, &served, selection);
        if line.is("server") && selection.has(line) {
            lines.push(forwarded(line, http, selection));
        } else if !selection.is_all || line.is(OF_CONNECTIONS) {
            lines.push(line.clone());
        }
    }
    Statement::new(&http.location, &http.words(), Some(lines))
}

/// Only the servers with a host of a certificate serve its challenges, since another program may have
/// its own behind the others. If a host has no server of its own, any of them may get it.
fn with_challenges(line: &Line, served: &BTreeSet<String>, selection: &Selection) -> Line {
    if !line.is("server") || selection.challenges.is_empty() {
        return line.clone();
    }

    let own_hosts = hosts_without_tls(line);
    let may_get = |host: &String| own_hosts.contains(host) || !served.contains(host);

    let all = selection.challenges.iter();
    let own = all.filter(|own| own.names.is_empty() || own.names.iter().any(may_get));
    line.with_challenges(own.cloned().collect())
}

fn hosts_without_tls(server: &Line) -> Vec<String> {
    let listens = server.all("listen");
    let is_plain = listens.is_empty() || listens.iter().any(|own| !own.words().contains(&"ssl"));
    hosts(server).filter(|_| is_plain).map(str::to_ascii_lowercase).collect()
}

/// The names of all servers, without patterns.
pub(super) fn exact_hosts(lines: &[Line]) -> Vec<String> {
    let servers = lines.iter().filter(|top| top.is("http")).flat_map(|http| http.all("server"));
    let is_exact =
        |name: &&str| name.starts_with(char::is_alphanumeric) && !name.contains(['*', '$']);
    servers.flat_map(hosts).filter(is_exact).map(str::to_ascii_lowercase).collect()
}

fn hosts(server: &Line) -> impl Iterator<Item = &str> {
    server.all("server_name").into_iter().flat_map(|line| line.rest(1))
}

fn forwarded(server: &Line, http: &Line, selection: &Selection) -> Line {
    let blocks = server.children().iter();
    let nested: Vec<_> = blocks.flat_map(|block| flattened(block.children())).collect();
    let has_plain_port = server.all("listen").iter().any(|line| !line.words().contains(&"ssl"));
    let verifies = last(server, http, "ssl_verify_client").is_some_and(|line| !line.is("* off"));
    let shared = http.children().iter().filter(|line| !line.is("server")).chain([server]);
    let in_scope: Vec<_> = shared.flat_map(|line| flattened(std::slice::from_ref(line))).collect();

    let obstacle = if nested.iter().any(|line| line.is(REAL_IP)) {
        Some("a location takes the client's address from a header")
    } else if has_plain_port && nested.iter().any(|line| line.is("grpc_pass")) {
        Some("gRPC without TLS would reach it as HTTP/1.1")
    } else if verifies {
        Some("it would not see client certificates")
    } else if skips_clients(&[http, server])
        && in_scope.iter().any(|line| tests_address(line) && has_effect(line, &in_scope))
    {
        Some(FORGEABLE_NOTE)
    } else {
        header_obstacle(&in_scope)
    };
    let forwarding = Forwarding {
        reads_client_header: reads_header(server, http),
        relayed_header: relayed_header(server, http),
        ..Forwarding::new(&selection.ports, obstacle)
    };

    // The longest of these timeouts also applies to WebSockets.
    let timeouts = nested.into_iter().filter(|line| line.is("proxy_read_timeout")).cloned();
    Statement::forwarded(server, timeouts.chain(only(server, OF_CONNECTIONS)).collect(), forwarding)
}

fn last<'l>(server: &'l Line, http: &'l Line, name: &str) -> Option<&'l Line> {
    server.all(name).pop().or_else(|| http.all(name).pop())
}

/// Whether the server takes the addresses of clients from an HTTP header.
fn reads_header(server: &Line, http: &Line) -> bool {
    last(server, http, "set_real_ip_from").is_some()
        && last(server, http, "real_ip_header").is_none_or(|line| !line.is("* proxy_protocol"))
}

/// The header from which nginx can go on taking the client's address itself. It gets that header's value
/// and then the peer as one list, in which it skips its proxies from the right.
fn relayed_header(server: &Line, http: &Line) -> Option<String> {
    let written = last(server, http, "real_ip_header");
    let name = written.map_or("x-real-ip", |line| line.word(1)).to_ascii_lowercase();

    // Without recursion, only a header with a single address gives the same result.
    let is_recursive = last(server, http, "real_ip_recursive").is_some_and(|line| line.is("* on"));
    let is_ours = matches!(&*name, "x-forwarded-for" | "cf-connecting-ip");

    let is_relayed =
        reads_header(server, http) && !is_ours && (is_recursive || name == "x-real-ip");
    is_relayed.then_some(name)
}

/// The directives by which a server of the copy learns the client's address.
fn real_ip_lines(server: &Line, http: &Line, is_forwarded: bool) -> Vec<Line> {
    let added = |name, value| Statement::new("", &[name, value], None);

    // Only the routes of a forwarded server overwrite a client's own header.
    if !is_forwarded || !reads_header(server, http) {
        return vec![
            added("set_real_ip_from", "127.0.0.1"),
            added("real_ip_header", "proxy_protocol"),
        ];
    }
    if relayed_header(server, http).is_none() {
        return vec![
            added("set_real_ip_from", "127.0.0.1"),
            added("real_ip_header", CLIENT_HEADER),
        ];
    }

    let own = Some(only(server, "set_real_ip_from")).filter(|own| !own.is_empty());
    let mut lines = own.unwrap_or_else(|| only(http, "set_real_ip_from"));
    lines.push(added("set_real_ip_from", RELAY_SOURCE));
    lines.push(added("real_ip_header", CLIENT_HEADER));
    lines.push(added("real_ip_recursive", "on"));
    lines
}

/// Whether the copy can have this line as it is.
pub(super) fn needs_no_change(line: &Line) -> bool {
    let is_moved = match line.block {
        Some(_) => line.is("http, server") || line.is(OTHER_SERVICES),
        None => line.is("listen, ssl, return 444") || line.is(REAL_IP),
    };
    !is_moved && line.words().into_iter().all(|word| with_outer_names(word) == word)
}

/// `lines` has the content of all included files, and `written` only of those that need a change.
pub(super) fn copy(
    lines: &[Line],
    written: &[Line],
    selection: &Selection,
    ports: &BTreeMap<String, u16>,
) -> String {
    // The 403 of a subrequest does reach `error_page`.
    let all = flattened(lines);
    let may_reject =
        !["auth_request", "error_page"].iter().all(|name| all.iter().any(|line| line.is(name)));

    let mut text = String::new();
    for top in written {
        if top.is("http") {
            let inner = moved_servers(top, selection, ports, may_reject);
            let whole = [Statement::new("", &["http"], Some(inner.clone()))];
            write(if is_implied(top) { &inner } else { &whole }, 0, &mut text);
        } else if !top.is(OTHER_SERVICES) || selection.has(top) {
            write(std::slice::from_ref(top), 0, &mut text);
        }
    }
    text
}

/// The content of `http`.
fn moved_servers(
    http: &Line,
    selection: &Selection,
    ports: &BTreeMap<String, u16>,
    may_reject: bool,
) -> Vec<Line> {
    let added = |words: &[&str]| Statement::new("", words, None);
    let mut lines = Vec::new();

    for line in http.children().iter().filter(|line| !line.is(REAL_IP)) {
        if !line.is("server") {
            lines.push(adapted(line, may_reject));
            continue;
        }

        let own = Some(only(line, "listen")).filter(|own| !own.is_empty());
        let own = own.unwrap_or_else(|| vec![added(&["listen", "80"])]);
        let mut inner: Vec<_> = own.iter().filter_map(|own| moved_listen(own, ports)).collect();
        if inner.is_empty() {
            continue;
        }

        inner.extend(real_ip_lines(line, http, selection.has(line)));

        let rest = line.children().iter().filter(|own| !own.is("listen") && !own.is(REAL_IP));
        inner.extend(rest.map(|own| adapted(own, may_reject)));
        lines.push(Statement::new("", &["server"], Some(inner)));
    }
    lines
}

/// `None` if nothing is forwarded from this address.
fn moved_listen(line: &Line, ports: &BTreeMap<String, u16>) -> Option<Line> {
    let options = line.rest(2);
    let port = ports.get(&listen_address(line)).filter(|_| !options.contains(&"quic"))?;
    let is_kept = |option: &&str| match *option {
        "default" | "default_server" | "ssl" => true,
        "http2" => options.contains(&"ssl"),
        _ => false,
    };

    let address = format!("127.0.0.1:{port}");
    let mut words = vec!["listen", &address, "proxy_protocol"];
    words.extend(options.iter().copied().filter(is_kept));
    Some(Statement::new("", &words, None))
}

/// The line as it must be behind Evenkeel.
fn adapted(line: &Line, may_reject: bool) -> Line {
    // A close would count as a failure of nginx. With a text, no `error_page` takes over the request.
    if line.is("return 444") && may_reject {
        return Statement::new("", &["return", "403", "Forbidden"], None);
    }

    let words: Vec<_> = line.words().into_iter().map(with_outer_names).collect();
    let block =
        line.block.as_ref().map(|inner| inner.iter().map(|own| adapted(own, may_reject)).collect());
    Statement::new("", &words, block)
}

fn with_outer_names(word: &str) -> String {
    let mut parts = word.split('$');
    let mut result = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        let mut pieces =
            part.trim_start_matches('{').split(|c: char| !c.is_alphanumeric() && c != '_');
        let name = pieces.next().unwrap_or_default();
        let known = VARIABLES.iter().find(|(inner, _)| inner.eq_ignore_ascii_case(name));

        result.push('$');
        result += &known.map_or(part.to_owned(), |(_, outer)| part.replacen(name, outer, 1));
    }
    result
}

fn write(lines: &[Line], depth: usize, out: &mut String) {
    let indent = "    ".repeat(depth);
    for line in lines {
        let words: Vec<_> = line.words().into_iter().map(quoted).collect();
        out.extend([&indent, &words.join(" ")].map(String::as_str));

        if line.block.is_some() {
            out.push_str(" {\n");
            write(line.children(), depth + 1, out);
            out.extend([&indent, "}\n"]);
        } else {
            out.push_str(";\n");
        }
    }
}

fn quoted(word: &str) -> String {
    let is_special = |c: char| c.is_whitespace() || ";{}\"'#\\".contains(c);
    if word.is_empty() || word.contains(is_special) {
        return format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\""));
    }
    word.to_owned()
}
