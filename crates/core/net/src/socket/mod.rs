//! Stream sockets: listening, dialling, and passing sockets between processes.

pub(crate) mod activation;
pub(crate) mod bind_options;
pub mod congestion;
pub(crate) mod connected;
pub(crate) mod dial;
pub mod failed_addrs;
pub(crate) mod fd_passing;
pub(crate) mod listen;
mod overlap;
pub(crate) mod preauth;
pub(crate) mod proxy_protocol;
#[cfg(target_os = "linux")]
pub(crate) mod syn_filter;
