//! The filters of a route, as the snapshot holds them. The HTTP proxy defines and compiles them;
//! this crate decides when, and hands each compilation its predecessor.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{HeaderPatterns, Jwt, Listener, OpenIdClient, Route};

use crate::access::bandwidth::BandwidthLimits;
use crate::access::firewall::FirewallRecord;
use crate::access::jwt::{KeySets, TokenVerifier};
use crate::access::limits::{ConcurrencyLimit, RateLimiter};
use crate::access::login::{self, LoginState};

/// Compiles the filters of one route; `None` if it has none. Runs on the control plane.
pub type FilterCompiler = fn(&FilterInput<'_>) -> Option<RouteFilters>;

/// The compiled filters of a route.
#[derive(Debug)]
pub struct RouteFilters {
    /// The chain, whose type only its [`FilterCompiler`] knows.
    pub chain: Box<dyn Any + Send + Sync>,
    /// The state of the chain that the control plane uses.
    pub exports: FilterExports,
}

/// The state of filters that the control plane reports, or passes on in an upgrade.
#[derive(Debug, Default)]
pub struct FilterExports {
    /// The rate limits that belong to this route, or to this listener.
    pub rate_limits: Vec<ExportedRateLimit>,
    /// The verifier of `jwt`.
    pub tokens: Option<Arc<TokenVerifier>>,
    /// The counter of `max_requests`.
    pub concurrency_limit: Option<Arc<ConcurrencyLimit>>,
    /// The failures and observations of `firewall`.
    pub firewall: Option<Arc<FirewallRecord>>,
}

/// A rate limit whose budgets survive an upgrade.
#[derive(Debug)]
pub struct ExportedRateLimit {
    /// Tells the limits of one route apart. It is part of the stored format of an upgrade.
    pub kind: &'static str,
    /// The limit is in the configuration, so the metrics count the clients that it forgets.
    pub is_configured: bool,
    /// The budgets.
    pub limiter: RateLimiter,
}

/// Which requests a chain is for.
#[derive(Debug, Clone, Copy)]
pub enum FilterScope<'a> {
    /// Those that go to the listener's own pool, or take a route without policies.
    Listener,
    /// Those of a route with policies.
    Route(&'a Route),
    /// Those that get neither a route nor the listener's pool.
    Unrouted,
}

/// What the filters of a route are compiled from.
#[derive(Debug, Clone, Copy)]
pub struct FilterInput<'a> {
    /// The listener, of any protocol.
    pub listener: &'a Listener,
    /// Which of its requests the chain is for.
    pub scope: FilterScope<'a>,
    /// The filters for the same requests before this reload. A route is identified by its name or,
    /// without one, by its conditions.
    pub previous: Option<&'a RouteFilters>,
    /// For a route: the filters of [`FilterScope::Listener`], whose state all routes may share.
    pub of_listener: Option<&'a RouteFilters>,
    /// For a route of a site: the filters of the site's main route, whose limits it shares.
    pub of_site: Option<&'a RouteFilters>,
    /// The verifier of the tokens that the whole listener requires.
    pub listener_tokens: Option<&'a Arc<TokenVerifier>>,
    /// The identity headers of all routes of the listener.
    pub identity_headers: &'a Arc<HeaderPatterns>,
    /// The [`uptime`](crate::uptime).
    pub now: Duration,
    /// The bandwidth limits of the new configuration.
    pub bandwidth: &'a BandwidthLimits,
    pub(crate) key_sets: &'a KeySets,
    pub(crate) logins: &'a [Arc<LoginState>],
}

impl FilterInput<'_> {
    /// A verifier for these tokens, with keys that the control plane keeps up to date.
    pub fn token_verifier(&self, config: &Arc<Jwt>) -> Arc<TokenVerifier> {
        self.key_sets.tokens(config, None)
    }

    /// The state of a login provider, whose calls the control plane serves.
    pub fn login(&self, provider: &Arc<OpenIdClient>) -> Arc<LoginState> {
        login::state_of(provider, self.logins)
    }
}
