//! Process-wide settings.

pub(crate) mod access_log;
pub(crate) mod admin;
pub(crate) mod buffers;
pub(crate) mod cache;
pub(crate) mod history;
pub(crate) mod log;
pub(crate) mod notify;
pub(crate) mod privileges;
pub(crate) mod resolver;
pub(crate) mod telemetry;
pub(crate) mod workers;
