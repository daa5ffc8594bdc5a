//! The client side of FastCGI 1.0, for one request per connection in the responder role.
//!
//! Owns: records, the encoding of parameters, and turning the head of a CGI response (RFC 3875 §6)
//! into HTTP/1 text.
//!
//! Does not know: sockets, which parameters a request has, or whether that text is valid HTTP.

mod error_output;
mod head;
mod record;
mod request;
mod response;

pub use error_output::{describe_error, is_fatal_error};
pub use head::{BadStatus, HeadSummary, head_length, write_http_head};
pub use request::{Params, write_request, write_stdin};
pub use response::{DecodeError, Event, ResponseDecoder};
