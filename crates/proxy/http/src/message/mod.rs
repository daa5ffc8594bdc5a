//! HTTP messages: parsed requests and responses, and local responses.

pub(crate) mod grpc;
pub(crate) mod local_response;
pub(crate) mod malformed;
pub(crate) mod request;
pub(crate) mod request_context;
pub(crate) mod response;
