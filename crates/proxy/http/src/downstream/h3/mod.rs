//! HTTP/3 from clients.
//!
//! As for HTTP/2, [`connection`] serves a connection in one task, which polls its requests. A request
//! starts once its head is complete, and then reads its body from its [`stream`]. If it ends
//! early, the stream is [`closing`] until the client has seen the response.

mod closing;
pub(crate) mod connection;
mod lifetime;
mod send_order;
mod send_window;
pub(crate) mod stream;
mod transport;
mod window;
