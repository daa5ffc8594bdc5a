//! When a key set is fetched, and which tokens wait for that.
//!
//! A token with an unknown key id requests a fetch. Any client can invent an id, so such fetches
//! back off while they bring no new keys. Ids that were requested before have a backoff of their
//! own, so that clients with outdated tokens do not delay the first token of a new key.

use std::collections::VecDeque;
use std::time::Duration;

use evenkeel_balance::hash_bytes;
use evenkeel_types::Backoff;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use crate::clock::uptime;

/// The pause after a fetch that a token has requested. It doubles while no new keys appear.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_URL_PAUSE: Duration = Duration::from_secs(30);
/// Looking whether a file has changed is cheap.
const MAX_FILE_PAUSE: Duration = Duration::from_millis(100);
/// A token waits only for a fetch that begins within this time.
const MAX_WAIT_FOR_START: Duration = Duration::from_secs(2);
/// How many requested key ids are remembered.
const MAX_REQUESTED_IDS: usize = 64;

/// The result of a request for newer keys.
#[derive(Debug)]
pub enum KeyRefresh {
    /// Other keys would not change the token's rejection.
    Pointless,
    /// The next fetch is too far away to wait for.
    Postponed,
    /// Verify the token again after this fetch.
    Fetching(KeyFetch),
}

/// A fetch that a token waits for.
#[derive(Debug)]
pub struct KeyFetch {
    results: watch::Receiver<FetchResult>,
    ticket: Ticket,
}

/// Schedules the fetches of one key set. Workers take its lock only for rejected tokens.
#[derive(Debug)]
pub struct KeyRefresher {
    schedule: Mutex<Schedule>,
    requested: Notify,
    results: watch::Sender<FetchResult>,
}

/// The last fetch that has ended.
#[derive(Debug, Clone, Copy, Default)]
struct FetchResult {
    /// Counts from 1.
    number: u64,
    is_ok: bool,
    /// The number of the last fetch that brought new keys.
    last_change: u64,
}

/// Which fetches a token waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Ticket {
    /// The first whose keys the token has not been tried with.
    first: u64,
    /// The last that is worth waiting for.
    last: u64,
    /// The first that begins after the token has arrived.
    fresh: u64,
}

#[derive(Debug, Default)]
struct Schedule {
    max_pause: Duration,
    /// When the next fetch begins; `None` during a fetch, until a token requests another one.
    due: Option<Duration>,
    begun: u64,
    ended: u64,
    /// For new ids, and for those in `requested_ids`.
    backoffs: [BackoffState; 2],
    requested_ids: VecDeque<u64>,
}

#[derive(Debug, Default)]
struct BackoffState {
    until: Duration,
    /// Consecutive requested fetches without new keys.
    misses: u32,
    is_requested: bool,
}

impl KeyFetch {
    /// The longest that callers should wait.
    pub const TIMEOUT: Duration = Duration::from_secs(3);

    /// Waits until the keys change or the fetch ends. Returns whether the keys were read after the
    /// token arrived, so that its rejection is final.
    pub async fn wait(mut self) -> bool {
        let Ticket { first, last, fresh } = self.ticket;
        let ended =
            self.results.wait_for(|ended| ended.last_change >= first || ended.number >= last);
        ended.await.is_ok_and(|ended| ended.is_ok && ended.number >= fresh)
    }
}

impl KeyRefresher {
    pub(crate) fn new(is_url: bool) -> Self {
        let max_pause = if is_url { MAX_URL_PAUSE } else { MAX_FILE_PAUSE };
        Self {
            schedule: Mutex::new(Schedule::new(max_pause)),
            requested: Notify::new(),
            results: watch::Sender::new(FetchResult::default()),
        }
    }

    /// Records that a fetch begins.
    pub fn begin_fetch(&self) {
        self.lock().begin(uptime());
    }

    /// Wakes the tokens that wait. `are_keys_new` is `None` if the fetch failed; the next one is
    /// due after `interval` at the latest.
    pub fn end_fetch(&self, are_keys_new: Option<bool>, interval: Duration) {
        let number = self.lock().end(are_keys_new, interval, uptime());
        self.results.send_modify(|result| {
            let last_change = if are_keys_new == Some(true) { number } else { result.last_change };
            *result = FetchResult { number, is_ok: are_keys_new.is_some(), last_change };
        });
    }

    /// The time until the next fetch; `None` if it is due.
    pub fn time_to_fetch(&self) -> Option<Duration> {
        self.lock().due?.checked_sub(uptime()).filter(|time| !time.is_zero())
    }

    /// Waits until a token has moved the next fetch forward.
    pub async fn requested(&self) {
        self.requested.notified().await;
    }

    /// Requests a fetch for a token with this key id.
    pub(crate) fn request(&self, id: &str) -> KeyRefresh {
        let id = hash_bytes(id.as_bytes());
        let mut schedule = self.lock();
        let due = schedule.due;
        let ticket = schedule.request(id, uptime());
        let is_earlier = schedule.due != due;
        drop(schedule);
        if is_earlier {
            self.requested.notify_one();
        }
        let fetch = |ticket| KeyFetch { results: self.results.subscribe(), ticket };
        ticket.map(fetch).map_or(KeyRefresh::Postponed, KeyRefresh::Fetching)
    }

    /// A fetch that needs no waiting.
    pub(crate) fn finished(&self) -> KeyFetch {
        let ticket = Ticket { first: 0, last: 0, fresh: 0 };
        KeyFetch { results: self.results.subscribe(), ticket }
    }

    fn lock(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock()
    }
}

impl Schedule {
    /// The first fetch is due at once.
    fn new(max_pause: Duration) -> Self {
        Self { max_pause, due: Some(Duration::ZERO), ..Self::default() }
    }

    /// Returns `None` if the token should not wait.
    fn request(&mut self, id: u64, now: Duration) -> Option<Ticket> {
        let is_repeated = self.requested_ids.contains(&id);
        if !is_repeated {
            self.requested_ids.truncate(MAX_REQUESTED_IDS - 1);
            self.requested_ids.push_front(id);
        }
        let backoff = &mut self.backoffs[usize::from(is_repeated)];
        if now > backoff.until + self.max_pause {
            backoff.misses = 0;
        }
        backoff.is_requested = true;
        let due = self.due.map_or(backoff.until, |due| due.min(backoff.until));
        self.due = Some(due);
        let fresh = self.begun + 1;
        let last = if due <= now + MAX_WAIT_FOR_START { fresh } else { self.begun };
        (last > self.ended).then_some(Ticket { first: self.ended + 1, last, fresh })
    }

    fn begin(&mut self, now: Duration) {
        self.begun += 1;
        self.due = None;
        for backoff in &mut self.backoffs {
            // A fetch for the other kind of id does not prolong a pause.
            if std::mem::take(&mut backoff.is_requested) && backoff.until <= now {
                let pause = Backoff::doubling(MIN_PAUSE, self.max_pause).delay(backoff.misses);
                backoff.until = now + pause;
                backoff.misses = backoff.misses.saturating_add(1);
            }
        }
    }

    /// Returns the number of the fetch.
    fn end(&mut self, are_keys_new: Option<bool>, interval: Duration, now: Duration) -> u64 {
        self.ended = self.begun;
        let mut due = now + interval;
        for backoff in &mut self.backoffs {
            match are_keys_new {
                Some(true) => {
                    backoff.misses = 0;
                    backoff.until = backoff.until.min(now + MIN_PAUSE);
                }
                Some(false) => {}
                None => backoff.until = now + interval.min(self.max_pause),
            }
            if backoff.is_requested {
                due = due.min(backoff.until);
            }
        }
        self.due = Some(due);
        self.ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REFRESH: Duration = Duration::from_secs(300);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Runs the fetch that is due, if any, without finding new keys. Returns whether there was one.
    fn poll(schedule: &mut Schedule, now: Duration) -> bool {
        let is_due = schedule.due.is_some_and(|due| due <= now);
        if is_due {
            schedule.begin(now);
            schedule.end(Some(false), REFRESH, now);
        }
        is_due
    }

    fn started() -> Schedule {
        let mut schedule = Schedule::new(MAX_URL_PAUSE);
        assert!(poll(&mut schedule, at(0)));
        schedule
    }

    #[test]
    fn regular_fetches_do_not_delay_a_new_key() {
        let mut schedule = started();
        for round in 1..=9 {
            assert!(poll(&mut schedule, REFRESH * round));
        }
        assert_eq!(
            schedule.request(1, REFRESH * 9),
            Some(Ticket { first: 11, last: 11, fresh: 11 })
        );
        assert!(poll(&mut schedule, REFRESH * 9));
    }

    #[test]
    fn invented_ids_cause_few_fetches_and_mostly_do_not_wait() {
        let mut schedule = started();
        let mut fetches = Vec::new();
        let mut waits = 0;
        for second in 0..100 {
            waits += usize::from(schedule.request(second, at(second)).is_some());
            fetches.extend(poll(&mut schedule, at(second)).then_some(second));
        }
        assert_eq!(fetches, [0, 1, 3, 7, 15, 31, 61, 91]);
        assert_eq!(waits, 19);
        assert_eq!(schedule.requested_ids.len(), MAX_REQUESTED_IDS);
    }

    #[test]
    fn outdated_tokens_do_not_delay_a_new_key() {
        let mut schedule = started();
        for second in 0..100 {
            schedule.request(1, at(second));
            poll(&mut schedule, at(second));
        }
        assert_eq!(schedule.request(1, at(100)), None);
        assert!(schedule.request(2, at(100)).is_some());
        schedule.begin(at(100));
        let during = schedule.request(2, at(100)).unwrap();
        assert_eq!((during.last, during.fresh), (schedule.begun, schedule.begun + 1));
    }

    #[test]
    fn tokens_do_not_hurry_the_retry_of_a_failed_fetch() {
        let mut schedule = Schedule::new(MAX_URL_PAUSE);
        schedule.begin(at(0));
        schedule.end(None, at(8), at(0));
        assert_eq!(schedule.request(1, at(1)), None);
        assert!(!poll(&mut schedule, at(7)) && schedule.request(2, at(7)).is_some());
    }
}
