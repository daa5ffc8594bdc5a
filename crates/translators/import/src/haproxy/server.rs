//! Translates the options of one server.

use super::sections::{Proxy, Sections};
use super::syntax::{address, bind_address, first_option, options, ports};
use crate::draft::NameLookup;
use crate::statement::{Line, Status};
use crate::table::Table;
use crate::values::{duration, has_host_name, milliseconds, number};

/// How the options of a server begin that decide neither its traffic nor its health.
const TUNING: &str = "cipher curves force-tls max-reuse maxqueue minconn no-ssl no-tls on-error \
    pool- resolve- ssl- tcp-ut tfo tls-tickets allow-0rtt";

/// The port for servers that have none.
#[derive(Clone, Copy)]
pub(super) struct ListenPort {
    number: u64,
    /// The listener has further ports, and each client's own is used.
    varies: bool,
}

impl ListenPort {
    /// `only` is the port of the listener, if it has just one.
    pub(super) fn new(only: Option<u64>, frontend: &Proxy) -> Option<Self> {
        if let Some(number) = only {
            return Some(Self { number, varies: false });
        }

        let mut addresses =
            frontend.all("bind").into_iter().flat_map(|line| line.word(1).split(','));
        let first = addresses.find_map(|word| ports(&bind_address(word)?))?;
        Some(Self { number: u64::from(*first.start()), varies: true })
    }
}

/// The options of a server, grouped by where they go in our configuration.
#[derive(Default)]
pub(super) struct Server {
    pub(super) target: Table,
    /// Keys of the pool on which all its servers must agree.
    pub(super) transport: Table,
    /// The other keys of the pool.
    pub(super) shared: Table,
    pub(super) health: Table,
    pub(super) probe_tls: Table,
    /// Empty without `agent-check`.
    pub(super) agent: Table,
    has_agent: bool,
    /// The value of `observe`.
    observed_layer: String,
    error_limit: u64,
    /// What `probe_tls` is if a `connect` rule asks for TLS.
    pub(super) connect_tls: Table,
    pub(super) lookup: Option<NameLookup>,
    /// `check-ssl` or `no-check-ssl`.
    checks_with_tls: Option<bool>,
    checks_with_proxy_header: bool,
    pub(super) interval_ms: u64,
    pub(super) is_checked: bool,
    pub(super) is_backup: bool,
    is_tls: bool,
    pub(super) is_disabled: bool,
}

impl Server {
    pub(super) fn new(
        sections: &Sections<'_>,
        defaults: &[&Line],
        line: &Line,
        port: Option<ListenPort>,
    ) -> Result<Self, Table> {
        let mut server = Self { interval_ms: 2_000, error_limit: 10, ..Self::default() };
        let written = line.word(first_option(line) - 1);
        // The SRV records of such a name have the ports.
        let is_service = line.is("server-template") && written.starts_with('_');
        let complete = if is_service {
            written.split(':').next().map(str::to_owned)
        } else {
            address(written)
        };
        let lacks_port = complete.is_none() && !written.contains(':');
        let port = if lacks_port { port } else { None };
        if port.is_some_and(|port| port.varies) {
            server.transport.set(key!("keep_port"), true, line);
        }
        let address = complete
            .or_else(|| address(&format!("{written}:{}", port?.number)))
            .filter(|address| !address.starts_with("0.0.0.0:"))
            .ok_or_else(|| Table::closed(line, "a target needs a fixed address and port"))?;
        server.target.set(key!("address"), &address, line);
        server.lookup = has_host_name(&address)
            .then(|| NameLookup { nameservers: Vec::new(), line: line.clone() });
        let lax = sections.global("ssl-server-verify none");
        server.transport.set(key!("tls.verify"), lax.is_none(), lax.unwrap_or(line));
        for (line, first) in
            defaults.iter().map(|line| (*line, 1)).chain([(line, first_option(line))])
        {
            for (name, value) in options(&line.rest(first)) {
                if server.option(sections, name, value, line).is_none() {
                    let is_tuning = TUNING.split_whitespace().any(|start| name.starts_with(start));
                    let status = if is_tuning { Status::Missing } else { Status::Required };
                    line.note(status, &format!("`{name}` is not translated"));
                }
            }
        }
        if !server.has_agent {
            server.agent = Table::default();
        }
        server.probe_transport(line);
        server.observe_traffic(line);
        let uses_tls = server.is_tls || (server.is_checked && server.checks_with_tls == Some(true));
        if uses_tls
            && server.transport.flag(key!("tls.verify")) == Some(true)
            && !server.transport.has(key!("tls.server_name"))
            && !server.transport.has(key!("tls.server_name_from_host"))
        {
            // HAProxy checks no name then, and few certificates have an IP address.
            line.note(
                if server.lookup.is_some() { Status::Changed } else { Status::Required },
                "the certificate must also name the target; set `verifyhost` if it has another name",
            );
        }
        if !server.is_tls {
            server.transport.unset(key!("tls"));
        } else if server.transport.flag(key!("tls.verify")) == Some(false) {
            server.transport.unset(key!("tls.ca"));
        }
        if server.is_disabled {
            server.target.set(key!("weight"), 0, line);
        }
        Ok(server)
    }

    fn observe_traffic(&mut self, line: &Line) {
        if self.observed_layer.starts_with("layer") {
            self.shared.set(key!("passive.connect_errors"), self.error_limit, line);
            line.note(
                Status::Changed,
                "after `error-limit` errors, the target is ejected for `passive.eject_for`",
            );
        }
        if self.observed_layer == "layer7" {
            self.shared.set(key!("passive.consecutive_5xx"), self.error_limit, line);
        }
    }

    /// HAProxy's checks connect like the traffic, unless they have their own port.
    fn probe_transport(&mut self, line: &Line) {
        let inherits = !self.target.has(key!("health_port"));
        let verifies = self.transport.flag(key!("tls.verify")) == Some(true);
        for (from, to) in [
            (key!("tls.verify"), key!("health.verify")),
            (key!("tls.certificate"), key!("health.certificate")),
            (key!("tls.ca"), key!("health.ca")),
            (key!("tls.server_name"), key!("health.host")),
        ] {
            if let Some(value) = self.transport.value(from)
                && (verifies || from != key!("tls.ca"))
                && !self.is_tls
            {
                self.connect_tls.set(to, value.clone(), line);
            }
        }
        match (self.checks_with_tls.unwrap_or(self.is_tls && inherits), self.is_tls) {
            (false, true) => self.probe_tls.set(key!("health.tls"), false, line),
            (true, false) => self.probe_tls.extend(&self.connect_tls),
            _ => {}
        }
        let sends_header = self.transport.has(key!("send_proxy_protocol"));
        if self.is_checked && self.checks_with_proxy_header && !(sends_header && inherits) {
            line.note(Status::Required, "probes send a PROXY header only where the traffic does");
        }
    }

    fn option(
        &mut self,
        sections: &Sections<'_>,
        name: &str,
        value: &str,
        line: &Line,
    ) -> Option<()> {
        let time = || milliseconds(value, 1).map(duration);
        match (name, value) {
            ("maxconn", "0") | ("cookie" | "id" | "init-addr", _) | ("alpn", "http/1.1") => {}
            ("weight", _) => self.target.set(key!("weight"), number(value)?, line),
            ("maxconn", _) => self.target.set(key!("max_connections"), number(value)?, line),
            ("check" | "no-check", _) => self.is_checked = name == "check",
            ("backup" | "no-backup", _) => self.is_backup = name == "backup",
            ("ssl" | "no-ssl", _) => self.is_tls = name == "ssl",
            ("disabled" | "enabled", _) => self.is_disabled = name == "disabled",
            ("check-ssl" | "no-check-ssl", _) => self.checks_with_tls = Some(name == "check-ssl"),
            ("resolvers", _) => {
                let section = sections.resolvers(value)?;
                let Some(lookup) = &mut self.lookup else { return Some(()) };
                let lines = section.all("nameserver");
                lookup.nameservers =
                    lines.iter().map(|line| address(line.word(2))).collect::<Option<_>>()?;
                lookup.line = section.clone();
                lines.iter().for_each(|line| drop(line.cite()));
                for line in section.all("hold, timeout, resolve_retries") {
                    line.note(
                        Status::Changed,
                        "names are looked up when their TTL expires; see `[resolver]`",
                    );
                }
            }
            ("agent-check" | "no-agent-check", _) => self.has_agent = name == "agent-check",
            ("agent-port", _) => {
                self.agent.set(key!("health.agent_check.port"), number(value)?, line);
            }
            ("agent-send", _) => self.agent.set(key!("health.agent_check.send"), value, line),
            ("agent-inter", _) => line.note(Status::Changed, "the agent is asked with each probe"),
            ("check-send-proxy", _) => self.checks_with_proxy_header = true,
            ("port", _) => self.target.set(key!("health_port"), number(value)?, line),
            ("fastinter", _) => self.health.set(key!("health.fast_interval"), time()?, line),
            ("downinter", _) => self.health.set(key!("health.down_interval"), time()?, line),
            ("rise", _) => self.health.set(key!("health.rise"), number(value)?, line),
            ("fall", _) => self.health.set(key!("health.fall"), number(value)?, line),
            ("inter", _) => {
                self.interval_ms = milliseconds(value, 1)?;
                self.health.set(key!("health.interval"), duration(self.interval_ms), line);
            }
            ("on-marked-down", "shutdown-sessions") => {
                self.health.set(key!("health.close_on_down"), true, line);
            }
            ("on-marked-up", "shutdown-backup-sessions") => {
                self.health.set(key!("health.close_on_failback"), true, line);
            }
            ("pool-max-conn", _) => self.shared.set(key!("max_idle"), number(value)?, line),
            ("observe", _) => value.clone_into(&mut self.observed_layer),
            ("error-limit", _) => self.error_limit = number(value)?,
            ("slowstart", _) => self.shared.set(key!("slow_start"), time()?, line),
            _ => return self.transport_option(sections, name, value, line),
        }
        Some(())
    }

    fn transport_option(
        &mut self,
        sections: &Sections<'_>,
        name: &str,
        value: &str,
        line: &Line,
    ) -> Option<()> {
        match (name, value) {
            ("send-proxy", _) => self.transport.set(key!("send_proxy_protocol"), "v1", line),
            ("send-proxy-v2", _) => self.transport.set(key!("send_proxy_protocol"), "v2", line),
            ("proto" | "alpn", "h2") => self.transport.set(key!("protocol"), "http2", line),
            ("alpn", "h2,http/1.1") => self.transport.set(key!("protocol"), "auto", line),
            ("verify", _) => self.transport.set(key!("tls.verify"), value != "none", line),
            ("ca-file", "@system-ca") => self.transport.unset(key!("tls.ca")),
            ("ca-file", _) => {
                self.transport.set(key!("tls.ca"), sections.path("ca-base", value), line);
            }
            ("crt", _) => {
                self.transport.set(key!("tls.certificate"), sections.path("crt-base", value), line);
            }
            ("verifyhost", _) => self.transport.set(key!("tls.server_name"), value, line),
            ("ssl-min-ver", "TLSv1.3") | ("force-tlsv13", _) => {
                self.transport.set(key!("tls.min_version"), "1.3", line);
            }
            ("sni", _) if is_host(value) => {
                self.transport.set(key!("tls.server_name_from_host"), true, line);
            }
            ("sni", _) => self.transport.set(
                key!("tls.server_name"),
                value.strip_prefix("str(")?.strip_suffix(')')?,
                line,
            ),
            _ => return None,
        }
        Some(())
    }
}

/// Returns true for a sample fetch of the request's host.
fn is_host(fetch: &str) -> bool {
    let fetch = fetch.to_ascii_lowercase();
    let converter = fetch.trim_start_matches("req.").strip_prefix("hdr(host)");
    matches!(converter, Some("" | ",lower" | ",host_only" | ",field(1,:)"))
}
