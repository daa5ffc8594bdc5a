//! The view into a running process: the admin API, its metrics and its stream of events.
//!
//! Owns: the registry's HTTP interface, who may use it ([`Access`], and checks against other origins and DNS
//! rebinding), the content of the audit log, the Prometheus text, and the OpenAPI description.
//!
//! Does not know: the planes, files (including where the audit log is), signals, or how a configuration is
//! adopted. For these it calls the surrounding process through [`Control`]; everything else comes from
//! `evenkeel-state`.

mod access;
mod app;
mod audit;
mod certificates;
mod clock;
mod cluster;
mod control;
mod dashboard;
mod error;
mod extract;
mod glance;
mod guard;
mod handlers;
mod history;
mod metrics;
mod openapi;
mod other_node;
mod patience;
mod permits;
mod process;
mod quantile;
mod rates;
mod router;
mod serve;
mod shape;
#[cfg(test)]
mod tests;
mod transitions;
mod turns;
mod view;

pub use access::Access;
pub use audit::{AuditEntry, AuditLog};
pub use control::{Control, Facts, Refusal, Reload, RoutePlace, SavedEdit};
pub use router::Api;
pub use serve::{Listening, serve};
