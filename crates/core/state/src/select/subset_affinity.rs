//! Affinity in a pool with subsets.
//!
//! A client keeps its target in every subset that has this target. For any other subset it gets a further
//! binding, with a cookie or a key of its own, so that the first one stays.

use std::net::IpAddr;
use std::time::Duration;

use evenkeel_types::TargetId;

use super::selection::AffinityKey;
use crate::pools::pool::Pool;

impl Pool {
    /// The value of `Set-Cookie` that binds a client to this target, if affinity uses cookies and the
    /// target is a regular one.
    pub fn affinity_cookie(&self, target: TargetId, is_secure: bool) -> Option<String> {
        self.cookies.as_ref()?.set_cookie_value(target, self.cookie_suffix(), is_secure)
    }

    /// The member that these `Cookie` fields name, and whether the cookie has the current secret.
    pub(crate) fn target_of_cookies<'v>(
        &self,
        fields: impl Iterator<Item = &'v [u8]>,
    ) -> Option<(TargetId, bool)> {
        let is_member = |id| self.subset.is_none() || self.slots.contains_key(&id);
        self.cookies.as_ref()?.find_target(fields, self.cookie_suffix(), is_member)
    }

    /// The key in the affinity table for the client that the whole pool knows by `key`.
    #[inline]
    pub(crate) fn table_key(&self, key: IpAddr, now: Duration) -> IpAddr {
        if self.subset.is_none() { key } else { self.key_in_subset(key, now) }
    }

    #[inline(never)]
    fn key_in_subset(&self, key: IpAddr, now: Duration) -> IpAddr {
        let (Some(info), Some(clients)) = (&self.subset, &self.clients) else { return key };
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&info.hash.to_be_bytes());
        bytes[8..].copy_from_slice(&evenkeel_balance::hash_ip(key).to_be_bytes());
        let AffinityKey::Client(own_key) = AffinityKey::of_value(&bytes) else { return key };

        let entry = clients.peek(key, now);
        let is_bound_elsewhere = entry.is_some_and(|entry| !self.slots.contains_key(&entry.target));
        if is_bound_elsewhere || clients.peek(own_key, now).is_some() { own_key } else { key }
    }

    fn cookie_suffix(&self) -> &str {
        self.subset.as_ref().map_or("", |info| &info.cookie_suffix)
    }
}
