//! `cache` as a policy.

use crate::model::description::{Comparison, Policy, Role};
use crate::policies::inheritance::InheritedSetting;
use crate::policies::privacy::tables::cache::{CACHE, CacheKeys, Caching};
use crate::route_keys::Policies;
use evenkeel_schema::definition::Table as _;
use evenkeel_schema::tree;

/// It protects users by what it does not store.
pub(crate) struct CachePolicy;

impl Policy for CachePolicy {
    fn role(&self) -> Role {
        Role::Privacy
    }

    fn is_set(&self, policies: &Policies) -> bool {
        match &policies.cache {
            InheritedSetting::Unset => false,
            InheritedSetting::Off => true,
            InheritedSetting::On(own) => {
                !own.session_cookies.is_empty() || !own.bypass_query.is_empty()
            }
        }
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        let Some(own) = taken.cache.on() else { return false };
        other.cache.on().is_none_or(|wanted| shares_more(own, wanted))
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.cache = route.cache.or(&site.cache).clone();
    }

    /// Only switching the cache on protects nothing.
    fn fails_closed(&self, value: &tree::Data) -> bool {
        let may_protect = |key: &str| {
            [CACHE.session_cookies.name(), CACHE.bypass_query.name()].contains(&key)
                || CacheKeys::SECTION.key(key).is_none()
        };
        match value.as_table() {
            Some(table) => table.members().iter().any(|key| may_protect(&key.name)),
            None => value.as_bool() != Some(true),
        }
    }
}

/// Whether the settings `own` may give users the same response where `other` keeps them apart.
fn shares_more(own: &Caching, other: &Caching) -> bool {
    fn has_more<T: PartialEq>(one: &[T], other: &[T]) -> bool {
        one.iter().any(|entry| !other.contains(entry))
    }

    // This pattern has no `..`, so that a new key has to be considered.
    let Caching {
        ttl,
        ttl_statuses,
        session_cookies,
        bypass_query,
        ignore_query,
        ignore_headers,
        store_despite,
        stale_while_revalidate: _,
        stale_if_error: _,
        disk: _,
        max_bytes: _,
        wait: _,
        purge_from: _,
    } = own;

    // Without `session_cookies`, any cookie prevents `ttl`.
    let ignores_cookies = !session_cookies.is_empty() && other.session_cookies.is_empty();
    let stores_more = other.ttl.is_none() || ignores_cookies || *ttl_statuses != other.ttl_statuses;

    (ttl.is_some() && stores_more)
        || has_more(&other.session_cookies, session_cookies)
        || has_more(&other.bypass_query, bypass_query)
        || has_more(ignore_query, &other.ignore_query)
        || has_more(ignore_headers, &other.ignore_headers)
        || has_more(store_despite, &other.store_despite)
}
