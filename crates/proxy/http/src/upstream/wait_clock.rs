//! Measures whom an attempt waits for, so that a client's time is never counted as the target's.

use std::time::Duration;

use evenkeel_config::RequestTimeouts;
use evenkeel_net::rt::Instant;

/// A client that has kept the target waiting this long may be why the target gives up. Servers wait
/// longer, and a client on a working network takes less.
const SLOW_CLIENT_TIME: Duration = Duration::from_millis(500);

/// What a pending exchange waits for, with the number of bytes moved so far. A change of either
/// restarts the deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitPhase {
    RequestBody(u64),
    /// The client may be waiting for `100 (Continue)`, and the target for the body.
    Continue(u64),
    /// In a gRPC call, either side may send next.
    EitherSide(u64),
    TargetWrite(u64),
    /// The response head.
    Response(u64),
    ResponseBody(u64),
    /// The response has begun before the end of the request, and neither continues.
    BothBodies(u64),
    ClientWrite(u64),
    /// A bandwidth limit, which has no timeout. Its time counts as the client's.
    Bandwidth,
}

impl WaitPhase {
    /// Whether only the target keeps the response from beginning.
    pub(crate) fn is_for_target(self) -> bool {
        matches!(self, Self::TargetWrite(_) | Self::Response(_))
    }

    fn is_for_client(self) -> bool {
        matches!(
            self,
            Self::RequestBody(_)
                | Self::Continue(_)
                | Self::BothBodies(_)
                | Self::ClientWrite(_)
                | Self::Bandwidth
        )
    }
}

/// The waiting times of one attempt, before or after the response head.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WaitClock {
    /// `None` before the first wait.
    phase: Option<WaitPhase>,
    /// When the phase began. Interim responses do not change it.
    since: Instant,
    /// The deadline must be set again, even if the phase stays.
    is_restarted: bool,
    /// The length of the earlier phases that waited for the client.
    client_time: Duration,
    /// What the total timeout leaves for the wait for the response head.
    head_limit: Option<Duration>,
}

impl WaitClock {
    /// A clock whose first wait begins at `begun`, which saves a clock read.
    pub(crate) fn new(begun: Instant, head_limit: Option<Duration>) -> Self {
        Self {
            phase: None,
            since: begun,
            is_restarted: false,
            client_time: Duration::ZERO,
            head_limit,
        }
    }

    /// Records what the attempt waits for. If the deadline must be set, returns the present time.
    #[inline]
    pub(crate) fn enter(&mut self, phase: WaitPhase) -> Option<Instant> {
        let is_restarted = std::mem::take(&mut self.is_restarted);
        match self.phase.replace(phase) {
            None if !is_restarted => Some(self.since),
            None => Some(Instant::now()),
            Some(before) if before == phase => is_restarted.then(Instant::now),
            Some(before) => {
                let now = Instant::now();
                if before.is_for_client() {
                    self.client_time += now - self.since;
                }
                self.since = now;
                Some(now)
            }
        }
    }

    /// An interim response has arrived, which restarts the response timeout.
    pub(crate) fn restart(&mut self) {
        self.is_restarted = true;
    }

    /// How long the phase may last from `now` on.
    #[inline]
    pub(crate) fn timeout(
        &self,
        phase: WaitPhase,
        timeouts: &RequestTimeouts<'_>,
        now: Instant,
    ) -> Duration {
        let limited = |timeout: Duration| {
            let left = |limit: Duration| limit.saturating_sub(now - self.since);
            self.head_limit.map_or(timeout, |limit| timeout.min(left(limit)))
        };
        let idle = || timeouts.stream_idle().unwrap_or_else(|| timeouts.response());
        match phase {
            WaitPhase::RequestBody(_) => timeouts.body(),
            WaitPhase::EitherSide(_) => {
                let idle = timeouts.event_idle().unwrap_or_else(idle);
                timeouts.body().max(timeouts.response()).max(idle)
            }
            WaitPhase::TargetWrite(_) => limited(timeouts.send()),
            WaitPhase::Continue(_) | WaitPhase::Response(_) => limited(timeouts.response()),
            WaitPhase::ResponseBody(_) | WaitPhase::BothBodies(_) => idle(),
            WaitPhase::ClientWrite(_) => timeouts.download(),
            WaitPhase::Bandwidth => Duration::MAX,
        }
    }

    /// What the attempt waits for; `None` before its first wait.
    pub(crate) fn phase(&self) -> Option<WaitPhase> {
        self.phase
    }

    /// When the present wait began.
    pub(crate) fn phase_since(&self) -> Instant {
        self.since
    }

    /// Whether the present phase is the target's latency: the wait after a request of which `sent`
    /// bytes were all. It is not if the response came earlier.
    #[inline]
    pub(crate) fn measures_latency(&self, sent: u64) -> bool {
        self.phase.is_none_or(|phase| phase == WaitPhase::Response(sent))
    }

    /// Whether the client has kept the target waiting for a noticeable time.
    pub(crate) fn is_client_slow(&self, now: Instant) -> bool {
        self.client_time(now).is_some_and(|time| time >= SLOW_CLIENT_TIME)
    }

    /// How long the attempt has waited for the client, if it has at all.
    #[inline]
    pub(crate) fn client_time(&self, now: Instant) -> Option<Duration> {
        if self.phase.is_some_and(WaitPhase::is_for_client) {
            return Some(self.client_time + (now - self.since));
        }
        (!self.client_time.is_zero()).then_some(self.client_time)
    }

    /// Since when the target has kept the request waiting, if that is longer than it may. A wait
    /// that a client's deadline or the rest of the total timeout cut short says nothing about it.
    pub(crate) fn overdue_since(
        &self,
        timeouts: &RequestTimeouts<'_>,
        now: Instant,
    ) -> Option<Instant> {
        let allowed = match self.phase? {
            WaitPhase::TargetWrite(_) => timeouts.send(),
            WaitPhase::Response(_) => timeouts.configured_response(),
            _ => return None,
        };
        // Connecting always takes a part of the total timeout.
        let allowed = timeouts.total().map_or(allowed, |total| allowed.min(total / 2));
        (now - self.since >= allowed).then_some(self.since)
    }
}
