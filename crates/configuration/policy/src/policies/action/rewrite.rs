//! `rewrite` as a policy.

use crate::model::description::{Comparison, Policy, Role};
use crate::policies::action::tables::rewrite::REWRITE;
use crate::route_keys::{Policies, ROUTE, has_action};
use evenkeel_schema::tree;

/// The keys that change the path are one rule, which a route inherits whole or not at all.
pub(crate) struct RewritePolicy;

impl Policy for RewritePolicy {
    fn role(&self) -> Role {
        Role::Action
    }

    fn is_set(&self, policies: &Policies) -> bool {
        !policies.rewrite.is_empty()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        taken.rewrite != other.rewrite
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.rewrite.clone_from(&site.rewrite);
    }

    /// `rewrite = {}` switches the site's off.
    fn inherits_key(&self, key: &str, own: &tree::Table) -> bool {
        let is_replaced = PATH_KEYS.contains(&key) && changes_path(own);
        !own.members().is_empty() && !is_replaced
    }

    fn reads_path(&self, policies: &Policies) -> bool {
        !policies.rewrite.keeps_path()
    }
}

const PATH_KEYS: [&str; 3] =
    [REWRITE.strip_prefix.name(), REWRITE.regex.name(), REWRITE.add_prefix.name()];

/// Whether a route of a site has the site's action, and changes paths as the site does.
pub(super) fn keeps_path_of_site(route: &tree::Table) -> bool {
    let own = route.get(ROUTE.rewrite.name()).and_then(|rewrite| rewrite.data.as_table());
    !has_action(route) && !own.is_some_and(|own| own.members().is_empty() || changes_path(own))
}

fn changes_path(rewrite: &tree::Table) -> bool {
    PATH_KEYS.iter().any(|key| rewrite.contains_key(key))
}
