//! Logs, traces and exported metrics.
//!
//! Owns: the process log, the formats, files and writer threads of all logs, the queues that take
//! spans and the history's requests from the workers, metric samples and their Prometheus text, and the OTLP encoding of spans
//! and metrics.
//!
//! Does not know: what is logged or traced, or how bytes reach a collector.

pub mod access_log;
pub mod history;
pub mod log;
pub mod metrics;
pub mod otlp;
mod spans;

pub use evenkeel_humanize as humanize;
pub use spans::{SpanBatch, SpanQueue};
