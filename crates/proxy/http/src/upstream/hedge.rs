//! Hedged requests: if the first target takes unusually long, sends the request to a second one and
//! uses whichever response arrives first.
//!
//! Only safe requests without a body are hedged, and only within the retry budget: if all targets
//! are slow, doubling the requests would make it worse.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use evenkeel_net::rt::{self, Instant};
use evenkeel_state::{Lease, TargetSelector, Worker};

use crate::body::endpoints::Message;
use crate::message::response::{Response, ResponseContext};
use crate::upstream::attempt::AttemptError;
use crate::upstream::subrequest::LeasedResponse;
use crate::worker_context::WorkerContext;

/// The inputs of a hedged attempt.
pub(crate) struct Hedge<'h> {
    pub(crate) shared: &'h WorkerContext,
    pub(crate) worker: &'h Worker,
    pub(crate) selector: &'h mut TargetSelector,
    /// The first target's lease.
    pub(crate) first: &'h Lease,
    /// The whole request.
    pub(crate) request: Message<'h>,
    pub(crate) response_ctx: &'h ResponseContext,
    /// How long to wait for the first target before hedging.
    pub(crate) delay: Duration,
    /// The response timeout of the hedged attempt.
    pub(crate) timeout: Duration,
    /// What the total timeout leaves for both attempts, if it applies.
    pub(crate) limit: Option<Duration>,
}

/// Which attempt won the race.
pub(crate) enum RaceOutcome {
    /// The first target's response or error.
    First(Result<Response, AttemptError>),
    /// The second target's response, and the first one's error if it has failed meanwhile.
    HedgedResponse(Box<LeasedResponse>, Option<AttemptError>),
}

impl Hedge<'_> {
    /// Waits for the first target's response, and after the delay also for a second target's. The
    /// slower attempt is dropped, which does not count as a failure. If one fails, the other may
    /// still respond.
    pub(crate) async fn race(
        mut self,
        first: impl Future<Output = Result<Response, AttemptError>>,
    ) -> RaceOutcome {
        let is_in_flight = Cell::new(false);
        let mut first = pin!(first);
        let mut second = pin!(self.send(&is_in_flight));
        let mut error = None;
        let mut has_second = true;
        poll_fn(|cx| {
            if error.is_none()
                && let Poll::Ready(result) = first.as_mut().poll(cx)
            {
                match result {
                    Err(failed @ AttemptError::Target { .. }) if is_in_flight.get() => {
                        error = Some(failed);
                    }
                    result => return Poll::Ready(RaceOutcome::First(result)),
                }
            }
            if has_second && let Poll::Ready(pending) = second.as_mut().poll(cx) {
                if let Some(pending) = pending {
                    return Poll::Ready(RaceOutcome::HedgedResponse(Box::new(pending), error));
                }
                has_second = false;
                is_in_flight.set(false);
            }
            match error.filter(|_| !has_second) {
                Some(error) => Poll::Ready(RaceOutcome::First(Err(error))),
                None => Poll::Pending,
            }
        })
        .await
    }

    /// Returns `None` if no second target is available, or if it fails or responds with 5xx.
    async fn send(&mut self, is_in_flight: &Cell<bool>) -> Option<LeasedResponse> {
        rt::sleep(self.delay).await;
        let lease = self.selector.try_hedge(self.worker, self.first, Instant::now().into_std())?;
        is_in_flight.set(true);
        let sending = self.shared.send_detached(&lease, self.request, self.response_ctx, false);
        let since = Instant::now();
        let left = self.limit.map_or(self.timeout, |limit| limit.saturating_sub(self.delay));
        match rt::timeout(self.timeout.min(left), sending).await {
            Some(Ok(pending)) => {
                return (pending.response.status < 500)
                    .then_some(LeasedResponse { lease, pending });
            }
            Some(Err(error)) => error.record(&lease),
            None if left < self.timeout => {}
            None => lease.detached_timed_out(since.into_std(), Instant::now().into_std()),
        }
        None
    }
}
