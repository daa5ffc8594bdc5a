//! Tracks other machines that are active at the same time as this one, as after a partition. Their
//! `on_change` may have moved the addresses, so ours must run again. No I/O; `now` is the time since
//! an arbitrary start.

use std::time::Duration;

use crate::advertisement::PRIORITY_RESIGN;
use crate::election::{MAX_MISSED_ADVERTISEMENTS, PeerAdvertisement};

/// How long a rival may take to yield. Its last advertisements cause no further run.
const YIELD_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a machine that has yielded repeats its last advertisement. A partition may heal in one
/// direction first.
const MAX_NOTIFICATION_REPEATS: u32 = 30;

/// Decides when `on_change` runs again: when a rival appears and, if it does not yield at once,
/// when it falls silent.
#[derive(Debug, Default)]
pub(crate) struct Rivals {
    /// When the machine heard last counts as silent.
    silent_at: Duration,
    /// When it should have yielded.
    yield_deadline: Duration,
    /// It has advertised after that.
    is_persistent: bool,
    /// When this machine told the winner that it was active too, if no answer has arrived.
    notified_at: Option<Duration>,
    notification_repeats: u32,
}

impl Rivals {
    /// This machine has yielded, and has notified the winner.
    pub(crate) fn handle_yield(&mut self, now: Duration) {
        self.notified_at = Some(now);
        self.notification_repeats = 0;
    }

    /// The active machine has advertised. Returns whether to notify it again: it answers a lower
    /// priority at once (RFC 9568 §6.4.3), so a later advertisement is only its periodic one.
    pub(crate) fn handle_as_backup(
        &mut self,
        advertisement: PeerAdvertisement,
        now: Duration,
    ) -> bool {
        self.is_persistent = false;
        self.record(advertisement, now);
        let was_lost = self.notified_at.is_some_and(|at| now >= at + advertisement.interval / 2);
        let must_repeat = was_lost && self.notification_repeats < MAX_NOTIFICATION_REPEATS;
        self.notified_at = must_repeat.then_some(now);
        self.notification_repeats += u32::from(must_repeat);
        must_repeat
    }

    /// This machine has become active, which runs `on_change`. A machine that it preempts is given
    /// time to yield.
    pub(crate) fn handle_takeover(&mut self, now: Duration) {
        self.is_persistent = false;
        self.notified_at = None;
        self.yield_deadline = now + YIELD_TIMEOUT;
    }

    /// A rival has advertised and lost. Returns whether to run `on_change`.
    pub(crate) fn handle_as_active(
        &mut self,
        advertisement: PeerAdvertisement,
        now: Duration,
    ) -> bool {
        let must_run = now >= self.silent_at || advertisement.priority == PRIORITY_RESIGN;
        if must_run {
            self.yield_deadline = now + YIELD_TIMEOUT;
        }
        self.is_persistent = now >= self.yield_deadline;
        self.record(advertisement, now);
        must_run
    }

    /// Lets time pass. Returns whether to run `on_change`.
    pub(crate) fn poll(&mut self, now: Duration) -> bool {
        now >= self.silent_at && std::mem::take(&mut self.is_persistent)
    }

    /// Whether a rival stays active although it has lost, so that it cannot be hearing us.
    pub(crate) fn is_persistent(&self) -> bool {
        self.is_persistent
    }

    fn record(&mut self, advertisement: PeerAdvertisement, now: Duration) {
        self.silent_at = match advertisement.priority {
            PRIORITY_RESIGN => now,
            _ => now + advertisement.interval * MAX_MISSED_ADVERTISEMENTS,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times at which `on_change` runs again, in ms. The machine takes over at 10 s, and hears
    /// these priorities at these times.
    fn runs(heard: &[(u64, u8)]) -> Vec<u64> {
        let mut rivals = Rivals::default();
        let mut runs = Vec::new();
        for ms in (0..60_000).step_by(100) {
            let now = Duration::from_millis(ms);
            if ms == 10_000 {
                rivals.handle_takeover(now);
            }
            for &(_, priority) in heard.iter().filter(|(at, _)| *at == ms) {
                let interval = Duration::from_secs(1);
                let advertisement = PeerAdvertisement { priority, interval, is_higher: false };
                if ms < 10_000 {
                    rivals.handle_as_backup(advertisement, now);
                } else if rivals.handle_as_active(advertisement, now) {
                    runs.push(ms);
                }
            }
            if rivals.poll(now) {
                runs.push(ms);
            }
        }
        runs
    }

    #[test]
    fn each_partition_causes_one_run() {
        assert_eq!(runs(&[(20_000, 9), (20_100, 9), (24_000, 9)]), [20_000, 24_000]);
        assert_eq!(runs(&[(10_100, 9)]), [10_100], "both took over at the same time");
    }

    #[test]
    fn preemption_causes_none_unless_the_loser_reports_a_late_hook() {
        assert!(runs(&[(9_500, 9), (10_100, 9)]).is_empty());
        assert_eq!(runs(&[(9_500, 9), (10_100, 9), (10_500, PRIORITY_RESIGN)]), [10_500]);
    }

    #[test]
    fn the_loser_notifies_the_winner_until_it_answers() {
        let interval = Duration::from_secs(1);
        let winner = PeerAdvertisement { priority: 200, interval, is_higher: false };
        let mut rivals = Rivals::default();
        rivals.handle_yield(Duration::ZERO);
        let repeats = [1000, 2000, 2005, 3005]
            .map(|ms| rivals.handle_as_backup(winner, Duration::from_millis(ms)));
        assert_eq!(repeats, [true, true, false, false]);

        rivals.handle_yield(Duration::ZERO);
        let repeats = (1..100).filter(|tick| rivals.handle_as_backup(winner, interval * *tick));
        assert_eq!(repeats.count(), MAX_NOTIFICATION_REPEATS as usize);
    }

    #[test]
    fn a_rival_that_does_not_hear_us_causes_a_run_at_its_start_and_its_end() {
        let heard: Vec<_> = (20..=40).map(|second| (second * 1000, 9)).collect();
        assert_eq!(runs(&heard), [20_000, 43_000]);
    }
}
