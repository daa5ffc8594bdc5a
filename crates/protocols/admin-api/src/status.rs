//! The process, its listeners and its pools.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::change::cache::CacheUsage;
use crate::change::mute::Mute;
use crate::fleet::FleetStatus;
use crate::history::Traffic;
use crate::problem::Problem;

/// The response of `/health` and `/ready`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Health {
    /// `alive` or `ready`.
    pub status: String,
}

/// An upgrade that has succeeded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Upgrade {
    /// The id of the process that serves now.
    pub pid: u32,
}

/// An overview of the process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Status {
    /// The running version.
    pub version: String,
    /// Process id.
    pub pid: u32,
    /// When the process started (RFC 3339, UTC).
    pub started: String,
    /// How long it has been running, in seconds.
    pub uptime_s: u64,
    /// Number of the current routing state; increases with every change.
    pub generation: u64,
    /// Data workers.
    pub workers: usize,
    /// Open client connections.
    pub connections: usize,
    /// Configured listeners.
    pub listeners_count: usize,
    /// Configured pools.
    pub pools_count: usize,
    /// Targets that are known to be up.
    pub targets_up: usize,
    /// Targets that no probe and no request has tried yet. They receive traffic.
    #[serde(default)]
    pub targets_unknown: usize,
    /// Targets that work, but have another replication role than their pool wants.
    #[serde(default)]
    pub targets_standby: usize,
    /// Configured targets, without emergency targets.
    pub targets_total: usize,
    /// The file that `reload` reads; null if there is none.
    pub config_file: Option<String>,
    /// In how many seconds the configuration is undone, unless it is confirmed; null if it needs no
    /// confirmation.
    #[serde(default)]
    pub rollback_in_s: Option<u64>,
    /// Whether the process accepts work: it has started, and is not stopping.
    pub ready: bool,
    /// Whether the process is stopping.
    pub draining: bool,
    /// Sequence number of the last event; 0 if there is none.
    pub events: u64,
    /// Panics while serving clients, each of which ended only its own task. Any number but 0 is a
    /// bug to report.
    pub panics: u64,
    /// Access log lines that were dropped because the writer could not keep up.
    pub access_log_dropped: u64,
    /// Resident memory of the process in bytes; null if unknown.
    pub resident_bytes: Option<u64>,
    /// The use of the cache; without `cache.disk`, omitted until a request has reached it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub cache: Option<CacheUsage>,
    /// Omitted unless it is a node of a fleet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub fleet: Option<FleetStatus>,
    /// What needs attention, worst first; at most 100.
    #[serde(default)]
    pub problems: Vec<Problem>,
    /// The problems other than notices that have ended within a day, the latest first; at most 100.
    #[serde(default)]
    pub ended_problems: Vec<Problem>,
    /// The mutes of notifications that were set on this node; omitted without a receiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub mutes: Option<Vec<Mute>>,
    /// The drains, disabled targets, pauses and maintenances in force.
    #[serde(default)]
    pub orders: Vec<crate::Order>,
    /// The newest 10 of the bans that operators have added.
    #[serde(default)]
    pub bans: Vec<crate::Ban>,
    /// How many bans of operators are in force.
    #[serde(default)]
    pub bans_total: usize,
    /// Whether `store_bans` is on, so that these bans outlast a restart.
    #[serde(default)]
    pub stores_bans: bool,
    /// Why a restart would lose orders and bans; omitted while they are stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub storage_error: Option<String>,
    /// The processes from before upgrades that still finish connections, oldest first.
    #[serde(default)]
    pub old_processes: Vec<OldProcess>,
}

/// A process that an upgrade has replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OldProcess {
    /// Process id.
    pub pid: u32,
    /// Its open client connections, which all other counts include.
    pub connections: usize,
}

/// One listener.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Listener {
    /// Its name.
    pub name: String,
    /// `http`, `tcp`, `udp`, `dns`, `dsr` or `tunnel`.
    pub protocol: String,
    /// The addresses that it listens on, with the ports that the kernel chose.
    pub bound: Vec<String>,
    /// The pool for everything that matches no route.
    pub pool: Option<String>,
    /// Number of routes.
    pub routes: usize,
    /// Open connections.
    pub open: u64,
    /// The most concurrent connections.
    pub max_connections: u32,
    /// Accepted connections.
    pub accepted: u64,
    /// Those of them that used HTTP/2.
    #[serde(default)]
    pub http2: u64,
    /// Those of them that used HTTP/3.
    #[serde(default)]
    pub http3: u64,
    /// Open requests of HTTP/2 and HTTP/3.
    #[serde(default)]
    pub streams: u64,
    /// Sockets for targets now open (UDP).
    #[serde(default)]
    pub sockets: u64,
    /// Received requests (HTTP) or datagrams (UDP).
    pub requests: u64,
    /// Bytes from clients.
    pub bytes_in: u64,
    /// Bytes to clients.
    pub bytes_out: u64,
    /// Ended connections by reason; reasons that never occurred are omitted.
    pub connections_ended: BTreeMap<String, u64>,
    /// Ended requests (HTTP) by reason, which is the one in the access log; or dropped datagrams
    /// (UDP).
    pub requests_ended: BTreeMap<String, u64>,
    /// Responses with a 5xx status, whether from a target or from the balancer.
    #[serde(default)]
    pub server_errors: u64,
    /// Rejections and failures by reason: the larger count of `connections_ended` and
    /// `requests_ended`, since a request often ends its connection too, without normal endings.
    #[serde(default)]
    pub errors: BTreeMap<String, u64>,
    /// What happened during the last second.
    #[serde(default)]
    pub recent: Traffic,
    /// TLS; omitted if the listener does not use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub tls: Option<ListenerTls>,
    /// The files and URLs with the keys that tokens are signed with (`jwt`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<TokenKeys>,
    /// Its connections to another balancer; omitted if it is no agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub agent: Option<crate::cluster::Uplinks>,
}

/// The keys that tokens are signed with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenKeys {
    /// The file or the URL.
    pub source: String,
    /// Whether any keys are loaded; otherwise, all tokens are rejected.
    pub known: bool,
    /// When they were last read (RFC 3339, UTC); null if they have not been since the process
    /// started.
    pub adopted: Option<String>,
    /// Why they are not up to date; null if they are.
    pub fault: Option<String>,
}

/// TLS on one listener.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListenerTls {
    /// The oldest accepted version: `1.2` or `1.3`.
    pub min_version: String,
    /// Certificates in use.
    pub certificates: usize,
    /// Client certificates: `required` or `optional`; null if they are not requested.
    pub client_certificate: Option<String>,
    /// Successful handshakes, by version.
    pub handshakes: BTreeMap<String, u64>,
    /// Successful handshakes, by cipher suite (IANA names). Unused suites are left out.
    #[serde(default)]
    pub ciphers: BTreeMap<String, u64>,
    /// Successful handshakes per second, averaged over the last 10 to 20 seconds.
    #[serde(default)]
    pub handshakes_per_s: f64,
    /// The share of the workers' time that handshakes took during the same period, in percent,
    /// including failed ones.
    #[serde(default)]
    pub work_percent: f64,
    /// Successful handshakes that resumed an earlier session.
    pub resumed: u64,
    /// Time that the workers have spent on handshakes, in milliseconds.
    pub worked_ms: u64,
    /// Failed handshakes by reason; reasons that never occurred are omitted.
    pub failures: BTreeMap<String, u64>,
}

/// A certificate file, which may be broken, or an automatic certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Certificate {
    /// The file, as written in the configuration; `SOURCE:NAME` for a contributed certificate, and
    /// `automatic:NAME` for an automatic one.
    pub file: String,
    /// The host names in the certificate.
    pub names: Vec<String>,
    /// The issuer of the certificate.
    pub issuer: String,
    /// The type of its key: `ecdsa`, `rsa` or `ed25519`; empty if nothing from this file is in use.
    pub kind: String,
    /// When its validity begins (RFC 3339, UTC); null if nothing from this file is in use.
    pub begins: Option<String>,
    /// When it or an issuer in its chain expires (RFC 3339, UTC); null if nothing from this file is
    /// in use.
    pub ends: Option<String>,
    /// Whole days until it expires; negative if it has expired.
    pub days_left: Option<i64>,
    /// Whether a file should have been renewed by now, judged by its certificate's lifetime.
    #[serde(default)]
    pub expiring: bool,
    /// Whether an OCSP response is stapled.
    pub stapled: bool,
    /// The listeners that present it to clients.
    pub listeners: Vec<String>,
    /// The pools that present it to targets.
    #[serde(default)]
    pub pools: Vec<String>,
    /// What is wrong with the file; its last valid content stays in use. For an automatic
    /// certificate, why the last attempts have failed.
    pub fault: Option<String>,
    /// Only for an automatic certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub automatic: Option<CertificateRenewal>,
}

/// The renewal of an automatic certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CertificateRenewal {
    /// The configured issuer of the certificate or, without one, of the next attempt.
    pub issuer: String,
    /// `ordering`, `valid`, `failing`, `overdue`, `missing`, or `unused` if it is not renewed.
    pub state: String,
    /// The node that has ordered the certificate; null if it had no peers.
    #[serde(default)]
    pub owner: Option<String>,
    /// Whether the name comes from an agent or an `ask` service.
    pub on_demand: bool,
    /// When the next order begins (RFC 3339, UTC); null if it is not renewed.
    pub next_attempt: Option<String>,
    /// Seconds until then.
    pub next_attempt_in_s: Option<u64>,
    /// Failed attempts since the last certificate.
    pub failures: u32,
}

/// A virtual router (VRRP), as this machine sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct VirtualRouter {
    /// Its name.
    pub name: String,
    /// `active`: this machine has the addresses; `backup`: another one has them; `faulty`: it
    /// cannot take part.
    pub role: String,
    /// The addresses.
    pub addresses: Vec<String>,
    /// The network interface.
    pub interface: String,
    /// Its number on the network.
    pub router_id: u8,
    /// The priority that this machine advertises; 1 while a tracked pool has no available target.
    pub priority: u8,
    /// Since when this machine has its role (RFC 3339, UTC).
    pub since: String,
    /// Why it has its role; null if it has had no other.
    pub reason: Option<String>,
    /// What keeps it from taking part.
    pub fault: Option<String>,
    /// The machine whose advertisement was received last.
    pub peer: Option<String>,
    /// The priority of that machine.
    pub peer_priority: Option<u8>,
    /// How often this machine has become active.
    pub takeovers: u64,
    /// Messages that were ignored because they were damaged or did not fit.
    pub ignored: u64,
    /// The last dropped advertisement: from whom, and why.
    pub last_ignored: Option<String>,
    /// Dropped advertisements by cause: `hop-limit`, `length`, `version`, `type`, `checksum`,
    /// `interval`, `authentication`, `addresses`, `unknown-peer` or `router-id`. All but the last
    /// are part of `ignored`.
    #[serde(default)]
    pub dropped: BTreeMap<String, u64>,
    /// Advertisements that could not be sent, counted per peer.
    #[serde(default)]
    pub send_errors: u64,
    /// Why the latest advertisement could not be sent to every peer.
    #[serde(default)]
    pub send_error: Option<String>,
}

/// One pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Pool {
    /// Its name.
    pub name: String,
    /// How a target is chosen.
    pub algorithm: String,
    /// Whether an operator is draining the whole pool.
    #[serde(default)]
    pub draining: bool,
    /// Whether it is in maintenance.
    #[serde(default)]
    pub maintenance: bool,
    /// Whether it holds new requests until it is resumed.
    #[serde(default)]
    pub paused: bool,
    /// What its application is doing. Omitted unless it has `sleep`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sleep: Option<crate::target::SleepStatus>,
    /// Whether its targets are those of a deployment instead of the configured ones.
    #[serde(default)]
    pub deployed: bool,
    /// Configured targets, without the emergency target.
    pub targets: usize,
    /// Those of them that a deployment has yet to switch to. They do not count as available.
    #[serde(default)]
    pub staged: usize,
    /// Available targets, without those that are failing.
    pub available: usize,
    /// Targets that work, but have another replication role than the pool wants.
    #[serde(default)]
    pub standby: usize,
    /// Targets that are tried if none is available: those that are failing, ejected or half-open,
    /// and with `fail_open` those that are down. The emergency target does not count.
    #[serde(default)]
    pub last_resort: usize,
    /// Targets whose addresses are no longer confirmed by a name server; they may still be
    /// available.
    #[serde(default)]
    pub stale: usize,
    /// The target that is used only if no other is available.
    pub emergency: Option<String>,
    /// Requests or connections in flight.
    pub in_flight: u64,
    /// Requests or connections in the queue.
    pub waiting: u64,
    /// Remembered clients; null if the pool has no affinity.
    pub clients: Option<usize>,
    /// The kinds of probes, such as `http` or `tcp, redis`; null if targets are not probed.
    pub check: Option<String>,
    /// The targets that claim to be the primary; only the first is used. Omitted unless there are
    /// several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub several_primaries: Vec<String>,
    /// Whether it has affinity, so that a draining target keeps its clients.
    #[serde(default)]
    pub affinity: bool,
    /// What happened during the last second.
    #[serde(default)]
    pub recent: Traffic,
    /// The discovery source; omitted if the pool has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub discovery: Option<Discovery>,
}

/// A pool's discovery source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Discovery {
    /// Its kind and location, such as `dns app.internal:8080`.
    pub source: String,
    /// How many of the pool's targets it lists.
    pub targets: usize,
    /// When its last result was applied (RFC 3339, UTC); null if none was since the process
    /// started.
    pub adopted: Option<String>,
    /// Why the targets are not up to date; null if they are.
    pub fault: Option<String>,
}
