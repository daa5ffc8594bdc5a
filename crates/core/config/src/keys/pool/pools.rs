//! `[pool.NAME]` and its tables.

use std::time::Duration;

use evenkeel_balance::Algorithm;
use evenkeel_http1::GrpcStatus;
use evenkeel_types::{ProxyVersion, TargetName, Weight};

use crate::checked::{PoolProtocol, TlsVersion};
use crate::keys::{Discover, Health, Table, ValueKind};
use crate::limits::{
    MAX_AFFINITY_CLIENTS, MAX_ATTEMPTS, MAX_CONNECTIONS, MAX_ENTRIES, MAX_HEAD_BYTES,
    MAX_HEADER_FIELDS, MAX_IDLE, MAX_IDLE_TIMEOUT, MAX_MIN_REQUESTS, MAX_PATH_BYTES, MAX_PENDING,
    MAX_PRIORITY, MAX_REPLAY_BYTES, MAX_STREAK, MAX_TARGETS, MIN_HEAD_BYTES,
};
use crate::schema::keyword::keywords;
use crate::schema::table::table;
use crate::schema::value_spec::*;

const ADDRESS: &str =
    "an address such as \"10.0.0.1:8080\", \"web1:8080\" or \"unix:/run/app.sock\"";

const HTTPS: &str = "write tls = true in the pool, or https:// in front of its targets' addresses";

table! {
    /// A named set of targets, and how to balance over them.
    POOL: Pool = "pool.NAME";

    /// How a target is chosen. Programs that use [the library](../guides/library.md) can add
    /// `custom:NAME`.
    /// Why this default: It is exact and reproducible. `p2c` and `least-connections` are better if
    /// the cost of requests varies widely.
    algorithm: Algorithm = word().or_text("round-robin");
    /// The targets, as addresses or tables. The list may be empty and be filled through the API. It
    /// may only be left out if the pool has `discover`.
    targets: List = list(&ValueKind::CustomSyntaxOr { what: ADDRESS, table: Target::SECTION }, MAX_TARGETS);
    discover: SubTable<Discover> = one();
    /// A target that is used only if no other is available.
    emergency: CustomSyntax = form(ADDRESS);
    /// The protocol for targets of HTTP listeners. `http2` works with and without TLS. `auto` lets
    /// the target choose between HTTP/2 and HTTP/1.1, and requires TLS.
    /// Why this default: Every server supports it, and it is fastest when each request has its own
    /// connection.
    protocol: PoolProtocol = word().or_text("http1").later(&[("https", HTTPS)]);
    /// The local address for connections to targets. `client`: the address of the client itself, so
    /// that targets see it without any protocol (transparent mode). That requires privileges and
    /// routes; `evenkeel doctor` checks them.
    source: CustomSyntax = form("an address of this machine such as \"192.168.0.5\", or \"client\"");
    /// Begin each connection to a target with a PROXY header of this version, which passes the
    /// client's address. Targets must expect it. Version 2 also passes the host name that the
    /// client requested by TLS, an id of its connection, and the TLVs of a proxy in front. Health
    /// checks send it, too, except to another `port`. An HTTP target connection then serves only
    /// one client connection.
    send_proxy_protocol: ProxyVersion = word();
    /// The longest time to connect to a target, including any TLS handshake.
    /// Why this default: It allows one retransmission of a lost SYN, after 1 s. A longer timeout
    /// slows every failover.
    connect_timeout: Duration = wait(seconds(2));
    /// HTTP: idle connections to targets are closed after this time.
    /// Why this default: It is below the 60 to 75 s of many servers, so the balancer closes first.
    /// If a server closes earlier (Node.js and Apache after 5 s), the `stale` retry applies.
    keep_alive_timeout: Duration = keep(seconds(30));
    /// HTTP: the most idle connections per target and worker.
    /// Why this default: Idle connections never outnumber recent concurrent requests, so targets
    /// can handle them. A limit below that concurrency causes constant reconnecting.
    max_idle: u16 = count(0, MAX_IDLE).or(1024);
    /// HTTP: the maximum size of a response head. Larger ones cause `answer-head-too-large` (502).
    /// Why this default: It is twice the limit for requests, since servers send many cookies and
    /// long security policies.
    max_head_bytes: u32 = size(MIN_HEAD_BYTES, MAX_HEAD_BYTES).or(32 << 10);
    /// HTTP: the maximum number of response header fields. More cause `answer-too-many-headers`
    /// (502).
    /// Why this default: It is twice the limit for requests, since servers may set many cookies.
    max_headers: u16 = count(1, MAX_HEADER_FIELDS).or(200);
    /// HTTP: accept responses with bare line feeds, folded header fields or padded chunk sizes, as
    /// old and embedded servers send them. Applies to probes, too.
    /// Why this default: Parsers disagree about such messages, which enables request smuggling.
    lenient: bool = flag(false);
    /// If no target is available, use those that are down according to probes.
    /// Why this default: Probes are rarely wrong about every target, and sending traffic to dead
    /// servers is the worse surprise.
    fail_open: bool = flag(false);
    /// With `fail_open`: use them as soon as less than this share of the targets is left, so that
    /// the rest is not overloaded (a panic threshold). Only targets with the priority that is
    /// serving count.
    /// Why this default: Only you know how few targets can carry the whole load.
    fail_open_below_percent: u8 = count(0, 100).or(0);
    /// A target that comes back, or joins a pool that is already serving, gets its full share of
    /// the traffic only after this time, so that its caches can fill: at first a tenth, then a
    /// tenth more with each tenth of the time.
    /// Why this default: Most servers run at full speed from the start.
    slow_start: Duration = keep(seconds(0)).zero_is("at once");
    tls: SwitchTable<PoolTls> = switch(false);
    affinity: SwitchTable<Affinity> = switch(false);
    health: SwitchTable<Health> = switch(false).or_form("a path such as \"/healthz\"").or_several();
    passive: SwitchTable<Passive> = switch(true);
    breaker: SwitchTable<Breaker> = switch(false);
    retry: SubTable<Retry> = one();
    limits: SubTable<Limits> = one();
}

table! {
    /// Targets that are listed outside of the configuration.
    LISTING: Listing = "";

    /// As in a pool.
    targets: List = list(&ValueKind::CustomSyntaxOr { what: ADDRESS, table: Target::SECTION }, MAX_TARGETS).required();
}

table! {
    /// A target with options: `{ address = "10.0.0.2:8080", weight = 3 }`.
    TARGET: Target = "pool.NAME.targets";

    /// A host name is a single target: it is looked up again when its TTL expires, and its
    /// addresses are tried in order until one accepts; those that recently did not respond are
    /// tried last. A trailing dot (`db.internal.:5432`) disables search domains. `http://` is
    /// optional; without a port it means port 80. `https://` enables TLS for the whole pool;
    /// without a port it means port 443.
    address: CustomSyntax = form(ADDRESS).required();
    /// Shown beside the address in `status`, `top` and the dashboard. `evenkeel target` and the API
    /// accept it instead of the address, if only one target of the pool has it.
    name: TargetName = form("a name such as \"web1\"");
    /// The target's share of the traffic, relative to the others; 0 drains it.
    /// Why this default: Targets get equal shares.
    weight: u16 = count(0, Weight::MAX as u64).or(1);
    /// Lower numbers are preferred: a higher one is used only if all lower ones are unavailable.
    /// Why this default: No target is a backup.
    priority: u16 = count(0, MAX_PRIORITY).or(0);
    /// The most concurrent connections (TCP) or requests (HTTP) over all workers. Without this key,
    /// there is no limit.
    max_connections: Option<u32> = count(1, MAX_CONNECTIONS);
}

table! {
    /// Uses TLS for connections to targets, including probes. Enabled by this table, or by `tls =
    /// true` in the pool. The files are read at every reload; if one is broken then, its last valid
    /// content stays in use. It is off by default because most targets are in the same network and
    /// do not use TLS.
    POOL_TLS: PoolTls = "pool.NAME.tls", alone ca;

    /// Verify the certificates of targets. Without verification, an attacker between us and a
    /// target can read and change everything.
    /// Why this default: Unverified TLS does not stop an active attacker. In nginx,
    /// `proxy_ssl_verify` is off by default.
    verify: bool = flag(true);
    /// Files with the certificates of trusted authorities, or of the targets themselves, in PEM
    /// format. Without this key, the authorities that the system trusts.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES);
    /// The host name to request (SNI) and to expect in the certificate. Without this key, each
    /// target's own name or address; `localhost` for a unix socket.
    server_name: Text = text("a host name", 255);
    /// A file with the certificate for targets that request one (mutual TLS), in PEM format.
    certificate: CustomSyntax = form("a file with a certificate");
    /// The file with its private key, if it is not in the same file.
    key: CustomSyntax = form("a file with a private key");
    /// The oldest TLS version to use.
    /// Why this default: Older versions are deprecated (RFC 8996), and not every server supports
    /// 1.3.
    min_version: TlsVersion = word().or_text("1.2");
    /// The protocols to offer by ALPN, most preferred first. Without this key, the pool's
    /// `protocol` decides; with `http1`, ALPN is not used, as most servers expect.
    alpn: List = one_or_list(&ValueKind::CustomSyntax { what: "a protocol such as \"http/1.1\"" }, MAX_ENTRIES);
}

table! {
    /// Sends each client to its previous target. Enabled by this table, or by `affinity = true` in
    /// the pool. It is off by default because it makes the load less even.
    AFFINITY: Affinity = "pool.NAME.affinity", alone by;

    /// What identifies a client. `client-ip`: its address. `cookie` (HTTP): a cookie that it gets
    /// with its first response, which also works after a restart, and behind other proxies.
    /// `header:NAME` (HTTP): the value of this header, such as a user or tenant; requests without
    /// it are balanced as usual.
    /// Why this default: It works with every protocol.
    by: CustomSyntax = form("\"client-ip\", \"cookie\" or \"header:NAME\"").or_text("client-ip");
    /// The name of the cookie. Without this key, `ek-` and the pool's name.
    /// Why this default: Pools on the same host need different cookies.
    cookie: Text = text("a name such as \"session-server\"", 64);
    secret: SubTable<AffinitySecret> = one();
    /// The most clients to remember; the least recently seen one is forgotten first. Values below
    /// 64 are deprecated, and are treated as 64.
    /// Why this default: It holds an hour's clients of a typical site in bounded memory.
    table_size: u32 = count(1, MAX_AFFINITY_CLIENTS).or(100_000);
    /// Clients are forgotten if they have not been seen for this long.
    /// Why this default: After an idle hour, the session has usually expired on the server, too.
    ttl: Duration = time(seconds(1), MAX_IDLE_TIMEOUT, seconds(3_600));
    /// Return to the first target when it is available again, instead of staying with the second.
    /// Why this default: A client that moved has its session on the new target, and moving back
    /// would lose it again.
    fail_back: bool = flag(false);
}

table! {
    /// Where the secret is stored that signs cookies: set exactly one of the two. Several nodes
    /// with the same secret accept each other's cookies. To replace the secret, write the new one
    /// in front of the old one, separated by white space: the first one signs, and all are
    /// accepted. Without a secret, cookies are valid until the process ends.
    AFFINITY_SECRET: AffinitySecret = "pool.NAME.affinity.secret";

    /// The environment variable that contains it.
    env: Text = text("the name of an environment variable", 256);
    /// The file that contains it.
    file: Text = text("a file name", MAX_PATH_BYTES);
}

table! {
    /// Ejects targets for a while if real traffic fails. Enabled unless `passive = false`; a target
    /// that always fails is still reported then (`failing`). It is on by default because a pool
    /// without probes must fail over, too.
    PASSIVE: Passive = "pool.NAME.passive";

    /// Consecutive failures (refused, timed out, or closed early) after which a target is ejected;
    /// 0: it is never ejected for them, but after three it is `failing`. A response timeout does
    /// not count if the target served other requests meanwhile, or if the other targets time out,
    /// too.
    /// Why this default: A healthy server does not refuse three connections in a row.
    connect_errors: u16 = count(0, MAX_STREAK).or(3);
    /// The share of 5xx responses within `window` at which a target is ejected; 0 disables this. If
    /// a UDP listener sets `answers`, a reply that does not arrive within two seconds counts like a
    /// 5xx response.
    /// Why this default: A server that fails half of its requests is broken, while a lower share
    /// may be one broken page.
    http_5xx_percent: u8 = count(0, 100).or(50);
    /// A target whose responses take this many times as long as the median of the pool's targets is
    /// ejected; 0 disables this. Only the time until a response begins counts, averaged over
    /// `window`, and no target is ejected for less than 10 ms.
    /// Why this default: Targets may differ in size or workload. For identical ones, 3 to 5 finds a
    /// bad disk or an overloaded host.
    slow_factor: u8 = count(0, 100).or(0);
    /// gRPC calls that end with one of these statuses count as 5xx responses.
    /// Why this default: They indicate unhandled exceptions, bugs and shutdowns. Others, such as
    /// `DEADLINE_EXCEEDED`, depend on the call.
    grpc_status: List = one_or_list(
        &ValueKind::Keyword { words: keywords::<GrpcStatus>, later: &[] }, GrpcStatus::ALL.len())
        .or_texts(&["UNKNOWN", "INTERNAL", "UNAVAILABLE"]);
    /// With fewer requests within `window`, the share of 5xx responses and the latency are ignored.
    /// Why this default: Of fewer requests, half may fail by chance.
    min_requests: u32 = count(1, MAX_MIN_REQUESTS).or(20);
    /// The period in which 5xx responses are counted.
    /// Why this default: It collects `min_requests` at a modest rate, and forgets old errors
    /// quickly.
    window: Duration = wait(seconds(10));
    /// The length of the first ejection; it doubles with each further one.
    /// Why this default: It is enough for a restart, and a wrong ejection does little harm. Envoy
    /// uses the same.
    eject_for: Duration = wait(seconds(30));
    /// The longest ejection; at least `eject_for`.
    /// Why this default: A repaired target returns by itself within minutes.
    max_eject_for: Duration = wait(seconds(300));
    /// The largest share of a pool's targets that may be ejected at the same time. The last
    /// available one is never ejected. A target that fails, but is not ejected for one of these
    /// reasons, is still used, and its state is `failing` until it has worked for a whole `window`.
    /// Why this default: If most targets fail, the cause is probably shared, and ejecting more
    /// would overload the rest.
    max_ejected_percent: u8 = count(0, 100).or(50);
}

table! {
    /// Cuts off a target that fails or is too slow, so that it can recover, even if no other target
    /// is left: its breaker opens (state `open`). Clients then get another target or, if there is
    /// none, a 503 (`breaker-open`). After a while the breaker is `half-open`: a few requests test
    /// the target, and decide whether the breaker closes or opens again. Enabled by this table, or
    /// by `breaker = true` in the pool. It is off by default because, unlike ejection, it can cut
    /// off the last target.
    BREAKER: Breaker = "pool.NAME.breaker";

    /// The share of failed requests within `window` at which the breaker opens; 0 disables this. A
    /// request fails if it gets a 5xx response, a status in `passive.grpc_status`, or no response.
    /// Why this default: It equals the threshold for ejection.
    error_percent: u8 = count(0, 100).or(50);
    /// The number of consecutive requests without a valid response at which the breaker opens; 0
    /// disables this.
    /// Why this default: It is higher than `passive.connect_errors`, so ejection comes first if
    /// there are other targets.
    failures_in_a_row: u16 = count(0, MAX_STREAK).or(5);
    /// HTTP: responses that begin later than this are slow. TCP: the same for connecting.
    /// Why this default: Only you know how long a response may take.
    slow_after: Duration = wait(seconds(0)).zero_is("no response counts as slow");
    /// The share of slow responses within `window` at which the breaker opens.
    /// Why this default: It equals the threshold for errors.
    slow_percent: u8 = count(1, 100).or(50);
    /// With fewer requests within `window`, shares are ignored.
    /// Why this default: Of fewer requests, half may fail by chance.
    min_requests: u32 = count(1, MAX_MIN_REQUESTS).or(20);
    /// The period in which requests are counted.
    /// Why this default: It equals the window for ejection.
    window: Duration = wait(seconds(10));
    /// How long the breaker stays open the first time; this doubles each time that the tests fail.
    /// Why this default: It lets queues drain, and is shorter than an ejection because no other
    /// target may be left.
    open_for: Duration = wait(seconds(10));
    /// The longest time that it stays open; at least `open_for`.
    /// Why this default: Clients are rejected for at most two minutes after a repair.
    max_open_for: Duration = wait(seconds(120));
    /// The maximum number of requests that test the target while the breaker is half-open.
    /// Why this default: Three of five decide, so one chance failure does not keep the breaker
    /// open.
    trials: u16 = count(1, MAX_STREAK).or(5);
}

table! {
    /// Retries failed attempts, with another target if there is one.
    RETRY: Retry = "pool.NAME.retry", alone attempts;

    /// The maximum number of retries after the first attempt.
    /// Why this default: With three attempts in total, clients do not notice one dead target among
    /// many.
    attempts: u8 = count(0, MAX_ATTEMPTS).or(2);
    /// `connect`: no connection could be established. `stale`: a reused connection was already
    /// closed. `failure`: the target closed before it responded to an idempotent request.
    /// `timeout`: it did not respond to one within `timeouts.response`. A status from 400 to 599:
    /// the response to an idempotent request had this status; if there is no other target, the same
    /// one is retried.
    /// Why this default: These retries are safe by RFC 9110 §9.2.2: an idempotent request,
    /// including `PUT` and `DELETE`, may be executed twice, but no other request is repeated once a
    /// target may have read it. A request that timed out is often slow everywhere, and may still be
    /// running. Add statuses only if you know what they mean in your application.
    on: List = one_or_list(
        &ValueKind::CustomSyntax { what: "\"connect\", \"stale\", \"failure\", \"timeout\" or a status such as \"503\"" }, MAX_ENTRIES)
        .or_texts(&["connect", "stale", "failure"]);
    /// Also repeat requests that a target may have carried out already, although carrying them out
    /// twice may do harm (`POST`, `PATCH`).
    /// Why this default: A `POST` that is executed twice may place two orders. Enable it for
    /// services that detect duplicates.
    non_idempotent: bool = flag(false);
    /// HTTP: how much of a request's body is kept, so that it can be sent again. If more has been
    /// forwarded, the request is not repeated.
    /// Why this default: It is enough for forms and most API calls.
    body_bytes: u32 = size(0, MAX_REPLAY_BYTES).or(16 << 10);
    /// The longest pause before the first retry because of a status. It doubles with each further
    /// one, up to ten times this. The pause itself is random, so that clients do not return all at
    /// once.
    /// Why this default: It lets a queue shrink without a noticeable delay. Envoy uses the same.
    backoff: Duration = wait(Duration::from_millis(25)).zero_is("no pause");
    /// HTTP: also send the request to a second target if it takes longer than 95 % of all requests,
    /// and use the first response. Only for `GET`, `HEAD` and `OPTIONS` without a body, and not for
    /// clients that `affinity` binds to a target.
    /// Why this default: It adds about 5 % more requests, and helps only if individual responses
    /// are slow at random.
    hedge: bool = flag(false);
    /// Retries for `failure`, `timeout` and statuses, and hedged attempts, may add at most this
    /// share to the pool's requests.
    /// Why this default: Retries add load when servers are weakest, and a fifth more is tolerable.
    /// Finagle and Linkerd use the same.
    budget_percent: u8 = count(0, 100).or(20);
}

table! {
    /// Limits on concurrency, and the queue for what exceeds them.
    LIMITS: Limits = "pool.NAME.limits", alone connections;

    /// The most concurrent connections (TCP) or requests (HTTP) over all targets. Without this key,
    /// there is no limit.
    connections: Option<u32> = count(1, MAX_CONNECTIONS);
    /// HTTP: adapt the concurrency limit to what the targets can handle: it rises until responses
    /// take longer than usual, and falls if they do. Requests count while they wait for a response
    /// head. `connections` is then the upper bound. Needs `pending`, since excess requests have to
    /// wait.
    /// Why this default: It needs steady traffic to learn from. Set `connections` if you know the
    /// limit.
    adaptive: bool = flag(false);
    /// The maximum queue length while every target is at its limit. Further requests or connections
    /// are rejected with `queue-full`.
    /// Why this default: It is a few seconds of work for a typical pool, and a longer queue only
    /// adds delay.
    pending: u32 = count(0, MAX_PENDING).or(1_000);
    /// The longest time in the queue (`queue-timeout`).
    /// Why this default: After a second in the queue, a 503 is better than a late response.
    queue_timeout: Duration = wait(seconds(1));
}
