//! `jwt` as a policy.

use crate::model::description::{
    Authentication, Combination, Comparison, Effective, HeaderUse, Policy, Role, Secret,
};
use crate::policies::guard::tables::jwt::{JWT, Jwt};
use crate::policies::guard::tables::jwt_keys::TokenLocation;
use crate::policies::guard::tables::route_jwt::JwtRule;
use crate::route_keys::{Policies, ROUTE};
use evenkeel_schema::tree;
use evenkeel_schema::tree::Data;

/// A route's own `jwt` builds on that of its site, as it does on that of its listener.
pub(crate) struct JwtPolicy;

impl Policy for JwtPolicy {
    fn role(&self) -> Role {
        Role::Guard
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.access_control.jwt.own().is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, listener_jwt, .. }: Comparison<'_>) -> bool {
        let [taken, other] = [taken, other].map(|policies| &policies.access_control);
        let Some(wanted) = other.tokens(listener_jwt) else { return false };

        let admits_passwords = taken.basic_auth.is_some() && other.basic_auth.is_none();
        let admits_logins = taken.login.is_some() && other.login.is_none();
        admits_passwords
            || admits_logins
            || !taken.tokens(listener_jwt).is_some_and(|own| narrows(own, wanted))
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        if route.access_control.jwt == JwtRule::Inherited {
            route.access_control.jwt = site.access_control.jwt.clone();
        }
    }

    fn merges_written_tables(&self) -> bool {
        false
    }

    fn replacing_key(
        &self,
        own_key: &'static str,
        route: &tree::Table,
        Comparison { other: site, .. }: Comparison<'_>,
    ) -> Option<&'static str> {
        let alternatives = [ROUTE.basic_auth.name(), ROUTE.login.name()];
        if self.is_set(site)
            && let Some(key) = alternatives.into_iter().find(|key| route.contains_key(key))
        {
            return Some(key);
        }

        let own = &route.get(own_key)?.data;
        let replaces = match site.access_control.jwt {
            JwtRule::Inherited => false,
            JwtRule::Off => own.as_bool() != Some(false),
            JwtRule::Own(..) => !only_narrows(own),
        };
        replaces.then_some(own_key)
    }

    fn remover(&self) -> Option<fn(&mut Policies)> {
        Some(|site| site.access_control.jwt = JwtRule::Inherited)
    }

    fn authentication(&self) -> Option<Authentication> {
        Some(Authentication::Credentials)
    }

    fn handles_requests(&self, route: Effective<'_>) -> bool {
        route.policies.access_control.tokens(route.listener_jwt).is_some()
    }

    fn headers<'p>(&self, route: Effective<'p>) -> Vec<HeaderUse<'p>> {
        let Some(jwt) = route.policies.access_control.tokens(route.listener_jwt) else {
            return Vec::new();
        };

        let mut all: Vec<_> =
            jwt.headers.iter().map(|(name, _)| HeaderUse::Verifies(name)).collect();
        if let TokenLocation::NamedHeader(name) = &jwt.from {
            all.push(HeaderUse::Reads(name));
        }
        all
    }

    fn secret<'p>(&self, policies: &'p Policies) -> Option<Secret<'p>> {
        Some(Secret::TokenKeys(policies.access_control.jwt.own()?))
    }

    fn combination(&self) -> Combination {
        Combination::Claims
    }
}

/// Whether `own` accepts no token that `wanted` rejects.
fn narrows(own: &Jwt, wanted: &Jwt) -> bool {
    own.keys == wanted.keys
        && own.rules == wanted.rules
        && own.from == wanted.from
        && (wanted.is_optional || !own.is_optional)
        && wanted.require.iter().all(|claim| own.require.contains(claim))
        // Otherwise, the target may get a claim under a name that stands for another one.
        && wanted.headers.iter().all(|header| own.headers.contains(header))
}

/// Whether a route's `jwt` can only reject further tokens.
fn only_narrows(jwt: &Data) -> bool {
    let harmless = [JWT.require.name(), JWT.headers.name()];
    match jwt {
        Data::Table(table) => table.members().iter().all(|key| harmless.contains(&&*key.name)),
        other => other.as_bool() == Some(true),
    }
}
