//! The history that `history = true` stores. Texts from clients may say anything, so display them as text.

use serde::{Deserialize, Serialize};

use crate::event::Event;
use crate::keywords::keyword_enum;
use crate::problem::Problem;

keyword_enum! {
    /// What top lists are sorted by.
    TopOrder {
        /// The number of requests.
        Requests "requests",
        /// The time of the targets.
        Time "time",
    }
}

/// Selects requests. Each text must be equal to that of the request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HistoryFilter {
    /// The path.
    pub page: Option<String>,
    /// The host in `Referer`.
    pub referrer: Option<String>,
    /// The code of the client's country.
    pub country: Option<String>,
    /// The client's /24 or /48.
    pub network: Option<String>,
    /// The client's address.
    pub client: Option<String>,
    /// The `User-Agent`.
    pub user_agent: Option<String>,
    /// A status and a reason, such as `502 target-reset`.
    pub error: Option<String>,
    /// Only requests that have failed.
    pub failed: bool,
}

/// Sums over HTTP requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Totals {
    /// All requests.
    pub requests: u64,
    /// Pairs of an address and a user agent. Each counts once per UTC day, at its first request.
    pub visitors: u64,
    /// Responses with a status from 100 to 299.
    pub status_2xx: u64,
    /// Responses with a status from 300 to 399.
    pub status_3xx: u64,
    /// Responses with a status from 400 to 499.
    pub status_4xx: u64,
    /// Responses with a status from 500 on.
    pub status_5xx: u64,
    /// Requests that a target or the balancer has failed.
    pub failed: u64,
    /// Responses from the cache.
    pub cache_hits: u64,
    /// Requests that waited a second or more for the head of their response.
    pub slow: u64,
    /// The bytes from clients, including heads.
    pub bytes_in: u64,
    /// The bytes to clients, including heads.
    pub bytes_out: u64,
    /// The sum of the times until the head of a response.
    pub latency_us: u64,
    /// The part of that sum in which requests had a target.
    pub target_us: u64,
}

/// The sites that had requests in a period.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HistorySites {
    /// The name of this node, if it is one of several. The history has only its own requests.
    pub node: Option<String>,
    /// The beginning of the period, rounded down to a step of the totals (RFC 3339, UTC).
    pub from: String,
    /// The end of the period.
    pub until: String,
    /// The busiest first.
    pub sites: Vec<SiteTotals>,
}

/// The totals of one site.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SiteTotals {
    /// The name of the site. A route without a site has its label, and other requests the name of their listener.
    pub site: String,
    /// Its totals.
    pub totals: Totals,
}

/// What a site's clients got in a period.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SiteHistory {
    /// The name of the site.
    pub site: String,
    /// The name of this node, if it is one of several. The history has only its own requests.
    pub node: Option<String>,
    /// The beginning of the first step (RFC 3339, UTC).
    pub from: String,
    /// The end of the period.
    pub until: String,
    /// The length of a step, in seconds.
    pub step_s: u64,
    /// The totals of each step, the oldest first.
    pub steps: Vec<Totals>,
    /// The sum of all steps. It is exact without a filter, and is otherwise derived from the stored requests.
    pub totals: Totals,
    /// What is derived from the stored requests is an estimate, because only a sample was stored or read.
    pub is_sampled: bool,
    /// Set if requests before this time have been removed, although the totals have them.
    pub requests_from: Option<String>,
    /// Derived from the stored requests.
    pub top: TopLists,
    /// The newest 100 stored requests that match the filter.
    pub requests: Vec<StoredRequest>,
    /// Set if earlier requests may match too. Ask again with this `until` to get them.
    pub earlier_until: Option<String>,
    /// The events of the site's pools and of the whole process, the oldest first.
    pub events: Vec<Event>,
    /// The problems of the site and of the whole process, the oldest first.
    pub problems: Vec<Problem>,
}

/// The first ten values of each kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TopLists {
    /// Paths.
    pub pages: Vec<TopEntry>,
    /// The hosts of other sites that have linked to this one.
    pub referrers: Vec<TopEntry>,
    /// Codes of countries. They need `[geo]`.
    pub countries: Vec<TopEntry>,
    /// The /24 or /48 of clients.
    pub networks: Vec<TopEntry>,
    /// User agents.
    pub user_agents: Vec<TopEntry>,
    /// Statuses with their reasons.
    pub errors: Vec<TopEntry>,
}

/// One value of a top list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TopEntry {
    /// The value, as its filter takes it.
    pub value: String,
    /// How many requests have it.
    pub requests: u64,
    /// The time of the targets for those requests.
    pub target_us: u64,
}

/// One stored request. Unknown texts are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StoredRequest {
    /// When the request ended (RFC 3339, UTC).
    pub time: String,
    /// The client's address.
    pub client: String,
    /// The code of the client's country.
    pub country: String,
    /// The method.
    pub method: String,
    /// The host, without the port.
    pub host: String,
    /// The path, without the query and without `;` parameters.
    pub path: String,
    /// The host in `Referer`.
    pub referrer: String,
    /// The `User-Agent`.
    pub user_agent: String,
    /// The status that the client got; 0 if it got none.
    pub status: u16,
    /// The named reason for the request's end.
    pub reason: String,
    /// The response came from the cache.
    pub cache_hit: bool,
    /// The pool that the request went to.
    pub pool: String,
    /// The target that was tried last.
    pub target: String,
    /// The bytes to the client, including the head.
    pub bytes_out: u64,
    /// The time until the head of the response.
    pub latency_us: u64,
}
