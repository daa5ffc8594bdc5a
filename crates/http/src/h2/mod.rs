//! HTTP/2 from clients.
//!
//! To the rest of this crate, an HTTP/2 stream is a connection that carries one HTTP/1 request: [`call`]
//! makes it one, and sends the answer in frames. So every rule, limit, retry and log line is written once and
//! applies to both versions. [`two`] serves the connection below: one task, whose streams are its
//! [`children`]. The protocol itself is in `evenkeel-http2`. For targets, [`trunks`](crate::trunks) does the same in the
//! other direction.

mod answering;
mod asked;
mod call;
mod children;
mod farewell;
mod framed;
mod two;
mod window;

pub(crate) use two::Two;
