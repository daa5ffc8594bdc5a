//! `next_route`: another route responds in place of an error.

use crate::conditions::WHEN;
use crate::model::description::{Comparison, Policy, Role};
use crate::route_keys::{Policies, ROUTE, has_action};
use evenkeel_schema::tree::Table;

pub(crate) struct NextRoutePolicy;

impl Policy for NextRoutePolicy {
    fn role(&self) -> Role {
        Role::Action
    }

    fn is_set(&self, policies: &Policies) -> bool {
        !policies.next_route.is_empty()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        taken.next_route != other.next_route
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.next_route.clone_from(&site.next_route);
    }

    /// The route that its site hands over to would otherwise lead to itself.
    fn is_inherited_by(&self, route: &Table) -> bool {
        let when = route.get(ROUTE.when.name()).and_then(|when| when.data.as_table());
        let handed_over = when.and_then(|when| when.get(WHEN.handed_over.name())?.data.as_bool());
        !has_action(route) && handed_over != Some(true)
    }
}
