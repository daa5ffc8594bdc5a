//! HTTP messages: parsed requests and responses.

pub(crate) mod event_stream;
pub(crate) mod grpc;
pub(crate) mod hand_over;
pub(crate) mod handed_over_headers;
pub(crate) mod hashed_request;
pub(crate) mod html;
pub(crate) mod lasting_request;
pub(crate) mod malformed;
pub(crate) mod request;
pub(crate) mod request_context;
pub(crate) mod response;
pub(crate) mod route_input;
pub(crate) mod route_lookup;
pub(crate) mod target;
