//! `login` as a policy.

use std::sync::Arc;

use evenkeel_auth::Users;

use super::addresses::covers;
use crate::model::description::{
    Authentication, Comparison, Effective, HeaderUse, Policy, Role, Secret, fill,
};
use crate::policies::guard::tables::login::{LOGIN, RouteLogin};
use crate::route_keys::{Policies, ROUTE};
use evenkeel_schema::tree;

/// A route of a site can only admit fewer users than the site does.
pub(crate) struct LoginPolicy;

impl Policy for LoginPolicy {
    fn role(&self) -> Role {
        Role::Guard
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.access_control.login.is_some()
    }

    fn is_weaker(&self, comparison: Comparison<'_>) -> bool {
        has_weaker_rules(comparison)
            || users(comparison).is_some_and(|[taken, other]| taken != other)
    }

    /// A new password or a removed user admits nobody else.
    fn admits_more(&self, comparison: Comparison<'_>) -> bool {
        let has_new_user = |[new, old]: [Option<&Arc<Users>>; 2]| match new.zip(old) {
            Some((new, old)) => new.entries().any(|(name, _)| !old.has(name)),
            None => new != old,
        };
        has_weaker_rules(comparison) || users(comparison).is_some_and(has_new_user)
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        let (own, site) = (&mut route.access_control.login, site.access_control.login.as_ref());
        fill(own, site);

        if let (Some(own), Some(site)) = (own, site)
            && own.require != site.require
        {
            let own = Arc::make_mut(own);
            own.require.retain(|claim| !site.require.contains(claim));
            own.require = [&site.require[..], &own.require].concat();
        }
    }

    fn inherits_key(&self, key: &str, own: &tree::Table) -> bool {
        let accounts = [LOGIN.provider.name(), LOGIN.users.name(), LOGIN.hashes.name()];
        if accounts.contains(&key) {
            return !accounts.iter().any(|key| own.contains_key(key));
        }

        let has_claims = own.contains_key(LOGIN.require.name());
        if key == LOGIN.skip_from.name() {
            // Those networks would avoid the route's own rules.
            return !has_claims && !own.contains_key(LOGIN.emails.name());
        }
        key != LOGIN.require.name() || !has_claims
    }

    fn replacing_key(
        &self,
        own_key: &'static str,
        route: &tree::Table,
        comparison: Comparison<'_>,
    ) -> Option<&'static str> {
        if !self.is_set(comparison.other) {
            return None;
        }

        let is_on =
            |key: &&str| route.get(key).is_some_and(|own| own.data.as_bool() != Some(false));
        let alternative = [ROUTE.jwt.name(), ROUTE.basic_auth.name()].into_iter().find(is_on);

        // The site's `require` and `emails` would still apply.
        let everyone =
            route.get(own_key).and_then(|own| own.data.as_table()?.get(LOGIN.everyone.name()));
        let site = comparison.other.access_control.login.as_ref();
        let widens = everyone.is_some_and(|flag| flag.data.as_bool() == Some(true))
            && site.is_some_and(|site| !site.everyone);

        alternative.or_else(|| (widens || self.is_weaker(comparison)).then_some(own_key))
    }

    fn remover(&self) -> Option<fn(&mut Policies)> {
        Some(|site| site.access_control.login = None)
    }

    fn authentication(&self) -> Option<Authentication> {
        Some(Authentication::Credentials)
    }

    fn delays_verification(&self, policies: &Policies) -> bool {
        policies.access_control.login.as_ref().is_some_and(|login| login.provider.users.is_some())
    }

    fn headers<'p>(&self, route: Effective<'p>) -> Vec<HeaderUse<'p>> {
        let headers = route.policies.access_control.login.iter().flat_map(|login| &login.headers);
        headers.map(|(name, _)| HeaderUse::Verifies(name)).collect()
    }

    fn secret<'p>(&self, policies: &'p Policies) -> Option<Secret<'p>> {
        policies.access_control.login.as_deref().map(Secret::SessionKeys)
    }
}

fn has_weaker_rules(Comparison { taken, other, listener_jwt, .. }: Comparison<'_>) -> bool {
    let [taken, other] = [taken, other].map(|policies| &policies.access_control);
    let Some(wanted) = &other.login else { return false };

    let admits_passwords = taken.basic_auth.is_some() && other.basic_auth.is_none();
    let admits_tokens =
        taken.tokens(listener_jwt).is_some() && other.tokens(listener_jwt).is_none();
    admits_passwords
        || admits_tokens
        || !taken.login.as_ref().is_some_and(|own| narrows(own, wanted))
}

/// The users of both logins, if both routes have one.
fn users(Comparison { taken, other, .. }: Comparison<'_>) -> Option<[Option<&Arc<Users>>; 2]> {
    let (taken, other) =
        taken.access_control.login.as_ref().zip(other.access_control.login.as_ref())?;
    Some([taken, other].map(|login| login.provider.users.as_ref()))
}

/// Whether `own` admits no client that `wanted` rejects, if both have the same users.
fn narrows(own: &RouteLogin, wanted: &RouteLogin) -> bool {
    let has_fewer_emails = || {
        own.emails == wanted.emails
            || !own.emails.is_empty() && own.emails.iter().all(|address| wanted.lists(address))
    };

    own.provider.name == wanted.provider.name
        && wanted.require.iter().all(|claim| own.require.contains(claim))
        && (wanted.emails.is_empty() || has_fewer_emails())
        && covers(&wanted.skip_from, &own.skip_from)
        // Otherwise, the target may get a claim under a name that stands for another one.
        && wanted.headers.iter().all(|header| own.headers.contains(header))
}
