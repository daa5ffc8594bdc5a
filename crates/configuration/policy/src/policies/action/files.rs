//! `files` as a policy.

use crate::model::description::{Comparison, Policy, Role};
use crate::policies::action::tables::files::FILES;
use crate::route_keys::{Policies, ROUTE, has_action};
use evenkeel_schema::tree;

/// The site's keys describe the site's folder, so a route with a `root` of its own has none of them.
pub(crate) struct FilesPolicy;

impl Policy for FilesPolicy {
    fn role(&self) -> Role {
        Role::Action
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.files.is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        taken.files != other.files
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.files.clone_from(&site.files);
    }

    fn is_inherited_by(&self, route: &tree::Table) -> bool {
        let own = route.get(ROUTE.files.name()).and_then(|files| files.data.as_table());
        let has_root = own.is_some_and(|files| files.contains_key(FILES.root.name()));

        // Another PHP version runs the same scripts.
        !has_root && (!has_action(route) || route.contains_key(ROUTE.php.name()))
    }
}
