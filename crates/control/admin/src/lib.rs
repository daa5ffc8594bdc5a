//! The admin API of a running process, with its metrics and event stream.
//!
//! Owns: the registry's HTTP interface, who may use it ([`AdminAccess`], and checks against other
//! origins and DNS rebinding), the content of the audit log, which metrics exist, and the OpenAPI
//! description.
//!
//! Does not know: the proxies, files (including where the audit log is), signals, or how a
//! configuration is applied. For these it calls the hosting process through [`ProcessControl`];
//! everything else comes from `evenkeel-state`.

mod access;
mod app;
mod audit;
mod caller;
mod control;
mod dashboard;
mod durability;
mod error;
mod extract;
mod guarded_site;
mod handlers;
mod metrics;
mod middleware;
mod node_forwarding;
#[cfg(test)]
mod openapi;
mod router;
mod server;
mod stats;
#[cfg(test)]
mod tests;
mod time_format;
mod views;

pub use access::AdminAccess;
pub use audit::{AuditEntry, AuditLog};
pub use control::files::{BoundPlan, EditMode, FileEdit, StoredFile, StoredFiles};
pub use control::fleet::{ChangeOptions, FleetControl, SharedEdit};
pub use control::{
    ApiRejection, ConnectionSelector, ControlFuture, DeploymentCommand, ExplainError, FileStatus,
    ProcessControl, ProcessInfo, ReloadMode, RouteLocator, SavedEdit,
};
pub use router::AdminApi;
pub use server::accept::{AdminSocket, serve, serve_until};
pub use views::history_sites::is_implied_redirect;
pub use views::orders::describe_order;
pub use views::tail::take_tail_messages;
