//! The servers of `http` or `stream`, by the addresses that they share.

use std::rc::Rc;

use super::directives::{RuleResult, Scope};
use super::locations::ServerNames;
use super::request::{DEFAULT_BODY_BYTES, PhaseInterpreter};
use super::syntax::address;
use super::upstream;
use crate::draft::{DraftConfig, Listener, Protocol};
use crate::networks::network;
use crate::routes::explore;
use crate::statement::{Error, Line, LineStatus, flattened};
use crate::table::Table;
use crate::values::{list, milliseconds, number, text};

/// Addresses with the same servers and options.
struct Socket<'l> {
    addresses: Vec<String>,
    servers: Vec<&'l Line>,
    default: &'l Line,
    /// The `listen` directives, or the servers that have none.
    lines: Vec<&'l Line>,
}

pub(super) fn translate(top: &Line, draft: &mut DraftConfig) -> Result<(), Error> {
    for socket in sockets(top) {
        let mut listener = socket.listener(top);
        let names = ServerNames::new(&socket.servers);
        let table = &mut listener.table;
        listener.routes = explore(socket.lines[0], &mut |case| {
            let mut evaluate = || {
                let scope = Scope::new(top, names.server(case, socket.default)?);
                socket.check_compatible(&scope)?;
                if top.is("stream") {
                    return socket.relay(&scope, table, draft);
                }
                Ok(PhaseInterpreter::new(case, scope, socket.has("ssl").is_some()).decide(draft))
            };
            evaluate().unwrap_or_else(|rejection| rejection)
        })?;
        listener
            .table
            .share_response_timeout(listener.routes.iter_mut().map(|route| &mut route.table));
        draft.listen(listener);
    }
    Ok(())
}

fn sockets(top: &Line) -> Vec<Socket<'_>> {
    let mut single: Vec<Socket<'_>> = Vec::new();
    for server in top.all("server") {
        let lines = Some(server.all("listen"))
            .filter(|lines| !lines.is_empty())
            .unwrap_or_else(|| vec![server]);
        for line in lines {
            let options = line.rest(2);
            if options.contains(&"quic") {
                line.note(LineStatus::Missing, "HTTP/3 is not supported");
                continue;
            }
            let addresses = vec![
                address(if line.is("listen") { line.word(1) } else { "80" }, 80)
                    .replace("localhost:", "127.0.0.1:"),
            ];
            let known = single.iter_mut().find(|known| {
                known.addresses == addresses
                    && known.has("udp").is_some() == options.contains(&"udp")
            });
            let Some(socket) = known else {
                single.push(Socket {
                    addresses,
                    servers: vec![server],
                    default: server,
                    lines: vec![line],
                });
                continue;
            };
            socket.servers.push(server);
            socket.lines.push(line);
            if options.iter().any(|option| option.starts_with("default")) {
                socket.default = server;
            }
        }
    }
    let mut joined: Vec<Socket<'_>> = Vec::new();
    for socket in single {
        match joined.iter_mut().find(|known| known.is_like(&socket)) {
            Some(known) => {
                known.addresses.extend(socket.addresses);
                known.lines.extend(socket.lines);
            }
            None => joined.push(socket),
        }
    }
    joined
}

impl Socket<'_> {
    /// The `listen` with this option.
    fn has(&self, option: &str) -> Option<&Line> {
        self.lines.iter().copied().find(|line| line.rest(2).contains(&option))
    }

    fn is_like(&self, other: &Self) -> bool {
        let servers = |of: &Self| {
            of.servers
                .iter()
                .chain([&of.default])
                .map(|server| Rc::as_ptr(server))
                .collect::<Vec<_>>()
        };
        let options = |of: &Self| {
            ["ssl", "udp", "http2", "proxy_protocol"].map(|option| of.has(option).is_some())
        };
        servers(self) == servers(other) && options(self) == options(other)
    }

    /// The listener, without its routes.
    fn listener(&self, top: &Line) -> Listener {
        let scope = Scope::new(top, self.default);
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
                    "http2" if self.has("ssl").is_none() => table.set("http.h2c", true, line),
                    "default_server" | "default" | "ssl" | "http2" | "udp" | "proxy_protocol"
                    | "reuseport" | "bind" | "ipv6only=on" => {}
                    "ipv6only=off" => line
                        .note(LineStatus::Required, "to accept IPv4 too, write `:PORT` in `bind`"),
                    "deferred" => table.set("defer_accept", true, line),
                    _ if let Some(length) = option.strip_prefix("backlog=").and_then(number) => {
                        table.set("backlog", length, line);
                    }
                    _ => line.note(LineStatus::Missing, &format!("`{option}` is not translated")),
                }
            }
        }
        if let Some((line, trusted)) = self.has("proxy_protocol").zip(trusted(&scope)) {
            table.set("proxy_protocol", text("require"), line);
            table.set("trusted", trusted, line);
            scope
                .all("set_real_ip_from")
                .into_iter()
                .chain(scope.last("real_ip_header"))
                .for_each(|line| table.cite(line));
            line.note(LineStatus::Changed, "only the proxies of `set_real_ip_from` may connect");
        }
        if protocol == Protocol::Http {
            table.set("http.max_body_bytes", DEFAULT_BODY_BYTES, top);
            table.set("http.path", text("as-received"), top);
            table.set_longest("idle_timeout", self.longest_read_timeout(top).as_slice());
            let keys = [
                ("keepalive_timeout", "keep_alive"),
                ("client_header_timeout", "header"),
                ("client_body_timeout", "body"),
                ("send_timeout", "write"),
            ];
            for (name, key) in keys {
                let times: Vec<_> = self
                    .servers
                    .iter()
                    .filter_map(|server| Scope::new(top, server).time_ms(name))
                    .collect();
                table.set_longest(&format!("timeouts.{key}"), &times);
            }
        }
        if self.has("ssl").is_some() {
            self.tls(&scope, &mut listener);
        }
        listener
    }

    /// nginx applies `proxy_read_timeout` to WebSockets, too. `None` if our default is enough.
    fn longest_read_timeout(&self, top: &Line) -> Option<(u64, Line)> {
        const DEFAULT_IDLE_MS: u64 = 600_000;
        let own = self.servers.iter().flat_map(|server| flattened(server.children()));
        let lines = own.chain(top.children()).filter(|line| line.is("proxy_read_timeout"));
        let times =
            lines.filter_map(|line| Some((milliseconds(line.word(1), 1_000)?, line.clone())));
        times.filter(|(ms, _)| *ms > DEFAULT_IDLE_MS).max_by_key(|(ms, _)| *ms)
    }

    fn tls(&self, default: &Scope<'_>, listener: &mut Listener) {
        for scope in [&self.default]
            .into_iter()
            .chain(&self.servers)
            .map(|server| Scope::new(default.top(), server))
        {
            for (cert, key) in
                scope.all("ssl_certificate").into_iter().zip(scope.all("ssl_certificate_key"))
            {
                let mut pair = Table::default();
                pair.set("cert", text(cert.word(1)), cert);
                pair.set("key", text(key.word(1)), key);
                if listener.certificates.iter().all(|known| known.content() != pair.content()) {
                    listener.certificates.push(pair);
                }
            }
        }
        if let Some(line) = default.last("ssl_protocols") {
            let versions = line.rest(1);
            listener.table.set(
                "tls.min_version",
                text(if versions == ["TLSv1.3"] { "1.3" } else { "1.2" }),
                line,
            );
            if versions.iter().any(|version| !matches!(*version, "TLSv1.2" | "TLSv1.3")) {
                line.note(LineStatus::Changed, "versions before TLS 1.2 are rejected");
            }
        }
        listener.table.extend(&client_certificates(default));
    }

    /// Rejects the requests of a server that needs different connection settings than the listener
    /// provides.
    fn check_compatible(&self, scope: &Scope<'_>) -> RuleResult {
        let default = Scope::new(scope.top(), self.default);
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
        if ["ssl_certificate", "ssl_certificate_key"]
            .iter()
            .any(|name| scope.last(name).or(default.last(name)).is_none())
        {
            return Err(Table::closed(listen, "it has no certificate"));
        }
        if client_certificates(scope).content() != client_certificates(&default).content() {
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
        access.write(listener);
        listener.set_longest("idle_timeout", scope.time_ms("proxy_timeout").as_slice());
        if let Some(line) = self.has("udp").and(scope.last("proxy_responses"))
            && let Some(count) = number(line.word(1))
        {
            listener.set("udp.answers", count, line);
        }
        let mut route = Table::default();
        route.set("pool", draft.pool(upstream::pool(scope, pass)?), pass);
        Ok(route)
    }
}

/// The proxies whose PROXY headers nginx trusts.
fn trusted(scope: &Scope<'_>) -> Option<String> {
    let networks: Vec<_> = scope
        .all("set_real_ip_from")
        .iter()
        .map(|line| network(line.word(1)))
        .collect::<Option<_>>()?;
    (!networks.is_empty() && scope.real_ip().is_none()).then(|| list(networks))
}

fn client_certificates(scope: &Scope<'_>) -> Table {
    let mut table = Table::default();
    if let Some(line) = scope.on("ssl_verify_client") {
        line.note(
            LineStatus::Changed,
            "longer chains of intermediate authorities are accepted than by nginx's default",
        );
        table.set(
            "tls.client_certificate",
            text(if line.word(1).starts_with("optional") { "optional" } else { "required" }),
            line,
        );
        for (name, key) in
            [("ssl_client_certificate", "tls.client_ca"), ("ssl_crl", "tls.client_crl")]
        {
            scope.last(name).into_iter().for_each(|line| table.set(key, text(line.word(1)), line));
        }
    }
    table
}
