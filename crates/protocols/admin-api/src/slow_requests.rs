//! Slow and failed requests from the flight recorder, and where the recent time and load go.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The requests that were slow or have failed: up to 10 of each kind for a pool, and 100 in all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Slow {
    /// The slowest of the last 10 to 15 minutes that are no failures or downloads, the slowest first.
    pub slowest: Vec<RecordedRequest>,
    /// The same for requests whose response body took most of their time.
    #[serde(default)]
    pub downloads: Vec<RecordedRequest>,
    /// The last ones that a target or the balancer has failed, the newest first.
    pub failed: Vec<RecordedRequest>,
    /// What the clients of each route and pool got in the last five minutes, for the 100 with the
    /// most time.
    #[serde(default)]
    pub outcomes: Vec<RouteOutcomes>,
    /// The ten paths with the highest median latency, from a sample of up to a minute.
    #[serde(default)]
    pub paths: Vec<SampledPath>,
    /// The ten clients with the most requests or TCP connections, from the same sample.
    #[serde(default)]
    pub clients: Vec<SampledClient>,
}

/// What the requests, TCP connections or datagrams of one route and pool got.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RouteOutcomes {
    /// The listener that they came to.
    pub listener: String,
    /// The site, or the route if that has no site; null without a route.
    pub site: Option<String>,
    /// The route; null without one, and for connections that failed before a request.
    pub route: Option<String>,
    /// The pool; null if the route has none.
    pub pool: Option<String>,
    /// How many requests have ended, or have begun a long response.
    pub requests: u64,
    /// How many of these a target or the balancer has failed.
    pub failed: u64,
    /// The requests by their HTTP status.
    pub statuses: BTreeMap<String, u64>,
    /// The requests by the reason for their end.
    pub reasons: BTreeMap<String, u64>,
    /// The mean time in microseconds, for those of the phases `authentication`, `scripts`, `disk`,
    /// `queue`, `connect`, `target`, `client` and `worker` that took any.
    pub mean_us: BTreeMap<String, u64>,
    /// The requests that have waited for over a second, by their present phase.
    pub waiting: BTreeMap<String, u64>,
}

/// A path in the sample of recent requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SampledPath {
    /// The site, route or listener.
    pub site: String,
    /// Method and path as the target gets them, without the query, and with `*` in place of IDs.
    pub request: String,
    /// The estimated number of requests.
    pub requests: u64,
    /// The median time until the response head, in microseconds.
    pub median_us: u64,
}

/// A client in the sample of recent requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SampledClient {
    /// The IP address.
    pub client: String,
    /// The estimated number of requests.
    pub requests: u64,
    /// The estimated share of all requests, from 0 to 100.
    pub percent: u64,
}

/// A request (HTTP), or a client's wait for a connection to a target (TCP).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RecordedRequest {
    /// When it ended (RFC 3339, UTC).
    pub time: String,
    /// The listener that it came to.
    pub listener: String,
    /// The client's address and port, or `unix`.
    pub client: String,
    /// Method and path as the target gets them, without the query; null for TCP, or if they are no
    /// longer known.
    pub request: Option<String>,
    /// The request's pool; empty for a response of the route itself, such as a file.
    pub pool: String,
    /// The target that was tried last; null if none was.
    pub target: Option<String>,
    /// The status that the client got; null if it got none.
    pub status: Option<u16>,
    /// The named reason for its end; `target-failed` if the target responded with 5xx.
    pub reason: String,
    /// What was wrong with the target, and which key may help; null if only the reason is known.
    #[serde(default)]
    pub detail: Option<String>,
    /// How long it took, in microseconds.
    pub total_us: u64,
    /// What it spent this time on.
    pub phases: Phases,
    /// The attempts that failed, in order.
    pub failed_tries: Vec<FailedTry>,
}

/// The parts of a request's time, in microseconds. The one in which it ended has the rest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Phases {
    /// Checking a password, or waiting for an authentication service.
    #[serde(default)]
    pub authentication_us: u64,
    /// Scripts and other filters, with the services that they call.
    #[serde(default)]
    pub scripts_us: u64,
    /// Waiting until a target had capacity.
    pub queue_us: u64,
    /// Attempts that failed and were retried.
    pub retries_us: u64,
    /// Connecting to the last target, including TLS.
    pub connect_us: u64,
    /// Sending the request, and waiting for the response head.
    pub first_byte_us: u64,
    /// Forwarding the response body.
    pub body_us: u64,
    /// Waiting for bandwidth limits.
    #[serde(default)]
    pub bandwidth_us: u64,
}

impl Phases {
    /// Each with its name, in their order.
    pub fn named(&self) -> [(&'static str, u64); 8] {
        [
            ("authentication", self.authentication_us),
            ("scripts", self.scripts_us),
            ("queue", self.queue_us),
            ("retries", self.retries_us),
            ("connect", self.connect_us),
            ("first byte", self.first_byte_us),
            ("body", self.body_us),
            ("bandwidth", self.bandwidth_us),
        ]
    }
}

/// An attempt that produced no response for the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FailedTry {
    /// The target of the attempt; null if that is no longer known.
    pub target: Option<String>,
    /// The named reason.
    pub reason: String,
    /// When it failed, in microseconds since the request began.
    pub after_us: u64,
}
