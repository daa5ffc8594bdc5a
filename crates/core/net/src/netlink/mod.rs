//! Network interfaces, routes and link-layer access, through rtnetlink and raw sockets.

pub(crate) mod interface;
pub(crate) mod link_layer;
pub(crate) mod monitor;
mod raw;
pub mod route;
