//! `serve_guarded`: a rewrite, an index file or a fallback may lead to a guarded path.

use super::rewrite;
use crate::model::description::{Comparison, Policy, Role};
use crate::route_keys::Policies;
use crate::route_keys::ROUTE;
use evenkeel_schema::tree;

/// It is an exception for the site's own `rewrite` and `files`, and not for those of its routes.
pub(crate) struct ServeGuarded;

impl Policy for ServeGuarded {
    fn role(&self) -> Role {
        Role::Action
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.serve_guarded == Some(true)
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        self.is_set(taken) && !self.is_set(other)
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.serve_guarded = site.serve_guarded;
    }

    fn is_inherited_by(&self, route: &tree::Table) -> bool {
        rewrite::keeps_path_of_site(route) && !route.contains_key(ROUTE.files.name())
    }
}
