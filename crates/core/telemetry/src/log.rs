//! Writing logs: the process log on standard error, and the files of the access and audit logs.
//!
//! Code writes to the process log with the macros of `tracing`. A server's subscriber is never
//! global: it is the default of each thread of that server, and [`inherit`] passes it to a new one.

mod file;
mod filter;
mod format;
mod process;
mod sink;
mod sinks;
mod threads;
mod writer;

pub use file::{LogError, with_advice};
pub use process::{LogFilters, ProcessLog, ProcessLogGuard};
pub use sinks::{LogChanges, Logs, OpenedLogs, check};
pub use threads::{inherit, inherit_in_runtime};
