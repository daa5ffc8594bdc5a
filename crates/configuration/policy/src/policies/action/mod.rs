//! Policies that say how the requests of a route are served.

pub(crate) mod accel_redirect;
pub(crate) mod fastcgi;
pub(crate) mod files;
pub(crate) mod mirror;
pub(crate) mod next_route;
pub(crate) mod php;
pub(crate) mod rewrite;
pub(crate) mod rewrite_response;
pub(crate) mod serve_guarded;
pub(crate) mod subset;
pub mod tables;
