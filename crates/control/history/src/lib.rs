//! The stored history of HTTP traffic, events and problems.
//!
//! Owns: the SQLite file and its schema, the thread that writes it, which requests are stored, what is
//! removed, and the reports that are read from it.
//!
//! Does not know: the proxies, the registry, or how a report is served.
//!
//! ```text
//! workers ──batches──▶ pending totals and samples ──every second──▶ SQLite ──▶ reports
//! ```

mod database;
mod details;
mod heartbeat;
mod latencies;
mod migration;
mod paths;
mod pending;
mod reader;
mod retention;
mod runs;
mod sampling;
mod service;
mod sketch;
#[cfg(test)]
mod tests;
mod totals;
mod user_agents;
mod writer;

pub use database::HistoryError;
pub use pending::network_text;
pub use reader::{KnownSite, ListOptions, Period, PeriodStart, Reader, SiteQuery};
pub use service::History;
pub use writer::Settings;
