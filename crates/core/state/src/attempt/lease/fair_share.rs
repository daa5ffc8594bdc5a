//! Charges the time of a lease to its client's share of a fair queue.

use std::cell::Cell;
use std::time::Duration;

use evenkeel_flow::Consumer;

use super::Lease;
use crate::clock::uptime;

/// A running download is charged at most this often, since all workers share the record.
const CHARGE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct FairShare {
    consumer: Consumer,
    /// The time up to which it is charged; `None` while time does not count.
    charged_until: Cell<Option<Duration>>,
}

impl Lease {
    /// Counts the time from now on towards this client's share.
    #[cold]
    pub(in crate::attempt) fn charge_to(&mut self, consumer: Consumer) {
        let charged_until = Cell::new(Some(uptime()));
        self.client.get_or_insert_default().share = Some(FairShare { consumer, charged_until });
    }

    /// Charges a response that has not ended. After this call, time counts only if `is_busy`, which a
    /// stream is not while it waits for its next message.
    #[inline]
    pub fn charge_running(&self, is_busy: impl FnOnce() -> bool) {
        if let Some(share) = self.client.as_ref().and_then(|client| client.share.as_ref()) {
            self.charge(share, is_busy());
        }
    }

    #[cold]
    fn charge(&self, share: &FairShare, is_busy: bool) {
        let now = uptime();

        if let Some((since, queue)) = share.charged_until.get().zip(self.pool.live.fair.get()) {
            let time = now.saturating_sub(since);
            if is_busy && time < CHARGE_INTERVAL {
                return;
            }
            queue.usage.charge(share.consumer, time, now);
        }
        share.charged_until.set(is_busy.then_some(now));
    }
}
