//! `basic_auth` as a policy.

use std::sync::Arc;

use crate::model::description::{
    Authentication, Comparison, Effective, HeaderUse, Policy, Role, Secret, fill,
};
use crate::policies::guard::tables::basic_auth::BASIC_AUTH;
use crate::route_keys::{Policies, ROUTE};
use evenkeel_schema::tree;

/// A route with both `basic_auth` and `jwt` admits clients that have either.
pub(crate) struct BasicAuthPolicy;

impl Policy for BasicAuthPolicy {
    fn role(&self) -> Role {
        Role::Guard
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.access_control.basic_auth.is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, listener_jwt, .. }: Comparison<'_>) -> bool {
        let [taken, other] = [taken, other].map(|policies| &policies.access_control);
        let Some(wanted) = &other.basic_auth else { return false };

        let has_same_users = taken.basic_auth.as_ref().is_some_and(|own| {
            own.file == wanted.file
                && (Arc::ptr_eq(&own.users, &wanted.users) || own.users == wanted.users)
        });
        let admits_tokens =
            taken.tokens(listener_jwt).is_some() && other.tokens(listener_jwt).is_none();
        let admits_logins = taken.login.is_some() && other.login.is_none();
        !has_same_users || admits_tokens || admits_logins
    }

    /// A new password or a removed user admits nobody else.
    fn admits_more(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        let [new, old] = [taken, other].map(|policies| &policies.access_control.basic_auth);
        let (Some(new), Some(old)) = (new, old) else { return false };

        new.users.entries().any(|(name, _)| !old.users.has(name))
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        fill(&mut route.access_control.basic_auth, site.access_control.basic_auth.as_ref());
    }

    /// Other users make another guard.
    fn inherits_key(&self, _: &str, own: &tree::Table) -> bool {
        !names_users(own)
    }

    fn replacing_key(
        &self,
        own_key: &'static str,
        route: &tree::Table,
        comparison: Comparison<'_>,
    ) -> Option<&'static str> {
        let jwt = route.get(ROUTE.jwt.name());
        let admits_tokens = jwt.is_some_and(|jwt| jwt.data.as_bool() != Some(false));
        if admits_tokens && self.is_set(comparison.other) {
            return Some(ROUTE.jwt.name());
        }
        if route.contains_key(ROUTE.login.name()) && self.is_set(comparison.other) {
            return Some(ROUTE.login.name());
        }

        let own = route.get(own_key)?.data.as_table()?;
        (self.is_set(comparison.other) && names_users(own)).then_some(own_key)
    }

    fn remover(&self) -> Option<fn(&mut Policies)> {
        Some(|site| site.access_control.basic_auth = None)
    }

    fn authentication(&self) -> Option<Authentication> {
        Some(Authentication::Credentials)
    }

    fn delays_verification(&self, _: &Policies) -> bool {
        true
    }

    fn headers<'p>(&self, route: Effective<'p>) -> Vec<HeaderUse<'p>> {
        let auth = route.policies.access_control.basic_auth.iter();
        auth.filter_map(|auth| auth.user_header.as_deref()).map(HeaderUse::Verifies).collect()
    }

    fn secret<'p>(&self, policies: &'p Policies) -> Option<Secret<'p>> {
        policies.access_control.basic_auth.as_ref().map(Secret::Users)
    }
}

fn names_users(own: &tree::Table) -> bool {
    own.contains_key(BASIC_AUTH.users.name()) || own.contains_key(BASIC_AUTH.hashes.name())
}
