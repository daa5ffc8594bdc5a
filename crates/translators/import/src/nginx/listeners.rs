//! The servers of `http` or `stream`, by the addresses that they share.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::locations::ServerNames;
use super::request::{self, DEFAULT_BODY_BYTES};
use super::scope::{Scope, Site};
use super::sites;
use super::syntax::listen_address;
use super::upstream::{self, Destination};
use super::variables::{Connection, Variables};
use crate::certbot;
use crate::certbot::renewals::challenge_route;
use crate::draft::original_route::Entrance;
use crate::draft::{DraftConfig, Listener, Protocol};
use crate::routes::{RequestCase, explore, explore_within};
use crate::statement::{Error, Line, Status, flattened};
use crate::table::{RuleResult, Table};
use crate::values::{DEFAULT_IDLE_MS, list, milliseconds, number, size};

/// Addresses with the same servers and options.
struct Socket<'l> {
    addresses: Vec<String>,
    servers: Vec<&'l Line>,
    default: &'l Line,
    /// The `listen` directives, or the servers that have none.
    lines: Vec<&'l Line>,
    /// The first `listen` with each option.
    options: BTreeMap<&'l str, &'l Line>,
}

pub(super) fn translate(site: &Site<'_>, draft: &mut DraftConfig) -> Result<(), Error> {
    for socket in sockets(site.top) {
        let mut listener = socket.listener(site);
        socket.add_routes(site, &mut listener, draft)?;

        let of_sites = listener.sites.iter_mut().flat_map(|site| &mut site.routes);
        let routes = of_sites.chain(&mut listener.routes).map(|route| &mut route.table);
        listener.table.share_response_timeout(routes);
        draft.listen(listener);
    }
    sites::distinguish(&mut draft.listeners);
    Ok(())
}

fn sockets(top: &Line) -> Vec<Socket<'_>> {
    let mut single: Vec<Socket<'_>> = Vec::new();
    let mut positions = BTreeMap::new();
    for server in top.all("server") {
        let lines = Some(server.all("listen"))
            .filter(|lines| !lines.is_empty())
            .unwrap_or_else(|| vec![server]);
        for line in lines {
            let options = line.rest(2);
            if options.contains(&"quic") {
                continue;
            }
            let address = listen_address(line);
            let at = *positions
                .entry((address.clone(), options.contains(&"udp")))
                .or_insert(single.len());
            if at == single.len() {
                let (servers, lines, options) = Default::default();
                single.push(Socket {
                    addresses: vec![address],
                    servers,
                    default: server,
                    lines,
                    options,
                });
            }
            let socket = &mut single[at];
            socket.servers.push(server);
            socket.lines.push(line);
            for option in options {
                socket.options.entry(option).or_insert(line);
                if option.starts_with("default") {
                    socket.default = server;
                }
            }
        }
    }
    let mut words = flattened(top.children()).into_iter().flat_map(|line| line.words());
    let reads_port = words.any(|word| word.contains("server_port"));
    let mut joined: Vec<Socket<'_>> = Vec::new();
    let mut positions = BTreeMap::new();
    for mut socket in single {
        if socket.has("ipv6only=off").is_some()
            && let Some(port) = socket.addresses[0].strip_prefix("[::]")
        {
            socket.addresses = vec![port.to_owned()];
        }
        let servers: Vec<_> = socket
            .servers
            .iter()
            .chain([&socket.default])
            .map(|server| Rc::as_ptr(server))
            .collect();
        let options =
            ["ssl", "udp", "http2", "proxy_protocol"].map(|option| socket.has(option).is_some());
        let port = reads_port.then(|| socket.connection().port.to_owned());
        let at = *positions.entry((servers, options, port)).or_insert(joined.len());
        match joined.get_mut(at) {
            Some(known) => {
                known.addresses.extend(socket.addresses);
                known.lines.extend(socket.lines);
            }
            None => joined.push(socket),
        }
    }
    joined
}

impl<'l> Socket<'l> {
    fn add_routes(
        &self,
        site: &'l Site<'l>,
        listener: &mut Listener,
        draft: &mut DraftConfig,
    ) -> Result<(), Error> {
        let trusted = listener.table.value(key!("http.trust_forwarded")).cloned();
        let table = &mut listener.table;
        let mut decide = |case: &mut RequestCase, server: RuleResult<&'l Line>| {
            let evaluate = || {
                let mut scope = Scope::new(site, server?);
                scope.trusted_by_listener = trusted.as_ref();
                self.check_compatible(&scope)?;
                if site.top.is("stream") {
                    return self.relay(case, &scope, table, draft);
                }
                if self.has("ssl").is_none()
                    && let Some(route) =
                        challenge_route(case, scope.innermost(), &self.addresses, draft)
                {
                    return Ok(route);
                }
                if let Some(route) = self.forward(&scope, table, draft) {
                    return Ok(route);
                }
                Ok(request::decide(case, &scope, self.connection(), draft))
            };
            evaluate().unwrap_or_else(|rejection| rejection)
        };

        if site.top.is("http") && !self.addresses.iter().any(|own| own.starts_with("unix:")) {
            let mut of_server = |server, when| {
                let mut depends_on_host = false;
                let routes = explore_within(&when, self.lines[0], &mut |case| {
                    let route = decide(case, Ok(server));
                    depends_on_host |= case.has_tested_host;
                    route
                })?;
                Ok(sites::ServerRoutes { routes, depends_on_host })
            };
            if let Some(found) = sites::of_servers(&self.servers, self.default, &mut of_server)? {
                (listener.sites, listener.routes) = found;
                return Ok(());
            }
        }

        let names = ServerNames::new(&self.servers, self.default);
        listener.routes = explore(self.lines[0], &mut |case| {
            let server = names.server(case);
            decide(case, server)
        })?;
        Ok(())
    }

    /// The only route of a server that is left to the original.
    fn forward(&self, scope: &Scope<'_>, table: &Table, draft: &mut DraftConfig) -> Option<Table> {
        let server = scope.innermost();
        let forwarding = server.forwarding.as_ref()?;
        if let Some(line) = scope.real_ip().filter(|_| forwarding.relayed_header.is_none()) {
            let why = "behind a proxy, nginx cannot take the client's address from a header that \
                       Evenkeel does not read; see `http.trust_forwarded`";
            return Some(Table::closed(line, why));
        }

        let name = listen_address(self.lines[0]);
        let is_tls = self.has("ssl").is_some();
        let entrance = Entrance { name: &name, binds: &self.addresses, table, is_tls };
        let mut route = forwarding.route(server, &entrance, draft);

        if forwarding.relayed_header.is_some() {
            let names = ["set_real_ip_from", "real_ip_header", "real_ip_recursive"];
            names.iter().flat_map(|name| scope.all(name)).for_each(|line| route.cite(line));
        }
        Some(route)
    }

    /// The `listen` with this option.
    fn has(&self, option: &str) -> Option<&Line> {
        self.options.get(option).copied()
    }

    fn connection(&self) -> Connection<'_> {
        let port = self.addresses[0].rsplit(':').next().filter(|port| number(port).is_some());
        Connection {
            is_tls: self.has("ssl").is_some(),
            is_proxied: self.has("proxy_protocol").is_some(),
            port: port.unwrap_or_default(),
        }
    }

    /// The listener, without its routes.
    fn listener(&self, site: &Site<'_>) -> Listener {
        let top = site.top;
        let scope = Scope::new(site, self.default);
        let (protocol, name) = match (top.is("http"), self.has("ssl"), self.has("udp")) {
            (true, Some(_), _) => (Protocol::Http, "https"),
            (true, None, _) => (Protocol::Http, "http"),
            (false, _, Some(_)) => (Protocol::Udp, "udp"),
            (false, _, None) => (Protocol::Tcp, "tcp"),
        };
        let name = format!("{name}-{}", self.addresses[0].rsplit(':').next().unwrap_or_default());
        let mut listener =
            Listener { name, protocol, binds: self.addresses.clone(), ..Listener::default() };
        let table = &mut listener.table;
        for line in &self.lines {
            table.cite(line);
            for option in line.rest(2) {
                match option {
                    "http2" if self.has("ssl").is_none() => table.set(key!("http.h2c"), true, line),
                    "default_server" | "default" | "ssl" | "http2" | "udp" | "proxy_protocol"
                    | "reuseport" | "bind" | "ipv6only=on" | "ipv6only=off" => {}
                    "deferred" => table.set(key!("defer_accept"), true, line),
                    _ if let Some(length) = option.strip_prefix("backlog=").and_then(number) => {
                        table.set(key!("backlog"), length, line);
                    }
                    _ => line.note(Status::Missing, &format!("`{option}` is not translated")),
                }
            }
        }
        if let Some((line, trusted)) =
            self.has("proxy_protocol").zip(scope.proxies("proxy_protocol"))
        {
            table.set(key!("proxy_protocol"), "require", line);
            table.set(key!("trusted"), trusted, line);
            scope
                .all("set_real_ip_from")
                .into_iter()
                .chain(scope.last("real_ip_header"))
                .for_each(|line| table.cite(line));
            line.note(Status::Changed, "only the proxies of `set_real_ip_from` may connect");
        }
        if protocol == Protocol::Http {
            self.http(site, table);
        }
        if self.has("ssl").is_some() {
            self.tls(&scope, &mut listener);
        }
        listener
    }

    /// The settings that we have for a listener, and nginx for each server.
    fn http(&self, site: &Site<'_>, table: &mut Table) {
        let top = site.top;
        let scopes: Vec<_> = self.servers.iter().map(|server| Scope::new(site, server)).collect();
        let default = Scope::new(site, self.default);
        table.set(key!("http.max_body_bytes"), DEFAULT_BODY_BYTES, top);
        table.set(key!("http.path"), "as-received", top);
        table.set_longest(key!("idle_timeout"), self.longest_read_timeout(top).as_slice());
        let keys = [
            ("keepalive_timeout", key!("timeouts.keep_alive")),
            ("client_header_timeout", key!("timeouts.header")),
            ("client_body_timeout", key!("timeouts.body")),
            ("send_timeout", key!("timeouts.write")),
        ];
        for (name, key) in keys {
            let times: Vec<_> = scopes.iter().filter_map(|scope| scope.time_ms(name)).collect();
            table.set_longest(key, &times);
        }
        match (scopes.iter().find_map(|scope| scope.on("http2")), self.has("ssl")) {
            (Some(line), None) => table.set(key!("http.h2c"), true, line),
            (Some(line), Some(_)) => table.cite(line),
            (None, _) => {}
        }
        if let Some(line) = default.last("client_header_buffer_size")
            && let Some(bytes) = size(line.word(1))
            // A head that exceeds this buffer moves to the large ones, which hold 32 KiB by default.
            && bytes > 32 << 10
        {
            table.set_head_limit(bytes, line);
        }
        if let Some(line) = default.last("large_client_header_buffers")
            && let Some((count, bytes)) = number(line.word(1)).zip(size(line.word(2)))
        {
            table.set_head_buffers(count, bytes, line);
        }
        if let Some((proxies, line)) =
            default.proxies("x-forwarded-for").zip(default.last("real_ip_header"))
            // We skip all trusted addresses, so if all are trusted, the client chooses its own.
            && (default.on("real_ip_recursive").is_some()
                || !proxies.data.strings().any(|network| network.ends_with("/0")))
            && scopes
                .iter()
                .all(|scope| scope.proxies("x-forwarded-for").as_ref() == Some(&proxies))
        {
            table.set(key!("http.trust_forwarded"), proxies, line);
            let lines = scopes.iter().flat_map(|scope| scope.all("set_real_ip_from"));
            lines.chain(default.on("real_ip_recursive")).for_each(|line| table.cite(line));
            line.note(
                Status::Changed,
                "the client is the last address that does not belong to a trusted proxy",
            );
        }
    }

    /// nginx applies `proxy_read_timeout` to WebSockets, too. `None` if our default is enough.
    fn longest_read_timeout(&self, top: &Line) -> Option<(u64, Line)> {
        let own = self.servers.iter().flat_map(|server| flattened(server.children()));
        let lines =
            own.chain(top.all("proxy_read_timeout")).filter(|line| line.is("proxy_read_timeout"));
        let times =
            lines.filter_map(|line| Some((milliseconds(line.word(1), 1_000)?, line.clone())));
        times.filter(|(ms, _)| *ms > DEFAULT_IDLE_MS).max_by_key(|(ms, _)| *ms)
    }

    fn tls(&self, default: &Scope<'_>, listener: &mut Listener) {
        let mut known = BTreeSet::new();
        for scope in [&self.default]
            .into_iter()
            .chain(&self.servers)
            .map(|server| Scope::new(default.site, server))
        {
            for (cert, key) in
                scope.all("ssl_certificate").into_iter().zip(scope.all("ssl_certificate_key"))
            {
                let mut pair = Table::default();
                pair.set(key!("cert"), cert.word(1), cert);
                pair.set(key!("key"), key.word(1), key);
                if known.insert((cert.word(1), key.word(1))) {
                    listener.certificates.push(pair);
                }
            }
        }
        // All its routes are closed then.
        if listener.certificates.is_empty() {
            return;
        }
        self.offer_automatic_certificates(default);

        // Each stream of HTTP/2 would become a connection, which `limit_conn` and the workers count.
        let is_forwarded = self.servers.iter().any(|server| server.forwarding.is_some());
        let has_http2 = |server: &&Line| Scope::new(default.site, server).on("http2").is_some();
        if is_forwarded && self.has("http2").is_none() && !self.servers.iter().any(has_http2) {
            listener.table.set(key!("tls.alpn"), list(["http/1.1"]), self.lines[0]);
        }

        let port = self.connection().port;
        let mut listens = self.servers.iter().flat_map(|server| server.all("listen"));
        let is_quic = |line: &&Line| {
            line.rest(2).contains(&"quic") && line.word(1).rsplit(':').next() == Some(port)
        };
        if let Some(line) = listens.find(is_quic) {
            listener.table.set(key!("http3"), true, line);
        }

        if let Some(line) = default.last("ssl_protocols") {
            let versions = line.rest(1);
            let version = if versions == ["TLSv1.3"] { "1.3" } else { "1.2" };
            listener.table.set(key!("tls.min_version"), version, line);
            if versions.iter().any(|version| !matches!(*version, "TLSv1.2" | "TLSv1.3")) {
                line.note(Status::Changed, "versions before TLS 1.2 are rejected");
            }
        }
        listener.table.extend(&client_certificates(default));
    }

    /// Notes the keys that would replace the files of certbot.
    fn offer_automatic_certificates(&self, default: &Scope<'_>) {
        let mut files = Vec::new();
        let mut hosts = BTreeSet::new();
        for server in &self.servers {
            let of_certbot = Scope::new(default.site, server).all("ssl_certificate");
            let before = files.len();
            files
                .extend(of_certbot.into_iter().filter(|line| certbot::owns(line.word(1))).cloned());

            if files.len() > before {
                let names = server.all("server_name");
                hosts.extend(names.iter().flat_map(|line| line.rest(1)).map(str::to_owned));
            }
        }

        files.iter().for_each(|line| certbot::offer_replacement(line, &hosts));
    }

    /// Rejects the requests of a server that needs different connection settings than the listener
    /// provides.
    fn check_compatible(&self, scope: &Scope<'_>) -> RuleResult {
        let default = Scope::new(scope.site, self.default);
        let trusted = |scope: &Scope<'_>| scope.proxies("proxy_protocol");
        if let Some(line) = self
            .has("proxy_protocol")
            .filter(|_| trusted(scope).is_none() || trusted(scope) != trusted(&default))
        {
            return Err(Table::closed(
                line,
                "all its servers need the same `set_real_ip_from`, and `real_ip_header proxy_protocol`",
            ));
        }
        if self.addresses.iter().any(|address| address.starts_with("unix:"))
            && let Some(line) = flattened(scope.innermost().children())
                .into_iter()
                .chain(scope.all("deny"))
                .find(|line| line.is("deny"))
        {
            return Err(Table::closed(line, "lists of networks do not apply to unix sockets"));
        }
        let Some(listen) = self.has("ssl") else { return Ok(()) };
        if let Some(line) = scope.on("ssl_reject_handshake") {
            line.note(
                Status::Changed,
                "the handshake completes, and only a request for this server gets 403; see `tls.reject_unknown_names`",
            );
            return Err(Table::response(403, line));
        }
        if ["ssl_certificate", "ssl_certificate_key"]
            .iter()
            .any(|name| scope.last(name).or(default.last(name)).is_none())
        {
            return Err(Table::closed(listen, "it has no certificate"));
        }
        if client_certificates(scope) != client_certificates(&default) {
            let line =
                scope.on("ssl_verify_client").or(default.on("ssl_verify_client")).unwrap_or(listen);
            return Err(Table::closed(
                line,
                "a listener has one client certificate policy for all its hosts; give this server its own address",
            ));
        }
        Ok(())
    }

    /// The only route of a `stream` server.
    fn relay(
        &self,
        case: &mut RequestCase,
        scope: &Scope<'_>,
        listener: &mut Table,
        draft: &mut DraftConfig,
    ) -> RuleResult<Table> {
        scope.check_known()?;
        let server = scope.innermost();
        let access = scope.access()?;
        if self.servers.len() > 1 {
            return Err(Table::closed(server, "several servers on one address are not translated"));
        }
        let pass = scope
            .last("proxy_pass")
            .ok_or_else(|| Table::closed(server, "it has no `proxy_pass`"))?;
        match self.has("udp") {
            Some(_) => access.write(listener),
            None => access.apply(case, listener)?,
        }
        let mut variables = Variables::new(case, scope, self.connection());
        server.all("set").into_iter().for_each(|set| variables.assign(set, None));
        let to = Destination::new(pass, &mut variables)?;
        listener.set_longest(key!("idle_timeout"), scope.time_ms("proxy_timeout").as_slice());
        if let Some(line) = self.has("udp").and(scope.last("proxy_responses"))
            && let Some(count) = number(line.word(1))
        {
            listener.set(key!("udp.answers"), count, line);
        }
        let mut route = Table::default();
        route.set(key!("pool"), draft.pool(upstream::pool(scope, &to)), pass);
        Ok(route)
    }
}

fn client_certificates(scope: &Scope<'_>) -> Table {
    let mut table = Table::default();
    if let Some(line) = scope.on("ssl_verify_client") {
        line.note(
            Status::Changed,
            "longer chains of intermediate authorities are accepted than by nginx's default",
        );
        let mode = if line.word(1).starts_with("optional") { "optional" } else { "required" };
        table.set(key!("tls.client_certificate"), mode, line);
        for (name, key) in
            [("ssl_client_certificate", key!("tls.client_ca")), ("ssl_crl", key!("tls.client_crl"))]
        {
            scope.last(name).into_iter().for_each(|line| table.set(key, line.word(1), line));
        }
    }
    table
}
