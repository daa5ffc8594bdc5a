//! Health state: probes, ejection, circuit breakers and outages.

pub(crate) mod attribution;
pub(crate) mod breaker;
mod consecutive_errors;
pub(crate) mod ejection;
pub(crate) mod fail_open;
pub(crate) mod outage;
pub(crate) mod probe_options;
mod probes;
