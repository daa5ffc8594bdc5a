//! Filters that decide who may use a route, and how much.

pub(super) mod address;
pub(super) mod bandwidth;
pub(super) mod basic_auth;
pub(super) mod body_limit;
mod budget;
pub(super) mod challenge;
pub(super) mod concurrency_limit;
pub(super) mod credentials;
pub(super) mod final_request;
pub(super) mod handshake;
mod hashing;
mod host_routes;
pub(super) mod identity_headers;
pub(super) mod jwt;
pub(super) mod login;
pub(super) mod maintenance;
mod permits;
mod rate_delay;
pub(super) mod rate_limit;
pub(super) mod user;
pub(super) mod watch;
