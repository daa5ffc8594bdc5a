//! Why a request has failed.

use evenkeel_net::DialError;
use hyper::StatusCode;

use crate::proxy::InvalidProxy;
use crate::tunnel::TunnelError;

/// Why a request has failed. Each text is a phrase that follows the name of the server.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server's name has no address.
    #[error("{host} does not resolve: {cause}")]
    Unresolved {
        /// The name.
        host: String,
        /// What the resolver has found.
        cause: &'static str,
    },
    /// Connecting or the TLS handshake has failed.
    #[error("{}", describe(.0))]
    Dial(DialError),
    /// The server needs a proxy, whose URL is invalid.
    #[error(transparent)]
    InvalidProxy(#[from] InvalidProxy),
    /// Connecting to the proxy has failed.
    #[error("the proxy in HTTPS_PROXY cannot be reached ({})", .0.reason)]
    ProxyDial(DialError),
    /// A proxy has opened no tunnel to the server.
    #[error(transparent)]
    Tunnel(#[from] TunnelError),
    /// The path or a header is not valid in HTTP.
    #[error("the request failed: {0}")]
    InvalidRequest(#[from] hyper::http::Error),
    /// The response head did not arrive in time.
    #[error("it did not respond in time")]
    Timeout,
    /// The server has sent something other than an HTTP response.
    #[error("it gave no valid response: {0}")]
    NotHttp(#[source] hyper::Error),
    /// The connection has ended before the response head.
    #[error("it gave no valid response: {0}")]
    Closed(#[source] hyper::Error),
    /// The status is not the expected one.
    #[error("it responded with status {0}")]
    Status(StatusCode),
    /// The response body did not arrive in time.
    #[error("its response did not finish in time")]
    BodyTimeout,
    /// The response body is incomplete or too large.
    #[error("its response cannot be read: {0}")]
    Body(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl From<hyper::Error> for Error {
    fn from(error: hyper::Error) -> Self {
        if error.is_parse() { Self::NotHttp(error) } else { Self::Closed(error) }
    }
}

fn describe(error: &DialError) -> String {
    error.detail().unwrap_or_else(|| format!("it cannot be reached ({})", error.reason))
}
