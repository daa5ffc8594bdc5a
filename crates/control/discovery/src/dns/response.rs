//! Extracts the addresses of a name from a DNS response.

use std::collections::HashSet;
use std::net::IpAddr;
use std::time::Duration;

use hickory_proto::rr::rdata::SRV;
use hickory_proto::rr::{Name, RData, Record, RecordType};

/// The longest CNAME chain that is followed.
pub(crate) const MAX_ALIASES: usize = 8;

/// The result of a query for one address family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FamilyResult {
    /// At least one address.
    Found { addresses: Vec<IpAddr>, ttl: Duration },
    /// The name exists, but has no address of this family.
    NoData,
    /// The name does not exist.
    NxDomain,
    /// No response, or an error from the name server.
    Failed,
    /// Not queried, or no response yet.
    Pending,
}

/// The result of resolving a name, for both address families.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DnsResult {
    pub(crate) v4: FamilyResult,
    pub(crate) v6: FamilyResult,
}

impl FamilyResult {
    fn ttl(&self) -> Option<Duration> {
        if let Self::Found { ttl, .. } = self { Some(*ttl) } else { None }
    }

    /// Merges the results for two names, neither of which has an address of this family: the less
    /// certain one wins.
    fn merge(self, other: Self) -> Self {
        match (self, other) {
            (Self::Failed, _) | (_, Self::Failed) => Self::Failed,
            (Self::NxDomain, other) => other,
            (this, _) => this,
        }
    }
}

impl DnsResult {
    pub(crate) const FAILED: Self = Self { v4: FamilyResult::Failed, v6: FamilyResult::Failed };
    pub(crate) const NXDOMAIN: Self =
        Self { v4: FamilyResult::NxDomain, v6: FamilyResult::NxDomain };

    /// How long the addresses may be used, as the name server says; `None` if there are none.
    pub(crate) fn ttl(&self) -> Option<Duration> {
        [&self.v4, &self.v6].into_iter().filter_map(FamilyResult::ttl).min()
    }

    /// All addresses.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        let of = |family: &FamilyResult| {
            if let FamilyResult::Found { addresses, .. } = family {
                addresses.clone()
            } else {
                Vec::new()
            }
        };
        [of(&self.v4), of(&self.v6)].concat()
    }

    /// Whether a name server has said that there is no address.
    pub(crate) fn is_negative(&self) -> bool {
        let is_denied =
            |family: &FamilyResult| matches!(family, FamilyResult::NoData | FamilyResult::NxDomain);
        match self.v4 {
            FamilyResult::NxDomain => self.ttl().is_none(),
            _ => is_denied(&self.v4) && is_denied(&self.v6),
        }
    }

    /// Why there is no address.
    pub(crate) fn failure_cause(&self) -> &'static str {
        match (&self.v4, &self.v6) {
            // NXDOMAIN is about the name, whatever the other family says (RFC 8020; RFC 4074 §4.2).
            (FamilyResult::NxDomain, _) => "there is no such name (NXDOMAIN)",
            (FamilyResult::Failed, _) | (_, FamilyResult::Failed) => {
                "no name server gives a valid response"
            }
            _ => "the name has no address",
        }
    }

    /// Merges the results for two names, neither of which has an address.
    pub(crate) fn merge(self, other: Self) -> Self {
        Self { v4: self.v4.merge(other.v4), v6: self.v6.merge(other.v6) }
    }
}

/// The addresses that a response gives for `queried_name`, directly or through aliases. Records of
/// other names are ignored.
pub(crate) fn read(records: &[Record], queried_name: &Name, wanted: RecordType) -> FamilyResult {
    let (names, mut ttl) = aliases(records, queried_name);
    let mut addresses = Vec::new();
    let is_wanted =
        |record: &&Record| record.record_type() == wanted && names.contains(&record.name);
    for record in records.iter().filter(is_wanted) {
        let Some(ip) =
            record.data.ip_addr().map(|ip| ip.to_canonical()).filter(|ip| is_usable(*ip))
        else {
            continue;
        };
        ttl = ttl.min(record.ttl);
        addresses.push(ip);
    }
    if addresses.is_empty() {
        return FamilyResult::NoData;
    }
    FamilyResult::Found { addresses, ttl: Duration::from_secs(u64::from(ttl)) }
}

/// The SRV records of `queried_name` or its aliases, and their shortest TTL; `None` if there are
/// none.
pub(crate) fn services(records: &[Record], queried_name: &Name) -> Option<(Vec<SRV>, Duration)> {
    let (names, mut ttl) = aliases(records, queried_name);
    let mut services = Vec::new();
    for record in records.iter().filter(|record| names.contains(&record.name)) {
        if let RData::SRV(service) = &record.data {
            ttl = ttl.min(record.ttl);
            services.push(service.clone());
        }
    }
    (!services.is_empty()).then(|| (services, Duration::from_secs(u64::from(ttl))))
}

/// The name at which a chain of aliases ends, if the records say nothing about it.
pub(crate) fn unresolved_alias<'r>(records: &'r [Record], name: &'r Name) -> Option<&'r Name> {
    let (names, _) = aliases(records, name);
    let has_record = |alias: &Name| records.iter().any(|record| record.name == *alias);
    names.into_iter().find(|alias| *alias != name && !has_record(alias))
}

/// A name with all its aliases, and the shortest TTL among those.
fn aliases<'r>(records: &'r [Record], first: &'r Name) -> (HashSet<&'r Name>, u32) {
    let mut names = HashSet::from([first]);
    let mut ttl = u32::MAX;
    // A chain's records may come in any order (RFC 1034 §4.3.2 prescribes none).
    for _ in 0..MAX_ALIASES {
        let before = names.len();
        for record in records {
            if let (RData::CNAME(alias), true) = (&record.data, names.contains(&record.name)) {
                ttl = ttl.min(record.ttl);
                names.insert(&alias.0);
            }
        }
        if names.len() == before {
            break;
        }
    }
    (names, ttl)
}

/// Whether a target can have this address. Blocking resolvers return 0.0.0.0, and dialing that
/// reaches this machine.
pub(crate) fn is_usable(ip: IpAddr) -> bool {
    !(ip.is_unspecified() || ip.is_multicast() || matches!(ip, IpAddr::V4(v4) if v4.is_broadcast()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::rr::rdata::CNAME;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn found(addresses: &[&str], seconds: u64) -> FamilyResult {
        let addresses = addresses.iter().map(|text| ip(text)).collect();
        FamilyResult::Found { addresses, ttl: Duration::from_secs(seconds) }
    }

    #[test]
    fn merging_negative_results_keeps_the_least_certain() {
        use FamilyResult::{Failed, NoData, NxDomain, Pending};
        for (one, other, together) in [
            (NxDomain, NxDomain, NxDomain),
            (NxDomain, NoData, NoData),
            (NoData, NxDomain, NoData),
            (Failed, NxDomain, Failed),
            (NoData, Failed, Failed),
            (Pending, NxDomain, Pending),
        ] {
            assert_eq!(one.clone().merge(other.clone()), together, "{one:?} with {other:?}");
        }
    }

    fn name(text: &str) -> Name {
        Name::from_ascii(text).unwrap()
    }

    fn address(owner: &str, ttl: u32, text: &str) -> Record {
        Record::from_rdata(name(owner), ttl, RData::from(ip(text)))
    }

    fn reply(records: &[Record]) -> FamilyResult {
        read(records, &name("app.test."), records[0].record_type())
    }

    #[test]
    fn aliases_are_followed_in_any_order_and_the_shortest_ttl_counts() {
        let alias = |owner: &str, to: &str| {
            Record::from_rdata(name(owner), 7, RData::CNAME(CNAME(name(to))))
        };
        let chain = vec![
            address("C.test.", 30, "10.0.0.1"),
            alias("b.test.", "c.test."),
            alias("app.test.", "b.test."),
            address("c.test.", 20, "10.0.0.2"),
        ];
        assert_eq!(reply(&chain), found(&["10.0.0.1", "10.0.0.2"], 7));
        let circle = vec![alias("app.test.", "b.test."), alias("b.test.", "app.test.")];
        assert_eq!(reply(&circle), FamilyResult::NoData);
        assert_eq!(unresolved_alias(&circle, &name("app.test.")), None);
        assert_eq!(unresolved_alias(&chain, &name("app.test.")), None);
        assert_eq!(unresolved_alias(&chain[1..3], &name("app.test.")), Some(&name("c.test.")));
    }

    #[test]
    fn unrelated_and_unusable_addresses_are_ignored() {
        assert_eq!(reply(&[address("evil.test.", 9, "10.6.6.6")]), FamilyResult::NoData);
        let unusable =
            ["0.0.0.0", "255.255.255.255", "224.0.0.1", "::", "ff02::1", "::ffff:0.0.0.0"];
        for text in unusable {
            assert_eq!(reply(&[address("app.test.", 9, text)]), FamilyResult::NoData, "{text}");
        }
        assert_eq!(reply(&[address("app.test.", 9, "::ffff:10.0.0.1")]), found(&["10.0.0.1"], 9));
    }
}
