//! `rewrite_response` as a policy.

use super::rewrite;
use crate::model::description::{Comparison, Policy, Role};
use crate::route_keys::{Policies, ROUTE};
use evenkeel_schema::tree;

/// It belongs to the `rewrite` that it reverses.
pub(crate) struct ResponseRewritePolicy;

impl Policy for ResponseRewritePolicy {
    fn role(&self) -> Role {
        Role::Action
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.rewrite_response.is_some()
    }

    fn is_weaker(&self, _: Comparison<'_>) -> bool {
        // It changes only responses.
        false
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.rewrite_response.clone_from(&site.rewrite_response);
    }

    fn is_inherited_by(&self, route: &tree::Table) -> bool {
        rewrite::keeps_path_of_site(route)
    }

    fn depends_on(&self) -> &'static [&'static str] {
        const { &[ROUTE.rewrite.name()] }
    }
}
