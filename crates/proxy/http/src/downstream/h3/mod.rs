//! HTTP/3 from clients.
//!
//! As for HTTP/2, [`connection`] serves a connection in one task, which polls its requests. A request
//! starts once its head is complete, and then reads its body from its [`stream`].

pub(crate) mod connection;
mod lifetime;
pub(crate) mod stream;
mod transport;
