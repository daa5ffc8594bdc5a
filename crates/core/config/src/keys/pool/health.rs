//! `[pool.NAME.health]`.

use std::time::Duration;

use crate::checked::{DnsCode, DnsRecord, ReplicationRole};
use crate::keys::Secret;
use crate::keys::{CheckKind, ValueKind};
use crate::limits::{
    MAX_ENTRIES, MAX_PATH_BYTES, MAX_PROBE_BYTES, MAX_STREAK, MAX_TEXT_BYTES, MAX_URL_BYTES,
};
use crate::schema::keyword::keywords;
use crate::schema::table::table;
use crate::schema::value_spec::*;

table! {
    /// Active probes. Enabled by this table, by `health = true` in the pool, or by a path: `health
    /// = "/healthz"` means `check = "http"` with this `path`. Several checks are written as
    /// `[[pool.NAME.health]]`; a probe runs all of them at the same time, and all must pass. Probes
    /// are off by default because they add load to the targets.
    HEALTH: Health = "pool.NAME.health", alone check;

    /// `tcp`: the target must accept a connection. `tls`: it must complete a TLS handshake with a
    /// valid certificate. `http`: it must respond as expected. `grpc`: its gRPC health service
    /// (`grpc.health.v1`) must report that `service` is serving. `redis`: it must respond to
    /// `PING`. `postgres` and `mysql`: it must accept sessions. `smtp`: it must send its greeting.
    /// `exec`: a program must exit with status 0. `dns`: it must respond to a query. `udp`: its
    /// port must not be unreachable, and it must reply if `expect` is set. Applications that embed
    /// [the library](../guides/library.md) can add `custom:NAME`.
    /// Why this default: It works with every protocol. Use a health endpoint if you have one.
    check: CheckKind = word().or_text("tcp");
    /// HTTP: the path and query to request.
    /// Why this default: Every site has this path.
    path: Text = text("a path such as \"/healthz\"", MAX_URL_BYTES).or_text("/");
    /// HTTP: the method of the request.
    /// Why this default: Every server supports it, and the response has a body to check.
    method: Text = text("a method such as \"HEAD\"", 32).or_text("GET");
    /// HTTP: further headers of the request.
    headers: Map = map();
    /// HTTP and gRPC: the host to request. `tls`, `redis`, `postgres`, `mysql` and `smtp`, in a
    /// pool without TLS: require TLS, and this name in the certificate. Without this key, the
    /// target's address.
    host: Text = text("a host name", 255);
    /// gRPC: the service to check, as `package.Service`. Without this key, the server as a whole.
    /// Why this default: Every gRPC health service reports on the server as a whole.
    service: Text = text("a service such as \"shop.v1.Orders\"", 255);
    /// `tls`, `redis`, `postgres`, `mysql` and `smtp`, in a pool without TLS: require TLS, and trust
    /// the authorities in these files. Without this key, those that the system trusts; `postgres`
    /// and `mysql` verify the certificate only with `ca` or `host`.
    /// Why this default: Clients usually trust the same authorities.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES);
    /// `tls`, `redis`, `postgres`, `mysql` and `smtp`, in a pool without TLS: require TLS, and
    /// present the client certificate in this file, in PEM format.
    certificate: CustomSyntax = form("a file with a certificate");
    /// The file with its private key, if it is not in the same file.
    key: CustomSyntax = form("a file with a private key");
    /// `exec`: the program and its arguments, in which `{host}` and `{port}` stand for the target.
    /// No shell is involved, unless it is the program. It is killed after `timeout`. The probe
    /// fails if it would put a socket path with shell syntax into a script.
    command: List = one_or_list(&ValueKind::Text { what: "a program or an argument", max: MAX_PATH_BYTES }, MAX_ENTRIES);
    /// `redis`, `postgres` and `mysql`: the user to log in as. Without this key, `redis` uses the
    /// default user; the others use `evenkeel`, who need not exist unless the probe must log in.
    user: Text = text("the name of a user", 255);
    /// `redis`, `postgres` and `mysql`: the user's password, stored in `env` or `file` as for
    /// `[admin]`. The login must succeed, except for `postgres` without `role`.
    password: SubTable<Secret> = one();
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
    multi_primary: bool = flag(false);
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
    /// if `port` is without TLS.
    /// Why this default: Probes should find the same problems as real traffic, such as an expired
    /// certificate.
    tls: bool = flag(true);
    expect: SubTable<Expect> = one();
    /// Time from the start of one probe to the next, varied by up to a tenth. With several checks,
    /// this and the following keys belong to the first.
    /// Why this default: With `fall = 3`, a dead target is detected in 4 to 6 s, and passive checks
    /// are usually faster. HAProxy uses 2 s, too.
    interval: Duration = wait(seconds(2));
    /// The longest time for one probe; at most `interval`.
    /// Why this default: A healthy target responds within a second, and each probe ends before the
    /// next begins.
    timeout: Duration = wait(seconds(1));
    /// Consecutive successes after which a target that was down is up. The first probe of a new
    /// target decides at once.
    /// Why this default: A server that is still starting may pass one probe by chance.
    rise: u16 = count(1, MAX_STREAK).or(2);
    /// Consecutive failures after which a target that was up is down. The first probe of a new
    /// target decides at once.
    /// Why this default: Two lost packets are not an outage.
    fall: u16 = count(1, MAX_STREAK).or(3);
    /// When probes mark a target as down, close its TCP connections and abort its HTTP requests
    /// (`target-down`), like HAProxy's `on-marked-down shutdown-sessions`. A reload that changes
    /// this key affects only later connections and requests.
    /// Why this default: A server often fails its probes on purpose, to finish its work before it
    /// stops.
    close_on_down: bool = flag(false);
}

table! {
    /// The expected response to a probe.
    EXPECT: Expect = "pool.NAME.health.expect", alone status;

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
