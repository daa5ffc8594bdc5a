//! Loading, watching, editing and rolling back the configuration of a running balancer.

pub(crate) mod certificates;
pub(crate) mod check;
pub(crate) mod client_certificates;
pub(crate) mod contributions;
pub(crate) mod credential_files;
pub(crate) mod edit_route;
pub(crate) mod file_state;
pub(crate) mod file_watcher;
pub(crate) mod impact;
pub(crate) mod loader;
pub(crate) mod mounts;
pub(crate) mod paths;
pub(crate) mod plan;
pub(crate) mod program_extensions;
pub(crate) mod relative_paths;
pub(crate) mod reload_error;
pub(crate) mod revisions;
pub(crate) mod rollback;
pub(crate) mod safe_path;
pub(crate) mod save;
pub(crate) mod served_files;
pub(crate) mod stored_rollback;
pub(crate) mod warnings;
pub(crate) mod watch;
