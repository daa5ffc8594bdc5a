//! Reports whether a client has reached a target.
//!
//! A connection has succeeded once the target sends something. Its outcome is unknown if it ends
//! before that without an error, or if the target is silent for a second.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_net::rt::Instant;
use evenkeel_outcomes::{ByPhase, Outcome, Phase};
use evenkeel_state::{AdmittedConnection, OpenRequest, PoolRef, RequestEnd, RequestFacts};
use evenkeel_types::Reason;

/// The outcome of a connection, until it is reported.
#[derive(Debug, Default)]
pub(crate) struct PendingOutcome {
    open: RefCell<Option<Rc<OpenRequest>>>,
    /// How long the client has waited for a target.
    latency_us: u64,
}

impl PendingOutcome {
    pub(crate) fn begin(admitted: &AdmittedConnection, pool: &PoolRef, at: Instant) -> Self {
        let facts = || RequestFacts::of_client(admitted.live.client.ip());
        let open = admitted.worker.outcomes.begin(&admitted.view, None, at.into_std(), &facts);

        open.set_pool(pool);
        Self { open: RefCell::new(Some(open)), latency_us: 0 }
    }

    /// Notes what the client waits for.
    pub(crate) fn enter(&self, phase: Phase) {
        if let Some(open) = &*self.open.borrow() {
            open.enter(phase);
        }
    }

    /// Notes that the wait for a target is over.
    pub(crate) fn end_wait(&mut self, latency: Duration, queued: Duration) {
        self.latency_us = latency.as_micros() as u64;
        if let Some(open) = self.open.get_mut() {
            open.begin_response(0, self.latency_us);
            open.enter(if queued * 2 > latency { Phase::Queue } else { Phase::Connect });
        }
    }

    /// Reports the outcome. Only the first call counts.
    pub(crate) fn end(&self, admitted: &AdmittedConnection, queued: Duration, reason: Reason) {
        let Some(open) = self.open.take() else { return };

        let mut time_us = ByPhase::default();
        time_us[Phase::Queue] = queued.as_micros() as u64;
        time_us[Phase::Connect] = self.latency_us.saturating_sub(time_us[Phase::Queue]);

        let outcome = Outcome::of_reason(reason);
        let end = RequestEnd { outcome, latency_us: self.latency_us, time_us: Some(time_us) };
        let facts = || RequestFacts::of_client(admitted.live.client.ip());
        admitted.worker.outcomes.end(open, &end, &facts);
    }
}
