//! Translates a frontend into listeners.

use std::collections::BTreeSet;

use super::bandwidth;
use super::client_limit::ClientLimit;
use super::conditions::Layer;
use super::rules::RuleInterpreter;
use super::sections::{Proxy, Sections};
use super::syntax::{bind_address, options, ports};
use crate::draft::original_route::Entrance;
use crate::draft::{DraftConfig, Listener, Protocol};
use crate::networks::AccessRules;
use crate::request_set::MAX_NETWORKS;
use crate::routes::explore;
use crate::statement::{Error, Line, Status};
use crate::table::{MAX_TIMEOUT_MS, Table};
use crate::values::{DEFAULT_IDLE_MS, duration, list, number};

/// The most ports of a listener.
const MAX_PORTS: usize = 1_024;

pub(super) fn translate(
    sections: &Sections<'_>,
    proxy: &Proxy,
    draft: &mut DraftConfig,
) -> Result<(), Error> {
    if let Some(line) = proxy.last("option httplog, option tcplog") {
        draft.top.set(key!("access_log.format"), "text", line);
        line.note(
            Status::Changed,
            "the access log has its own format, and goes to standard output",
        );
    }
    for (binds, addresses) in bind_groups(sections, &proxy.all("bind")) {
        let is_tls = options(&binds[0].rest(2)).contains(&("ssl", ""));
        let mut listener = Listener {
            name: format!("{}{}", proxy.head.word(1), if is_tls { "-tls" } else { "" }),
            protocol: if proxy.is_http() { Protocol::Http } else { Protocol::Tcp },
            binds: addresses,
            ..Listener::default()
        };
        [&proxy.head]
            .into_iter()
            .chain(proxy.last("mode"))
            .chain(binds.iter().copied())
            .for_each(|line| listener.table.cite(line));
        limits(sections, proxy, &mut listener.table);
        let closed = bind(sections, binds[0], is_tls, &mut listener);
        if let Some(line) = listener.table.line(key!("max_connections")).cloned() {
            // HAProxy leaves further clients in the backlog, for any time.
            listener.table.set(key!("queue_timeout"), duration(MAX_TIMEOUT_MS), &line);
        }
        // Before version 2.8, HAProxy offers no HTTP/2 by default, so each stream would be a connection.
        let counts_connections =
            proxy.head.forwarding.as_ref().is_some_and(|own| own.counts_connections);
        if counts_connections && is_tls && !listener.table.has(key!("tls.alpn")) {
            listener.table.set(key!("tls.alpn"), list(["http/1.1"]), binds[0]);
        }
        let access = admission(proxy, binds[0], &mut listener.table)?;
        let closed = closed.or(restrict(&access, binds[0], &mut listener));
        let ports: BTreeSet<_> =
            listener.binds.iter().map(|bind| bind.rsplit(':').next()).collect();
        let port = ports.first().filter(|_| ports.len() == 1).and_then(|port| number((*port)?));
        let is_selected_by_routes = !access.fits() && !listener.table.has(key!("proxy_protocol"));
        let layer = match listener.protocol {
            Protocol::Http => Layer::Http,
            _ if is_tls => Layer::Session,
            _ => Layer::Hello,
        };
        let mut timeouts_ms = Vec::new();
        listener.routes = explore(&proxy.head, &mut |case| {
            if let Some(rejection) = &closed {
                return rejection.clone();
            }
            if let Some(forwarding) = &proxy.head.forwarding {
                let Listener { binds: addresses, table, .. } = &listener;
                let entrance =
                    Entrance { name: &binds[0].location, binds: addresses, table, is_tls };
                return forwarding.route(&proxy.head, &entrance, draft);
            }
            if is_selected_by_routes
                && let Err(rejection) = access.apply(case, &mut Table::default())
            {
                return rejection;
            }
            RuleInterpreter::new(case, layer, is_tls, port).decide(
                sections,
                proxy,
                draft,
                &mut timeouts_ms,
            )
        })?;
        share_route_keys(proxy, &mut listener, timeouts_ms);
        draft.listen(listener);
    }
    Ok(())
}

/// Gives the listener what its routes have in common, or cannot have themselves.
fn share_route_keys(proxy: &Proxy, listener: &mut Listener, mut timeouts_ms: Vec<(u64, Line)>) {
    let routes = listener.routes.iter_mut().map(|route| &mut route.table);
    if proxy.is_http() {
        return listener.table.share_response_timeout(routes);
    }

    bandwidth::move_to_listener(&mut listener.table, routes);
    if !listener.table.has(key!("idle_timeout")) {
        timeouts_ms.extend(proxy.timeout_ms("client"));
        listener.table.set_longest(key!("idle_timeout"), &timeouts_ms);
    }
}

/// The lines and the addresses of each listener.
fn bind_groups<'b, 'l>(
    sections: &Sections<'_>,
    binds: &'b [&'l Line],
) -> Vec<(&'b [&'l Line], Vec<String>)> {
    let mut groups = Vec::new();

    for lines in binds.chunk_by(|a, b| a.rest(2) == b.rest(2)) {
        let all: Vec<_> = lines.iter().flat_map(|line| addresses(sections, line)).collect();
        let share_listener = |one: &String, other: &String| {
            !sections.reads_port || one.rsplit(':').next() == other.rsplit(':').next()
        };
        groups.extend(all.chunk_by(share_listener).map(|some| (lines, some.to_vec())));
    }
    groups
}

fn addresses(sections: &Sections<'_>, line: &Line) -> Vec<String> {
    let ours = |word| {
        let address = bind_address(word)
            .filter(|address| ports(address).is_none_or(|range| range.len() <= MAX_PORTS));
        if address.is_none() {
            line.note(
                Status::Required,
                &format!(
                    "nothing listens on {word}: only up to {MAX_PORTS} ports and unix sockets are translated"
                ),
            );
        }
        let address = address?.replace("localhost:", "127.0.0.1:");
        // As on Linux by default, `[::]` includes IPv4, unless another `bind` has that.
        let is_v6only = line.words().contains(&"v6only");
        let Some(port) = address.strip_prefix("[::]").filter(|_| !is_v6only) else {
            return Some(address);
        };
        if !has_ipv4_wildcard(sections, port) {
            return Some(port.to_owned());
        }
        Some(address)
    };
    line.word(1).split(',').filter_map(ours).collect()
}

/// `port` begins with its colon.
fn has_ipv4_wildcard(sections: &Sections<'_>, port: &str) -> bool {
    let binds = sections.proxies.iter().flat_map(|proxy| proxy.all("bind"));
    let mut addresses = binds.flat_map(|line| line.word(1).split(',')).filter_map(bind_address);
    addresses.any(|address| address.strip_prefix("0.0.0.0") == Some(port))
}

fn limits(sections: &Sections<'_>, proxy: &Proxy, table: &mut Table) {
    for (line, key) in [
        (proxy.last("maxconn").or(sections.global("maxconn")), key!("max_connections")),
        (proxy.last("backlog"), key!("backlog")),
    ] {
        if let Some((line, count)) =
            line.and_then(|line| Some((line, number(line.word(1)).filter(|count| *count > 0)?)))
        {
            table.set(key, count, line);
            if line.is("maxconn") {
                line.note(Status::Changed, "each listener counts separately");
            }
        }
    }
    if let Some(ClientLimit { max, tracking, rejection }) = ClientLimit::find(proxy) {
        table.cite(tracking);
        table.set(key!("max_connections_per_client"), max, rejection);
        rejection.note(Status::Changed, "each listener counts separately");
    }
    let naming =
        proxy.rules("use_backend").map(|(line, _)| line).chain(proxy.last("default_backend"));
    let backends: Vec<_> =
        naming.chain([&proxy.head]).filter_map(|line| sections.backend(line.word(1))).collect();
    // Without `timeout tunnel`, WebSockets get `timeout server`.
    let idle_ms = |back: &&Proxy| {
        let server =
            back.timeout_ms("server").filter(|(ms, _)| proxy.is_http() && *ms > DEFAULT_IDLE_MS);
        back.timeout_ms("tunnel").or(server)
    };
    table.set_longest(
        key!("idle_timeout"),
        &backends.iter().filter_map(idle_ms).collect::<Vec<_>>(),
    );
    if proxy.head.forwarding.is_some() {
        // The original applies the timeouts of its backends.
        table.set(key!("idle_timeout"), duration(MAX_TIMEOUT_MS), &proxy.head);
    }
    if let Some(line) = backends.iter().find_map(|back| back.last("option abortonclose")) {
        table.set(key!("abort_on_close"), true, line);
    }
    if proxy.is_http() {
        table.set(key!("http.path"), "as-received", &proxy.head);
        if let Some(line) = sections.global("tune.bufsize")
            && let Some(bytes) = number(line.word(1))
        {
            table.set_head_limit(bytes, line);
        }
        for (name, key) in [
            // `timeout http-request` overrides this.
            ("client", key!("timeouts.header")),
            ("http-request", key!("timeouts.header")),
            ("client", key!("timeouts.body")),
            ("client", key!("timeouts.write")),
            ("http-keep-alive", key!("timeouts.keep_alive")),
        ] {
            table.set_longest(key, proxy.timeout_ms(name).as_slice());
        }
    }
}

/// Applies the options of a `bind`. Returns a rejection if one of them may restrict access, and is
/// not understood.
fn bind(
    sections: &Sections<'_>,
    bind: &Line,
    is_tls: bool,
    listener: &mut Listener,
) -> Option<Table> {
    let mut closed = None;
    let Listener { table, certificates, .. } = listener;
    let defaults = sections.global("ssl-default-bind-options").filter(|_| is_tls);
    for (line, first) in defaults.map(|line| (line, 1)).into_iter().chain([(bind, 2)]) {
        for (name, value) in options(&line.rest(first)) {
            match (name, value) {
                (
                    "ssl"
                    | "name"
                    | "id"
                    | "v4v6"
                    | "v6only"
                    | "no-sslv3"
                    | "no-tlsv10"
                    | "no-tlsv11"
                    | "prefer-client-ciphers",
                    _,
                )
                | ("ssl-min-ver", "TLSv1.2")
                | ("verify", "none") => {}
                ("crt", _) => {
                    certificates.extend(is_tls.then(|| certificate(sections, value, line)));
                }
                ("crt-list", _) if let Some(listed) = certificate_list(sections, value, line) => {
                    certificates.extend(listed.into_iter().filter(|_| is_tls));
                }
                ("strict-sni", _) => table.set(key!("tls.reject_unknown_names"), true, line),
                ("alpn", _) => {
                    let names = list(value.split(',').filter(|name| *name != "http/1.0"));
                    table.set(key!("tls.alpn"), names, line);
                }
                ("ssl-min-ver", "TLSv1.3") | ("force-tlsv13" | "no-tlsv12", _) => {
                    table.set(key!("tls.min_version"), "1.3", line);
                }
                ("verify", _) => table.set(key!("tls.client_certificate"), value, line),
                ("ca-file", _) => {
                    table.set(key!("tls.client_ca"), sections.path("ca-base", value), line);
                }
                ("crl-file", _) => {
                    table.set(key!("tls.client_crl"), sections.path("ca-base", value), line);
                }
                ("accept-proxy", _) => table.set(key!("proxy_protocol"), "require", line),
                ("defer-accept", _) => table.set(key!("defer_accept"), true, line),
                ("proto", "h2") => table.set(key!("http.h2c"), true, line),
                ("backlog", _) if let Some(count) = number(value) => {
                    table.set(key!("backlog"), count, line);
                }
                ("maxconn", _) if let Some(count) = number(value) => {
                    table.set(key!("max_connections"), count, line);
                }
                (
                    "ciphers" | "ciphersuites" | "curves" | "ecdhe" | "ssl-min-ver" | "ssl-max-ver"
                    | "no-tls-tickets" | "allow-0rtt",
                    _,
                )
                | ("tfo" | "thread" | "process" | "mss" | "nice" | "npn" | "transparent", _) => {
                    line.note(Status::Missing, &format!("`{name}` is not translated"));
                }
                _ => {
                    closed = Some(Table::closed(
                        line,
                        &format!("`{name}` is not understood, and may restrict access"),
                    ));
                }
            }
        }
    }
    if !table.has(key!("tls.client_certificate")) {
        table.unset(key!("tls.client_ca"));
        table.unset(key!("tls.client_crl"));
    }
    if certificates.is_empty() {
        table.unset(key!("tls"));
    }
    closed.or_else(|| {
        (is_tls && certificates.is_empty()).then(|| Table::closed(bind, "it has no `crt`"))
    })
}

fn certificate(sections: &Sections<'_>, file: &str, line: &Line) -> Table {
    let path = sections.path("crt-base", file);
    let mut table = Table::default();
    let key = if sections.source.is_folder(&path) { key!("directory") } else { key!("cert") };
    table.set(key, &path, line);

    let key = format!("{path}.key");
    if sections.source.files(&key).is_ok_and(|found| !found.is_empty()) {
        table.set(key!("key"), key, line);
    }
    table
}

/// `None` if the list is unreadable, or has options that may ask for client certificates.
fn certificate_list(sections: &Sections<'_>, file: &str, line: &Line) -> Option<Vec<Table>> {
    /// Each has one value.
    const HARMLESS: [&str; 6] =
        ["alpn", "ciphers", "ciphersuites", "curves", "ecdhe", "ocsp-update"];

    let (_, list) = sections.source.files(file).ok()?.pop()?;
    let entries =
        list.lines().map(str::trim).filter(|entry| !entry.is_empty() && !entry.starts_with('#'));
    let read = |entry: &str| {
        let (file, rest) = entry.split_once([' ', '\t', '[']).unwrap_or((entry, ""));
        let (options, names) = rest.split_once(']').unwrap_or(("", rest));
        if !names.trim().is_empty() {
            line.note(Status::Changed, "certificates are chosen by their own names");
        }

        let options: Vec<_> = options.trim().trim_start_matches('[').split_whitespace().collect();
        if !options.is_empty() {
            line.note(Status::Changed, "all certificates of a listener have the same TLS settings");
        }
        let is_harmless = options.chunks(2).all(|pair| HARMLESS.contains(&pair[0]));
        (is_harmless && !names.contains('[')).then(|| certificate(sections, file, line))
    };
    entries.map(read).collect()
}

/// Translates `tcp-request connection`.
fn admission(proxy: &Proxy, bind: &Line, listener: &mut Table) -> Result<AccessRules, Error> {
    let run = |follows_files: bool| {
        explore(&proxy.head, &mut |case| {
            RuleInterpreter::new(case, Layer::Address, false, None).admit(proxy, follows_files)
        })
    };

    // A listener's lists apply to all its clients, and with a PROXY header to other addresses.
    let has_unix_socket = proxy.all("bind").iter().any(|line| line.word(1).contains('/'));
    if !listener.has(key!("proxy_protocol"))
        && !has_unix_socket
        && let [only] = &run(true)?[..]
        && (only.table.has(key!("allow")) || only.table.has(key!("deny")))
    {
        listener.extend(&only.table);
        return Ok(AccessRules::default());
    }

    let routes = run(false)?;
    let mut access = AccessRules::default();
    for route in &routes {
        access.push(
            !route.table.has(key!("respond")),
            Some(&route.when.from[..]).filter(|from| !from.is_empty()),
            bind,
        );
        listener.cite_all(&route.table);
    }
    Ok(access)
}

/// Writes the lists of a listener, if they fit. Returns a rejection if the rules cannot be kept.
fn restrict(access: &AccessRules, bind: &Line, listener: &mut Listener) -> Option<Table> {
    // These rules see the proxy in front, and not the client that it names.
    if listener.table.has(key!("proxy_protocol")) {
        let mut trusted = access.admitted();
        if trusted.len() > MAX_NETWORKS {
            bind.note(Status::Closed, "only the first 1,000 networks of proxies are trusted");
            trusted.truncate(MAX_NETWORKS);
        }
        listener.table.set(key!("trusted"), list(trusted), bind);
    } else if access.fits() {
        access.write(&mut listener.table);
    }
    let is_bypassed =
        !access.is_open() && listener.binds.iter().any(|address| address.starts_with("unix:"));
    is_bypassed.then(|| Table::closed(bind, "rules for connections do not apply to unix sockets"))
}
