//! Reports slow and failed requests to the flight recorder.

use std::time::{Duration, SystemTime};

use evenkeel_state::{RequestLine, RequestRecord, SLOW_THRESHOLD};
use evenkeel_types::Reason;

use super::Exchange;
use crate::sources::source::Source;

impl Exchange<'_> {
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

        // A script may have chosen another pool than the route's.
        let used = stats.open.as_ref().and_then(|open| open.pool());
        let pool = match (&used, self.request.last_source(self.view)) {
            (Some(pool), _) => pool.shared(),
            (None, Source::Pool(pool)) => pool,
            (None, _) => return,
        };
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
            failed_attempts: stats.failed_attempts.clone(),
            authentication: stats.filter_times.authentication,
            request_scripts: stats.filter_times.request_scripts,
            response_scripts: stats.filter_times.response_scripts,
            throttled: stats.throttled,
            queued: stats.queued,
            connected: Some(stats.connected).filter(|time| stats.reused || !time.is_zero()),
            responded: Some(stats.first_byte).filter(|time| !time.is_zero()),
            total,
        };
        admitted.worker.recorder.submit(pool, record);
    }
}
