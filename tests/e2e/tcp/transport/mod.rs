//! Relaying bytes: half-closes, resets, faulty links, socket options, TLS and unix sockets.

pub(crate) mod acknowledgements;
pub(crate) mod congestion;
pub(crate) mod half_close;
pub(crate) mod link_faults;
pub(crate) mod relay;
pub(crate) mod resets;
pub(crate) mod sockets;
pub(crate) mod tls;
pub(crate) mod unix;
