//! Resolves target names, and watches the discovery sources of pools.
//!
//! Owns: when and where each name is looked up (the hosts file, then name servers), when each
//! discovery source is queried, how responses are interpreted, and the rule that a bad response
//! never replaces a good one. Also resolves the names of the HTTP servers that the control plane
//! calls, and the host names in lists of addresses.
//!
//! Does not know: which target gets work, probes, the proxies, or the admin API. It reports results
//! only to the registry.

mod dns;
mod sources;
#[cfg(test)]
mod tests;

pub use dns::scheduler::{INITIAL_RETRY_DELAY, MAX_RETRY_DELAY, retry_delay};
pub use dns::system_files::HOSTS_TTL;
pub use dns::target_names::target_names;
pub use dns::transport::exchange_tcp;
pub use dns::watcher::{DnsWatcher, MAX_LOOKUPS};
pub use sources::file::read_target_file;
pub use sources::{
    ContainerCommand, ContainerError, ContainerRun, DiscoveryPaths, DiscoverySources, DockerRoutes,
    NameResolver, RemoteService, command_container, inspect_container,
};
