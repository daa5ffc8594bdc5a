//! The HTTP/1.1 client of the control plane and the command line.
//!
//! Owns: sending a request and reading its response, within limits of time and size. [`Client`]
//! opens a connection for each request; a [`Connection`] can be kept for several. It also chooses
//! the outgoing [`Proxy`].
//!
//! Does not know: the configured resolver, redirects, retries, or what a response means. Proxied
//! requests and probes never pass through it.

mod client;
mod connection;
mod error;
mod proxy;
mod retry_after;
mod tunnel;

pub use client::{CONNECT_TIMEOUT, Client};
pub use connection::{Connection, Response};
pub use error::Error;
pub use hyper::body::Bytes;
pub use hyper::{Method, Request, StatusCode, Uri, header};
pub use proxy::{InvalidProxy, Proxy, ProxySettings};
pub use retry_after::retry_after;
pub use tunnel::{Tunnel, TunnelError};
