//! Routes: what a listener does with a request.

use std::sync::Arc;

use evenkeel_auth::Users;
use evenkeel_route::RouteConditions;
use evenkeel_types::{PoolName, RouteName};

use crate::action::{Action, REDIRECT, RESPOND};
use crate::conditions;
use crate::model::inherit::WrittenTables;
use crate::origin::Origin;
use crate::policies::edit::tables::errors::Page;
use crate::policies::guard::tables::basic_auth::BasicAuth;
use crate::policies::guard::tables::login::RouteLogin;
use crate::policies::limit::tables::rate_limit::RateLimit;
use crate::route_keys::{Policies, ROUTE, SiteGuard};
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::credentials::before_credential;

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
    /// The issuer of the automatic certificates for its hosts.
    pub issuer: Option<String>,
    /// The contributed object that it comes from; `None`: the file or the admin API.
    pub origin: Option<Origin>,
    /// Set if it belongs to a site. The fields above include what it inherits.
    pub site: Option<Arc<SiteMembership>>,
}

/// What a route has of its own, and what it shares with its site. Only its own keys are printed and
/// saved, so that it follows later changes to the site.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteMembership {
    /// The name of the site, and of its main route.
    pub name: RouteName,
    /// The site's limit, whose budgets all its routes share. `None` in the main route, which has it
    /// as its own.
    pub rate_limit: Option<RateLimit>,
    /// The same for `max_requests`.
    pub max_requests: Option<u32>,
    pub(crate) own: Policies,
    pub(crate) written: WrittenTables,
    /// The site's main route; `None` in that route itself.
    pub(crate) main: Option<Arc<Route>>,
    /// Whether a protected route of the site has prefixes or a folder of its own, or any has a next route.
    pub(crate) has_mapped_routes: bool,
    pub(crate) skipped: Vec<SiteGuard>,
    pub(crate) inherits_hosts: bool,
    pub(crate) inherits_action: bool,
}

impl Route {
    /// The stats label for requests that match no route, and go to the listener's own pool.
    pub const NONE: &str = "default";
    /// The stats label for all routes beyond the maximum number that have stats of their own.
    pub const OTHER: &str = "other";

    /// The route's label for plans and logs, which ends before the first credential among its conditions.
    pub fn shown_label(&self) -> &str {
        before_credential(&self.label).unwrap_or(&self.label)
    }

    /// Whether it is the main route of a site, from which the others inherit.
    pub fn is_site(&self) -> bool {
        self.site.as_ref().is_some_and(|site| self.name.as_ref() == Some(&site.name))
    }

    /// Its policies without those that only its site has.
    pub fn own_policies(&self) -> &Policies {
        self.site.as_ref().map_or(&self.policies, |site| &site.own)
    }

    /// The main route of its site, which may be this one.
    pub(crate) fn main_route(&self) -> Option<&Self> {
        Some(self.site.as_ref()?.main.as_deref().unwrap_or(self))
    }

    /// Whether both belong to one site.
    pub(crate) fn is_in_site_of(&self, other: &Self) -> bool {
        self.site
            .as_ref()
            .zip(other.site.as_ref())
            .is_some_and(|(own, other)| own.name == other.name)
    }

    /// Its `login`, if that is at this provider, and the route may get requests for this host.
    pub fn login_at(&self, provider: &str, host: &str) -> Option<&Arc<RouteLogin>> {
        let login = self.policies.access_control.login.as_ref()?;
        let is_for_host = || self.when.host.as_ref().is_none_or(|pattern| pattern.matches(host));
        (login.provider.name.as_str() == provider && is_for_host()).then_some(login)
    }

    /// Whether the route has this login, and lists this host or a wildcard for it. Otherwise, a client
    /// may have chosen the host freely.
    pub fn names_login_host(&self, provider: &str, host: &str) -> bool {
        let mut patterns = self.when.host.iter().flat_map(evenkeel_route::HostPattern::entries);
        self.login_at(provider, host).is_some()
            && patterns.any(|pattern| !pattern.is_regex() && pattern.matches(host))
    }

    /// The same route with the new content of a password file; `None` if that changes nothing.
    pub fn with_users(&self, file: &str, users: &Arc<Users>) -> Option<Self> {
        let names_file = |auth: &BasicAuth| auth.file.as_deref() == Some(file);
        let guards = &self.policies.access_control;
        let auth = guards.basic_auth.as_ref();
        let has_old_auth = auth.is_some_and(|auth| names_file(auth) && auth.users != *users);
        let provider =
            guards.login.as_ref().and_then(|login| login.provider.with_users(file, users));
        let provider = provider.map(Arc::new);
        if !has_old_auth && provider.is_none() {
            return None;
        }

        let mut route = self.clone();
        let own = route.site.as_mut().map(|site| &mut Arc::make_mut(site).own);
        for policies in own.into_iter().chain([&mut route.policies]) {
            if let Some(auth) = &mut policies.access_control.basic_auth
                && names_file(auth)
            {
                auth.users = Arc::clone(users);
            }
            if let Some(login) = &mut policies.access_control.login
                && let Some(provider) = &provider
            {
                Arc::make_mut(login).provider = Arc::clone(provider);
            }
        }
        Some(route)
    }

    /// The `file` of its `respond`.
    pub fn respond_file(&self) -> Option<&Page> {
        if let Action::Respond { file, .. } = &self.action { file.as_ref() } else { None }
    }

    /// Its table in this listener, to print or to compare.
    pub fn table(&self, listener: &str) -> TableEntries {
        let mut out = TableEntries::new(&["listener", listener, "route"]).always_written();
        out.is_entry = true;
        out.maybe_text(ROUTE.name, self.name.as_ref());

        if let Some(site) = &self.site {
            out.text(ROUTE.site, &site.name);
            out.put(ROUTE.skip_guards, &site.skipped);
        }

        let conditions = match &self.site {
            Some(site) if site.inherits_hosts => {
                conditions::to_value(&RouteConditions { host: None, ..self.when.clone() })
            }
            _ => conditions::to_value(&self.when),
        };
        let is_empty = conditions == Value::Table(Vec::new());
        out.push(ROUTE.when, conditions, is_empty);
        out.put(ROUTE.order, &self.when.order);
        if self.when.rank.is_some() {
            out.put(ROUTE.rank, &self.when.rank);
        }
        out.put(ROUTE.issuer, &self.issuer);
        match &self.action {
            _ if self.site.as_ref().is_some_and(|site| site.inherits_action) => {}
            _ if self.policies.php.as_ref().is_some_and(|php| php.pool().is_some()) => {}
            Action::Files => {}
            Action::Reject(reason) => {
                let mut respond = TableEntries::inline();
                respond.put(RESPOND.status, &Some(reason.status()));
                respond.text(RESPOND.body, reason.as_str());
                out.push(ROUTE.respond, respond.table(), false);
            }
            Action::Pool(pool) => out.text(ROUTE.pool, pool),
            Action::Endpoint { pool, endpoint } => {
                out.text(ROUTE.pool, pool);
                out.text(ROUTE.endpoint, endpoint);
            }
            Action::Split { shares, by } => {
                let share = |(pool, share): &(PoolName, u32)| {
                    (pool.to_string(), Value::Plain(share.to_string()))
                };
                out.push(ROUTE.split, Value::Table(shares.iter().map(share).collect()), false);
                out.maybe_text(ROUTE.split_by, by.as_ref());
            }
            Action::Respond { status, body, file } => {
                let mut respond = TableEntries::inline();
                respond.put(RESPOND.status, &Some(*status));
                respond.text(RESPOND.body, body);
                respond.maybe_text(RESPOND.file, file.as_ref());
                out.push(ROUTE.respond, respond.table(), false);
            }
            Action::Redirect { to, status } => {
                let mut redirect = TableEntries::inline();
                redirect.text(REDIRECT.to, to);
                for (key, prefix) in
                    [REDIRECT.strip_prefix, REDIRECT.add_prefix].into_iter().zip(to.prefixes())
                {
                    if let Some(prefix) = prefix {
                        redirect.text(key, prefix);
                    }
                }
                redirect.put(REDIRECT.status, status);
                out.push(ROUTE.redirect, redirect.table(), false);
            }
        }
        let policies_at = out.entries.len();
        self.own_policies().print(&mut out);
        if let Some(site) = &self.site {
            site.written.print(&mut out);
        }
        out.entries[policies_at..].sort_by_key(|entry| {
            PRINTED_FIRST.iter().position(|name| *name == entry.key.name).unwrap_or(usize::MAX)
        });
        out
    }
}

/// What decides about a request is printed before what changes it.
const PRINTED_FIRST: [&str; 15] = [
    ROUTE.allow.name(),
    ROUTE.deny.name(),
    ROUTE.rate_limit.name(),
    ROUTE.max_requests.name(),
    ROUTE.max_body_bytes.name(),
    ROUTE.basic_auth.name(),
    ROUTE.jwt.name(),
    ROUTE.login.name(),
    ROUTE.timeouts.name(),
    ROUTE.forward_auth.name(),
    ROUTE.firewall.name(),
    ROUTE.external.name(),
    ROUTE.mirror.name(),
    ROUTE.scripts.name(),
    ROUTE.filters.name(),
];
