//! `[pool.NAME.health]`: its keys, and how they are printed.

use std::num::NonZeroU16;
use std::time::Duration;

use evenkeel_types::Regex;

use super::agent_check::AgentCheck;
use super::checks::{Check, CheckKind, HealthTls, HttpCheck, Login, ProbeSpec, ReplicationRole};
use super::dns_types::{DnsCode, DnsRecord};
use super::payload::print_bytes;
use super::script::{ScriptStep, StepKeys};
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::secret::SecretKeys;
use evenkeel_schema::values::units::statuses_text;

section! {
    /// Active probes. Enabled by this table, by `health = true` in the pool, or by a path: `health
    /// = "/healthz"` means `check = "http"` with this `path`. Several checks are written as
    /// `[[pool.NAME.health]]`; a probe runs all of them at the same time, and all must pass. Probes
    /// are off by default because they add load to the targets.
    HEALTH: HealthKeys = "pool.NAME.health", alone check;
    pub struct HealthCheck, read(reader, probes: Option<Vec<ProbeSpec>>), validate;

    /// `tcp`: the target must accept a connection. `tls`: it must complete a TLS handshake with a
    /// valid certificate. `http`: it must respond as expected. `grpc`: its gRPC health service
    /// (`grpc.health.v1`) must report that `service` is serving. `redis`: it must respond to
    /// `PING`. `postgres` and `mysql`: it must accept sessions. `smtp`: it must send its greeting.
    /// `exec`: a program must exit with status 0. `dns`: it must respond to a query. `udp`: its
    /// port must not be unreachable, and it must reply if `expect` is set. Applications that embed
    /// [the library](../guides/library.md) can add `custom:NAME`.
    /// In a pool that serves only UDP, `tcp` means `udp` for a target that has never accepted a connection.
    /// Why this default: It works with every protocol. Use a health endpoint if you have one.
    check: CheckKind = word().or_text("tcp"),
        print |health, out| health.probes.iter().take(1).for_each(|first| first.print(out));
    /// HTTP: the path and query to request.
    /// Why this default: Every site has this path.
    path: Text = text("a path such as \"/healthz\"", MAX_URL_BYTES).or_text("/");
    /// HTTP: the method of the request.
    /// Why this default: Every server supports it, and the response has a body to check.
    method: Text = text("a method such as \"HEAD\"", 32).or_text("GET");
    /// HTTP: further headers of the request. A value may be a [secret](routing.md#secrets-in-headers).
    headers: Map = secret_map();
    /// HTTP and gRPC: the host to request. In a pool without TLS, also the name that the
    /// certificate must have if the probe uses TLS; other checks require TLS with this key. Without
    /// this key, the target's address, but a pool within a site requests the site's host.
    host: Text = text("a host name", 255);
    /// gRPC: the service to check, as `package.Service`. Without this key, the server as a whole.
    /// Why this default: Every gRPC health service reports on the server as a whole.
    service: Text = text("a service such as \"shop.v1.Orders\"", 255);
    /// In a pool without TLS: require TLS, and trust
    /// the authorities in these files. Without this key, those that the system trusts; `postgres`
    /// and `mysql` verify the certificate only with `ca` or `host`.
    /// Why this default: Clients usually trust the same authorities.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES).privileged();
    /// In a pool without TLS: require TLS, and
    /// present the client certificate in this file, in PEM format.
    certificate: CustomSyntax = form("a file with a certificate").privileged();
    /// The file with its private key, if it is not in the same file.
    key: CustomSyntax = form("a file with a private key").privileged();
    /// In a pool without TLS: require TLS, and with `false`, accept any certificate. Not for
    /// `postgres` and `mysql`.
    /// Why this default: Clients would reject an invalid certificate, too.
    verify: bool = flag(true);
    /// `tcp`: what to send and to expect after connecting, like HAProxy's `tcp-check`.
    script: TableArray<StepKeys> = many();
    /// `exec`: the program and its arguments, in which `{host}` and `{port}` stand for the target.
    /// No shell is involved, unless it is the program. It is killed after `timeout`. The probe
    /// fails if it would put a socket path with shell syntax into a script.
    command: List = one_or_list(&ValueKind::Text { what: "a program or an argument", max: MAX_PATH_BYTES }, MAX_ENTRIES).privileged();
    /// `redis`, `postgres` and `mysql`: the user to log in as. Without this key, `redis` uses the
    /// default user; the others use `evenkeel`, who need not exist unless the probe must log in.
    user: Text = text("the name of a user", 255);
    /// `redis`, `postgres` and `mysql`: the user's password, stored in `env` or `file` as for
    /// `[admin]`. The login must succeed, except for `postgres` without `role`.
    password: SubTable<SecretKeys> = one();
    /// `postgres` and `mysql`: the database to connect to. Without this key, `postgres` uses the one
    /// with the user's name, and `mysql` none. For `mysql`, the probe must be able to log in.
    database: Text = text("the name of a database", 255);
    /// `redis`, `postgres` and `mysql`: the role that the server must have in its replication; for
    /// `mysql`, a replica is a server with `read_only`. The probe must be able to log in. A target
    /// gets no traffic before its first probe, and only one primary is used at a time.
    /// Why this default: Most servers have no replicas, and querying the role may need a login.
    role: ReplicationRole = word().or_text("any");
    /// With `role = "primary"`, balance over all primaries, without a warning. Use it for shards or
    /// multi-primary replication. With several checks, it belongs to the first.
    /// Why this default: A second primary is usually a failed failover, and writes to both diverge.
    pub multi_primary: bool = flag(false);
    /// DNS: the name to query. Without this key, the root, to which most servers respond at least
    /// with `REFUSED`.
    query: Text = text("a domain name such as \"example.com\"", 253);
    /// DNS: the record type to query. Without this key, `A`.
    record: DnsRecord = word();
    /// UDP: the text to send. Without this key, or `send_hex`, an empty datagram.
    send: Text = prose(MAX_PROBE_BYTES);
    /// UDP: the bytes to send, in hexadecimal form.
    send_hex: Text = text("bytes such as \"0a ff\"", 4 * MAX_PROBE_BYTES);
    /// Probe this port instead of the target's.
    port: Option<u16> = count(1, 65_535);
    /// Use TLS if the pool does, or if a `postgres` or `mysql` server offers it. Set it to `false`
    /// if `port` is without TLS. Writing `tls = true` makes the other checks over TCP use TLS even
    /// if the pool does not.
    /// Why this default: Probes should find the same problems as real traffic, such as an expired
    /// certificate.
    tls: bool = flag(true);
    expect: SubTable<ExpectKeys> = one();
    /// Time from the start of one probe to the next, varied by up to a tenth. With several checks,
    /// this and the following keys belong to the first.
    /// Why this default: With `fall = 3`, a dead target is detected in 4 to 6 s, and passive checks
    /// are usually faster. HAProxy uses 2 s, too.
    pub interval: Duration = wait(seconds(2));
    /// The interval while a target is rising or falling, like HAProxy's `fastinter`. Without this
    /// key, `interval`.
    pub fast_interval: Option<Duration> = inherited_wait();
    /// The interval while a target is down, like HAProxy's `downinter`. Without this key,
    /// `interval`. While a pool has no available target, it is at most 250 ms, unless many pools
    /// share the server.
    pub down_interval: Option<Duration> = inherited_wait();
    /// The longest time for one probe. If a probe takes longer than `interval`, the next one begins
    /// when it ends. Without this key, 1 s; but a probe waits 5 s for an HTTP or gRPC response once it has
    /// connected, and for a UDP check without `expect`.
    pub timeout: Option<Duration> = inherited_wait();
    /// Consecutive successes after which a target that was down is up. The first probe of a new
    /// target decides at once.
    /// Why this default: A server that is still starting may pass one probe by chance.
    pub rise: u16 = count(1, MAX_STREAK).or(2);
    /// Consecutive failures after which a target that was up is down. The first probe of a new
    /// target decides at once.
    /// Why this default: Two lost packets are not an outage.
    pub fall: u16 = count(1, MAX_STREAK).or(3);
    /// When probes mark a target as down, close its TCP connections and abort its HTTP requests
    /// (`target-down`), like HAProxy's `on-marked-down shutdown-sessions`. A reload that changes
    /// this key affects only later connections and requests.
    /// Why this default: A server often fails its probes on purpose, to finish its work before it
    /// stops.
    pub close_on_down: bool = flag(false);
    /// When a target with a lower `priority` number is up again, close the TCP connections and abort
    /// the HTTP requests of its backups and of the emergency target (`failback`), like HAProxy's
    /// `on-marked-up shutdown-backup-sessions`. Affinity then keeps no client on a backup. A reload
    /// that sets this key affects only later connections and requests.
    /// Why this default: A backup that works can finish what it has begun.
    pub close_on_failback: bool = flag(false);
    /// HTTP: a target whose health page responds with this status passes the check, but drains: it
    /// serves only clients with affinity. HAProxy's `disable-on-404` does that for 404.
    pub drain_status: Option<u16> = count(200, 599);
    pub agent_check: Option<AgentCheck> = one();

    /// The checks of one probe, run concurrently; all must pass. At least one.
    pub probes: Vec<ProbeSpec> => probes?;
}

table! {
    /// The expected response to a probe.
    EXPECT: ExpectKeys = "pool.NAME.health.expect", alone status;

    /// HTTP: accepted status codes.
    /// Why this default: A redirect, for example to a login page, shows that the server works.
    status: List = one_or_list(
        &ValueKind::CustomSyntax { what: "a status such as \"200\", \"200-299\" or \"200-204,301\"" }, MAX_ENTRIES)
        .or_text("200-399");
    /// Text that the first 64 KiB of the body, or the reply to a UDP probe, must contain. For UDP,
    /// an empty text accepts any reply.
    body: Text = prose(MAX_TEXT_BYTES);
    /// HTTP: a regular expression that must match somewhere in the first 64 KiB of the body.
    regex: Text = prose(1 << 10);
    /// UDP: bytes that the reply must contain, in hexadecimal form.
    hex: Text = text("bytes such as \"0a ff\"", 4 * MAX_PROBE_BYTES);
    /// DNS: accepted response codes. Without this key, all but `SERVFAIL`; with `address`,
    /// `NOERROR`.
    code: List = one_or_list(&ValueKind::Keyword { words: keywords::<DnsCode>, later: &[] }, DnsCode::ALL.len());
    /// DNS: an address that the answer must contain.
    address: CustomSyntax = form("an address such as \"192.0.2.1\"");
}

/// A healthy target accepts a connection within this time, and a database responds.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);
/// A busy site may need this long for a page. The kernel reports a machine that is off after three seconds.
const PATIENT_TIMEOUT: Duration = Duration::from_secs(5);

impl HealthCheck {
    /// The longest time for a probe's connection attempt.
    pub fn connect_timeout(&self) -> Duration {
        self.timeout.unwrap_or(DEFAULT_TIMEOUT)
    }

    /// The longest time for a whole probe. `is_for_udp`: its pool serves only UDP.
    pub fn probe_timeout(&self, is_for_udp: bool) -> Duration {
        let is_patient = self.probes.iter().any(|probe| match probe.check {
            Check::Http(_) | Check::Grpc { .. } | Check::Udp { expect: None, .. } => true,
            Check::Tcp => is_for_udp && probe.port.is_none(),
            _ => false,
        });
        self.timeout.unwrap_or(if is_patient { PATIENT_TIMEOUT } else { DEFAULT_TIMEOUT })
    }

    /// One check with this timeout, for probes that no configuration asks for.
    pub fn single(check: Check, timeout: Duration) -> Self {
        Self {
            probes: vec![ProbeSpec { check, port: None, tls: true, own_tls: None }],
            interval: timeout,
            fast_interval: None,
            down_interval: None,
            timeout: Some(timeout),
            rise: 1,
            fall: 1,
            multi_primary: false,
            close_on_down: false,
            close_on_failback: false,
            drain_status: None,
            agent_check: None,
        }
    }

    /// The role that targets must have.
    pub fn role(&self) -> ReplicationRole {
        let mut roles = self.probes.iter().map(|probe| match &probe.check {
            Check::Redis { role, .. }
            | Check::Postgres { role, .. }
            | Check::Mysql { role, .. } => *role,
            _ => ReplicationRole::Any,
        });
        roles.find(|role| *role != ReplicationRole::Any).unwrap_or_default()
    }

    /// Whether a passed probe shows that the target replies on the port that clients use.
    pub fn speaks_protocol(&self) -> bool {
        self.probes.iter().any(|probe| {
            let is_opaque = matches!(
                probe.check,
                Check::Tcp | Check::Tls | Check::Udp { .. } | Check::Exec { .. } | Check::Custom(_)
            );
            probe.port.is_none() && !is_opaque
        })
    }

    /// The TLS settings of the checks that have their own.
    pub fn own_tls(&self) -> impl Iterator<Item = &HealthTls> {
        self.probes.iter().filter_map(|probe| probe.own_tls.as_deref())
    }

    /// Whether the result of a probe can end the work of a target at once.
    pub fn closes_connections(&self) -> bool {
        self.close_on_down || self.close_on_failback || self.role() != ReplicationRole::Any
    }

    /// Whether only one primary may be used at a time.
    pub fn has_single_primary(&self) -> bool {
        self.role() == ReplicationRole::Primary && !self.multi_primary
    }

    fn validate(&self, reader: &Reader<'_, HealthKeys>) {
        let has_http_check = self.probes.iter().any(|probe| matches!(probe.check, Check::Http(_)));
        if self.drain_status.is_some() && !has_http_check {
            let message = "`drain_status` is only for check = \"http\"";
            reader.conflict(HEALTH.drain_status, message, "add such a check, or remove it");
        }
        if self.multi_primary && self.role() != ReplicationRole::Primary {
            let message = "`multi_primary` has no effect without role = \"primary\"";
            reader.conflict(HEALTH.multi_primary, message, "add the role, or remove it");
        }
    }

    /// Adds it to its pool: a table for one check, and a list for several.
    pub(crate) fn print_as<T, V>(&self, key: Key<T, V>, pool: &mut TableEntries) {
        let [_, others @ ..] = &self.probes[..] else { return };
        if others.is_empty() {
            return pool.put_table(key.definition, true, |out| self.print(out));
        }
        let first = Value::inline(|out| self.print(out));
        let others = others.iter().map(|probe| Value::inline(|out| probe.print(out)));
        pool.push(key, Value::List([first].into_iter().chain(others).collect()), false);
    }
}

impl ProbeSpec {
    fn print(&self, out: &mut TableEntries) {
        out.text(HEALTH.check, self.check.as_str());
        match &self.check {
            Check::Tcp | Check::Tls | Check::Smtp | Check::Custom(_) => {}
            Check::Grpc { service, host } => {
                out.maybe_text(HEALTH.host, host.as_ref());
                out.maybe_text(HEALTH.service, Some(service).filter(|service| !service.is_empty()));
            }
            Check::Script(steps) => {
                out.push(HEALTH.script, Value::tables(steps, ScriptStep::print), false);
            }
            Check::Http(check) => http(out, check),
            Check::Dns { query, record, codes, address } => {
                out.maybe_text(HEALTH.query, Some(query).filter(|query| !query.is_empty()));
                out.maybe_text(HEALTH.record, (*record != DnsRecord::A).then_some(record.as_str()));
                let mut expect = TableEntries::inline();
                expect.texts(EXPECT.code, codes.iter().map(|code| code.as_str()));
                expect.maybe_text(EXPECT.address, *address);
                let is_default = expect.entries.iter().all(|entry| entry.is_default);
                out.push(HEALTH.expect, expect.table(), is_default);
            }
            Check::Udp { send, expect: expected } => {
                if !send.is_empty() {
                    print_bytes(out, HEALTH.send, HEALTH.send_hex, send);
                }
                let mut expect = TableEntries::inline();
                if let Some(expected) = expected {
                    print_bytes(&mut expect, EXPECT.body, EXPECT.hex, expected);
                }
                out.push(HEALTH.expect, expect.table(), expected.is_none());
            }
            Check::Exec { command } => out.texts(HEALTH.command, command),
            Check::Redis { login: known, role } => login(out, known, *role),
            Check::Postgres { login: known, database, role }
            | Check::Mysql { login: known, database, role } => {
                login(out, known, *role);
                out.maybe_text(HEALTH.database, database.as_ref());
            }
        }
        let needs_tls_key = self.own_tls.as_ref().is_some_and(|own| !self.print_tls(own, out));
        out.put(HEALTH.port, &self.port.map(NonZeroU16::get));
        out.push(HEALTH.tls, Value::Plain(self.tls.to_string()), self.tls && !needs_tls_key);
    }

    /// Returns whether the check or the printed keys imply TLS.
    fn print_tls(&self, own: &HealthTls, out: &mut TableEntries) -> bool {
        let files = own.certificate.as_ref();
        let is_request = matches!(self.check, Check::Http(_) | Check::Grpc { .. });
        let host = own.host.as_ref().filter(|_| !is_request);
        out.maybe_text(HEALTH.host, host);
        out.texts(HEALTH.ca, &own.ca);
        out.maybe_text(HEALTH.certificate, files.map(|files| &files.cert));
        out.maybe_text(HEALTH.key, files.and_then(|files| files.key.as_ref()));
        if matches!(self.check, Check::Postgres { .. } | Check::Mysql { .. }) {
            return true;
        }
        out.put(HEALTH.verify, &own.client.settings().authorities.is_some());
        self.check == Check::Tls || host.is_some() || !own.ca.is_empty() || files.is_some()
    }
}

fn login(out: &mut TableEntries, login: &Login, role: ReplicationRole) {
    out.maybe_text(HEALTH.user, login.user.as_ref());
    if let Some(from) = &login.password_from {
        out.push(HEALTH.password, from.to_value(), false);
    }
    out.put(HEALTH.role, &role);
}

fn http(out: &mut TableEntries, check: &HttpCheck) {
    out.text(HEALTH.path, &check.path);
    out.text(HEALTH.method, &check.method);
    let headers =
        check.headers.iter().map(|(name, value)| (name.clone(), Value::Text(value.clone())));
    let secrets =
        check.secret_headers.iter().map(|header| (header.name.clone(), header.source.to_value()));
    let headers: Vec<_> = headers.chain(secrets).collect();
    let is_empty = headers.is_empty();
    out.push(HEALTH.headers, Value::Table(headers), is_empty);
    out.maybe_text(HEALTH.host, check.host.as_ref());
    let mut expect = TableEntries::inline();
    expect.text(EXPECT.status, &statuses_text(&check.status));
    expect.maybe_text(EXPECT.body, check.body.as_ref());
    expect.maybe_text(EXPECT.regex, check.regex.as_ref().map(Regex::as_str));
    let is_default = expect.entries.iter().all(|entry| entry.is_default);
    out.push(HEALTH.expect, expect.table(), is_default);
}
