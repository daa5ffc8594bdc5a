//! Statistics derived from counters and events: history, rates and process usage.

pub(crate) mod history;
pub(crate) mod problem_monitor;
pub(crate) mod tls_rates;
pub(crate) mod transitions;
