//! What a listener does with the requests of a route, compiled with the snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use evenkeel_config::RedirectLocation;
use evenkeel_types::Reason;

use crate::pools::pool::Pool;
use crate::select::split::PoolSplit;
use crate::snapshot::route_filters::RouteFilters;

/// Everything to be done with the requests of one route, compiled when the snapshot is built.
#[derive(Debug, Clone)]
pub struct RoutePlan {
    /// What produces the response.
    pub action: RouteAction,
    /// The filters, shared by all snapshots until the configuration changes. `None` for most
    /// routes, whose requests then pay no more than a test for that.
    pub filters: Option<Arc<RouteFilters>>,
}

/// Where a route leads.
#[derive(Debug, Clone)]
pub enum RouteAction {
    /// Forward to this pool.
    Pool(Arc<Pool>),
    /// Forward to one of several pools.
    PoolSplit(PoolSplit),
    /// Forward to the pool of the endpoint that the request names.
    EndpointPools(EndpointPools),
    /// Serve static files, and nothing else.
    Files,
    /// Reject with this reason.
    Reject(Reason),
    /// Respond directly.
    Respond {
        /// Status code.
        status: u16,
        /// The body, as plain text.
        body: Arc<str>,
    },
    /// Redirect the client.
    Redirect {
        /// Where to.
        to: RedirectLocation,
        /// The status, 3xx.
        status: u16,
    },
}

/// A wildcard pool for agents, and the pool of each endpoint.
#[derive(Debug, Clone)]
pub struct EndpointPools {
    any: Arc<Pool>,
    /// Sorted by name.
    pools: Arc<[Arc<Pool>]>,
    /// The index of each endpoint with capital letters, by its name in lower case; `None` if several
    /// endpoints have that name.
    lower_case: Arc<BTreeMap<Vec<u8>, Option<usize>>>,
}

impl EndpointPools {
    /// The index for a request that names no endpoint. It leads to the wildcard pool.
    pub const UNNAMED: usize = usize::MAX;

    /// `pools`: those of the endpoints of `any`.
    pub(crate) fn new(any: Arc<Pool>, mut pools: Vec<Arc<Pool>>) -> Self {
        pools.sort_by(|one, other| one.name().cmp(other.name()));

        let begin = any.name().as_str().len() + 1;
        let mut lower_case = BTreeMap::new();
        for (at, pool) in pools.iter().enumerate() {
            let name = &pool.name().as_str().as_bytes()[begin..];
            if name.iter().any(u8::is_ascii_uppercase) {
                let entry = lower_case.entry(name.to_ascii_lowercase());
                entry.and_modify(|index| *index = None).or_insert(Some(at + 1));
            }
        }
        Self { any, pools: pools.into(), lower_case: Arc::new(lower_case) }
    }

    /// Like [`EndpointPools::find`], for the label of a host, which browsers send in lower case.
    pub fn find_label(&self, label: &[u8]) -> Option<usize> {
        self.find(label).or_else(|| *self.lower_case.get(label)?)
    }

    /// The other name that leads to the same endpoint: `MyApp` for `myapp`, and the reverse.
    pub fn other_spelling(&self, name: &str) -> Option<&str> {
        if self.lower_case.is_empty() {
            return None;
        }

        let (label, index) = self.lower_case.get_key_value(name.to_ascii_lowercase().as_bytes())?;
        if self.find(label).is_some() {
            return None;
        }

        let (_, endpoint) = self.pool((*index)?)?.name().as_str().split_once(':')?;
        if name == endpoint { str::from_utf8(label).ok() } else { Some(endpoint) }
    }

    /// The index of an endpoint's pool, if an agent has registered the endpoint. The wildcard pool
    /// has index 0.
    pub fn find(&self, endpoint: &[u8]) -> Option<usize> {
        let begin = self.any.name().as_str().len() + 1;
        let own = |pool: &Arc<Pool>| pool.name().as_str().as_bytes()[begin..].cmp(endpoint);
        self.pools.binary_search_by(own).ok().map(|found| found + 1)
    }

    fn pool(&self, number: usize) -> Option<&Arc<Pool>> {
        match number {
            0 | Self::UNNAMED => Some(&self.any),
            _ => self.pools.get(number - 1),
        }
    }
}

impl RouteAction {
    /// The pool to forward to; `share`: the result of [`PoolSplit::choose`] or
    /// [`EndpointPools::find`], if there are several.
    pub fn pool(&self, share: usize) -> Option<&Arc<Pool>> {
        match self {
            Self::Pool(pool) => Some(pool),
            Self::PoolSplit(split) => split.pool(share),
            Self::EndpointPools(endpoints) => endpoints.pool(share),
            Self::Files | Self::Reject(_) | Self::Respond { .. } | Self::Redirect { .. } => None,
        }
    }

    /// All pools to which it may forward.
    pub fn pools(&self) -> impl Iterator<Item = &Arc<Pool>> {
        (0..).map_while(|share| self.pool(share)).take(match self {
            Self::PoolSplit(split) => split.pool_count(),
            Self::EndpointPools(endpoints) => endpoints.pools.len() + 1,
            _ => 1,
        })
    }
}

impl RoutePlan {
    pub(crate) fn new(action: RouteAction, filters: Option<Arc<RouteFilters>>) -> Self {
        Self { action, filters }
    }
}
