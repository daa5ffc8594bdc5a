//! The client side: connection tasks, and serving HTTP/1, HTTP/2 and HTTP/3.

pub(crate) mod client;
pub(crate) mod client_stream;
pub(crate) mod connection;
pub(crate) mod h2;
pub(crate) mod h3;
pub(crate) mod plain_http;
mod request_extras;
mod request_head;
pub(crate) mod request_slot;
mod stream_tasks;
pub(crate) mod task;
mod unix_host;
