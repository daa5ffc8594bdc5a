//! Resolves the names of targets, and keeps their addresses up to date.

pub(crate) mod cache;
pub(crate) mod client_cache;
pub(crate) mod hosts;
pub(crate) mod lookup;
pub(crate) mod name_servers;
pub(crate) mod refresh;
pub(crate) mod resolv_conf;
pub(crate) mod response;
pub(crate) mod scheduler;
pub(crate) mod system_files;
pub(crate) mod target_names;
pub(crate) mod transport;
pub(crate) mod watcher;
