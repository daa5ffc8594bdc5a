//! HTTP/2 from clients.
//!
//! [`connection`] serves a connection in one task, which polls its requests through
//! `stream_tasks`. Each request has a [`stream`], on which it receives and sends frames. Only its
//! head is written as HTTP/1 text, so that one parser validates the requests of every version. The
//! protocol itself is in `evenkeel-http2`. [`crate::upstream::h2`] does the same for targets.

pub(crate) mod connection;
mod send_limit;
mod shutdown;
pub(crate) mod stream;
mod transport;
mod window;
