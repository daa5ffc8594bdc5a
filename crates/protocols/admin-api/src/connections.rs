//! Current clients: remembered ones and open connections.

use serde::{Deserialize, Serialize};

/// A client that a pool with affinity remembers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Client {
    /// Its IP address.
    pub address: String,
    /// The target that it is sent to.
    pub target: String,
    /// The pool that remembers it.
    pub pool: String,
    /// Seconds since it was last seen.
    pub last_seen_s: u64,
    /// How often it has been seen.
    pub uses: u32,
}

/// The result of `DELETE connections`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Closed {
    /// How many connections are being closed.
    pub closed: usize,
}

/// An open client connection, or a UDP flow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Connection {
    /// The id for `DELETE connections/{id}`, which is unique in this process.
    pub id: String,
    /// The client's address and port, or `unix`.
    pub client: String,
    /// The listener that accepted it.
    pub listener: String,
    /// The target that serves it now; null between requests.
    pub target: Option<String>,
    /// The pool of its current or last request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// Seconds since it was accepted.
    pub age_s: u64,
    /// Received requests (HTTP, DNS) or datagrams (UDP).
    pub requests: u64,
    /// Bytes from the client.
    pub bytes_in: u64,
    /// Bytes to the client.
    pub bytes_out: u64,
    /// Set if this is a request to a target beside its client's connection: `cache`, `mirror` or `hedge`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fetch: Option<String>,
}
