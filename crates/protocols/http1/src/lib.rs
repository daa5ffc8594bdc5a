//! HTTP/1 messages: which are valid, where they end, and which fields may be forwarded.
//!
//! Owns: strict parsing of request and response heads (RFC 9112), body framing, the chunked coding,
//! hop-by-hop fields, the editable [`Head`], the conversion of HTTP/2 heads, and the header fields of gRPC.
//! Sans-I/O: it takes bytes and returns borrowed views or a [`Reason`](evenkeel_types::Reason),
//! without an allocation per message.
//!
//! Does not know: sockets, who owns a buffer, clocks, pools, routes, or which status belongs to
//! which reason.

mod char_class;
mod chunked;
mod defect;
mod editable;
mod fields;
mod framing_fields;
mod from_h2;
mod head;
mod head_writer;
mod headers;
mod host;
mod lenient;
mod message;
mod request;
mod response;
mod to_h2;

pub use char_class::is_token;
pub use chunked::{ChunkDecoder, ChunkLimits, ChunkScan, ChunkStep, check_trailers};
pub use defect::{HeadRules, ResponseDefect};
pub use editable::{FieldName, Head};
pub use fields::{
    Field, FieldKind, FieldKinds, Fields, HeaderScratch, MAX_CONNECTION_OPTIONS, MAX_HEADERS,
};
pub use from_h2::{
    BodyPresence, PseudoHeaders, declare_length, write_request_from_h2, write_response_from_h2,
};
pub use head::{HeadLimits, ParseProgress, ParseStatus};
pub use head_writer::{
    LAST_CHUNK, end_head, write_chunk_size, write_chunked, write_content_length, write_field,
    write_request_line, write_status_line,
};
pub use headers::cookies::{
    cookie, cookie_values, remove_cookies, remove_other_cookies, set_cookie_value,
};
pub use headers::forwarding::{
    ForwardedClient, ForwardingInfo, add_forwarded, forwarded_client, forwarded_for, is_loop,
    write_ip,
};
pub use headers::grpc::{
    GRPC_STATUS, GRPC_TIMEOUT, GrpcStatus, add_grpc_status, is_grpc, read_grpc_timeout,
    write_grpc_timeout,
};
pub use headers::trace_context::{TraceContext, hex_digits};
pub use host::{is_authority, without_port};
pub use lenient::{RepairOutcome, repair_response_head};
pub use message::{Framing, Method, Version};
pub use request::{MAX_METHOD_BYTES, RequestHead, parse_request};
pub use response::{RequestInfo, ResponseHead, parse_response, response_error_reason};
pub use to_h2::{request_fields_for_h2, response_fields_for_h2};
