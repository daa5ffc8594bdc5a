//! Paces the polls and retries within one attempt, so that a brief fault does not fail it. Longer
//! waits are those of `schedule`, during which a name holds no permit, claim or lock.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use tracing::debug;

use crate::clock::time_until;
use crate::error::OrderError;
use crate::schedule::FailureKind;

const FIRST_POLL_DELAY: Duration = Duration::from_millis(100);
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_DELAY: Duration = Duration::from_secs(10);
const MAX_RETRIES: u32 = 3;
/// Short, because a handshake may wait, and another issuer may work.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Pacer {
    deadline: Instant,
    delay: Duration,
    /// `None` if only the deadline ends the retries.
    retries_left: Option<u32>,
    last_error: Option<OrderError>,
    /// The last `Retry-After`, in seconds since 1970.
    retry_after: Option<i64>,
}

/// Repeats a request a few times after a transient error.
pub(crate) async fn retry<T, F>(request: impl Fn() -> F) -> Result<T, OrderError>
where
    F: Future<Output = Result<T, OrderError>>,
{
    // It starts at the first error, so that a request that has timed out is repeated too.
    let mut pacer = None;
    loop {
        let error = match request().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };

        let pacer = pacer.get_or_insert_with(|| Pacer::new(RETRY_TIMEOUT));
        pacer.handle_error(error)?;
        pacer.wait().await?;
    }
}

impl Pacer {
    /// Gives up after a few errors, or once the next request would be too late.
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            deadline: Instant::now() + timeout,
            delay: FIRST_POLL_DELAY,
            retries_left: Some(MAX_RETRIES),
            last_error: None,
            retry_after: None,
        }
    }

    /// Outlasts all transient errors until the timeout.
    pub(crate) fn persistent(timeout: Duration) -> Self {
        Self { retries_left: None, ..Self::new(timeout) }
    }

    pub(crate) fn handle_success(&mut self, retry_after: Option<i64>) {
        self.last_error = None;
        self.retry_after = retry_after;
    }

    /// Returns the error if there will be no retry.
    pub(crate) fn handle_error(&mut self, error: OrderError) -> Result<(), OrderError> {
        if !error.is_transient() || self.retries_left == Some(0) {
            return Err(error);
        }

        debug!(%error, "retrying a step of an order");
        self.retries_left = self.retries_left.map(|left| left - 1);
        self.delay = self.delay.max(FIRST_RETRY_DELAY);
        self.retry_after = error.retry_after;
        self.last_error = Some(error);
        Ok(())
    }

    /// Sleeps until the next request may be sent.
    pub(crate) async fn wait(&mut self) -> Result<(), OrderError> {
        let requested = self.retry_after.map(time_until).unwrap_or_default();
        let next = Instant::now() + self.delay.max(requested);
        self.delay = MAX_DELAY.min(self.delay * 3 / 2);
        if next <= self.deadline {
            sleep_until(next).await;
            return Ok(());
        }

        if self.retries_left.is_none() {
            sleep_until(self.deadline).await;
        }
        Err(self.last_error.take().unwrap_or_else(|| OrderError {
            retry_after: self.retry_after,
            ..OrderError::new(FailureKind::Unavailable, "the CA has not finished the order in time")
        }))
    }
}
