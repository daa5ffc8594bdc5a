//! The tables of policies that say how the requests of a route are served.

pub mod files;
pub(crate) mod next_route;
pub mod php;
pub mod rewrite;
pub mod rewrite_response;
