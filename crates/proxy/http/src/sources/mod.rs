//! Where responses come from, and the one path that sends them to the client.
//!
//! A source yields a head and a body. [`pool`] reads them from a leased target. [`local`] makes
//! them in the proxy: a fixed response, a redirect, an error, the response of a filter, or a body
//! that is produced piece by piece. [`delivery`] sends either kind.

pub(crate) mod delivery;
pub(crate) mod file;
pub(crate) mod local;
pub(crate) mod pool;
#[cfg(test)]
mod tests;
