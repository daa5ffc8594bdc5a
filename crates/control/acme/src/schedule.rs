//! When a certificate is renewed, and which issuer is tried. Does no I/O.
//!
//! Times are in seconds since 1970, so that they can be stored. Every interval shrinks with the
//! certificate's lifetime, so the same rules serve certificates of minutes and of months.

use std::ops::Range;
use std::time::Duration;

use evenkeel_types::Backoff;
use serde::{Deserialize, Serialize};

pub(crate) const MINUTE: i64 = 60;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;

/// The longest period of Let's Encrypt's rate limits.
pub(crate) const MAX_RETRY_AFTER: i64 = 7 * DAY;
const MAX_BACKOFF: i64 = 6 * HOUR;
/// Shorter certificates are renewed after half of their lifetime, instead of two thirds.
const SHORT_LIFETIME: i64 = 10 * DAY;

/// The time from obtaining a certificate to its expiry. CAs backdate `notBefore`, so that is not
/// used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lifetime {
    pub(crate) obtained_at: i64,
    pub(crate) not_after: i64,
}

/// How an attempt has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FailureKind {
    /// The CA or the storage is out of order. The same order can be continued.
    Unavailable,
    /// The CA does not issue the certificate.
    Rejected,
    /// No challenge has succeeded, so another CA would fail with the same ones.
    Validation,
}

/// The failures of one name at one issuer since its last certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(crate) kind: FailureKind,
    pub(crate) count: u32,
    /// How many of them were [`FailureKind::Unavailable`].
    #[serde(default)]
    pub(crate) outages: u32,
    pub(crate) failed_at: i64,
    /// The end of our own back-off.
    pub(crate) retry_at: i64,
    /// The CA's `Retry-After`, which nothing shortens.
    pub(crate) retry_after: Option<i64>,
    pub(crate) message: String,
}

/// A token bucket for the failed validations of one name, with the limit of Let's Encrypt: five at
/// once, and one more every 12 minutes.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct ValidationBudget {
    full_at: i64,
    /// One interval after the first failure, in case our clock is set ahead of the CA's meanwhile.
    #[serde(default)]
    refills_from: i64,
}

/// When a certificate in use is to be replaced.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Renewal {
    pub(crate) renew_at: i64,
    pub(crate) lifetime: Lifetime,
}

/// An issuer of a name.
pub(crate) struct Candidate<'c, M> {
    pub(crate) failure: Option<&'c Failure>,
    /// When its limit on failed validations allows another.
    pub(crate) validation_at: i64,
    /// How it validates; empty if it does not.
    pub(crate) methods: Vec<M>,
    /// It has issued the certificate in use.
    pub(crate) is_current: bool,
}

/// The next attempt, with the index of its issuer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NextAttempt {
    pub(crate) at: i64,
    pub(crate) issuer: usize,
}

impl Lifetime {
    /// When to renew without renewal information.
    pub(crate) fn renew_at(self) -> i64 {
        let length = self.length();
        self.obtained_at + if length < SHORT_LIFETIME { (length + 1) / 2 } else { length / 3 * 2 }
    }

    /// When to renew within the CA's window (RFC 9773 §4.2). A wrong window causes neither endless
    /// orders nor expiry.
    pub(crate) fn renew_within(self, window: &Range<i64>, random: u64) -> i64 {
        let chosen = window.start + below(window.end - window.start, random);
        chosen.min(self.latest_renewal()).max(self.obtained_at + self.at_most(HOUR))
    }

    /// When only a tenth is left.
    pub(crate) fn latest_renewal(self) -> i64 {
        self.not_after - self.length() / 10
    }

    /// The time until renewal information is requested again.
    pub(crate) fn poll_interval(self, retry_after: i64) -> i64 {
        retry_after.min(self.at_most(DAY)).max(self.at_most(MINUTE))
    }

    /// A twentieth of the lifetime, but at most `limit`.
    pub(crate) fn at_most(self, limit: i64) -> i64 {
        (self.length() / 20).clamp(1, limit)
    }

    fn length(self) -> i64 {
        (self.not_after - self.obtained_at).max(1)
    }
}

impl ValidationBudget {
    const BURST: i64 = 5;

    /// When it has `count` tokens.
    pub(crate) fn available_at(self, count: i64, lifetime: Option<Lifetime>, now: i64) -> i64 {
        let at = self.full_at(now) - (Self::BURST - count) * Self::interval(lifetime);
        if at <= self.refills_from { 0 } else { at }
    }

    pub(crate) fn take(&mut self, lifetime: Option<Lifetime>, now: i64) {
        let interval = Self::interval(lifetime);
        if self.full_at(now) <= now {
            self.refills_from = now + interval;
            self.full_at = self.refills_from;
        }
        self.full_at += interval;
    }

    /// Nodes share an account, so the emptier of their buckets applies.
    pub(crate) fn merged(self, other: Self, now: i64) -> Self {
        if self.full_at(now) < other.full_at(now) { other } else { self }
    }

    /// A time far ahead was recorded with a wrong clock.
    fn full_at(self, now: i64) -> i64 {
        if (0..now + MAX_BACKOFF).contains(&self.full_at) { self.full_at } else { 0 }
    }

    fn interval(lifetime: Option<Lifetime>) -> i64 {
        lifetime.map_or(HOUR, |lifetime| lifetime.at_most(HOUR)) / Self::BURST
    }
}

impl Renewal {
    /// When half of the time for the renewal is gone, and other issuers are tried.
    pub(crate) fn overdue_at(self) -> i64 {
        self.renew_at.midpoint(self.lifetime.not_after)
    }
}

impl Failure {
    /// A longer wait than we ever choose shows that the clock was ahead when it was recorded.
    pub(crate) fn is_plausible(&self, now: i64) -> bool {
        // The clock of the node that has recorded it may differ a little.
        let now = now + HOUR;
        self.retry_at <= now + MAX_BACKOFF && self.retry_after <= Some(now + MAX_RETRY_AFTER)
    }

    fn next_at(&self) -> i64 {
        self.retry_at.max(self.retry_after.unwrap_or(0))
    }
}

/// When a certificate file gets an automatic replacement: with a quarter of its validity left, but
/// at most 28 days. Other ACME clients renew at a third or 30 days, so one that still runs is first.
pub(crate) fn file_replacement_time(validity: &Range<i64>) -> i64 {
    validity.end - ((validity.end - validity.start) / 4).min(28 * DAY)
}

/// The wait after failure number `count`, with up to a quarter of jitter.
pub(crate) fn backoff(
    kind: FailureKind,
    count: u32,
    lifetime: Option<Lifetime>,
    random: u64,
) -> i64 {
    // CAs limit failed validations per hour, so those waits grow faster.
    let (first, factor, limit) = match kind {
        FailureKind::Unavailable => (2, 2, HOUR),
        FailureKind::Rejected | FailureKind::Validation => (MINUTE, 4, MAX_BACKOFF),
    };
    let limit = lifetime.map_or(limit, |lifetime| lifetime.at_most(limit));

    let duration = |seconds: i64| Duration::from_secs(seconds.unsigned_abs());
    let backoff = Backoff { first: duration(first), factor, max: duration(limit) };
    let wait = backoff.delay(count.saturating_sub(1)).as_secs().cast_signed();
    wait - below(wait / 4, random)
}

/// `candidates` are in order of preference. Each is considered only if all before it have failed.
pub(crate) fn next_attempt<'c, M: PartialEq>(
    renewal: Option<Renewal>,
    candidates: impl IntoIterator<Item = Candidate<'c, M>>,
) -> NextAttempt {
    let mut next = NextAttempt { at: i64::MAX, issuer: 0 };
    let mut failed_methods = Vec::new();
    for (issuer, candidate) in candidates.into_iter().enumerate() {
        let Candidate { failure, validation_at, methods, is_current } = candidate;
        if !methods.is_empty() && methods.iter().all(|method| failed_methods.contains(method)) {
            continue;
        }

        // Where the preferred CA can never connect, waiting for it would make every renewal overdue.
        let is_usual = issuer == 0 || is_current && !failed_methods.is_empty();
        let due = renewal.map_or(0, |one| if is_usual { one.renew_at } else { one.overdue_at() });
        let at = due.max(validation_at).max(failure.map_or(0, Failure::next_at));
        next = next.min(NextAttempt { at, issuer });

        let Some(failure) = failure else { break };
        if failure.kind == FailureKind::Validation {
            failed_methods.extend(methods);
        }
    }
    next
}

fn below(limit: i64, random: u64) -> i64 {
    (random % limit.max(1).cast_unsigned()).cast_signed()
}

#[cfg(test)]
mod tests {
    use evenkeel_types::SplitMix64;

    use super::*;

    fn failure(kind: FailureKind, count: u32, retry_at: i64) -> Failure {
        Failure {
            kind,
            count,
            outages: 0,
            failed_at: 0,
            retry_at,
            retry_after: None,
            message: String::new(),
        }
    }

    fn with_http(failure: Option<&Failure>) -> Candidate<'_, &str> {
        Candidate { failure, validation_at: 0, methods: vec!["http-01"], is_current: false }
    }

    #[test]
    fn a_failed_validation_leads_to_the_next_issuer_with_another_method_or_none() {
        let failed = failure(FailureKind::Validation, 1, 50);
        for methods in [vec!["http-01", "dns-01"], Vec::new()] {
            let all = [
                with_http(Some(&failed)),
                with_http(None),
                Candidate { methods, ..with_http(None) },
            ];
            assert_eq!(next_attempt(None, all), NextAttempt { at: 0, issuer: 2 });
        }
    }

    #[test]
    fn renewal_follows_the_lifetime_instead_of_a_fixed_threshold() {
        for (length, renew_at) in [(90 * DAY, 60 * DAY), (6 * DAY, 3 * DAY), (120, 60), (1, 1)] {
            assert_eq!(Lifetime { obtained_at: 0, not_after: length }.renew_at(), renew_at);
        }
    }

    #[test]
    fn a_wrong_window_causes_neither_endless_orders_nor_expiry() {
        let lifetime = Lifetime { obtained_at: 0, not_after: 90 * DAY };
        assert_eq!(lifetime.renew_within(&(-DAY..-HOUR), 7), HOUR);
        assert_eq!(lifetime.renew_within(&(100 * DAY..101 * DAY), 7), 81 * DAY);
        assert_eq!(lifetime.renew_within(&(DAY..2 * DAY), 7), DAY + 7);
        assert_eq!([0, 9 * DAY].map(|wait| lifetime.poll_interval(wait)), [MINUTE, DAY]);
    }

    #[test]
    fn a_first_certificate_fails_over_at_once_unless_validation_has_failed() {
        let next = |kind| next_attempt(None, [Some(&failure(kind, 1, 50)), None].map(with_http));
        assert_eq!(next(FailureKind::Unavailable), NextAttempt { at: 0, issuer: 1 });
        assert_eq!(next(FailureKind::Rejected), NextAttempt { at: 0, issuer: 1 });
        assert_eq!(next(FailureKind::Validation), NextAttempt { at: 50, issuer: 0 });
    }

    #[test]
    fn a_spare_issuer_renews_in_time_and_retry_after_is_respected() {
        for seed in 0..500 {
            let mut random = SplitMix64::new(seed);
            let lifetime = Lifetime { obtained_at: 0, not_after: 120 << (seed % 17) };
            let renewal = Renewal { renew_at: lifetime.renew_at(), lifetime };
            let mut last: Option<Failure> = None;
            let spare = loop {
                let next = next_attempt(Some(renewal), [last.as_ref(), None].map(with_http));
                if next.issuer == 1 {
                    break next.at;
                }
                assert!(last.iter().all(|last| last.retry_after <= Some(next.at)), "seed {seed}");
                let count = last.map_or(1, |last| last.count + 1);
                assert!(count < 600, "seed {seed}");
                let kind = [FailureKind::Unavailable, FailureKind::Rejected][seed as usize % 2];
                let wait = backoff(kind, count, Some(lifetime), random.next_u64());
                assert!((1..=lifetime.not_after / 20).contains(&wait), "seed {seed}");
                let retry_after = (seed % 3 == 0).then(|| next.at + below(DAY, random.next_u64()));
                last = Some(Failure { retry_after, ..failure(kind, count, next.at + wait) });
            };
            assert_eq!(spare, renewal.overdue_at(), "seed {seed}");
            assert!(spare < lifetime.not_after, "seed {seed}");
        }
    }
}
