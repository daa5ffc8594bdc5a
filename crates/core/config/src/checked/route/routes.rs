//! Routes: what a listener does with a request.

use std::sync::Arc;

use evenkeel_http_filters::filter::Filter;
use evenkeel_http_filters::{Compression, Cors, HeaderRules, Rewrite};
use evenkeel_route::RouteConditions;
use evenkeel_types::{PoolName, RouteName};

use crate::checked::{
    AccessControl, ClientKey, InheritedSetting, NamedExtension, RouteTimeouts, Subrequests,
};
use crate::origin::Origin;
use crate::values::redirect_location::RedirectLocation;

/// One rule of `[[listener.NAME.route]]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// Its name, if it has one: unique in its listener.
    pub name: Option<RouteName>,
    /// What logs, metrics and messages call it: its name, or else its conditions, such as
    /// `host=a.example path=/v1/**`. Unique in its listener, and independent of the route's place
    /// among the others.
    pub label: Arc<str>,
    /// The conditions that a request must meet.
    pub when: RouteConditions,
    /// What to do with it.
    pub action: Action,
    /// The policies for its requests and responses.
    pub policies: Policies,
    /// The contributed object that it comes from; `None`: the file or the admin API.
    pub origin: Option<Origin>,
}

/// What a route does besides its action. Empty for most routes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policies {
    /// Changes to the URL that targets get.
    pub rewrite: Rewrite,
    /// Changes to the header fields that targets get.
    pub request: HeaderRules,
    /// Changes to the header fields that clients get.
    pub response: HeaderRules,
    /// Which other sites may use the route.
    pub cors: InheritedSetting<Arc<Cors>>,
    /// Add browser security headers; `None`: not set.
    pub security_headers: Option<bool>,
    /// Which responses are compressed.
    pub compress: InheritedSetting<Arc<Compression>>,
    /// Access control and limits.
    pub access_control: AccessControl,
    /// The timeouts that differ from the listener's.
    pub timeouts: RouteTimeouts,
    /// Subrequests to other services.
    pub subrequests: Subrequests,
    /// Filters from the embedding application, in the order in which they run.
    pub filters: Vec<NamedExtension<dyn Filter>>,
}

impl Policies {
    /// These policies, with unset ones inherited from the listener.
    #[must_use]
    pub fn within(&self, listener: &Self) -> Self {
        Self {
            request: self.request.within(&listener.request),
            response: self.response.within(&listener.response),
            cors: self.cors.or(&listener.cors).clone(),
            security_headers: self.security_headers.or(listener.security_headers),
            compress: self.compress.or(&listener.compress).clone(),
            filters: [&listener.filters[..], &self.filters].concat(),
            ..self.clone()
        }
    }
}

/// What a route does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Forward to a pool.
    Pool(PoolName),
    /// Forward to the agents of one endpoint.
    Endpoint {
        /// A pool for any endpoint.
        pool: PoolName,
        /// Which one.
        endpoint: PoolName,
    },
    /// Forward to one of several pools.
    Split {
        /// Each with its share; not all of them 0.
        shares: Vec<(PoolName, u32)>,
        /// What keeps a client in the same pool.
        by: Option<ClientKey>,
    },
    /// Send a local response.
    Respond {
        /// 200 to 599.
        status: u16,
        /// The body, as plain text.
        body: Arc<str>,
    },
    /// Redirect the client.
    Redirect {
        /// Where to.
        to: RedirectLocation,
        /// 301, 302, 303, 307 or 308.
        status: u16,
    },
}

impl Route {
    /// The stats label for requests that match no route, and go to the listener's own pool.
    pub const NONE: &str = "default";
    /// The stats label for all routes beyond the maximum number that have stats of their own.
    pub const OTHER: &str = "other";
}

impl Action {
    /// The pools that it may lead to.
    pub fn pools(&self) -> impl Iterator<Item = &PoolName> {
        let (one, several) = match self {
            Self::Pool(pool) | Self::Endpoint { pool, .. } => (Some(pool), &[][..]),
            Self::Split { shares, .. } => (None, &shares[..]),
            Self::Respond { .. } | Self::Redirect { .. } => (None, &[][..]),
        };
        one.into_iter().chain(several.iter().map(|(pool, _)| pool))
    }
}
