//! How long a resumable stream waits for its next transport stream.

use std::pin::pin;
use std::time::Duration;

use evenkeel_net::rt::{self, Instant};

use crate::resumable::RETENTION_TIMEOUT;

/// How often to check whether the worker has stalled. A longer gap counts as only this long.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Calls `search` with the remaining time until it succeeds or `due` has passed.
///
/// Time during which this worker was stalled extends `due`, because the agent's registration or its
/// node's response may have been waiting all along. The extension ends when the agent must have
/// forgotten the stream.
pub async fn retry_until<T, F: Future<Output = Option<T>>>(
    due: &mut Instant,
    mut search: impl FnMut(Duration) -> F,
) -> Option<T> {
    let started_at = Instant::now();
    while Instant::now() < *due && started_at.elapsed() < RETENTION_TIMEOUT {
        let mut searching = pin!(search(due.duration_since(Instant::now())));
        let found = loop {
            let polled_at = Instant::now();
            let ended = rt::timeout(STALL_CHECK_INTERVAL, searching.as_mut()).await;
            *due += polled_at.elapsed().saturating_sub(STALL_CHECK_INTERVAL);
            if let Some(found) = ended {
                break found;
            }
        };
        if found.is_some() {
            return found;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches for 5 s for an agent that appears after `news_s`. The worker stalls for `stall_s`
    /// in the first search, which then fails. Returns whether the agent was found, and after how
    /// many seconds the search ended.
    async fn outcome(stall_s: u64, news_s: u64) -> (bool, u64) {
        let started_at = Instant::now();
        let mut stall_s = stall_s;
        let mut due = started_at + Duration::from_secs(5);
        let search = |_: Duration| {
            let stall_s = std::mem::take(&mut stall_s);
            let is_known = started_at.elapsed().as_secs() >= news_s;
            async move {
                tokio::time::advance(Duration::from_secs(stall_s)).await;
                rt::sleep(Duration::from_millis(100)).await;
                is_known.then_some(())
            }
        };
        let found = retry_until(&mut due, search).await;
        (found.is_some(), started_at.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn gives_up_at_the_deadline() {
        assert_eq!(outcome(0, 4).await, (true, 4));
        assert_eq!(outcome(0, 6).await, (false, 5));
    }

    #[tokio::test(start_paused = true)]
    async fn worker_stall_extends_the_deadline() {
        assert_eq!(outcome(30, 33).await, (true, 33));
        assert_eq!(outcome(30, 36).await, (false, 34), "the stall is excused, but for one look");
    }

    #[tokio::test(start_paused = true)]
    async fn stops_when_the_agent_has_forgotten_the_stream() {
        assert_eq!(outcome(38, 39).await, (true, 39));
        assert_eq!(outcome(38, 41).await, (false, 40));
    }
}
