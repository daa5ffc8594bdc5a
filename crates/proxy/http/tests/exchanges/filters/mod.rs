//! Tests of route filters: authentication, external filters, mirroring and compression.

mod bandwidth;
pub(crate) mod bypass;
pub(crate) mod challenge;
mod compression;
pub(crate) mod external;
pub(crate) mod forward_auth;
pub(crate) mod mirror;
mod next_route;
mod rate_delay;
