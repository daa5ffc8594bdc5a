//! What happens to a request on its way, for the logs.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use evenkeel_outcomes::{ByPhase, Phase};
use evenkeel_state::{
    ErrorDetail, FailedAttempt, OpenRequest, PoolRef, Redirect, Target, TargetSelector,
};
use evenkeel_types::{Reason, TargetId};

use crate::sources::origin::NotedOrigin;

/// The outcome and timings of a request, for the access log and the flight recorder.
#[derive(Debug, Default)]
pub(crate) struct RequestStats {
    pub(crate) status: u16,
    /// Where the response's body begins, among the bytes sent to the client.
    pub(crate) body_offset: u64,
    pub(crate) reason: Option<Reason>,
    /// What was wrong with the last target that failed, if more is known than the reason.
    pub(crate) detail: Option<Arc<ErrorDetail>>,
    /// Why we did not forward or retry the request, if its reason does not say.
    pub(crate) own_detail: Option<&'static str>,
    pub(crate) pool: Option<PoolRef>,
    pub(crate) target: Option<Arc<Target>>,
    pub(crate) attempts: u32,
    pub(crate) reused: bool,
    /// How long the head of the response waited for the disk of the cache.
    pub(crate) on_disk: Duration,
    pub(crate) queued: Duration,
    pub(crate) connected: Duration,
    pub(crate) first_byte: Duration,
    /// How long the attempts took to send the request, and how long they then waited.
    pub(crate) uploading: Duration,
    pub(crate) waited: Duration,
    /// A target may have read some of the request.
    pub(crate) may_be_read: bool,
    pub(crate) last_target: Option<TargetId>,
    /// `None` for a response that a target is still sending, and for one of Evenkeel.
    pub(crate) origin: Option<NotedOrigin>,
    pub(crate) failed_attempts: Vec<FailedAttempt>,
    /// The entry among the worker's open requests. A request of the proxy's own has none.
    pub(crate) open: Option<Rc<OpenRequest>>,
    pub(crate) filter_times: FilterTimes,
    /// How long the request waited for the client's body, and the response for the client to read.
    pub(crate) client_upload: Duration,
    pub(crate) client_download: Duration,
    /// How long its bodies waited for bandwidth limits.
    pub(crate) throttled: Duration,
    /// The target has ended a gRPC call with a server error.
    pub(crate) has_grpc_failed: bool,
    pub(crate) has_long_response: bool,
    /// A `next_route` replaces a failure, which has been counted as the outcome.
    pub(crate) is_apology: bool,
    pub(crate) redirect: Option<Redirect>,
    /// The same with whole URLs.
    pub(crate) exact_redirect: Option<Redirect>,
}

/// How long the filters that can wait have taken.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct FilterTimes {
    pub(crate) authentication: Duration,
    pub(crate) rate_limits: Duration,
    pub(crate) request_scripts: Duration,
    pub(crate) response_scripts: Duration,
}

impl RequestStats {
    /// Notes what the request waits for.
    #[inline]
    pub(crate) fn enter(&self, phase: Phase) {
        if let Some(open) = &self.open {
            open.enter(phase);
        }
    }

    /// Waits for the disk of the cache, so that no target is blamed for that time.
    pub(crate) async fn wait_for_disk<T>(&mut self, work: impl Future<Output = T>) -> T {
        let begun = Instant::now();
        self.enter(Phase::Disk);
        let result = work.await;

        self.enter(Phase::Target);
        self.on_disk += begun.elapsed();
        result
    }

    /// Notes the pool that the request goes to.
    pub(crate) fn note_pool(&self, pool: &PoolRef) {
        if let Some(open) = &self.open {
            open.set_pool(pool);
        }
    }

    /// Notes that the response has begun, but could not be sent at once.
    pub(crate) fn note_long_response(&mut self) {
        if !std::mem::replace(&mut self.has_long_response, true)
            && let Some(open) = &self.open
        {
            let time_us = self.time_by_phase(self.first_byte, open.phase());
            open.begin_response(self.status, time_us.without_client());
            open.enter(time_us.largest());
        }
    }

    /// Time that no phase has measured was spent connecting if there was an attempt, and otherwise
    /// in the `last` phase.
    pub(crate) fn time_by_phase(&self, until_head: Duration, last: Phase) -> ByPhase {
        let upload_us = micros(self.client_upload);

        let mut time_us = ByPhase::default();
        time_us[Phase::Authentication] = micros(self.filter_times.authentication);
        time_us[Phase::Scripts] = micros(self.filter_times.request_scripts);
        time_us[Phase::Disk] = micros(self.on_disk);
        time_us[Phase::Queue] = micros(self.queued);
        time_us[Phase::Target] = micros(self.uploading + self.waited).saturating_sub(upload_us);

        let has_connected = !self.connected.is_zero() || !self.failed_attempts.is_empty();
        let rest = if has_connected { Phase::Connect } else { last };
        let client_us = upload_us + micros(self.filter_times.rate_limits);
        time_us[rest] += micros(until_head).saturating_sub(time_us.without_client() + client_us);

        time_us[Phase::Scripts] += micros(self.filter_times.response_scripts);
        time_us[Phase::Client] += client_us + micros(self.client_download);
        time_us
    }

    /// What is known beyond the reason that the request has ended for.
    pub(crate) fn detail(&self, end: Reason) -> Option<&str> {
        let of_target = self.detail.as_deref().filter(|detail| detail.reason == end);
        self.own_detail.or(of_target.map(|detail| &*detail.what))
    }

    /// Notes it if the retry budget is why no attempt follows.
    pub(crate) fn note_budget(&mut self, selector: &TargetSelector) {
        if selector.is_over_budget() {
            self.own_detail = Some("not retried: the retry budget of the pool is used up");
        }
    }

    /// Adds what a fetch with stats of its own has recorded for this request.
    pub(crate) fn add_fetch(&mut self, fetch: Self) {
        *self = Self {
            pool: self.pool.take(),
            origin: self.origin.take(),
            open: self.open.take(),
            filter_times: self.filter_times,
            on_disk: self.on_disk,
            attempts: self.attempts + fetch.attempts,
            ..fetch
        };
    }
}

#[inline]
pub(crate) fn micros(time: Duration) -> u64 {
    time.as_micros() as u64
}
