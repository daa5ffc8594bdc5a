//! Every limit on configurations, with its reason. Defaults and their reasons are in `sections`.

use std::time::Duration;

/// The largest file, in bytes: enough for 50,000 targets with comments. Anything larger is no
/// configuration.
pub const MAX_FILE_BYTES: usize = 16 << 20;

/// The most keys and values in a configuration file or a list of targets: enough for 50,000 targets
/// with all their settings. Parsing takes about 200 bytes for each.
pub const MAX_VALUES: usize = 1_000_000;

/// The most keys and values in all included files together.
pub const MAX_INCLUDED_VALUES: usize = 4 * MAX_VALUES;

/// The most keys and values in a response of another service: as many as the largest response of
/// Consul or Docker has.
pub const MAX_RESPONSE_VALUES: usize = 2_500_000;

/// The most included files, since each is opened and parsed on every reload.
pub const MAX_INCLUDED_FILES: usize = 10_000;

/// The most bytes in all included files together, so that a pattern matching a folder of logs
/// cannot use up the memory.
pub const MAX_INCLUDED_BYTES: usize = 64 << 20;

/// The most certificates per listener, since each is read on every reload.
pub const MAX_CERTIFICATES: usize = 10_000;

/// The most files in a certificate folder: each certificate may have a key and an OCSP response.
pub const MAX_CERTIFICATE_FILES: usize = 3 * MAX_CERTIFICATES;

/// The largest file with certificates or revocation lists; those of large authorities have
/// megabytes.
pub const MAX_CERTIFICATE_BYTES: usize = 16 << 20;

/// The most concurrent handshakes; each needs about 10 KiB.
pub const MAX_HANDSHAKES: u64 = 1_000_000;

/// The largest file with a secret. A token has some 40 bytes, but a wrong path may lead to
/// anything.
pub const MAX_SECRET_BYTES: usize = 64 << 10;

/// The largest file with users: enough for 200,000.
pub const MAX_USERS_BYTES: usize = 16 << 20;

/// The largest list of addresses or database of countries. Those of cities have about 130 MB.
pub const MAX_DATA_BYTES: usize = 256 << 20;

/// The largest list of authorities that a system trusts; today's have about 250 KiB.
pub const MAX_AUTHORITIES_BYTES: usize = 4 << 20;

/// The most listeners, since each needs a socket and an accept queue per worker.
pub const MAX_LISTENERS: usize = 1_000;

/// The most DSR listeners per interface, since each has a table of 128 KiB to fill when its pool
/// changes.
pub const MAX_DSR_LISTENERS: usize = 64;

/// The most targets of a DSR listener: each of them still gets 16 entries of its table.
pub const MAX_DSR_TARGETS: usize = 1_000;

/// The most pools, since each has a table, counters, perhaps probes, and a label in the metrics.
pub const MAX_POOLS: usize = 10_000;

/// The most targets per pool. Picking one examines no more than fits a CPU cache, but a change
/// rebuilds them all.
pub const MAX_TARGETS: usize = 50_000;
/// The maximum number of machines that share affinity tables. Each sends updates to every other, so
/// the work grows with their number.
pub const MAX_SYNC_PEERS: usize = 32;

/// The most routes over all listeners, since the whole table is rebuilt on every reload.
pub const MAX_ROUTES: usize = 20_000;

/// The most addresses per listener.
pub const MAX_BINDS: usize = 64;
/// The most protocols offered by ALPN.
pub const MAX_ALPN: usize = 16;

/// The most networks in one `allow`, `deny` or `from`, since they are compared one by one.
pub const MAX_NETWORKS: usize = 1_000;

/// The highest `order` of a route: each number in use costs every request a search of its own.
pub const MAX_ORDER: u64 = 100;

/// The most entries of any other list: methods, headers, statuses, name servers.
pub const MAX_ENTRIES: usize = 64;
/// The most names of a DNS listener. A query for an unknown name is compared with all of them.
pub const MAX_DNS_NAMES: usize = 1_024;
/// The most records in a DNS answer.
pub const MAX_DNS_ANSWERS: u64 = 64;

/// The most headers in a line of the access log, since each is searched for in every request.
pub const MAX_LOG_HEADERS: usize = 32;

/// The longest name of a network interface (`IFNAMSIZ`).
pub const MAX_INTERFACE_BYTES: u64 = 15;

/// The most problems reported in detail; further ones are only counted.
pub const MAX_PROBLEMS: usize = 100;
/// The size of an error page or a `respond.file`, which stays in memory.
pub const MAX_PAGE_BYTES: usize = 1 << 20;

/// The most hints reported; further ones are only counted. Every reload repeats them.
pub const MAX_HINTS: usize = 100;

/// The most data workers; more than the CPUs of the largest machines.
pub const MAX_WORKERS: u64 = 1_024;

/// The shortest timeout or interval: timers have millisecond steps, and more frequent probes would
/// flood targets.
pub const MIN_TIMEOUT: Duration = Duration::from_millis(10);

/// The longest timeout or interval; a longer one is probably a wrong unit.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// How long something idle may be kept.
pub const MAX_IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The most connections of a listener, target or pool; more than the descriptors of one process.
pub const MAX_CONNECTIONS: u64 = 10_000_000;

/// The maximum number of replies expected for one datagram.
pub const MAX_UDP_REPLIES: u64 = 1_000_000;

/// The maximum number of connections that an agent keeps to another balancer.
pub const MAX_AGENT_CONNECTIONS: u64 = 64;
/// The default of `cluster.rebalance.min_tunnels`, on which that of `even_out` depends.
pub const DEFAULT_MIN_TUNNELS: u32 = 50;

/// The most static tokens of a listener, since the token of every handshake is compared with all of
/// them.
pub const MAX_STATIC_TOKENS: usize = 1_000;

/// The most sockets towards one target, since each needs a port.
pub const MAX_TARGET_SOCKETS: u64 = 60_000;

/// The most bytes that a probe sends in a datagram: they fit every network without being divided.
pub const MAX_PROBE_BYTES: u64 = 1_200;

/// The longest accept queue; the kernel's `somaxconn` limits it further.
pub const MAX_BACKLOG: u64 = 65_535;

/// The lowest limit on request heads: enough for a browser's with a few cookies.
pub const MIN_HEAD_BYTES: u64 = 1 << 10;

/// The highest limit on request heads, since a client can make us use this much memory per
/// connection.
pub const MAX_HEAD_BYTES: u64 = 1 << 20;

/// The most headers of a head, as many as the parser has room for.
pub const MAX_HEADER_FIELDS: u64 = 256;

/// The highest limit on the streams of an HTTP/2 connection. Their receive windows then equal a
/// worker's whole budget.
pub const MAX_HTTP2_STREAMS: u64 = 1024;

/// The lowest limit on request targets that still leaves room for a path and a query.
pub const MIN_TARGET_BYTES: u64 = 64;

/// The highest limit on request targets; RFC 9112 §3 recommends supporting at least 8,000 bytes.
pub const MAX_TARGET_BYTES: u64 = 64 << 10;

/// The highest limit on bodies: 2^53, up to which JSON numbers are exact.
pub const MAX_BODY_BYTES: u64 = 1 << 53;

/// The longest body of `respond`, and the longest text that a probe looks for.
pub const MAX_TEXT_BYTES: u64 = 16 << 10;

/// The longest path or URL in a configuration.
pub const MAX_URL_BYTES: u64 = 8 << 10;

/// The longest file name: the kernel's `PATH_MAX`.
pub const MAX_PATH_BYTES: u64 = 4_096;

/// The most idle connections per target and worker.
pub const MAX_IDLE: u64 = 10_000;

/// The highest priority number; more levels are not useful.
pub const MAX_PRIORITY: u64 = 1_000;

/// The longest name of an endpoint, in bytes: the limit that agents meet, too.
pub const MAX_ENDPOINT_BYTES: u64 = evenkeel_types::MAX_ENDPOINT_BYTES as u64;

/// The smallest affinity table. It has this many shards, and a shard without capacity would never
/// store its clients.
pub const MIN_AFFINITY_CLIENTS: u64 = 64;

/// The most clients that an affinity table remembers, since clients can make us use this much
/// memory.
pub const MAX_AFFINITY_CLIENTS: u64 = 10_000_000;

/// The maximum number of consecutive probes required to change a target's health state.
pub const MAX_STREAK: u64 = 1_000;

/// The most requests that may be required before a share of errors counts.
pub const MAX_MIN_REQUESTS: u64 = 1_000_000;

/// The most retries, since each may take a connect timeout.
pub const MAX_ATTEMPTS: u64 = 10;

/// The most bytes of a body that are kept for a retry, since clients can make us use this much
/// memory per request.
pub const MAX_REPLAY_BYTES: u64 = 1 << 20;

/// The most requests or connections that may wait for a lease, since each keeps its connection
/// open.
pub const MAX_PENDING: u64 = 1_000_000;

/// The maximum number of addresses used from one DNS response.
pub const MAX_ADDRESSES: u64 = 4_096;
