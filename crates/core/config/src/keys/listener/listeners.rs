//! `[listener.NAME]` and its tables, except routes.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_http_filters::{Compression, Cors};

use crate::checked::{FlowKeyMode, OnDown, PathForm, Protocol, ProxyHeaderMode, ReplyPort};
use crate::checked::{InheritedSetting, Jwt, RateLimit};
use crate::keys::ProxyMode;
use crate::keys::{Agent, Dns, Dsr, Headers, Route, Tunnel, ValueKind};
use crate::limits::{
    MAX_BACKLOG, MAX_BINDS, MAX_BODY_BYTES, MAX_CONNECTIONS, MAX_ENTRIES, MAX_HEAD_BYTES,
    MAX_HEADER_FIELDS, MAX_HTTP2_STREAMS, MAX_NETWORKS, MAX_TARGET_BYTES, MAX_TARGET_SOCKETS,
    MAX_UDP_REPLIES, MIN_HEAD_BYTES, MIN_TARGET_BYTES,
};
use crate::schema::table::table;
use crate::schema::value_spec::*;
use crate::sections::listener::tls::TlsKeys;

pub(crate) const NETWORK: ValueKind =
    ValueKind::CustomSyntax { what: "a network such as \"10.0.0.0/8\", or an address" };
pub(crate) const FILTER: ValueKind = ValueKind::CustomSyntax { what: "the name of a filter" };

const HTTPS: &str = "write protocol = \"http\", and add [listener.NAME.tls] with its certificates";

const HTTP2: &str = "write protocol = \"http\", which includes HTTP/2: with TLS by default, without it if http.h2c = true";

table! {
    /// Addresses to accept connections on, their protocol, and where the traffic goes.
    LISTENER: Listener = "listener.NAME";

    /// The addresses to listen on. `:PORT` means all IPv4 and IPv6 addresses; for port 0 the kernel
    /// chooses a free port. Required unless there is an `agent`. With `protocol = "dsr"`: addresses
    /// that the targets have, too, with a port, a range (`10.0.0.9:5000-5999`) or all ports
    /// (`10.0.0.9:*`).
    bind: List = one_or_list(
        &ValueKind::CustomSyntax { what: "an address such as \"0.0.0.0:80\", \":80\" or \"unix:/run/web.sock\"" }, MAX_BINDS);
    /// `tcp` relays bytes unchanged. `http` means HTTP/1.0, HTTP/1.1 and, over TLS or if enabled by
    /// `h2c`, HTTP/2. `udp` relays datagrams. `tunnel` accepts agents, which serve through the
    /// connections that they open: see `discover.agents` of pools. `dns` responds to queries with
    /// the addresses of targets. `dsr` forwards packets to targets that reply to their clients
    /// directly.
    protocol: Protocol = word()
        .later(&[("https", HTTPS), ("http2", HTTP2), ("h2", HTTP2), ("h2c", HTTP2)])
        .required();
    /// The pool for everything that matches no route. Required if there are no routes.
    pool: Text = text("the name of a pool", 64);
    /// If set, only clients from these networks may connect; an empty list rejects all. It does not
    /// apply to unix sockets, which have file permissions.
    allow: List = one_or_list(&NETWORK, MAX_NETWORKS);
    /// Clients from these networks are rejected, even if `allow` admits them.
    deny: List = one_or_list(&NETWORK, MAX_NETWORKS);
    /// Whether connections begin with a PROXY header (version 1 or 2), in which a proxy in front
    /// passes the client's address. Access lists, limits, logs, affinity and targets then see that
    /// address. `accept`: a connection from a `trusted` address may begin with it; others are
    /// served as they are. Use `require` if the server speaks first, as `accept` would wait for a
    /// header. `require`: connections without it are rejected. UDP: a version 2 header begins the
    /// first datagram of a flow, or each one.
    /// Why this default: A client that may send a PROXY header can claim any address.
    proxy_protocol: ProxyMode = word().or_text("off");
    /// The addresses of the proxies whose headers are trusted. Required for `proxy_protocol`,
    /// except on unix sockets, which have file permissions. Without `proxy_protocol`, it limits
    /// `http.trust_forwarded = true` to these proxies.
    trusted: List = one_or_list(&NETWORK, MAX_NETWORKS);
    /// The maximum number of concurrent connections over all workers; further ones are rejected
    /// with `listener-full`. UDP: the maximum number of flows; a new one replaces the one that has
    /// been idle longest (`flow-replaced`).
    /// Why this default: It bounds memory and file descriptors, and normal traffic rarely reaches
    /// it.
    max_connections: u32 = count(1, MAX_CONNECTIONS).or(50_000);
    /// Length of each worker's accept queue. The kernel limits it to `net.core.somaxconn`.
    /// Why this default: It equals the default `somaxconn` since Linux 5.4, so a burst of
    /// connections waits instead of being dropped.
    backlog: u32 = count(1, MAX_BACKLOG).or(4_096);
    /// Let the kernel hold back a TCP connection until its first data arrives (`TCP_DEFER_ACCEPT`),
    /// which saves a wake-up per connection. Do not use it for protocols in which the server speaks
    /// first: clients would wait for a second.
    /// Why this default: If the server speaks first (SMTP, MySQL), every client would wait for a
    /// second.
    defer_accept: bool = flag(false);
    /// A TCP connection, or an upgraded HTTP connection, is closed after this time (plus up to an
    /// eighth) without data in either direction. A UDP flow ends after this time without a
    /// datagram. Unless this key is set, that takes only 30 seconds if the flow's client has sent
    /// nothing since the first reply, so that single exchanges do not use up the sockets.
    /// Why this default: It is longer than the keep-alive intervals of database pools and SSH
    /// (usually 1 to 5 minutes), and shorter than the two hours of TCP keep-alive.
    idle_timeout: Duration = keep(seconds(600)).zero_is("never");
    /// Treat a client that half-closes its connection as gone: it leaves the queue, and its request
    /// to the target is aborted. Otherwise it still gets its response, since some clients
    /// half-close right after their only request.
    /// Why this default: A client may half-close after its request and still read the response (RFC
    /// 9112 §9.6), as `nc -N` does. HAProxy's `abortonclose` is off, too.
    abort_on_close: bool = flag(false);
    /// Counts all requests of a client, whatever their routes, which may have limits of their own.
    /// Only with `protocol = "http"`.
    rate_limit: Option<RateLimit> = one().inline();
    /// Compresses the responses of all routes that do not override it; `true` uses the defaults.
    /// Only with `protocol = "http"`.
    /// Why this default: Compression costs CPU time, many applications do it themselves, and it can
    /// expose secrets in pages ([BREACH](../guides/routing.md#compression)).
    compress: InheritedSetting<Arc<Compression>> = switch(false).inline();
    /// Changes header fields on all routes, written like `headers` of a route. If a route sets or
    /// removes a field, these rules do not set or add it there. Only with `protocol = "http"`.
    headers: SubTable<Headers> = one().inline();
    /// `cors` for all routes that do not say otherwise. Only with `protocol = "http"`.
    /// Why this default: Scripts of other origins get no access unless you grant it.
    cors: InheritedSetting<Arc<Cors>> = switch(false).inline();
    /// `security_headers` for all routes that do not say otherwise. Only with `protocol = "http"`.
    /// Why this default: They would break pages that other sites embed in frames, or that also need
    /// plain HTTP.
    security_headers: bool = flag(false);
    /// `filters` for all routes, before their own. Only with `protocol = "http"`.
    filters: List = one_or_list(&FILTER, MAX_ENTRIES);
    jwt: Option<Arc<Jwt>> = one().inline();
    tls: SubTable<TlsKeys> = one();
    http: SubTable<Http> = one();
    timeouts: SubTable<Timeouts> = one();
    udp: SubTable<Udp> = one();
    dns: SubTable<Dns> = one();
    tunnel: SubTable<Tunnel> = one();
    agent: SubTable<Agent> = one();
    dsr: SubTable<Dsr> = one();
    route: TableArray<Route> = many();
}

table! {
    /// Limits and options for HTTP requests. Only with `protocol = "http"`.
    HTTP: Http = "listener.NAME.http";

    /// The maximum size of the request line and header fields together. Larger requests are
    /// rejected with `head-too-large` (431).
    /// Why this default: It fits large single sign-on cookies, and is about the limit of HAProxy
    /// and Node.js.
    max_head_bytes: u32 = size(MIN_HEAD_BYTES, MAX_HEAD_BYTES).or(16 << 10);
    /// The maximum number of header fields. Requests with more are rejected with `too-many-headers`
    /// (431). In HTTP/2, all cookies count as one field.
    /// Why this default: Browsers send 15 to 30. Apache and HAProxy allow about 100, too.
    max_headers: u16 = count(1, MAX_HEADER_FIELDS).or(100);
    /// The maximum length of the request target. Longer ones are rejected with `target-too-long`
    /// (414).
    /// Why this default: RFC 9112 §3 recommends at least 8,000 bytes.
    max_target_bytes: u32 = size(MIN_TARGET_BYTES, MAX_TARGET_BYTES).or(8 << 10);
    /// The maximum size of a request body. Larger ones are rejected with `body-too-large` (413).
    /// Bodies are streamed, not stored.
    /// Why this default: A streamed body takes no memory here, and only the application knows how
    /// large it may be.
    max_body_bytes: Option<u64> = size_or("unlimited", 0, MAX_BODY_BYTES);
    /// Without TLS: also accept HTTP/2 with prior knowledge, as proxies and gRPC clients use it.
    /// With TLS, see `alpn`.
    /// Why this default: Browsers never use HTTP/2 without TLS.
    h2c: bool = flag(false);
    /// The maximum number of concurrent requests on one HTTP/2 connection. Clients queue further
    /// ones, or open another connection. Flood limits grow with it. A change applies to new
    /// connections.
    /// Why this default: It is the minimum that RFC 9113 recommends, and the default of HAProxy.
    max_streams: u16 = count(1, MAX_HTTP2_STREAMS).or(100);
    /// The path that targets get. `canonical`: as routes see it (`/c` for `/%7Eb/../c`).
    /// `as-received`: unchanged, as signed URLs need it; a path that a target might read
    /// differently from the routes is rejected (`bad-target`).
    /// Why this default: The target sees the path that selected the route, so no other spelling can
    /// bypass a rule.
    path: PathForm = word().or_text("canonical");
    /// The proxies in front whose X-Forwarded-* and Forwarded headers are kept and appended to;
    /// those of other peers are replaced. The client is then the last address in X-Forwarded-For
    /// that is not in these networks, and its scheme is that of X-Forwarded-Proto. `true` trusts
    /// every peer, and takes the last address; with `trusted` and without `proxy_protocol`, it
    /// stands for those networks. A listener with `agent` and without `bind` has `true` by default,
    /// as its clients come through the balancer that it connects to.
    /// Why this default: Clients can forge these headers.
    trust_forwarded: List = flag_or(&ValueKind::List { of: &NETWORK, max: MAX_NETWORKS, alone: true });
    /// Give each request an id, which targets, the client and the access log get in `X-Request-Id`.
    /// An id that the client has sent is kept, unless it is longer than 128 characters.
    /// Why this default: It adds a header to every request and response.
    request_id: bool = flag(false);
}

table! {
    /// Timeouts for each phase. Only with `protocol = "http"`.
    TIMEOUTS: Timeouts = "listener.NAME.timeouts";

    /// From accepting a connection to the first byte of a request, and from there to the end of its
    /// head (`header-timeout`, 408).
    /// Why this default: It is enough on a bad mobile network, and limits how long a slow client
    /// occupies a connection.
    header: Duration = wait(seconds(10));
    /// Between two reads of a request body (`body-timeout`, 408).
    /// Why this default: An upload may take hours, but must not stall.
    body: Duration = wait(seconds(30));
    /// From the end of the request to the response head, for each attempt (`request-timeout`, 504).
    /// Why this default: Most users have left by then, and a 504 shows where the request got stuck.
    /// nginx waits 60 s.
    response: Duration = wait(seconds(30));
    /// The longest pause after a response has begun, such as between two server-sent events
    /// (`idle-timeout`). Without this key, `response` limits the pauses (`request-timeout`).
    stream_idle: Duration = inherited_wait().zero_is("no limit");
    /// From the request head to the response head, over all attempts and including queueing and
    /// connecting, but without the upload (`request-timeout`, 504). Without this key, the attempts
    /// together wait for responses at most twice as long as `response`.
    total: Duration = inherited_wait().zero_is("no limit");
    /// The `grpc-timeout` of a call extends `response` up to this time.
    /// Why this default: A client knows how long its call may take, but must not occupy a target
    /// without limit.
    max_grpc: Duration = wait(seconds(3_600)).zero_is("it extends nothing");
    /// While the receiver accepts no data (`write-timeout`).
    /// Why this default: It equals the timeouts for reading.
    write: Duration = wait(seconds(30));
    /// While a client's connection is idle between two requests.
    /// Why this default: As in nginx, it exceeds the 60 s of common clients and load balancers.
    /// They close first, and so do not send a request on a closing connection.
    keep_alive: Duration = keep(seconds(75));
}

table! {
    /// How datagrams are relayed. Only with `protocol = "udp"`. The datagrams of one client, and
    /// their replies, are a flow. It ends when it is idle, when all expected replies have arrived,
    /// or when a newer flow needs its slot.
    UDP: Udp = "listener.NAME.udp";

    /// Which datagrams go to the same target. `client`: those from the same address and port.
    /// `client-address`: those from the same address, whatever the port. `none`: the target is
    /// chosen for each datagram, so that even a single client is served by all targets.
    /// Why this default: Most UDP protocols (QUIC, SIP, games) keep state per client port.
    flow: FlowKeyMode = word().or_text("client");
    /// How many replies each datagram gets, after which its flow ends: 1 for DNS. With 0, targets
    /// never reply, as with syslog, and all flows share a socket. Without this key, any number of
    /// replies may come.
    /// Why this default: Only the protocol determines the number. For port 53, `evenkeel udp` sets
    /// 1.
    answers: Option<u32> = count(0, MAX_UDP_REPLIES);
    /// Which ports of the target's address may reply; other addresses never may. `same`: only the
    /// target's own. `any`: all. `follow`: the first one that replies, which then also gets the
    /// client's datagrams. Without this key, TFTP transfers are followed, and other flows accept
    /// another port while they wait for a reply, until the target's own port has replied; with
    /// `answers`, the default is `same`.
    /// Why this default: TFTP needs no setting, and other programs on the target's machine cannot
    /// write into a flow whose target replies in the usual way.
    reply_port: ReplyPort = word();
    /// What happens to a flow whose target goes down, or is ejected. `move`: its next datagram goes
    /// to another target. `keep`: it stays. A flow also leaves a target whose port is unreachable,
    /// and one that was removed and has stopped replying.
    /// Why this default: The client's state at a failed target is usually lost anyway.
    on_down: OnDown = word().or_text("move");
    /// Which datagrams begin with a PROXY header, if the pool has `send_proxy_protocol`. `first`:
    /// the first one of a flow, and the first after it has moved. `every`: all, as name servers
    /// expect it. With `answers = 0`, all have it in any case, since flows share a socket.
    /// Why this default: As on a connection, the client is named once, and later datagrams keep
    /// their size.
    proxy_header: ProxyHeaderMode = word().or_text("first");
    /// Which datagrams the `trusted` proxies put their header on. Required with `proxy_protocol`.
    /// `every`: all, so that no client can forge one. `first`: only a client's first one; a client
    /// can then impersonate another whenever it has no flow, so `allow` and `deny` can be bypassed.
    /// Why this default: A client's header looks like its proxy's, so a wrong guess would let
    /// clients forge their addresses.
    trusted_header: ProxyHeaderMode = word();
    /// The most sockets per worker. One socket can serve a flow of every target at the same time,
    /// so this is also the most flows per target and worker. Beyond that, a new one replaces
    /// another (`flow-replaced`).
    /// Why this default: It is about a third of Linux's 28,000 ephemeral ports. Each socket takes
    /// about 1 KiB of kernel memory.
    max_sockets: u32 = count(1, MAX_TARGET_SOCKETS).or(10_000);
}
