//! Logs, metrics and the flight recorder.

pub(crate) mod debug_log;
pub(crate) mod flight_recorder;
mod history;
pub(crate) mod incidents;
mod log_files;
pub(crate) mod logs;
pub(crate) mod metrics;
pub(crate) mod monitoring;
pub(crate) mod percentiles;
pub(crate) mod problems;
