//! What can go wrong with a call, and the messages for it.

use std::fmt;

use evenkeel_admin_api::ErrorDetail;
use evenkeel_types::Reason;

use crate::api_access::{ApiUrl, TOKEN_VARIABLE};
use crate::exit::Exit;
use crate::output::{CliError, sanitize};

/// Why a call failed. The message gives the cause and what to do, and never includes the token.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ApiError {
    /// It was impossible to connect.
    Unreachable {
        /// The address.
        url: ApiUrl,
        /// The cause.
        cause: String,
    },
    /// The connection was closed before the response.
    ConnectionClosed {
        /// The address.
        url: ApiUrl,
    },
    /// There was no response in time.
    Timeout {
        /// The address.
        url: ApiUrl,
        /// How long it waited.
        seconds: f32,
        /// Whether the change may have been made, or may still be made.
        maybe_done: bool,
    },
    /// The response is not from the admin API, or from another version of it.
    InvalidResponse {
        /// The address.
        url: ApiUrl,
        /// What is wrong with the response.
        cause: String,
    },
    /// The token is missing or wrong.
    Unauthorized {
        /// The address.
        url: ApiUrl,
        /// Whether a token was sent.
        had_token: bool,
    },
    /// The process rejected the request, with a reason.
    Rejected(Box<ErrorDetail>),
}

impl ApiError {
    /// Whether the process may soon be reachable again, for example after a restart.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. } | Self::ConnectionClosed { .. } | Self::Timeout { .. }
        )
    }

    /// Whether the process rejected the request for this reason.
    pub(crate) fn is(&self, reason: Reason) -> bool {
        matches!(self, Self::Rejected(detail) if detail.reason == reason.as_str())
    }

    fn exit(&self) -> Exit {
        if self.is(Reason::BadConfig) { Exit::BadConfig } else { Exit::Failed }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable { url, cause } => write!(
                f,
                "cannot reach the admin API at {url}: {cause}; start evenkeel, or set --api or EVENKEEL_ADMIN to its address"
            ),
            Self::ConnectionClosed { url } => write!(
                f,
                "the admin API at {url} closed the connection without a response; see the log of evenkeel"
            ),
            Self::Timeout { url, seconds, maybe_done } => {
                write!(f, "the admin API at {url} did not respond within {seconds} s; ")?;
                f.write_str(if *maybe_done {
                    "the change may still be made: see evenkeel status"
                } else {
                    "try again, or set another --api"
                })
            }
            Self::InvalidResponse { url, cause } => write!(
                f,
                "the server at {url} is not an admin API of this version: {}; set --api or EVENKEEL_ADMIN",
                sanitize(cause)
            ),
            Self::Unauthorized { url, had_token: false } => {
                write!(
                    f,
                    "the admin API at {url} requires a token; set {TOKEN_VARIABLE} or --token"
                )
            }
            Self::Unauthorized { url, had_token: true } => write!(
                f,
                "the admin API at {url} does not accept this token; set {TOKEN_VARIABLE} or --token to the \
                 configured one"
            ),
            Self::Rejected(detail) => write_rejection(f, detail),
        }
    }
}

fn write_rejection(f: &mut fmt::Formatter<'_>, detail: &ErrorDetail) -> fmt::Result {
    write!(f, "{} ({})", sanitize(&detail.message), sanitize(&detail.reason))?;
    // For other reasons, the message already includes the position.
    if let Some(at) = detail.at.as_ref().filter(|_| detail.reason == Reason::BadInput.as_str()) {
        write!(f, " at {}", sanitize(at))?;
    }
    detail.problems.iter().try_for_each(|problem| write!(f, "\n  {}", sanitize(problem)))
}

impl From<ApiError> for CliError {
    fn from(error: ApiError) -> Self {
        Self { exit: error.exit(), message: error.to_string() }
    }
}
