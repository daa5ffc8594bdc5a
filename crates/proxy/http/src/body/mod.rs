//! Message bodies: streaming, framing, replay and compression.

pub(crate) mod compress;
pub(crate) mod filter;
pub(crate) mod framing;
pub(crate) mod replay;
pub(crate) mod transfer;
