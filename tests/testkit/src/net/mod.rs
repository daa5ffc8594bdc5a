//! Sockets, ports, and links that inject faults.

pub(crate) mod corruption;
pub(crate) mod emulated_line;
pub(crate) mod link;
pub(crate) mod listener;
pub(crate) mod ports;
pub(crate) mod stream;
pub(crate) mod udp_link;
