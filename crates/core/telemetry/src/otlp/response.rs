//! The responses of collectors.

use prost::Message;

/// What a collector says about a request that it has accepted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartialSuccess {
    /// How many spans or data points it has rejected.
    pub rejected: u64,
    /// Why, or a warning. Untrusted text.
    pub message: String,
}

impl PartialSuccess {
    /// Reads an `Export…ServiceResponse`. Anything unreadable counts as a full success.
    pub fn of(response: &[u8]) -> Self {
        let response = ExportResponse::decode(response).unwrap_or_default();
        let Status { number, message } = response.partial_success.unwrap_or_default();
        Self { rejected: number, message: String::from_utf8_lossy(&message).into_owned() }
    }
}

/// The text in a `google.rpc.Status`, which is untrusted; empty if there is none.
pub fn status_message(status: &[u8]) -> String {
    String::from_utf8_lossy(&Status::decode(status).unwrap_or_default().message).into_owned()
}

/// The responses for traces and for metrics, which have the same fields.
#[derive(Message)]
struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<Status>,
}

/// The fields that `google.rpc.Status` and `Export…PartialSuccess` share. `opentelemetry-proto`
/// lacks the first, and would reject the second if its text is not UTF-8.
#[derive(Message)]
struct Status {
    /// The status code, or the number of rejected items.
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(bytes = "vec", tag = "2")]
    message: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::collector::trace::v1::{
        ExportTracePartialSuccess, ExportTraceServiceResponse,
    };

    use super::*;

    #[test]
    fn responses_are_read_as_far_as_possible() {
        let partial = ExportTracePartialSuccess { rejected_spans: 3, error_message: "old".into() };
        let response = ExportTraceServiceResponse { partial_success: Some(partial) };
        let expected = PartialSuccess { rejected: 3, message: "old".into() };
        assert_eq!(PartialSuccess::of(&response.encode_to_vec()), expected);
        assert_eq!(PartialSuccess::of(b"<html>"), PartialSuccess::default());
        assert_eq!(status_message(b"\x08\x03\x12\x02a\xff\x1a\x00"), "a\u{fffd}");
    }
}
