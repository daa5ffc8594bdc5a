//! The limits that have recently made the balancer drop or ignore something.
//!
//! Code that cuts something off without telling anybody reports it here. That puts it in the log
//! and in `status`. Each [`Limit`] also has a row in `docs/reference/limits.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tracing::warn;

use crate::clock::uptime;

/// How long a limit is shown after it has last been reached.
const DISPLAY_TIME: Duration = Duration::from_mins(5);
/// How long a failed write stays shown while it is repeated.
const WRITE_TIME: Duration = Duration::from_secs(3);

/// A limit beyond which something is dropped or ignored, or a resource that has run out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Limit {
    /// The probes of a pool wait for their server or for a slot.
    Probes,
    /// `resolver.max_addresses`, for a name.
    NameAddresses,
    /// The listeners, pools, routes or certificates that a source may add.
    ContributedObjects,
    /// The targets of a listener with direct server return.
    DsrTargets,
    /// The table of bans.
    Bans,
    /// The affinity table of a pool.
    AffinityTable,
    /// The client addresses that a UDP listener remembers.
    FlowAffinity,
    /// The clients that the rate limits of a listener track.
    RateLimitClients,
    /// The reports of shared rate limits.
    RateLimitReports,
    /// The names with automatic certificates.
    AutomaticCertificates,
    /// The questions to `on_demand.ask`, and the names that wait for one.
    OnDemandQuestions,
    /// The gossip of other nodes.
    Gossip,
    /// The queue of a log.
    LogLines,
    /// The queue of spans.
    Spans,
    /// The mirrored requests of a worker.
    MirroredRequests,
    /// The requests of a worker that a firewall observes.
    ObservedRequests,
    /// The responses that a worker compresses.
    Compressors,
    /// The routes of a listener that have stats of their own.
    CountedRoutes,
    /// The listeners and pools with a traffic history, and the routes and targets with current rates.
    TrafficHistory,
    /// The alternative names of a client certificate that a target gets.
    ClientCertificateNames,
    /// The UDP targets with one IP address that reply from other ports.
    UdpLanes,
    /// The size of the hosts file.
    HostsFile,
    /// The stopped containers whose routes wait for a restart.
    StoppedContainers,
    /// The entries of a discovery source that were skipped, of which only some are logged.
    SkippedEntries,
    /// The stored responses for one URL.
    CacheVariants,
    /// The fetches of a worker that run without a client.
    CacheFetches,
    /// The asynchronous calls of a worker's scripts.
    ScriptCalls,
    /// The memory that a cgroup's limit leaves for the cache.
    CacheMemory,
    /// The purges that the cache on disk remembers.
    CachePurges,
    /// The memory for the index of the cache on disk.
    CacheIndex,
    /// A file with passwords or a token has changed, and cannot be used.
    CredentialFile,
    /// The disk of the state folder.
    StoredState,
    /// `cpu_time` or `memory` of a script.
    ScriptResources,
    /// A cgroup's memory limit.
    Memory,
    /// The limit of open files.
    Descriptors,
    /// The local ports for connections to one address.
    LocalPorts,
    /// `buffers.max_bytes`, or the disk of `buffers.folder`.
    BufferSpace,
    /// `max_connections` of a listener whose clients wait.
    ListenerConnections,
}

impl Limit {
    /// Whether it only makes logs, metrics or copies incomplete, or responses larger or slower.
    pub fn is_harmless_to_clients(self) -> bool {
        matches!(
            self,
            Self::LogLines
                | Self::Spans
                | Self::MirroredRequests
                | Self::ObservedRequests
                | Self::Compressors
                | Self::CountedRoutes
                | Self::TrafficHistory
                | Self::CacheVariants
                | Self::CacheFetches
                | Self::CacheMemory
                | Self::CachePurges
                | Self::CacheIndex
        )
    }

    /// Whether the code that reaches it logs a line of its own, with more details.
    fn has_own_log_line(self) -> bool {
        matches!(
            self,
            Self::ContributedObjects
                | Self::DsrTargets
                | Self::AutomaticCertificates
                | Self::Gossip
                | Self::LogLines
                | Self::SkippedEntries
                | Self::BufferSpace
                | Self::Descriptors
                | Self::Memory
                | Self::ScriptResources
                | Self::CredentialFile
                | Self::StoredState
        )
    }

    /// What has happened, and what helps.
    #[expect(clippy::too_many_lines, reason = "a table with one text for each limit")]
    fn describe(self, subject: &str) -> String {
        match self {
            Self::Probes => format!(
                "Probes of pool {subject} are late, because too many are due; raise health.interval"
            ),
            Self::NameAddresses => {
                format!("Some addresses of {subject} are not used; raise resolver.max_addresses")
            }
            Self::ContributedObjects => {
                format!("There is no room for {subject}; the log names the limit")
            }
            Self::DsrTargets => {
                format!("Listener {subject} has more targets than direct server return can use")
            }
            Self::ScriptCalls => {
                "Some asynchronous calls of scripts are dropped, because their pools are slow"
                    .into()
            }
            Self::Bans => "The table of bans is full, so further offenders are not banned".into(),
            Self::AffinityTable => format!(
                "Pool {subject} forgets the targets of clients early; raise affinity.table_size"
            ),
            Self::FlowAffinity => format!(
                "Listener {subject} forgets the targets of clients early, because it has too many"
            ),
            Self::RateLimitClients => format!(
                "A rate limit of listener {subject} forgets clients, because it has too many"
            ),
            Self::RateLimitReports => {
                "Some requests count towards shared rate limits on this node only".into()
            }
            Self::AutomaticCertificates => {
                "Some names get no automatic certificate, because there are too many".into()
            }
            Self::OnDemandQuestions => {
                "Some new names are rejected without asking on_demand.ask, because too many arrive"
                    .into()
            }
            Self::Gossip => {
                "Some nodes or agents of the cluster are ignored, because there are too many".into()
            }
            Self::LogLines => format!(
                "The {subject} loses lines, because its output is too slow or full; make room, or log less"
            ),
            Self::Spans => "Spans are dropped, because the collector does not keep up".into(),
            Self::MirroredRequests => {
                "Some requests are not mirrored, because too many copies are in progress".into()
            }
            Self::ObservedRequests => {
                "A firewall does not observe some requests, because too many checks are in progress"
                    .into()
            }
            Self::Compressors => {
                "Some responses are not compressed, because too many are in progress".into()
            }
            Self::CountedRoutes => format!(
                "Listener {subject} has so many routes that some of them share one row of stats"
            ),
            Self::TrafficHistory => {
                format!("There are so many {subject} that the traffic of some is not shown")
            }
            Self::ClientCertificateNames => {
                "A client certificate has more names than X-Forwarded-Client-Cert can list".into()
            }
            Self::UdpLanes => "So many UDP targets share an IP address that replies from their \
                other ports are dropped"
                .into(),
            Self::CredentialFile => format!(
                "{subject} cannot be used; the log has the cause, and says whether its earlier \
                 passwords or token stay valid"
            ),
            Self::HostsFile => "The hosts file is so large that its end is ignored".into(),
            Self::StoppedContainers => "So many containers have stopped that requests do not \
                wait for the restart of some"
                .into(),
            Self::SkippedEntries => {
                format!("Discovery skips some entries for pool {subject}; the log says why")
            }
            Self::CacheVariants => "The cache drops responses early, because one URL has too \
                many; check Vary and cache.ignore_headers"
                .into(),
            Self::CachePurges => "The cache on disk has its older responses confirmed by their \
                targets, because more purges have arrived than it can keep; purge URLs, or fewer \
                prefixes and tags"
                .into(),
            Self::CacheIndex => "The cache on disk drops responses before its folder is full, \
                because its index takes half of cache.memory; raise that"
                .into(),
            Self::CacheFetches => "Some pages are not fetched in the background, because too many \
                fetches are in progress"
                .into(),
            Self::CacheMemory => "The cache drops responses early, because memory is short; raise \
                the memory limit, or lower cache.memory"
                .into(),
            Self::StoredState => format!(
                "A restart would lose changes to {subject}; make room in state_dir, and keep it writable"
            ),
            Self::ScriptResources => {
                "A script exceeds its limits and loses its variables; see the log, \
                and raise its cpu_time or memory"
                    .into()
            }
            Self::Memory => "New work was rejected, because memory was nearly full; raise the \
                memory limit, or lower max_connections"
                .into(),
            Self::Descriptors => {
                "File descriptors have run out; raise LimitNOFILE= of the service, \
                or `ulimit -n`"
                    .into()
            }
            Self::LocalPorts => "Local ports have run out; widen net.ipv4.ip_local_port_range, or \
                let targets keep connections alive"
                .into(),
            Self::ListenerConnections => "Some clients wait at a listener's max_connections".into(),
            Self::BufferSpace => "Some bodies cannot be buffered; make room in buffers.folder and \
                keep it writable, or raise buffers.max_bytes"
                .into(),
        }
    }
}

/// A limit that has been reached recently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReachedLimit {
    /// Which one.
    pub limit: Limit,
    /// The first of the pools, listeners or names that it concerns; empty for the process.
    pub subject: String,
    /// One sentence without a full stop.
    pub message: String,
}

/// For each limit and subject, the uptime until which it is shown.
type Subjects = BTreeMap<Limit, BTreeMap<String, Duration>>;

/// The limits that have been reached recently.
#[derive(Debug, Default)]
pub struct ReachedLimits(Mutex<Subjects>);

impl ReachedLimits {
    /// Records that a limit has just been reached. `subject` is empty for the whole process.
    pub fn report(&self, limit: Limit, subject: &str) {
        self.report_for(limit, subject, DISPLAY_TIME);
    }

    /// Records a lasting state, which the caller reports again within `duration` if it persists.
    pub fn report_for(&self, limit: Limit, subject: &str, duration: Duration) {
        let is_new = self.record(limit, subject, uptime(), duration);
        if is_new && !limit.has_own_log_line() {
            warn!("a limit was reached: {}", limit.describe(subject));
        }
    }

    /// Records that `subject` could not be stored, and that the caller tries again after `delay`.
    pub fn report_unstored(&self, subject: &str, delay: Duration) {
        self.report_for(Limit::StoredState, subject, delay + WRITE_TIME);
    }

    /// Records whether a limit is exceeded from now on, until the next call.
    pub fn set(&self, limit: Limit, subject: &str, is_exceeded: bool) {
        if is_exceeded {
            self.report_for(limit, subject, Duration::MAX);
        } else if let Some(subjects) = self.lock().get_mut(&limit) {
            subjects.remove(subject);
        }
    }

    /// One entry for each limit that has been reached recently.
    pub fn list(&self) -> Vec<ReachedLimit> {
        self.list_at(uptime())
    }

    /// Returns whether the limit was not shown before.
    fn record(&self, limit: Limit, subject: &str, now: Duration, duration: Duration) -> bool {
        let mut limits = self.lock();
        let subjects = limits.entry(limit).or_default();

        let is_new = !subjects.values().any(|until| now < *until);
        if !subjects.contains_key(subject) {
            subjects.retain(|_, until| now < *until);
        }
        subjects.insert(subject.to_owned(), now.saturating_add(duration));
        is_new
    }

    fn list_at(&self, now: Duration) -> Vec<ReachedLimit> {
        let summarize = |(limit, subjects): (&Limit, &BTreeMap<String, Duration>)| {
            let mut current = subjects.iter().filter(|(_, until)| now < **until);
            let subject = current.next()?.0.clone();

            let message = match current.count() {
                0 => limit.describe(&subject),
                others => limit.describe(&format!("{subject} (and {others} more)")),
            };
            Some(ReachedLimit { limit: *limit, subject, message })
        };

        self.lock().iter().filter_map(summarize).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Subjects> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    #[test]
    fn a_limit_is_logged_once_per_episode_and_shown_until_it_ends() {
        let limits = ReachedLimits::default();
        let record = |pool, minute| limits.record(Limit::Probes, pool, minute * MINUTE, MINUTE * 5);
        let shown = |minute| -> Vec<String> {
            limits.list_at(minute * MINUTE).into_iter().map(|limit| limit.message).collect()
        };

        assert_eq!([record("a", 0u32), record("b", 1), record("b", 3)], [true, false, false]);
        assert_eq!(shown(4u32), [Limit::Probes.describe("a (and 1 more)")]);
        assert_eq!(shown(6), [Limit::Probes.describe("b")]);
        assert_eq!(shown(8), [""; 0]);
        assert!(record("a", 9));
    }
}
