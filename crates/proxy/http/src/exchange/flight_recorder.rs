//! Reports slow and failed requests to the flight recorder.

use std::time::{Duration, SystemTime};

use evenkeel_net::rt::Instant;
use evenkeel_state::{FailedAttempt, Lease, RequestLine, RequestRecord, SLOW_THRESHOLD};
use evenkeel_types::Reason;

use super::Exchange;
use crate::sources::source::Source;
use crate::upstream::attempt::AttemptError;

/// Counts the wait for a response head in the target's percentiles, if it ended with a timeout.
#[cold]
pub(super) fn record_timeout_latency(lease: &Lease, error: AttemptError, begun: Instant) {
    // `record_failed_attempt` counts connect timeouts.
    if let AttemptError::Client(reason) | AttemptError::Target { reason, .. } = error
        && reason != Reason::ConnectTimeout
    {
        lease.record_if_timeout(reason, begun.elapsed());
    }
}

impl Exchange<'_> {
    #[cold]
    pub(super) fn record_failed_attempt(&mut self, lease: &Lease, reason: Reason) {
        if reason == Reason::ConnectTimeout {
            let earlier = self.stats.failed_attempts.last().map(|failed| failed.after);
            let begun = earlier.unwrap_or_default().max(self.stats.queued);
            lease.record_if_timeout(reason, self.started.elapsed().saturating_sub(begun));
        }
        if reason.is_dial_failure() {
            self.stats.detail = lease.target().live.error();
        }
        self.stats.failed_attempts.push(FailedAttempt {
            target: lease.id(),
            reason,
            after: self.started.elapsed(),
        });
    }

    /// Called when the request has ended. An ordinary request needs no clock read.
    #[inline]
    pub(crate) fn record(&mut self, reason: Reason) {
        let total = match reason {
            // Time after a protocol upgrade does not count as request time.
            _ if self.stats.status == 101 => {
                return self.sample(Reason::Finished, self.stats.first_byte);
            }
            Reason::Finished => self.ended - self.started,
            Reason::RouteResponse => return,
            _ => self.started.elapsed(),
        };
        if total >= SLOW_THRESHOLD || RequestRecord::is_failure(reason, self.stats.status) {
            self.sample(reason, total);
        }
    }

    #[inline(never)]
    fn sample(&mut self, reason: Reason, total: Duration) {
        let stats = &mut self.stats;
        let admitted = self.admitted;
        let Source::Pool(pool) = self.request.last_source(self.view) else { return };
        if !pool.live.sampler.should_record(total, RequestRecord::is_failure(reason, stats.status))
        {
            return;
        }
        let record = RequestRecord {
            ended: SystemTime::now(),
            listener: admitted.live.listener.clone(),
            client: self.request.client.addr(admitted.live.client),
            line: RequestLine::of(self.request.outgoing.as_bytes()),
            status: stats.status,
            reason,
            detail: stats.detail(reason).map(str::to_owned),
            target: stats.last_target,
            failed_attempts: std::mem::take(&mut stats.failed_attempts),
            queued: stats.queued,
            connected: Some(stats.connected).filter(|time| stats.reused || !time.is_zero()),
            responded: Some(stats.first_byte).filter(|time| !time.is_zero()),
            total,
        };
        admitted.worker.recorder.submit(pool, record);
    }
}
