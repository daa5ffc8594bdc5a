//! The header fields of gRPC calls.

use std::time::Duration;

use evenkeel_http1::{
    GRPC_STATUS, GRPC_TIMEOUT, GrpcStatus, Head, Method, RequestHead, add_grpc_status, is_grpc,
    read_grpc_timeout, write_grpc_timeout,
};
use evenkeel_types::Reason;

/// A request that is a gRPC call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GrpcCall {
    /// The client's timeout. A malformed one is forwarded unchanged and otherwise ignored.
    pub(crate) timeout: Option<Duration>,
    pub(crate) format: GrpcFormat,
}

/// The variant of the protocol. Clients reject a response in another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum GrpcFormat {
    #[default]
    Native,
    Web,
    WebText,
}

impl GrpcFormat {
    /// The format of a request with this `Content-Type`.
    #[inline]
    pub(crate) fn of(content_type: &[u8]) -> Self {
        let fits = |format: &Self| {
            let prefix = format.content_type();
            content_type.get(..prefix.len()).is_some_and(|begin| begin.eq_ignore_ascii_case(prefix))
        };
        [Self::WebText, Self::Web].into_iter().find(fits).unwrap_or_default()
    }

    pub(crate) fn content_type(self) -> &'static [u8] {
        match self {
            Self::Native => b"application/grpc",
            Self::Web => b"application/grpc-web",
            Self::WebText => b"application/grpc-web-text",
        }
    }
}

impl GrpcCall {
    #[inline]
    pub(crate) fn of(request: &RequestHead<'_>) -> Option<Self> {
        // gRPC uses no other method, so most requests need no further checks.
        if request.method != Method::Post || !is_grpc(request.fields.find("content-type")?) {
            return None;
        }
        let format = GrpcFormat::of(request.fields.find("content-type")?);
        Some(Self {
            timeout: request.fields.find(GRPC_TIMEOUT).and_then(read_grpc_timeout),
            format,
        })
    }
}

/// Replaces the value of `grpc-timeout` in a request head by the time that is left.
pub(crate) fn write_remaining_timeout(head: &mut Head, left: Duration) {
    head.map_values(GRPC_TIMEOUT, |_| {
        let mut value = Vec::new();
        write_grpc_timeout(&mut value, left);
        Some(value)
    });
}

/// The trailers for a call whose response has failed midway; `None` if the client is
/// gone. After a reset instead, the client would report `INTERNAL`, which it does not retry.
pub(crate) fn error_trailers(reason: Reason) -> Option<Head> {
    let status = match reason {
        Reason::ClientReset | Reason::ClientVanished | Reason::WriteTimeout => return None,
        Reason::DeadlineExceeded => GrpcStatus::DeadlineExceeded,
        Reason::Internal => GrpcStatus::Internal,
        _ => GrpcStatus::Unavailable,
    };
    let mut trailers = Head::default();
    add_grpc_status(&mut trailers, status, reason.as_str());
    Some(trailers)
}

/// Returns true if a status says that the server is at fault, as a 5xx response does.
pub(crate) fn is_server_error(status: GrpcStatus) -> bool {
    use GrpcStatus::{DataLoss, Internal, Unavailable, Unknown};
    matches!(status, Unknown | Internal | Unavailable | DataLoss)
}

/// The gRPC status in the trailers of a response.
pub(crate) fn status_from_trailers(trailers: &Head) -> Option<GrpcStatus> {
    trailers.get(GRPC_STATUS).map(GrpcStatus::from_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_time_replaces_the_timeout() {
        for (before, after) in [
            (
                "POST / HTTP/1.1\r\nGrpc-Timeout: 5S\r\na: b\r\n\r\n",
                "POST / HTTP/1.1\r\nGrpc-Timeout: 4000000u\r\na: b\r\n\r\n",
            ),
            (
                "POST / HTTP/1.1\r\ngrpc-timeout:99999999n\r\n\r\n",
                "POST / HTTP/1.1\r\ngrpc-timeout: 4000000u\r\n\r\n",
            ),
            ("POST / HTTP/1.1\r\na: b\r\n\r\n", "POST / HTTP/1.1\r\na: b\r\n\r\n"),
        ] {
            let mut head = Head::from_text(before);
            write_remaining_timeout(&mut head, Duration::from_secs(4));
            assert_eq!(head.to_string(), after);
        }
    }

    #[test]
    fn reads_the_status_from_trailers() {
        for (trailers, status) in [
            ("0\r\ngrpc-message: \r\nGrpc-Status: 13\r\n\r\n", Some(GrpcStatus::Internal)),
            ("0\r\ngrpc-status:0\r\n\r\n", Some(GrpcStatus::Ok)),
            ("0\r\nx-grpc-status: 5\r\n\r\n", None),
            (
                "0\r\ngrpc-message: grpc-status: 13\r\ngrpc-status:\t0 \r\n\r\n",
                Some(GrpcStatus::Ok),
            ),
            ("", None),
        ] {
            assert_eq!(status_from_trailers(&Head::from_text(trailers)), status, "{trailers:?}");
        }
    }
}
