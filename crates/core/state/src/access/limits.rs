//! The counters behind rate limits and concurrency limits. They are shared by all workers, and
//! outlive snapshots and reloads.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crossbeam_utils::CachePadded;
use evenkeel_config::{ClientKey, RateLimit};
use evenkeel_rate_limit::{BudgetTable, GcraClock, KeyHasher, Quota, RateLimitKey, UsedBudget};

use crate::access::sharing::SharedSeed;
use crate::atomic::AtomicU32;

/// The secret seed of the keys of all rate limits in this process. The first call decides it:
/// budgets from the old process of an upgrade are valid only with its seed, `inherited`.
pub fn rate_limit_seed(inherited: Option<u64>) -> u64 {
    static SEED: OnceLock<u64> = OnceLock::new();
    // Do not use the store's random generator: some of its output can be derived from values that
    // peers see.
    *SEED.get_or_init(|| inherited.unwrap_or_else(|| RandomState::new().build_hasher().finish()))
}

/// A rate limit with the budgets of its clients.
#[derive(Debug, Clone)]
pub struct RateLimiter {
    by: ClientKey,
    is_shared: bool,
    pace: GcraClock,
    budgets: Arc<ClientBudgets>,
}

#[derive(Debug)]
struct ClientBudgets {
    keys: KeyHasher,
    number: u64,
    table: BudgetTable,
}

impl RateLimiter {
    /// Builds the limiter. `old` is the same limiter before a reload; if it uses the same client
    /// key and is shared alike, the budgets are kept.
    pub fn new(config: &RateLimit, old: Option<&Self>, now: Duration) -> Self {
        static NUMBERS: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
        let (by, is_shared) = (config.key.clone(), config.shared);
        let adapt = |pace: GcraClock| if is_shared { pace.shared() } else { pace };

        let quota = config.quota;
        let clock = GcraClock::new(quota, now).delayed(config.max_delay.unwrap_or_default());
        let max_delay = clock.max_delay();

        match old.filter(|old| old.by == by && old.is_shared == is_shared) {
            Some(old) if old.quota() == quota && old.pace.max_delay() == max_delay => old.clone(),
            Some(old) => {
                let pace = old.budgets.table.set_quota(&old.pace, quota, max_delay, now);
                Self { by, is_shared, pace: adapt(pace), budgets: Arc::clone(&old.budgets) }
            }
            None => {
                let seed = rate_limit_seed(None);
                let budgets = ClientBudgets {
                    keys: KeyHasher::new(seed),
                    number: NUMBERS.fetch_add(1, Relaxed),
                    table: BudgetTable::default(),
                };
                Self { by, is_shared, pace: adapt(clock), budgets: Arc::new(budgets) }
            }
        }
    }

    /// The key that identifies a client.
    pub fn by(&self) -> &ClientKey {
        &self.by
    }

    /// Makes the keys for [`RateLimiter::take`].
    #[inline]
    pub fn keys(&self) -> KeyHasher {
        if self.is_shared { KeyHasher::new(SharedSeed::current().value) } else { self.budgets.keys }
    }

    /// Whether other nodes count towards it.
    #[inline]
    pub fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// Identifies its budgets in this process.
    #[inline]
    pub fn number(&self) -> u64 {
        self.budgets.number
    }

    /// Gives a client its whole budget back.
    pub fn reset(&self, client: RateLimitKey, now: Duration) {
        self.budgets.table.reset(&self.pace, client, now);
    }

    /// Takes requests that another node has admitted.
    pub fn charge(&self, client: RateLimitKey, count: u32, now: Duration) {
        self.budgets.table.charge(&self.pace, client, count, now);
    }

    /// How much each client may do.
    pub fn quota(&self) -> Quota {
        self.pace.quota()
    }

    /// Whether requests beyond the burst can wait for their turn.
    #[inline]
    pub fn delays(&self) -> bool {
        !self.pace.max_delay().is_zero()
    }

    /// How long the request that was just taken must wait.
    pub fn delay(&self, client: RateLimitKey, now: Duration) -> Duration {
        self.budgets.table.delay(&self.pace, client, now)
    }

    /// Takes one request from a client's budget.
    ///
    /// # Errors
    /// If the budget is used up: the time until the next request is allowed.
    #[inline]
    pub fn take(&self, client: RateLimitKey, now: Duration) -> Result<(), Duration> {
        self.budgets.table.take(&self.pace, client, now)
    }

    /// How many requests a client may make now. Takes none of them.
    ///
    /// # Errors
    /// If the budget is used up: the time until the next request is allowed.
    pub fn left(&self, client: RateLimitKey, now: Duration) -> Result<u32, Duration> {
        self.budgets.table.remaining(&self.pace, client, now)
    }

    /// The clients that have used some of their budgets.
    pub fn used(&self, now: Duration) -> Vec<UsedBudget> {
        self.budgets.table.used(&self.pace, now)
    }

    /// Enters a budget from the old process of an upgrade, or from a peer.
    pub fn restore(&self, used: UsedBudget, now: Duration) {
        self.budgets.table.restore(&self.pace, used, now);
    }

    /// How many clients were forgotten, with what they had used, because there were too many at
    /// once.
    pub fn forgotten(&self) -> u64 {
        self.budgets.table.evictions()
    }
}

/// Counts the requests in progress on a route with `max_requests`.
#[derive(Debug, Default)]
pub struct ConcurrencyLimit {
    in_use: CachePadded<AtomicU32>,
    /// How many of them are in the old processes of upgrades.
    elsewhere: AtomicU32,
}

/// A request in progress. Dropping it releases its permit.
#[derive(Debug)]
pub struct ConcurrencyPermit(Arc<ConcurrencyLimit>);

impl ConcurrencyLimit {
    /// Takes one of `most` permits, if one is free.
    pub fn try_acquire(self: &Arc<Self>, max: u32) -> Option<ConcurrencyPermit> {
        take_below(&self.in_use, max).then(|| ConcurrencyPermit(Arc::clone(self)))
    }

    pub(crate) fn in_use_here(&self) -> u32 {
        self.in_use().saturating_sub(self.elsewhere.load(Relaxed))
    }

    pub(crate) fn set_elsewhere(&self, count: u32) {
        self.in_use.fetch_add(count.wrapping_sub(self.elsewhere.swap(count, Relaxed)), Relaxed);
    }

    /// How many requests are in progress.
    pub fn in_use(&self) -> u32 {
        self.in_use.load(Relaxed)
    }
}

impl ConcurrencyPermit {
    /// Releases the permit, and returns its limit.
    pub fn release(self) -> Arc<ConcurrencyLimit> {
        Arc::clone(&self.0)
    }
}

impl Drop for ConcurrencyPermit {
    fn drop(&mut self) {
        self.0.in_use.fetch_sub(1, Relaxed);
    }
}

/// Increases a count that is below `max`.
fn take_below(count: &AtomicU32, max: u32) -> bool {
    count.try_update(AcqRel, Acquire, |held| (held < max).then(|| held + 1)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn config(key: &str, rate: &str, burst: u32) -> RateLimit {
        RateLimit {
            max_delay: None,
            shared: false,
            key: key.parse().unwrap(),
            quota: Quota { rate: rate.parse().unwrap(), burst },
        }
    }

    #[test]
    fn requests_beyond_the_burst_get_one_turn_each_within_the_longest_delay() {
        let max_delay = Some(Duration::from_millis(350));
        let now = Duration::ZERO;
        let limiter =
            RateLimiter::new(&RateLimit { max_delay, ..config("client-ip", "10/s", 2) }, None, now);

        let client = limiter.keys().of_text(b"a");
        let delays = [(); 6].map(|()| {
            limiter.take(client, now).ok().map(|()| limiter.delay(client, now).as_millis())
        });
        assert_eq!(delays, [Some(0), Some(0), Some(100), Some(200), Some(300), None]);
    }

    #[test]
    fn a_request_waits_exactly_if_its_turn_comes_within_the_longest_delay() {
        let ms = Duration::from_millis;
        for (rate, max_delay, turns) in [
            ("20/m", 2_000, [3_000, 6_000]),
            ("20/m", 2_999, [3_000, 6_000]),
            ("1/h", 500, [3_600_000, 7_200_000]),
        ] {
            let config =
                RateLimit { max_delay: Some(ms(max_delay)), ..config("client-ip", rate, 1) };
            let limiter = RateLimiter::new(&config, None, Duration::ZERO);
            let client = limiter.keys().of_text(b"a");
            limiter.take(client, Duration::ZERO).unwrap();

            for turn in turns {
                let now = ms(turn - max_delay);
                assert!(limiter.take(client, now - ms(1)).is_err(), "{rate}");
                assert_eq!(limiter.take(client, now), Ok(()), "{rate}");
                assert!(limiter.delay(client, now).abs_diff(ms(max_delay)) < ms(1), "{rate}");
            }
        }
    }

    #[test]
    fn the_turns_of_waiting_requests_survive_reloads_and_upgrades() {
        let config = |max_delay| RateLimit {
            max_delay: Some(max_delay * SECOND),
            ..config("client-ip", "1/m", 2)
        };
        let first = RateLimiter::new(&config(200), None, SECOND);
        assert_eq!(allowed(&first, b"anna", SECOND), 5);

        let upgraded = RateLimiter::new(&config(200), None, SECOND);
        first.used(SECOND).into_iter().for_each(|used| upgraded.restore(used, SECOND));
        assert_eq!(allowed(&upgraded, b"anna", SECOND), 0);

        let longer = RateLimiter::new(&config(260), Some(&first), SECOND);
        assert_eq!(allowed(&longer, b"anna", SECOND), 1);
    }

    fn allowed(limiter: &RateLimiter, client: &[u8], now: Duration) -> usize {
        (0..50).filter(|_| limiter.take(limiter.keys().of_text(client), now).is_ok()).count()
    }

    #[test]
    fn a_reload_keeps_budgets_unless_the_client_key_changes() {
        let first = RateLimiter::new(&config("header:key", "1/h", 5), None, SECOND);
        assert_eq!(allowed(&first, b"anna", SECOND), 5);
        let same = RateLimiter::new(&config("header:key", "1/h", 5), Some(&first), SECOND);
        assert_eq!(allowed(&same, b"anna", SECOND), 0);
        let larger = RateLimiter::new(&config("header:key", "1/m", 7), Some(&same), SECOND);
        assert_eq!(allowed(&larger, b"anna", SECOND), 2);
        assert_eq!(allowed(&larger, b"otto", SECOND), 7);
        let other = RateLimiter::new(&config("cookie:key", "1/m", 7), Some(&larger), SECOND);
        assert_eq!(allowed(&other, b"anna", SECOND), 7);
    }

    #[test]
    fn permits_are_released_when_requests_end() {
        let limit = Arc::new(ConcurrencyLimit::default());
        let held = [limit.try_acquire(2).unwrap(), limit.try_acquire(2).unwrap()];
        assert!(limit.try_acquire(2).is_none());
        assert!(limit.try_acquire(3).is_some(), "the limit may change");
        assert_eq!(limit.in_use(), 2);
        drop(held);
        assert_eq!(limit.in_use(), 0);
    }
}
