//! `allow` and `deny`: the networks that may use a route.

use std::net::IpAddr;

use crate::addresses::group::AddressGroup;
use crate::model::description::{Combination, Comparison, Policy, Role};
use crate::route_keys::Policies;

/// A client must be in the lists of both the route and its site.
pub(crate) struct Allow;

impl Policy for Allow {
    fn role(&self) -> Role {
        Role::Guard
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.access_control.access.allow.is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        let Some(wanted) = &other.access_control.access.allow else { return false };
        !taken.access_control.access.allow.as_ref().is_some_and(|allowed| covers(wanted, allowed))
    }

    fn may_reject(&self, comparison: Comparison<'_>, client: Option<IpAddr>) -> bool {
        !comparison.other.access_control.access.admits(client)
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        let own = &mut route.access_control.access.allow;
        *own = match (own.take(), &site.access_control.access.allow) {
            (Some(own), Some(site)) => Some(intersection(&own, site)),
            (own, site) => own.or_else(|| site.clone()),
        };
    }

    fn remover(&self) -> Option<fn(&mut Policies)> {
        Some(|site| site.access_control.access.allow = None)
    }

    fn combination(&self) -> Combination {
        Combination::Intersection
    }
}

/// A client must be in neither list.
pub(crate) struct Deny;

impl Policy for Deny {
    fn role(&self) -> Role {
        Role::Guard
    }

    fn is_set(&self, policies: &Policies) -> bool {
        !policies.access_control.access.deny.is_empty()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        !covers(&taken.access_control.access.deny, &other.access_control.access.deny)
    }

    fn may_reject(&self, comparison: Comparison<'_>, client: Option<IpAddr>) -> bool {
        !comparison.other.access_control.access.admits(client)
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        route.access_control.access.deny.extend_from_slice(&site.access_control.access.deny);
    }

    fn remover(&self) -> Option<fn(&mut Policies)> {
        Some(|site| site.access_control.access.deny.clear())
    }

    fn combination(&self) -> Combination {
        Combination::Union
    }
}

fn intersection(one: &[AddressGroup], other: &[AddressGroup]) -> Vec<AddressGroup> {
    if one.iter().chain(other).any(|group| group.network().is_none()) {
        return vec![AddressGroup::Both([one.to_vec(), other.to_vec()].into())];
    }

    // Two networks are either disjoint, or one contains the other.
    let of_one = one.iter().filter(|network| network.is_within(other));
    let of_other = other.iter().filter(|network| network.is_within(one) && !one.contains(network));
    of_one.chain(of_other).cloned().collect()
}

pub(super) fn covers(all: &[AddressGroup], groups: &[AddressGroup]) -> bool {
    // Searching is quadratic, and a long list is usually the site's on both sides.
    all.ends_with(groups) || groups.iter().all(|group| group.is_within(all))
}
