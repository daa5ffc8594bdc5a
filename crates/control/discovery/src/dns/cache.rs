//! The address cache of a name: the last good addresses of each family, and since when they have
//! been unconfirmed.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use evenkeel_config::{OnNxdomain, Resolver as ResolverSettings};
use evenkeel_state::{Limit, Registry, StaleAddresses};
use evenkeel_types::Reason;
use tokio::time::Instant;

use crate::dns::response::{DnsResult, FamilyResult};

/// How many consecutive failures count as persistent. A single lost or wrong response is corrected
/// a second later.
const FAILURE_THRESHOLD: u32 = 2;

/// After this time without a confirmation, another service may have the address already, so a single
/// negative response is enough.
const MAX_UNCONFIRMED_TIME: Duration = Duration::from_secs(30);

/// Whether `on_nxdomain` drops the addresses of a name after this many negative responses in a row.
/// `confirmed` is when a name server has last listed them.
pub(crate) fn is_gone(
    settings: &ResolverSettings,
    negative_count: u32,
    confirmed: Option<Instant>,
    now: Instant,
) -> bool {
    let is_old = confirmed.is_some_and(|at| now >= at + MAX_UNCONFIRMED_TIME);
    let needed = if is_old { 1 } else { FAILURE_THRESHOLD };
    settings.on_nxdomain == OnNxdomain::Drop && negative_count >= needed
}

/// The addresses of a name. A bad response does not replace a good one:
///
/// * If a family is found, its new addresses replace the old ones.
/// * If it is not found but the other one is, its addresses are dropped, because the responding
///   server knows the name.
/// * Otherwise both keep their addresses, for as long as the settings allow.
#[derive(Debug, Default)]
pub(crate) struct CachedAddrs {
    v4: FamilyCache,
    v6: FamilyCache,
}

/// One address family.
#[derive(Debug, Default)]
struct FamilyCache {
    addresses: Vec<IpAddr>,
    last_result: LastResult,
    confirmed: Option<Instant>,
    staleness: Option<Staleness>,
}

/// The last lookup result for a family.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum LastResult {
    #[default]
    Unknown,
    Found,
    Negative,
}

/// Consecutive lookups that did not find a family.
#[derive(Debug, Clone, Copy)]
struct Staleness {
    since: Timestamp,
    count: u32,
    /// How many of the latest ones were negative responses.
    negative_count: u32,
}

/// The time of a response, by the monotonic clock and by the wall clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timestamp {
    pub(crate) monotonic: Instant,
    pub(crate) wall: SystemTime,
}

impl Timestamp {
    pub(crate) fn now() -> Self {
        Self { monotonic: Instant::now(), wall: SystemTime::now() }
    }
}

impl CachedAddrs {
    /// Starts with the addresses that the registry already has for the name.
    pub(crate) fn new(addresses: &[IpAddr]) -> Self {
        let kept = |is_of_it: fn(&IpAddr) -> bool| FamilyCache {
            addresses: addresses.iter().copied().filter(is_of_it).collect(),
            ..FamilyCache::default()
        };
        Self { v4: kept(IpAddr::is_ipv4), v6: kept(IpAddr::is_ipv6) }
    }

    /// Records a lookup result.
    pub(crate) fn update(
        &mut self,
        response: DnsResult,
        settings: &ResolverSettings,
        now: Timestamp,
    ) {
        self.v4.record(response.v4, now);
        self.v6.record(response.v6, now);
        let v4 = self.v4.last_result;
        let v6 = self.v6.last_result;
        self.v4.expire(v6, settings, now);
        self.v6.expire(v4, settings, now);
    }

    /// The addresses to use, at most `most`. They are sorted, so that a name server's rotation
    /// changes nothing.
    pub(crate) fn addresses(&self, max: u16) -> Vec<IpAddr> {
        let mut all = [&*self.v4.addresses, &*self.v6.addresses].concat();
        all.sort_unstable();
        all.dedup();
        all.truncate(usize::from(max));
        all
    }

    /// Reports the name for as long as [`CachedAddrs::addresses`] leaves some of them out.
    pub(crate) fn report_excess(
        &self,
        name: &str,
        settings: &ResolverSettings,
        registry: &Registry,
    ) {
        if self.addresses(u16::MAX).len() > usize::from(settings.max_addresses) {
            let next_lookup = settings.max_ttl.max(settings.min_ttl) + settings.timeout * 2;
            registry.limits().report_for(Limit::NameAddresses, name, next_lookup);
        }
    }

    /// Since when the addresses in use have been unconfirmed, if the failure is persistent.
    pub(crate) fn stale(&self) -> Option<StaleAddresses> {
        let lasting =
            self.stale_families().filter(|(_, staleness)| staleness.count >= FAILURE_THRESHOLD);
        let (last_result, first) =
            lasting.min_by_key(|(_, staleness)| staleness.since.monotonic)?;
        let reason = if last_result == LastResult::Negative {
            Reason::NameGone
        } else {
            Reason::NameUnanswered
        };
        Some(StaleAddresses { since: first.since.wall, reason })
    }

    /// When the first addresses will be too old if they are not confirmed.
    pub(crate) fn expires_at(&self, settings: &ResolverSettings) -> Option<Instant> {
        let first = self.stale_families().map(|(_, staleness)| staleness.since.monotonic).min()?;
        first.checked_add(settings.max_stale?)
    }

    /// For families that have addresses.
    fn stale_families(&self) -> impl Iterator<Item = (LastResult, Staleness)> {
        let kept = [&self.v4, &self.v6].into_iter().filter(|kept| !kept.addresses.is_empty());
        kept.filter_map(|kept| Some((kept.last_result, kept.staleness?)))
    }
}

impl FamilyCache {
    fn record(&mut self, family: FamilyResult, now: Timestamp) {
        let is_denied = match family {
            FamilyResult::Pending => return,
            FamilyResult::Found { addresses, .. } => {
                let confirmed = Some(now.monotonic);
                *self =
                    Self { addresses, last_result: LastResult::Found, confirmed, staleness: None };
                return;
            }
            FamilyResult::NoData | FamilyResult::NxDomain => true,
            FamilyResult::Failed => false,
        };
        self.last_result = if is_denied { LastResult::Negative } else { LastResult::Unknown };
        let staleness =
            self.staleness.get_or_insert(Staleness { since: now, count: 0, negative_count: 0 });
        staleness.count = staleness.count.saturating_add(1);
        staleness.negative_count =
            if is_denied { staleness.negative_count.saturating_add(1) } else { 0 };
    }

    /// Drops the addresses if they must no longer be used; `other` is the last result for the other
    /// family.
    fn expire(&mut self, other: LastResult, settings: &ResolverSettings, now: Timestamp) {
        let Some(staleness) = self.staleness else { return };
        let is_replaced = self.last_result == LastResult::Negative && other == LastResult::Found;
        let is_gone = is_gone(settings, staleness.negative_count, self.confirmed, now.monotonic);
        let age = now.monotonic.saturating_duration_since(staleness.since.monotonic);
        if is_replaced || is_gone || settings.max_stale.is_some_and(|max| age >= max) {
            self.addresses.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::time::Duration;

    fn found(addresses: &[&str]) -> FamilyResult {
        let addresses = addresses.iter().map(|text| text.parse().unwrap()).collect();
        FamilyResult::Found { addresses, ttl: Duration::ZERO }
    }

    fn known(addresses: &[&str]) -> CachedAddrs {
        CachedAddrs::new(&addresses.iter().map(|text| text.parse().unwrap()).collect::<Vec<_>>())
    }

    fn texts(known: &CachedAddrs) -> Vec<String> {
        known.addresses(3).iter().map(ToString::to_string).collect()
    }

    /// The addresses that remain after these results with `on_nxdomain = "keep"`; at most three.
    fn after(
        answers: impl IntoIterator<Item = (FamilyResult, FamilyResult)>,
        before: &[&str],
    ) -> Vec<String> {
        let keep =
            ResolverSettings { on_nxdomain: OnNxdomain::Keep, ..ResolverSettings::default() };
        let mut known = known(before);
        for (v4, v6) in answers {
            known.update(DnsResult { v4, v6 }, &keep, Timestamp::now());
        }
        texts(&known)
    }

    #[test]
    fn empty_results_keep_cached_addresses() {
        use FamilyResult::{Failed, NoData, NxDomain, Pending};
        let none = [Failed, NxDomain, NoData, Pending];
        for (v4, v6) in
            none.iter().flat_map(|v4| none.iter().map(move |v6| (v4.clone(), v6.clone())))
        {
            let known = ["10.0.0.1", "2001:db8::1"];
            let answers = std::iter::repeat_n((v4.clone(), v6.clone()), 5);
            assert_eq!(after(answers, &known), known, "{v4:?} {v6:?}");
        }
    }

    #[test]
    fn a_family_that_fails_keeps_its_own_and_one_that_is_gone_does_not() {
        let known = ["10.0.0.1", "2001:db8::1"];
        let v4 = || found(&["10.0.0.2"]);
        assert_eq!(after([(v4(), FamilyResult::Failed)], &known), ["10.0.0.2", "2001:db8::1"]);
        assert_eq!(after([(v4(), FamilyResult::NoData)], &known), ["10.0.0.2"]);
        assert_eq!(
            after([(FamilyResult::NoData, found(&["2001:db8::2"]))], &known),
            ["2001:db8::2"]
        );
    }

    #[test]
    fn late_result_counts_like_a_timely_one() {
        let known = ["10.0.0.1", "2001:db8::1"];
        let first = || (found(&["10.0.0.2"]), FamilyResult::Pending);
        assert_eq!(
            after([first()], &known),
            ["10.0.0.2", "2001:db8::1"],
            "nobody has said anything of it"
        );
        let late = |v6| after([first(), (FamilyResult::Pending, v6)], &known);
        assert_eq!(late(found(&["2001:db8::2"])), ["10.0.0.2", "2001:db8::2"]);
        assert_eq!(late(FamilyResult::NoData), ["10.0.0.2"]);
        assert_eq!(late(FamilyResult::Failed), ["10.0.0.2", "2001:db8::1"]);
        // Also in the reverse order.
        let answers = [
            (FamilyResult::Pending, found(&["2001:db8::2"])),
            (FamilyResult::NxDomain, FamilyResult::Pending),
        ];
        assert_eq!(after(answers, &known), ["2001:db8::2"]);
    }

    #[test]
    fn addresses_are_sorted_deduplicated_and_bounded() {
        let one =
            after([(found(&["10.0.0.2", "10.0.0.1", "10.0.0.2"]), FamilyResult::NoData)], &[]);
        let other = after([(found(&["10.0.0.1", "10.0.0.2"]), FamilyResult::NoData)], &[]);
        assert_eq!(one, other);
        let many = found(&["10.0.0.4", "10.0.0.3", "10.0.0.2", "10.0.0.1"]);
        assert_eq!(
            after([(many, FamilyResult::NoData)], &[]),
            ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
        );
    }

    /// One step per second: the result for both families, how many addresses are left, and why they
    /// are stale.
    fn run_scenario(settings: &ResolverSettings, steps: &[(FamilyResult, usize, Option<Reason>)]) {
        let start = Timestamp::now();
        let mut known = known(&["10.0.0.1", "2001:db8::1"]);
        for (second, (response, left, reason)) in steps.iter().enumerate() {
            let passed = Duration::from_secs(second as u64);
            let now = Timestamp { monotonic: start.monotonic + passed, wall: start.wall + passed };
            known.update(DnsResult { v4: response.clone(), v6: response.clone() }, settings, now);
            let stale = known.stale();
            let seen = (known.addresses(9).len(), stale.map(|stale| stale.reason));
            assert_eq!(seen, (*left, *reason), "{settings:?}, second {second}");
            assert!(
                stale.is_none_or(|stale| stale.since < now.wall),
                "since the first that did not find it"
            );
        }
    }

    #[test]
    fn persistent_failures_are_reported_and_handled_as_configured() {
        use FamilyResult::{Failed, NoData, NxDomain};
        const GONE: Option<Reason> = Some(Reason::NameGone);
        const UNANSWERED: Option<Reason> = Some(Reason::NameUnanswered);
        let keep =
            ResolverSettings { on_nxdomain: OnNxdomain::Keep, ..ResolverSettings::default() };
        run_scenario(
            &keep,
            &[(NxDomain, 2, None), (NxDomain, 2, GONE), (Failed, 2, UNANSWERED), (NoData, 2, GONE)],
        );
        let good = || found(&["10.0.0.1"]);
        run_scenario(
            &keep,
            &[(NxDomain, 2, None), (good(), 1, None), (Failed, 1, None), (Failed, 1, UNANSWERED)],
        );
        let drop = ResolverSettings::default();
        run_scenario(&drop, &[(NxDomain, 2, None), (NoData, 0, None), (good(), 1, None)]);
        // A single negative response between failures does not count as persistent.
        let shaky =
            [(Failed, 2, None), (NxDomain, 2, GONE), (Failed, 2, UNANSWERED), (NxDomain, 2, GONE)];
        run_scenario(&drop, &shaky);
        let old = ResolverSettings {
            max_stale: Some(Duration::from_secs(2)),
            ..ResolverSettings::default()
        };
        run_scenario(
            &old,
            &[(Failed, 2, None), (Failed, 2, UNANSWERED), (Failed, 0, None), (good(), 1, None)],
        );
    }

    #[test]
    fn stale_addresses_expire_as_configured() {
        let now = Timestamp::now();
        let minute = Duration::from_secs(60);
        let settings = ResolverSettings { max_stale: Some(minute), ..ResolverSettings::default() };
        let mut known = known(&["10.0.0.1"]);
        assert_eq!(known.expires_at(&settings), None);
        known.update(DnsResult::FAILED, &settings, now);
        assert_eq!(known.expires_at(&settings), Some(now.monotonic + minute));
        assert_eq!(known.expires_at(&ResolverSettings::default()), None);
    }

    proptest! {
        #[test]
        fn addresses_are_bounded_sorted_and_survive_empty_results(
            v4 in proptest::collection::vec(any::<u32>(), 0..20),
            v6 in proptest::collection::vec(any::<u128>(), 0..20),
            max: u16,
        ) {
            let family = |addresses: Vec<IpAddr>| match addresses.is_empty() {
                true => FamilyResult::NoData,
                false => FamilyResult::Found { addresses, ttl: Duration::ZERO },
            };
            let v4: Vec<IpAddr> = v4.into_iter().map(|bits| IpAddr::V4(bits.into())).collect();
            let v6: Vec<IpAddr> = v6.into_iter().map(|bits| IpAddr::V6(bits.into())).collect();
            let all = v4.len() + v6.len();
            let mut known = CachedAddrs::default();
            known.update(DnsResult { v4: family(v4), v6: family(v6) }, &ResolverSettings::default(), Timestamp::now());
            let addresses = known.addresses(max);
            prop_assert!(addresses.is_sorted());
            prop_assert!(addresses.len() <= usize::from(max).min(all));
            prop_assert!(!addresses.is_empty() || all == 0 || max == 0);
        }
    }
}
