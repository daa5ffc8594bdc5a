//! The server's side of HTTP/2 (RFC 9113), with header compression (RFC 7541).
//!
//! Owns: which frames are valid and when, the state of streams, flow control in both directions, whose turn it is to
//! send, the graceful end of a connection, and the limits on floods. Sans-I/O: bytes and the time in, [`Event`]s and
//! bytes out. It holds no body, and allocates nothing per request.
//!
//! Does not know: sockets, tasks, HTTP/1, what a request means, or how much memory a worker can promise.

mod allowances;
mod codec;
mod credit;
mod frame;
mod hpack;
mod message;
mod order;
mod output;

pub use codec::{Codec, Event, HANDLES, Handle, MOST_STREAMS, Offer};
pub use frame::{ErrorCode, FIRST_WINDOW, Fault, PREFACE};
pub use hpack::{FieldList, Pairs};
pub use message::Request;
pub use output::OUTPUT_CAPACITY;
