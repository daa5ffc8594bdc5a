//! A process as a listener, with a pool for each set of servers that a client may use.

use super::settings::{Server, Settings};
use super::syntax::{address, fields};
use crate::draft::{DraftConfig, Listener, Pool, Protocol};
use crate::request_set::RequestSet;
use crate::routes::{RequestCase, explore};
use crate::statement::{Error, Line, Source, Status, UNKNOWN_DIRECTIVE_NOTE};
use crate::table::Table;
use crate::values::{MIN_TABLE_SIZE, duration, number};

/// The longest time for which we remember a client; pen may do so for ever.
const MAX_TRACKING_S: u64 = 30 * 24 * 60 * 60;

struct Process<'l> {
    head: &'l Line,
    settings: Settings<'l>,
    source: &'l dyn Source,
    port: &'l str,
    /// Clients on a unix socket pass all access lists.
    is_local: bool,
}

pub(super) fn translate(
    head: &Line,
    source: &dyn Source,
    draft: &mut DraftConfig,
) -> Result<(), Error> {
    let settings = Settings::new(head);
    let listen = settings.line("listen").ok_or_else(|| {
        head.error("there is no listen address; add pen's command line, or `listen PORT`")
    })?;
    let (host, port) = match listen.word(1) {
        path if path.contains('/') => (path, ""),
        word => word.rsplit_once(':').unwrap_or(("", word)),
    };
    let host = match host.trim_matches(['[', ']']) {
        "" => "0.0.0.0",
        "localhost" => "127.0.0.1",
        host => host,
    };
    let process = Process { head, settings, source, port, is_local: host.contains('/') };
    let mut listener = process.listener();
    listener.binds.push(address(host, port, listen, source)?);
    listener.table.cite(listen);
    process.routes(&mut listener, draft)?;
    if let Some(line) = process.settings.line("log") {
        draft.top.set(key!("access_log.format"), "text", line);
        line.note(
            Status::Changed,
            "the access log has its own format, and goes to standard output",
        );
    }
    draft.listen(listener);
    Ok(())
}

impl Process<'_> {
    /// A number that is set, or else pen's default.
    fn number_or(&self, name: &str, default: u64) -> (u64, &Line) {
        self.settings.number(name).unwrap_or((default, self.head))
    }

    fn listener(&self) -> Listener {
        let settings = &self.settings;
        let mut listener = Listener {
            name: format!("pen-{}", self.port).trim_end_matches('-').to_owned(),
            ..Listener::default()
        };
        let table = &mut listener.table;
        table.cite(self.head);
        if let Some(line) = settings.line("-U") {
            listener.protocol = Protocol::Udp;
            table.cite(line);
        } else if let Some(line) = settings.line("http").or(settings.line("dummy")) {
            listener.protocol = Protocol::Http;
            line.note(
                Status::Changed,
                "all traffic must be HTTP, and a client's own X-Forwarded-For is replaced",
            );
        }
        let (max, line) = self.number_or("conn_max", 500);
        table.set(key!("max_connections"), max, line);
        let (idle_s, line) = self.number_or("idle_timeout", 0);
        if idle_s > 0 || listener.protocol != Protocol::Udp {
            table.set(key!("idle_timeout"), duration(idle_s * 1_000), line);
        }
        if let Some((length, line)) =
            settings.number("-q").filter(|_| listener.protocol != Protocol::Udp)
        {
            table.set(key!("backlog"), length, line);
        }
        if settings.line("-E").is_some() {
            self.tls(&mut listener);
        }
        listener
    }

    fn tls(&self, listener: &mut Listener) {
        let files = |keys: &[(&str, &'static str)]| {
            let mut table = Table::default();
            for (line, key) in
                keys.iter().filter_map(|(name, key)| Some((self.settings.line(name)?, key)))
            {
                table.set(*key, self.source.absolute(line.word(1)), line);
            }
            table
        };
        listener.certificates.push(files(&[("-E", key!("cert")), ("-K", key!("key"))]));
        let folder = files(&[("ssl_sni_path", key!("directory"))]);
        if folder.has_keys() {
            listener.certificates.push(folder);
        }
        if let Some(line) = self.settings.line("-R").filter(|_| self.settings.line("-G").is_some())
        {
            listener.table.extend(&files(&[("-G", key!("tls.client_ca"))]));
            listener.table.set(key!("tls.client_certificate"), "required", line);
        } else if let Some(line) = self.settings.line("-G") {
            line.note(
                Status::Missing,
                "without -R it verifies no client; append intermediate certificates to the file of -E",
            );
        }
        if let Some(line) = self.settings.line("no_tlsv1.2") {
            listener.table.set(key!("tls.min_version"), "1.3", line);
        }
    }

    /// The local response that all clients get instead of a server, if any.
    fn response(&self) -> Option<Table> {
        let unverified = self.settings.line("-R").filter(|_| self.settings.line("-G").is_none());
        let unknown = self.settings.unknown.map(|line| Table::closed(line, UNKNOWN_DIRECTIVE_NOTE));
        unknown
            .or_else(|| {
                unverified.map(|line| {
                    Table::closed(line, "name a file with the authorities of clients, by -G")
                })
            })
            .or_else(|| self.settings.line("dummy").map(|line| Table::response(200, line)))
    }

    fn routes(&self, listener: &mut Listener, draft: &mut DraftConfig) -> Result<(), Error> {
        let abuse = self.special_server("-B")?;
        let emergency = self.special_server("-e")?;
        let servers = self
            .settings
            .servers
            .values()
            .map(|server| self.target(server))
            .collect::<Result<Vec<_>, _>>()?;
        let (clients, line) = self.number_or("client_acl", 0);
        listener.table.cite(line);
        if abuse.is_none() && !self.is_local {
            self.settings.access(clients).write(&mut listener.table);
        }
        let name = &listener.name;
        let table = &mut listener.table;
        let mut admits = |case: &mut RequestCase, list| {
            let access = self.settings.access(list);
            let mut rules = Table::default();
            if self.is_local || access.is_open() || (list == clients && abuse.is_none()) {
                return true;
            }
            access.write(&mut rules);
            table.cite_all(&rules);
            case.holds(&RequestSet::networks(&access.admitted()), self.head)
        };
        listener.routes = explore(self.head, &mut |case| {
            if let Some(response) = self.response() {
                return response;
            }
            let mut pool = Pool { name: name.clone(), ..Pool::default() };
            // The emergency and abuse servers use access list 0, like all servers that name no
            // other.
            if admits(case, clients) {
                pool.table = self.pool();
                pool.targets.extend(
                    servers
                        .iter()
                        .flatten()
                        .filter(|(list, _)| admits(case, *list))
                        .map(|(_, target)| target.clone()),
                );
                if let Some((address, line)) = emergency
                    .as_ref()
                    .filter(|_| self.settings.line("stubborn").is_none() && admits(case, 0))
                {
                    pool.table.set(key!("emergency"), address, line);
                }
            } else if let Some((address, line)) = abuse.as_ref().filter(|_| admits(case, 0)) {
                pool.name.push_str("-abuse");
                pool.targets.push(Table::default());
                pool.targets[0].set(key!("address"), address, line);
            }
            if pool.targets.is_empty() && !pool.table.has(key!("emergency")) {
                return Table::response(403, self.head);
            }
            let mut route = Table::default();
            route.set(key!("pool"), draft.pool(pool), self.head);
            route
        })?;
        Ok(())
    }

    /// The address of the emergency server or the abuse server.
    fn special_server(&self, option: &str) -> Result<Option<(String, &Line)>, Error> {
        let Some(line) = self.settings.line(option) else { return Ok(None) };
        let parts = fields(line.word(1));
        let port = parts.get(1).unwrap_or(&self.port);
        Ok(Some((address(parts[0], port, line, self.source)?, line)))
    }

    /// A server's access list and its target; `None` if its slot is empty.
    fn target(&self, server: &Server<'_>) -> Result<Option<(u64, Table)>, Error> {
        let port = server.get("port").map_or(self.port, |(port, _)| port);
        let Some((host, line)) =
            server.get("address").filter(|(host, _)| *host != "0.0.0.0" && port != "0")
        else {
            return Ok(None);
        };
        for name in ["max", "hard", "weight", "prio"] {
            if let Some((word, line)) = server.get(name)
                && !word.is_empty()
                && number(word).is_none()
            {
                line.note(Status::Required, &format!("the server's `{name}` is not a number"));
            }
        }

        let value = |name| server.get(name).and_then(|(value, _)| number(value)).unwrap_or(0);
        let mut target = Table::default();
        server.values().for_each(|(_, line)| target.cite(line));
        target.set(key!("address"), address(host, port, line, self.source)?, line);
        if value("max") > 0 {
            target.set(key!("max_connections"), value("max").max(value("hard")), line);
            if value("hard") > value("max") {
                line.note(Status::Changed, "the hard limit applies to new clients, too");
            }
        }
        if let Some(by) = self.settings.line("prio") {
            target.set(key!("priority"), value("prio"), by);
        } else if let Some(by) = self.settings.line("weight") {
            target.set(key!("weight"), value("weight"), by);
        }
        if let Some((_, line)) = server.get("blacklist").filter(|_| value("blacklist") > 0) {
            line.note(
                Status::Missing,
                "the target is in use at once; see `evenkeel target disable`",
            );
        }
        Ok(Some((value("acl"), target)))
    }

    fn pool(&self) -> Table {
        let settings = &self.settings;
        let mut table = Table::default();
        table.cite(self.head);
        let hash = if settings.line("roundrobin").is_some() { "ip-port-hash" } else { "ip-hash" };
        let algorithms = [
            ("prio", "first"),
            ("weight", "least-connections"),
            ("hash", hash),
            ("roundrobin", "round-robin"),
        ];
        if let Some((line, ours)) =
            algorithms.into_iter().find_map(|(name, ours)| Some((settings.line(name)?, ours)))
        {
            table.set(key!("algorithm"), ours, line);
        }
        if let Some(line) = settings.line("roundrobin") {
            table.cite(line);
        } else {
            let (size, sized) = self.number_or("clients_max", 2_048);
            let (ttl_s, timed) = self.number_or("tracking", 0);
            table.set(key!("affinity.table_size"), size.max(MIN_TABLE_SIZE), sized);
            let ttl_s = if ttl_s == 0 { MAX_TRACKING_S } else { ttl_s.min(MAX_TRACKING_S) };
            table.set(key!("affinity.ttl"), duration(ttl_s * 1_000), timed);
        }
        let (timeout_s, line) = self.number_or("timeout", 3);
        table.set(key!("connect_timeout"), duration(timeout_s.max(1) * 1_000), line);
        match self.number_or("blacklist", 30) {
            (0, line) => table.set(key!("passive"), false, line),
            (time_s, line) => {
                let time = duration(time_s * 1_000);
                table.set(key!("passive.connect_errors"), 1, line);
                table.set(key!("passive.http_5xx_percent"), 0, line);
                table.set(key!("passive.eject_for"), time.clone(), line);
                table.set(key!("passive.max_eject_for"), time, line);
                table.set(key!("passive.max_ejected_percent"), 100, line);
            }
        }
        if let Some(line) = settings.line("stubborn") {
            table.set(key!("retry.attempts"), 0, line);
        }
        if let Some(line) = settings.line("source").or(settings.line("transparent")) {
            let source = if line.is("source") { line.word(1) } else { "client" };
            table.set(key!("source"), source, line);
        }
        table
    }
}
