//! Message bodies as frames: where they come from and go to, and how they are streamed, filtered
//! and replayed.

pub(crate) mod endpoints;
pub(crate) mod filter;
pub(crate) mod filter_chain;
pub(crate) mod framing;
pub(crate) mod reader;
pub(crate) mod replay;
pub(crate) mod spool;
pub(crate) mod transfer;
pub(crate) mod writer;
