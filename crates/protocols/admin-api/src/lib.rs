//! The types of the admin API's requests and responses, shared by the server, the command line and
//! the OpenAPI description.
//!
//! Owns: the JSON form of every request, response and event, their keywords, the paths, and the
//! rule that requests with unknown or null fields are rejected rather than partly applied.
//!
//! Does not know: HTTP, how state is kept, or the form of a configuration file.

mod certificate;
mod change;
mod cluster;
mod connections;
mod error;
mod event;
mod explain;
mod fleet;
mod history;
mod keywords;
mod log;
mod orders;
mod overview;
mod paths;
mod problem;
mod route;
mod slow_requests;
mod status;
mod stored_history;
mod tail;
mod target;

pub use certificate::{ExportedCertificate, RevocationReason, Revoked};
pub use change::ban::{Ban, NewBan};
pub use change::cache::{CacheDiskUsage, CachePurge, CacheUsage, Purged};
pub use change::deployment::{
    Deployment, DeploymentState, EditDeployment, FailedProbe, NewCanary, NewDeployment, OtherNode,
    PausePool, ResumePool, Resumed,
};
pub use change::mute::{Mute, NewMute};
pub use change::{
    Duty, EditPool, EditTarget, Effect, EffectKind, FileFaults, NewTarget, Plan, Revision,
};
pub use cluster::{Agent, Endpoint, Link, Moved, NODE_HEADER, Node, NodeState, Uplinks};
pub use connections::{Client, Closed, Connection};
pub use error::{ErrorBody, ErrorDetail};
pub use event::{Event, EventKind};
pub use explain::{
    Candidate, Explain, ExplainedPool, ExplainedRoute, Explanation, MissedRoute, Outcome,
    Requirement, Setting, ShadowedRoute,
};
pub use fleet::{
    BusyTarget, Fleet, FleetChange, FleetChangeState, FleetConfig, FleetNode, FleetNodeState,
    FleetStatus, FleetTraffic,
};
pub use history::{Answers, History, Traffic};
pub use keywords::UnknownKeyword;
pub use log::{LogStatus, SetLogFilter};
pub use orders::{OUTLASTS_HEADER, Order, Outlasts};
pub use overview::{ListenerRoute, Overview};
pub use paths::{
    PREFIX, connection_path, connections_path, drain_path, give_up_path, pool_path, route_path,
    routes_path, segment, slow_path, target_path, targets_path,
};
pub use problem::{Problem, ProblemKind, ReasonClass, Severity, SiteState};
pub use route::site::{
    ConfigFile, EffectiveValue, FilePlan, NewPassword, NewSite, PasswordHash, SavedSite, Site,
    SiteGuard, SiteKeys,
};
pub use route::{Route, RouteFigures, RouteKeys};
pub use slow_requests::{
    FailedTry, Phases, RecordedRequest, RouteOutcomes, SampledClient, SampledPath, Slow,
};
pub use status::{
    Certificate, CertificateRenewal, Discovery, Health, Listener, ListenerTls, OldProcess, Pool,
    Status, TokenKeys, Upgrade, VirtualRouter,
};
pub use stored_history::{
    Audience, HistoryFilter, HistorySites, SiteHistory, SiteTotals, StoredRequest, Summary,
    TopEntry, TopLists, TopOrder, Totals,
};
pub use tail::{EndedRequest, TailMessage};
pub use target::{
    Latency, ListedBy, SleepStatus, Target, TargetOrder, TargetOrigin, TargetState, TargetStore,
};
