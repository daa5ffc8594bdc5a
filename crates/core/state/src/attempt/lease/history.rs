//! What a lease tells the algorithms that choose by latency.
//!
//! A good response head proves nothing: the body may break off, or end with a gRPC error, and the
//! work of a stream has only begun. So a response counts once, at its end.

use std::sync::atomic::Ordering::Relaxed;

use evenkeel_balance::AttemptOutcome;
use evenkeel_http1::GrpcStatus;

use super::Lease;
use crate::clock::uptime;

/// A body that takes this much longer than its head is a stream or a download.
const MIN_STREAM_US: u64 = 50_000;

#[derive(Debug, Clone, Copy)]
pub(super) enum Stage {
    /// For a response head, or nothing is left to record.
    Waiting,
    /// A good head has arrived. It has no timing if the request was not complete yet.
    Responding(Option<HeadTiming>),
    Upgraded,
}

/// In microseconds, which wrap after 71 minutes. As bytes, so that a lease needs no padding.
#[derive(Debug, Clone, Copy)]
pub(super) struct HeadTiming {
    latency_us: [u8; 4],
    arrived_us: [u8; 4],
}

impl Lease {
    /// The attempt was given up after this time, for example because a hedged one was faster. That
    /// is no failure, but the algorithm learns that the target is at least this slow.
    pub fn record_unfinished(&self, latency_us: u64) {
        self.record_timed(AttemptOutcome::Unfinished(latency_us), latency_us);
    }

    /// The connection has switched protocols, and no longer counts as work.
    pub fn set_upgraded(&self) {
        self.charge_running(|| false);
        if self.pool.config.chooses_by_latency() {
            self.leave_stage();
            self.stage.set(Stage::Upgraded);
            self.live().upgraded.fetch_add(1, Relaxed);
        }
    }

    /// More of a response is still to come, but the target is not silent.
    #[inline]
    pub fn record_partial_response(&self) {
        if let Stage::Responding(_) = self.stage.get() {
            self.live().history.handle_head();
        }
    }

    pub(super) fn record_head(&self, status: u16, latency_us: Option<u64>) {
        if status >= 400 {
            self.record_outcome(AttemptOutcome::of_status(status, 0));
        } else if self.pool.config.chooses_by_latency() {
            let timing = latency_us.map(|latency_us| HeadTiming {
                latency_us: (latency_us as u32).to_ne_bytes(),
                arrived_us: now_us().to_ne_bytes(),
            });
            self.stage.set(Stage::Responding(timing));
        }
    }

    #[inline(never)]
    pub(super) fn record_complete(&self, timing: Option<HeadTiming>) {
        let Some(timing) = timing else { return self.record_outcome(AttemptOutcome::Success) };
        let head_us = u64::from(u32::from_ne_bytes(timing.latency_us));
        let body_us = u64::from(now_us().wrapping_sub(u32::from_ne_bytes(timing.arrived_us)));
        let outcome = AttemptOutcome::Response(head_us + body_us);

        // For `peak-ewma`, a stream's head is too early, and its end may depend on one slow client.
        if body_us > head_us + MIN_STREAM_US {
            self.record_outcome(outcome);
        } else {
            self.record_timed(outcome, head_us);
        }
    }

    /// `is_failure`: the pool's passive checks count this status.
    pub(super) fn record_grpc_outcome(&self, status: GrpcStatus, is_failure: bool) {
        use GrpcStatus::{DataLoss, Internal, ResourceExhausted, Unavailable, Unknown};
        if is_failure
            || matches!(status, DataLoss | Internal | ResourceExhausted | Unavailable | Unknown)
        {
            self.record_outcome(AttemptOutcome::Failure);
        } else if status != GrpcStatus::Ok {
            self.record_outcome(AttemptOutcome::ClientError);
        }
    }

    /// Like [`Lease::record_outcome`], with a latency for `peak-ewma`.
    pub(super) fn record_timed(&self, outcome: AttemptOutcome, latency_us: u64) {
        if self.pool.config.chooses_by_latency() {
            self.live().history.record_peak(latency_us, uptime());
            self.record_outcome(outcome);
        }
    }

    pub(super) fn record_outcome(&self, outcome: AttemptOutcome) {
        if self.pool.config.chooses_by_latency() && !matches!(self.stage.get(), Stage::Upgraded) {
            self.stage.set(Stage::Waiting);
            let live = self.live();
            live.history.handle_outcome(outcome, live.active().saturating_sub(1), uptime());
        }
    }

    #[inline(never)]
    pub(super) fn leave_stage(&self) {
        match self.stage.replace(Stage::Waiting) {
            Stage::Waiting => {}
            // The response has no end, or its client has left, so its time says nothing.
            Stage::Responding(_) => self.record_outcome(AttemptOutcome::Success),
            Stage::Upgraded => _ = self.live().upgraded.fetch_sub(1, Relaxed),
        }
    }
}

fn now_us() -> u32 {
    uptime().as_micros() as u32
}
