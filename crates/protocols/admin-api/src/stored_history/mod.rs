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

keyword_enum! {
    /// Who has sent a request, as far as its `User-Agent` says.
    Audience {
        /// Browsers and other applications.
        People "people",
        /// Crawlers, monitors, scripts, and clients without a user agent.
        Bots "bots",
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
    /// People or bots.
    pub audience: Option<Audience>,
    /// The name of a browser.
    pub browser: Option<String>,
    /// The name of an operating system.
    pub system: Option<String>,
    /// The name of a bot.
    pub bot: Option<String>,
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
    /// Pairs of an address and a user agent. Each counts once per UTC day; in a step of a chart, only at its first request.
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

/// The main figures of a period. A figure is null if the history does not have it for that period.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Summary {
    /// The visitors that are no bots.
    pub people: Option<u64>,
    /// The successful `GET` requests of people for anything but assets.
    pub page_views: Option<u64>,
    /// All requests.
    pub requests: u64,
    /// The requests of bots.
    pub bot_requests: Option<u64>,
    /// Requests that a target or the balancer has failed.
    pub failed: u64,
    /// The time within which 95 % of the requests had the head of their response.
    pub p95_us: Option<u64>,
    /// How long the history has existed during the period. For several sites, this is a sum.
    pub observed_ms: u64,
    /// How much of that time was an outage.
    pub outage_ms: u64,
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
    /// The figures of all `sites` together, without the internal ones.
    #[serde(default)]
    pub summary: Summary,
    /// The same for the period before; null if the history does not reach back that far.
    pub previous: Option<Summary>,
    /// The outages of all sites, the oldest first.
    #[serde(default)]
    pub outages: Vec<Problem>,
}

/// The totals of one site.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SiteTotals {
    /// The name of the site. A route without a site has its label, and other requests the name of their listener.
    pub site: String,
    /// These requests belong to no site: they got a redirect that a site implies, or matched no route.
    #[serde(default)]
    pub is_internal: bool,
    /// Its totals.
    pub totals: Totals,
    /// Its main figures.
    #[serde(default)]
    pub summary: Summary,
    /// The same for the period before; null if the history does not reach back that far.
    pub previous: Option<Summary>,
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
    /// The sum of all steps, with the visitors who have also come before the period. It is exact without a filter, and is otherwise derived from the stored requests.
    pub totals: Totals,
    /// Set if the totals end later than the period, because only those of hours or days are left.
    pub totals_until: Option<String>,
    /// The main figures.
    #[serde(default)]
    pub summary: Summary,
    /// The same for the period before; null with a filter, or if the history does not reach back that far.
    pub previous: Option<Summary>,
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
    /// The same problems, merged into one for each incident. Only those that last have a `fix`.
    #[serde(default)]
    pub incidents: Vec<Problem>,
    /// Those of the incidents during which the site was not served. Each outage has one.
    #[serde(default)]
    pub outages: Vec<Problem>,
}

/// The first values of each kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TopLists {
    /// Paths.
    pub pages: Vec<TopEntry>,
    /// Paths, except for assets.
    #[serde(default)]
    pub requested_pages: Vec<TopEntry>,
    /// Paths by their page views, and so without bots, redirects and errors.
    #[serde(default)]
    pub viewed_pages: Vec<TopEntry>,
    /// The paths of style sheets, scripts, images, fonts and other files.
    #[serde(default)]
    pub assets: Vec<TopEntry>,
    /// The hosts of other sites that have linked to this one.
    pub referrers: Vec<TopEntry>,
    /// Codes of countries. They need `[geo]`.
    pub countries: Vec<TopEntry>,
    /// The /24 or /48 of clients.
    pub networks: Vec<TopEntry>,
    /// The addresses of clients.
    #[serde(default)]
    pub clients: Vec<TopEntry>,
    /// User agents, as they were sent.
    pub user_agents: Vec<TopEntry>,
    /// The browsers of people.
    #[serde(default)]
    pub browsers: Vec<TopEntry>,
    /// The operating systems of people.
    #[serde(default)]
    pub systems: Vec<TopEntry>,
    /// Bots, by name.
    #[serde(default)]
    pub bots: Vec<TopEntry>,
    /// Statuses with their reasons.
    pub errors: Vec<TopEntry>,
}

/// One value of a top list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TopEntry {
    /// The value, as its filter takes it.
    pub value: String,
    /// For a client, the network that a ban must cover: the /64 of an IPv6 address, or all addresses
    /// that `history.short_addresses` has merged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub network: Option<String>,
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
