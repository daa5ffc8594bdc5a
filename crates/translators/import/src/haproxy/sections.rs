//! Frontends and backends with their defaults, and the keywords that are not translated.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::conditions::{Acls, Condition};
use super::users::Users;
use crate::statement::Status::{Changed, Closed, Missing, Required, Unneeded};
use crate::statement::{Error, Line, NoteRule, Source, UNKNOWN_DIRECTIVE_NOTE};
use crate::table::MAX_TIMEOUT_MS;
use crate::values::milliseconds;

/// The keywords of rules, which may end with a condition.
pub(super) const RULES: &str = "http-request, http-response, http-after-response, tcp-request connection, tcp-request session, \
    tcp-request content, redirect, use_backend, use-server";

/// The other keywords that are translated.
const SETTINGS: &str = "bind, mode http, mode tcp, acl, default_backend, server, server-template, default-server, balance, hash-type, cookie, \
    stick, stick-table, retries, retry-on, maxconn, backlog, source, monitor-uri, compression algo, compression type, disabled, \
    enabled, timeout connect, timeout client, timeout server, timeout queue, timeout check, timeout tunnel, \
    timeout http-request, timeout http-keep-alive, option httpchk, http-check, option redis-check, option pgsql-check, \
    option mysql-check, option smtpchk, option forwardfor, option httplog, option tcplog, option allbackups, no option, \
    option tcp-check, tcp-check, option ssl-hello-chk, errorfile, option abortonclose, option originalto, unique-id-header, \
    option external-check, external-check, filter bwlim-*";

pub(super) const GLOBAL_NOTES: &[NoteRule] = &[
    (
        Unneeded,
        "daemon, master-worker, pidfile, ulimit-n, log, log-*",
        "this is left to the service manager",
    ),
    (
        Required,
        "setenv, presetenv, resetenv, unsetenv",
        "rules are read with the environment of the import; set the variable there",
    ),
    (Unneeded, "external-check, insecure-fork-wanted", "a probe may run a program without this"),
    (Changed, "stats", "the admin API replaces it, at 127.0.0.1:9900"),
    (
        Changed,
        "ssl-default-*, ssl-dh-param-file",
        "TLS 1.2 and 1.3 are used, with all ciphers that are secure",
    ),
    (
        Unneeded,
        "tune.*, cpu-map, zero-warning, strict-limits, spread-checks, default-path config, quiet, node, description",
        "it tunes HAProxy",
    ),
];

const PROXY_NOTES: &[NoteRule] = &[
    (Changed, "http-reuse never", "each request gets a new connection to its server"),
    (
        Changed,
        "option accept-invalid-http-response, option accept-unsafe-violations-in-http-response",
        "see `lenient` of pools for what is accepted",
    ),
    (Required, "option accept-*", "invalid requests are rejected"),
    (Required, "option persist", "the clients of a target that is down move to another one"),
    (Unneeded, "log, no log", "logs go to standard output and standard error"),
    (
        Unneeded,
        "option redispatch, option http-keep-alive, http-reuse, tcp-request inspect-delay",
        "Evenkeel does this automatically",
    ),
    (
        Unneeded,
        "description, id, dynamic-cookie-key, fullconn, option dontlog*, option log*, option splice-*, option tcp-smart-*, option tcpka, option clitcpka, \
         option srvtcpka, option contstats, option socket-stats, option http-ignore-probes, option prefer-last-server",
        "it tunes HAProxy",
    ),
    (
        Changed,
        "option http-server-close, option httpclose",
        "this closes only connections to servers, and only if their backend has the option",
    ),
    (Changed, "stats", "the dashboard replaces the page, at the address of the admin API"),
    (Missing, "errorloc*, errorfiles, http-error", "see docs/guides/error-pages.md"),
    (
        Missing,
        "log-*, capture, unique-id-format, declare",
        "see `[access_log]` and `http.request_id`",
    ),
    (
        Required,
        "option ldap-check, option spop-check",
        "probes only connect; see docs/guides/health-checks.md",
    ),
    (
        Missing,
        "load-server-state-from-file, server-state-file-name",
        "the state of targets survives reloads and upgrades, but not restarts",
    ),
    (
        Required,
        "monitor, option forwarded, option http_proxy, option transparent",
        "there is no such setting",
    ),
    (Missing, "filter trace", "see `[log]`"),
    (Unneeded, "filter cache", "the cache needs no filter"),
    (
        Missing,
        "option checkcache, option disable-h2-upgrade, option h1-case-adjust-*, \
         option http-buffer-request, option http-no-delay, option http-pretend-keepalive, option http-use-*, option httpslog, \
         option idle-close-on-response, option independent-streams, option nolinger, option forceclose, \
         option http-tunnel, option http-restrict-req-hdr-names preserve, timeout, compression, filter compression, email-alert, rate-limit, hash-balance-factor",
        "there is no such setting",
    ),
];

pub(super) struct Sections<'a> {
    pub(super) global: Vec<Line>,
    pub(super) proxies: Vec<Proxy>,
    /// The positions of backends in `proxies`.
    backends: BTreeMap<String, usize>,
    resolvers: Vec<Line>,
    pub(super) peers: Vec<Line>,
    pub(super) caches: Vec<Line>,
    /// Whether each port needs a listener of its own, because the translation depends on the port.
    pub(super) reads_port: bool,
    pub(super) source: &'a dyn Source,
}

/// A `frontend`, `backend` or `listen`.
pub(super) struct Proxy {
    pub(super) head: Line,
    /// Its lines, after those of its `defaults`; without rules and ACLs.
    lines: Vec<Line>,
    pub(super) rules: Vec<(Line, Condition)>,
    /// The positions in `rules` of each keyword.
    keywords: BTreeMap<&'static str, Vec<usize>>,
    /// A line that is not understood, so that all requests must be rejected.
    pub(super) unknown: Option<Line>,
    pub(super) users: Rc<Users>,
}

impl<'a> Sections<'a> {
    pub(super) fn new(sections: &[Line], source: &'a dyn Source) -> Result<Self, Error> {
        let users = Rc::new(Users::new(sections));
        let mut global = Vec::new();
        let mut proxies = Vec::new();
        let mut defaults: Vec<(&str, Vec<Line>)> = Vec::new();
        for head in sections {
            if head.is("global") {
                global.extend_from_slice(head.children());
                continue;
            }
            if head.is("resolvers, cache, userlist") {
                continue;
            }
            if !head.is("defaults, frontend, backend, listen") {
                head.note(Missing, "this section is not translated");
                continue;
            }
            let inherited = match head.words()[..] {
                [.., "from", name] => {
                    let found = defaults.iter().rfind(|(known, _)| *known == name);
                    Some(found.ok_or_else(|| head.error("there are no such `defaults` above"))?)
                }
                [_, _, _, ..] => {
                    return Err(head.error("only a name may follow; write addresses with `bind`"));
                }
                _ => defaults.last().filter(|_| !head.is("defaults")),
            };
            let lines = [inherited.map_or(&[][..], |(_, lines)| lines), head.children()].concat();
            if head.is("defaults") {
                defaults.push((head.word(1), lines));
            } else if lines
                .iter()
                .rfind(|line| line.is("disabled, enabled"))
                .is_some_and(|line| line.is("disabled"))
            {
                head.note(Unneeded, "it is disabled");
            } else {
                proxies.push(Proxy::new(head, lines, Rc::clone(&users), source));
            }
        }
        let backends = proxies.iter().enumerate().filter(|(_, proxy)| !proxy.head.is("frontend"));
        let backends = backends.map(|(at, proxy)| (proxy.head.word(1).to_owned(), at)).collect();
        let resolvers = sections.iter().filter(|head| head.is("resolvers")).cloned().collect();
        let peers = sections.iter().filter(|head| head.is("peers")).cloned().collect();
        let caches = sections.iter().filter(|head| head.is("cache")).cloned().collect();
        let mut words =
            proxies.iter().flat_map(|proxy| &proxy.rules).flat_map(|(line, _)| line.words());
        let reads_port = words.any(|word| word.contains("%[dst_port]"))
            || proxies.iter().any(Proxy::needs_pool_per_port);
        Ok(Self { global, proxies, backends, resolvers, peers, caches, reads_port, source })
    }

    pub(super) fn resolvers(&self, name: &str) -> Option<&Line> {
        self.resolvers.iter().find(|head| head.word(1) == name)
    }

    pub(super) fn global(&self, phrases: &str) -> Option<&Line> {
        self.global.iter().rfind(|line| line.is(phrases))
    }

    pub(super) fn backend(&self, name: &str) -> Option<&Proxy> {
        self.backends.get(name).map(|at| &self.proxies[*at])
    }

    /// The path of a file, which may be relative to `crt-base` or `ca-base`.
    pub(super) fn path(&self, base: &str, file: &str) -> String {
        let Some(base) = self.global(base).filter(|_| !file.starts_with('/')) else {
            return self.source.absolute(file);
        };
        base.note(Unneeded, "paths are written in full");
        self.source.absolute(&format!("{}/{file}", base.word(1)))
    }
}

impl Proxy {
    fn new(head: &Line, mut lines: Vec<Line>, users: Rc<Users>, source: &dyn Source) -> Self {
        let acls = Acls::new(&lines, source);
        let rules: Vec<_> = lines
            .extract_if(.., |line| line.is(RULES))
            .map(|line| (line.clone(), acls.condition(&line)))
            .collect();
        lines.retain(|line| !line.is("acl"));
        let mut unknown = None;
        let is_known = |line: &Line| {
            line.is(SETTINGS) || line.remark(PROXY_NOTES).is_some() || line.remark_timeout()
        };
        for line in lines.iter().filter(|line| !is_known(line)) {
            line.note(Closed, UNKNOWN_DIRECTIVE_NOTE);
            unknown = Some(line.clone());
        }
        let positions = |keyword| (0..rules.len()).filter(|at| rules[*at].0.is(keyword)).collect();
        let keywords =
            RULES.split(',').map(|keyword| (keyword.trim(), positions(keyword))).collect();
        Self { head: head.clone(), lines, rules, keywords, unknown, users }
    }

    /// The rules with one of the keywords in [`RULES`].
    pub(super) fn rules(&self, keyword: &str) -> impl Iterator<Item = &(Line, Condition)> {
        self.positions(keyword).iter().map(|at| &self.rules[*at])
    }

    /// The positions of those in [`Self::rules`].
    pub(super) fn positions(&self, keyword: &str) -> &[usize] {
        self.keywords.get(keyword).map_or(&[], Vec::as_slice)
    }

    pub(super) fn all(&self, phrases: &str) -> Vec<&Line> {
        self.lines.iter().filter(|line| line.is(phrases)).collect()
    }

    /// The last of these lines, unless a `no option` follows it.
    pub(super) fn last(&self, phrases: &str) -> Option<&Line> {
        let at = self.lines.iter().rposition(|line| line.is(phrases))?;
        let undoes =
            |later: &Line| later.is("no option") && later.word(2) == self.lines[at].word(1);
        (!self.lines[at..].iter().any(undoes)).then(|| &self.lines[at])
    }

    /// Returns true if a server has no port, and `keep_port` cannot supply it. That key applies to a
    /// whole pool, and only to TCP.
    fn needs_pool_per_port(&self) -> bool {
        let servers = self.all("server");
        let with_port =
            servers.iter().filter(|line| line.word(2).contains([':', '/', '@'])).count();
        with_port < servers.len() && (with_port > 0 || self.is_http())
    }

    pub(super) fn is_http(&self) -> bool {
        self.last("mode").is_some_and(|line| line.word(1) == "http")
    }

    pub(super) fn timeout_ms(&self, name: &str) -> Option<(u64, Line)> {
        let line = self.last(&format!("timeout {name}"))?;
        // Zero means no limit.
        let ms =
            milliseconds(line.word(2), 1).map(|ms| if ms == 0 { MAX_TIMEOUT_MS + 1 } else { ms });
        if ms.is_none() {
            line.note(Required, "this time cannot be expressed; the default applies");
        }
        Some((ms?, line.clone()))
    }
}
