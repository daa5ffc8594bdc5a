//! Access log lines, trace context and spans for requests.

pub(crate) mod access_log;
mod history;
pub(crate) mod log_line;
pub(crate) mod request_stats;
pub(crate) mod request_traits;
pub(crate) mod span;
pub(crate) mod tail;
pub(crate) mod trace;
