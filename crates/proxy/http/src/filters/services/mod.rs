//! Filters that involve other services, or the embedding application.

pub(super) mod buffer;
pub(super) mod cache;
pub(super) mod cgi;
pub(super) mod choices;
mod ext_authz;
pub(super) mod external;
pub(super) mod files;
pub(super) mod firewall;
pub(super) mod forward_auth;
pub(super) mod internal_redirect;
pub(super) mod library;
pub(super) mod mirror;
pub(super) mod next_route;
pub(super) mod scripts;
mod subrequest;
