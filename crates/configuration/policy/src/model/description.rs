//! What a policy says about itself.

use std::net::IpAddr;
use std::sync::Arc;

use crate::route_keys::{Policies, has_action};
use crate::{BasicAuth, Jwt, RouteLogin, Script};
use evenkeel_auth::challenge::PassKey;
use evenkeel_schema::tree::{Data, Table};
use evenkeel_types::PoolName;

/// What a policy is for. This decides what happens to a request that avoids it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It decides who gets access. A request that would avoid it is rejected, and a route of a site
    /// can only add to the site's.
    Guard,
    /// It protects capacity. Another spelling of the path cannot avoid it, but another route can.
    Limit,
    /// It keeps the responses of users apart. A request that would avoid it shares no response.
    Privacy,
    /// It says how requests are served. A route with an action of its own does not inherit it.
    Action,
    /// It changes messages, or how they are transferred.
    Edit,
}

/// How a guard tells clients apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authentication {
    /// It verifies credentials itself. A route with several such guards admits a client that passes one.
    Credentials,
    /// It asks a service.
    Service,
    /// It runs code that may decide anything, and may set any header.
    Custom,
}

/// What a policy does with a header of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeaderUse<'p> {
    /// It takes the client's own value as a credential.
    Reads(&'p str),
    /// It sets a value from the configuration.
    Sets(&'p str),
    /// It sets a value that it has verified.
    Verifies(&'p str),
    /// It sets the headers with this name or prefix to what a service has sent.
    Copies(&'p str),
}

/// What a policy has read from files or variables, and never prints.
#[derive(Debug, Clone, Copy)]
pub enum Secret<'p> {
    /// Users and their password hashes.
    Users(&'p BasicAuth),
    /// The keys that verify tokens.
    TokenKeys(&'p Jwt),
    /// The keys that seal sessions, and the users of a login that has them.
    SessionKeys(&'p RouteLogin),
    /// The key that signs the passes of a challenge.
    PassKey(&'p PassKey),
    /// Code, and the secret that it gets.
    Scripts(&'p [Arc<Script>]),
    /// The rules that have [secret values of headers](Policies::secret_headers).
    HeaderValues(&'p Policies),
}

/// How two values of a key, from owners who must not overrule each other, become one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Combination {
    /// They must be equal.
    Equal,
    /// The networks that are in both lists.
    Intersection,
    /// The entries of both lists.
    Union,
    /// The claims of both, if their other keys agree.
    Claims,
    /// On if either is.
    Either,
    /// The smaller count or size.
    Smaller,
    /// The rate that allows no more than the other in any period.
    LowerRate,
    /// Key by key, where the inner value wins; see [`merge`](super::merge).
    Merged,
}

/// A route's policies, and the tokens that its listener requires.
#[derive(Debug, Clone, Copy)]
pub struct Effective<'p> {
    pub(crate) policies: &'p Policies,
    pub(crate) listener_jwt: Option<&'p Arc<Jwt>>,
}

/// The policies that a request gets, beside those of another route that it may be meant for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Comparison<'p> {
    pub taken: &'p Policies,
    pub other: &'p Policies,
    /// The tokens that their listener requires, if those are to count.
    pub(crate) listener_jwt: Option<&'p Arc<Jwt>>,
    /// The same for its limit for request bodies.
    pub(crate) listener_body_bytes: Option<u64>,
}

/// The rules of one key of a route. A `route` of the type [`Table`] has the keys as they are written.
pub(crate) trait Policy: Sync {
    fn role(&self) -> Role;

    /// Whether a route has it. For [`Role::Privacy`], whether the route asks for privacy.
    fn is_set(&self, policies: &Policies) -> bool;

    /// Whether `taken` lacks something that `other` has: a check, a limit, or a destination.
    fn is_weaker(&self, comparison: Comparison<'_>) -> bool;

    /// For a guard that a reload keeps: whether its new value, `taken`, may admit a client that its old
    /// value rejects.
    fn admits_more(&self, comparison: Comparison<'_>) -> bool {
        self.is_weaker(comparison)
    }

    /// For a guard of `other` that `taken` lacks: whether it could reject a request of this client.
    fn may_reject(&self, _: Comparison<'_>, _client: Option<IpAddr>) -> bool {
        true
    }

    /// Completes the policies of a site's route with those of the site.
    fn inherit(&self, route: &mut Policies, site: &Policies);

    /// Whether this route of a site inherits it at all.
    fn is_inherited_by(&self, route: &Table) -> bool {
        self.role() != Role::Action || !has_action(route)
    }

    /// Whether its table takes the keys that it lacks from the site's before it is read. If not,
    /// [`inherit`](Self::inherit) combines the two.
    fn merges_written_tables(&self) -> bool {
        true
    }

    /// Whether a route whose own table is `own` takes this key from the site's table.
    fn inherits_key(&self, _key: &str, _own: &Table) -> bool {
        true
    }

    /// The keys that a route must also take from its site before its own value can be read.
    fn depends_on(&self) -> &'static [&'static str] {
        &[]
    }

    /// For a guard of a site, `other`: the key with which a route would replace it, or be an
    /// alternative to it. `own_key` is this policy's.
    fn replacing_key(
        &self,
        own_key: &'static str,
        _route: &Table,
        comparison: Comparison<'_>,
    ) -> Option<&'static str> {
        self.is_weaker(comparison).then_some(own_key)
    }

    /// Whether a route inherits it from its listener as it does from its site.
    fn is_inherited_from_listener(&self) -> bool {
        false
    }

    fn combination(&self) -> Combination {
        if self.role() == Role::Edit { Combination::Merged } else { Combination::Equal }
    }

    fn authentication(&self) -> Option<Authentication> {
        None
    }

    /// Whether it acts on the requests of a route.
    fn handles_requests(&self, route: Effective<'_>) -> bool {
        self.is_set(route.policies)
    }

    /// Whether it lets a request wait, so that no verified header is certain before it has finished.
    fn delays_verification(&self, _: &Policies) -> bool {
        false
    }

    fn headers<'p>(&self, _route: Effective<'p>) -> Vec<HeaderUse<'p>> {
        Vec::new()
    }

    /// The further pools that get the client's request.
    fn pools<'p>(&self, _: &'p Policies) -> Vec<&'p PoolName> {
        Vec::new()
    }

    fn secret<'p>(&self, _: &'p Policies) -> Option<Secret<'p>> {
        None
    }

    /// How `skip_guards` removes it; `None` if it cannot be skipped.
    fn remover(&self) -> Option<fn(&mut Policies)> {
        None
    }

    /// Whether it decides by the path of a request, or builds on it.
    fn reads_path(&self, _: &Policies) -> bool {
        false
    }

    /// Whether an invalid route with this value must reject its requests, instead of leaving them to
    /// another route.
    fn fails_closed(&self, _value: &Data) -> bool {
        matches!(self.role(), Role::Guard | Role::Limit | Role::Privacy)
    }
}

/// Whether `other` has a value, and `taken` has none or another one.
pub fn lacks<T: PartialEq>(taken: Option<&T>, other: Option<&T>) -> bool {
    other.is_some() && other != taken
}

/// Takes the site's value, unless the route has one.
pub fn fill<T: Clone>(own: &mut Option<T>, site: Option<&T>) {
    if own.is_none() {
        *own = site.cloned();
    }
}
