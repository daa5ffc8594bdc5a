//! The shared state that the proxies build on: which targets can be selected, what is in flight,
//! and what has been counted.
//!
//! Owns: the [`Registry`] (the only writer of routing state), the [`Snapshot`] it publishes in one
//! swap, the [`CertificateStore`], the per-worker counters, the [`Lease`] that counts one use of a
//! target and reports its outcome, the queue, the affinity tables, the list of open connections,
//! the flight recorder, the [`OutcomeLog`], the watchers of requests, and the stream of events.
//!
//! Does not know: sockets, HTTP, probes, the admin API's wire form, or how a configuration was
//! written.

mod access;
mod admission;
mod atomic;
mod attempt;
mod certificates;
mod clock;
mod cluster;
mod command_queue;
mod connections;
mod counters;
mod events;
mod flight_recorder;
mod notifications;
mod orders;
mod outcome_log;
mod pools;
mod registry;
mod select;
mod snapshot;
mod stats;
mod status;
mod store;
mod tail;
#[cfg(test)]
mod tests;
mod upgrade_state;
mod worker;

pub use access::bandwidth::{BandwidthLimits, BandwidthOwner, TransferLimits, bandwidth_client};
pub use access::firewall::{FirewallFailure, FirewallRecord, ObservedRejections};
pub use access::jwt::{KeySet, TokenVerifier, VerifiedToken, named_key_sets};
pub use access::key_refresh::{KeyFetch, KeyRefresh, KeyRefresher};
pub use access::limits::{ConcurrencyLimit, ConcurrencyPermit, RateLimiter, rate_limit_seed};
pub use access::login::{LoginCall, LoginState, ProviderStatus, ReturnedLogin};
pub use access::renewals::{RenewalEvent, SessionRenewals};
pub use access::sharing::{SharedSeed, Sharing};
pub use admission::queue::{Admission, QueuedConnection};
pub use admission::{
    AcceptedConnection, AdmittedConnection, ClientInfo, ListenerPermit, RouteClient, TlsInfo,
};
pub use attempt::lease::{AttemptClient, AttemptResult, Lease, ServerName};
pub use attempt::queue::{Availability, LeaseGrant, QueueEntry};
pub use attempt::retry::{AttemptFailure, RetryDecision, SendState, decide_retry};
pub use attempt::selector::{QueueClient, TargetSelector};
pub use certificates::automatic::{
    AutomaticCertificates, AutomaticEntry, AutomaticMatch, AutomaticStatus, CertificateRequest,
    OrderCounts,
};
pub use certificates::challenges::{
    CHALLENGE_TIMEOUT, ChallengeGuard, ChallengeResponse, Challenges,
};
pub use certificates::commands::{
    CertificateAction, CertificateCommand, CertificateCommandError, CertificateCommands,
};
pub use certificates::{CertificateRenewal, CertificateStore, ListenerCertificates};
pub use clock::{unix_time, uptime};
pub use cluster::nodes::{
    ApiCall, ClusterState, MoveRequest, Node, NodeAgents, NodeDirectory, NodeState, Registration,
    RemoteAgent,
};
pub use cluster::old_agents::OldAgents;
pub use cluster::session_sharing::SessionSharing;
pub use cluster::tunnels::{
    LinkLive, ResumeCounters, RetiredStreams, TunnelCommand, TunnelCommandError, TunnelLive,
    TunnelRegistry,
};
pub use cluster::vrrp::{
    DropCause, InheritedRole, RouterLive, RouterRole, RouterStatus, VirtualRouters,
};
pub use command_queue::{CommandQueue, QueuedCommand};
pub use connections::proxy_header::{ProxyHeaderInfo, generate_unique_id};
pub use connections::{
    ConnectionGuard, ConnectionId, ConnectionState, ConnectionView, Connections, FetchKind,
};
pub use connections::{
    FlowCommand, FlowReport, FlowRequest, FlowTables, ReplaceableFlow, StreamList,
};
pub use counters::{
    BUCKET_LIMITS_US, ByteMeter, Counter, Distribution, HandshakeCounters, Histogram,
    ListenerCounters, ReasonCounters, TargetCounters, TargetTotals,
};
pub use evenkeel_config::edit::{AdminState, TargetEdit};
pub use evenkeel_flow::Consumer;
pub use evenkeel_outcomes::{
    Progress, Redirect, RequestFacts, RequestLine, RequestSample, UserAgent, WorkerLoad,
};
pub use events::{Event, EventKind, Events, describe_ban};
pub use flight_recorder::{FlightRecorder, RecordLists, RecorderEntry};
pub use notifications::Notifications;
pub use orders::{
    DatedOrder, GeneratedSecret, Order, OrderKind, PrimaryChoice, PrimaryHistory, SubjectIdentity,
};
pub use outcome_log::changed_parts::changed_parts;
pub use outcome_log::{LoopWatch, OutcomeLog, OutcomeWatch};
pub use pools::activity::ActivityWatch;
pub use pools::activity_flag::CounterReader;
pub use pools::affinity_cookies::AffinityCookies;
pub use pools::affinity_table::{AffinityTables, ClientAffinity, flow_affinity_key};
pub use pools::answer_age::{ANSWER_REFRESH_AGE, AnswerAge};
pub use pools::content_version::ContentVersion;
pub use pools::deployed::{
    DeployedPools, DeployedTargets, continued_deployments, follow_renames,
    substitute as substitute_deployed,
};
pub use pools::expectation::{Expectation, WaitCause};
pub use pools::identity::{PoolIdentity, follow_pools};
pub use pools::idle_connections::{IdlePermit, PassedConnection, WaitingProbe};
pub use pools::pool::{Observation, Pool, PoolAdminState, PoolEdit, PoolLive, TargetReport};
pub use pools::restart::{CONTAINER_RESTART_TIMEOUT, DOCKER_SOURCE, has_containers};
pub use pools::sites::pools_of_site;
pub use pools::sleep::{Demand, DemandSignal, OtherNodes, SleepPhase, SleepState};
pub use pools::target::{StaleAddresses, Target, TargetLive, TargetOrigin, TargetStatus};
pub use registry::agents::AgentCommands;
pub use registry::credentials::CredentialCommands;
pub use registry::deployments::DeploymentCommands;
pub use registry::discovery::DiscoveryCommands;
pub use registry::health::HealthCommands;
pub use registry::orders::OrderCommands;
pub use registry::sleep::SleepCommands;
pub use registry::sources::SourceCommands;
pub use registry::targets::TargetCommands;
pub use registry::{Registry, ServiceTargets};
pub use select::dns_selection::{AddressFamily, DnsPools};
pub use select::dsr_weights::DsrWeights;
pub use select::selection::{
    AffinityKey, MAX_ATTEMPTS, SelectionCause, SelectionContext, TriedTargets,
};
pub use select::split::{PoolSplit, SplitDraw};
pub use snapshot::foreign_identities::ForeignIdentities;
pub use snapshot::handshakes::HandshakeRoutes;
pub use snapshot::login_listeners::LoginListener;
pub use snapshot::route_filters::{
    ExportedRateLimit, FilterCompiler, FilterExports, FilterInput, FilterScope, RouteFilters,
};
pub use snapshot::route_plan::{EndpointPools, RouteAction, RoutePlan};
pub use snapshot::used_pools::{switched_off_pools, used_pools};
pub use snapshot::view::{ListenerLive, ListenerView, Snapshot, SnapshotHolder};
pub use stats::dsr_counters::DsrCounters;
pub use stats::process_stats::ProcessStats;
pub use stats::reached_limits::{Limit, ReachedLimit, ReachedLimits};
pub use stats::request_record::{
    FailedAttempt, RecordKind, RequestRecord, RequestSampler, SLOW_THRESHOLD,
};
pub use stats::route_stats::history_name;
pub use stats::route_stats::{RouteStats, shown_label};
pub use stats::script_stats::{ScriptCounters, ScriptStats, SharedScriptCounters};
pub use status::discovery_status::{DiscoveryState, DiscoveryStatus};
pub use status::error_detail::ErrorDetail;
pub use store::{PreparedConfig, RegistryError};
pub use tail::filter::{TailCandidate, TailFilter};
pub use tail::record::TailRecord;
pub use tail::text::RedactedText;
pub use tail::{RequestTail, TailSubscription};
pub use upgrade_state::{SharingStage, Usage};
pub use worker::outcomes::{OpenRequest, OutcomeRecorder, RequestEnd};
pub use worker::{CachedView, MEMORY_FULL_PERCENT, PoolRef, Worker};
