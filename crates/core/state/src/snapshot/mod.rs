//! The immutable snapshot that the proxies read: listeners, routes, pools and targets.

pub(crate) mod discovery_status;
pub(crate) mod down_signal;
pub(crate) mod pool;
pub(crate) mod route_filters;
pub(crate) mod route_plan;
pub(crate) mod shared_limit;
pub(crate) mod target;
pub(crate) mod timeout_history;
pub(crate) mod view;
