//! Where responses come from, and the one path that sends them to the client.
//!
//! A [`source`] yields a head and a body, which may stream. [`pool`] reads them from a leased target,
//! and [`file`](mod@file) and [`local`] make them in the proxy. [`delivery`] sends either kind.

pub(crate) mod delivery;
pub(crate) mod file;
pub(crate) mod in_memory;
pub(crate) mod local;
pub(crate) mod origin;
pub(crate) mod pool;
pub(crate) mod source;
#[cfg(test)]
mod tests;
