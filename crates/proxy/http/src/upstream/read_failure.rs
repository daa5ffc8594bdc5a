//! Why no more of a response can be received.

use std::io::{self, ErrorKind};

use evenkeel_net::Unconfirmed;
use evenkeel_state::AttemptFailure;
use evenkeel_types::Reason;

/// How receiving from a target has failed. The kind decides whether the request may be retried.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ReadFailure {
    /// The target has closed the connection in an orderly way, or has reported in HTTP/2 that it
    /// did not process the request.
    Closed,
    /// The connection has failed, perhaps because it was stale.
    Broken(Reason),
    /// Only this request has failed, so the connection was not stale.
    Aborted(Reason),
    /// The target has rejected the stream while it buffers large responses for other clients.
    Congested,
    /// The target requires HTTP/1 for this request, and its pool allows that.
    Http1Required,
    /// The request went into a tunnel that does not respond.
    Unconfirmed(Unconfirmed),
}

impl ReadFailure {
    /// For an error of an HTTP/1 connection.
    pub(crate) fn of(error: &io::Error) -> Self {
        if let Some(cause) = Unconfirmed::of(error) {
            return Self::Unconfirmed(cause);
        }
        let reason = match error.kind() {
            ErrorKind::ConnectionAborted => return Self::Aborted(Reason::TargetReset),
            ErrorKind::ConnectionReset => Reason::TargetReset,
            // A TLS error; nothing else reports this kind on a read.
            ErrorKind::InvalidData => Reason::TlsBroken,
            _ => Reason::TargetClosedEarly,
        };
        match AttemptFailure::from(reason) {
            AttemptFailure::Invalid => Self::Aborted(reason),
            _ => Self::Broken(reason),
        }
    }

    pub(crate) fn reason(self) -> Reason {
        match self {
            Self::Broken(reason) | Self::Aborted(reason) => reason,
            Self::Congested => Reason::TargetBusy,
            Self::Closed | Self::Http1Required | Self::Unconfirmed(_) => Reason::TargetClosedEarly,
        }
    }
}
