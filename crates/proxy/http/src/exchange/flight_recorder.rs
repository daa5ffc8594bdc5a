//! Reports slow and failed requests to the flight recorder.

use std::time::{Duration, SystemTime};

use evenkeel_state::{RecordKind, RequestLine, RequestRecord, SLOW_THRESHOLD};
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
            Reason::Finished | Reason::RouteResponse => self.ended - self.started,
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
        let is_local = reason == Reason::RouteResponse;
        let is_failure = RequestRecord::is_failure(reason, stats.status);

        // A script may have chosen another pool than the route's.
        let used = stats.open.as_ref().and_then(|open| open.pool());
        let pool = match (&used, self.request.last_source(self.view)) {
            (Some(pool), _) if !is_local => Some(pool.shared()),
            (None, Source::Pool(pool)) if !is_local => Some(pool),
            // A 5xx that a route is configured to send is no failure.
            _ if is_local && !is_failure => None,
            _ => return,
        };

        let responded = if !stats.first_byte.is_zero() {
            Some(stats.first_byte)
        } else if is_local {
            // A short response is sent as a whole, and only the waits for its client are measured.
            Some(total.saturating_sub(stats.client_download.max(stats.throttled)))
        } else {
            None
        };

        let recorder = &admitted.worker.recorder;
        let sampler = pool.map_or(&recorder.local_sampler, |pool| &pool.live.sampler);
        if !sampler.should_record(total, RecordKind::of(is_failure, responded, total)) {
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
            responded,
            total,
        };
        recorder.submit(pool, record);
    }
}
