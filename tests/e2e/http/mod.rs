//! End to end: what clients send us over HTTP. The real binary, real sockets, one topic per file.

mod abuse;
mod access;
mod accounting;
mod cors;
mod default_pauses;
mod error_pages;
mod files;
mod guards;
pub(crate) mod http2_clients;
mod http2_targets;
pub(crate) mod http3;
mod limits;
mod local_responses;
pub(crate) mod login;
mod long_connections;
mod messages;
mod pinning_and_loops;
mod prefixes;
mod proxy_protocol;
mod routes;
pub(crate) mod scripts;
mod short_forms;
mod timeouts;
mod tls;
mod trusted_proxies;
mod version_matrix;
