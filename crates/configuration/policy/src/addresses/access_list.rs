//! The clients that a listener or a route admits.

use std::net::IpAddr;

use super::group::AddressGroup;

/// Who may connect: `deny` is checked first, then `allow`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessList {
    /// Always rejected, regardless of `allow`. A list without content rejects everyone.
    pub deny: Vec<AddressGroup>,
    /// If present, even if empty, only these may connect.
    pub allow: Option<Vec<AddressGroup>>,
}

impl AccessList {
    /// Whether this address may connect. `None` is a client on a unix socket, where file
    /// permissions decide.
    pub fn admits(&self, ip: Option<IpAddr>) -> bool {
        let Some(ip) = ip.map(|ip| ip.to_canonical()) else { return true };
        if self.deny.iter().any(|group| group.contains(ip) != Some(false)) {
            return false;
        }
        self.allow.as_ref().is_none_or(|groups| AddressGroup::any_has(groups, ip))
    }

    /// Whether the rules are known to reject this address. Unlike a new client, an open connection is not
    /// rejected because a list has no content yet.
    pub fn surely_rejects(&self, ip: Option<IpAddr>) -> bool {
        let Some(ip) = ip.map(|ip| ip.to_canonical()) else { return false };
        let lacks = |group: &AddressGroup| group.contains(ip) == Some(false);
        AddressGroup::any_has(&self.deny, ip)
            || self.allow.as_ref().is_some_and(|groups| groups.iter().all(lacks))
    }

    /// Whether it has no rule, and so admits everyone.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.deny.is_empty() && self.allow.is_none()
    }

    /// The entries of both `allow` and `deny`.
    pub fn groups(&self) -> impl Iterator<Item = &AddressGroup> {
        self.allow.iter().flatten().chain(&self.deny)
    }

    /// The rule by which [`AccessList::admits`] decides about this address, in words.
    pub fn rule(&self, ip: IpAddr) -> String {
        let ip = ip.to_canonical();
        let holding = |groups: &[AddressGroup], key: &str| {
            let with = |result| groups.iter().find(|group| group.contains(ip) == result);
            let unknown = || with(None).map(|group| format!("{group} in {key} has no content yet"));
            with(Some(true)).map(|group| format!("{ip} is in {key} {group}")).or_else(unknown)
        };

        holding(&self.deny, "deny").unwrap_or_else(|| match &self.allow {
            None => format!("{ip} is not in deny"),
            Some(groups) => holding(groups, "allow").unwrap_or_else(|| {
                let country = groups.iter().find_map(|group| group.country_of(ip));
                let place = country.map(|code| format!("; its country is {code}"));
                format!("{ip} is not in allow{}", place.unwrap_or_default())
            }),
        })
    }
}
