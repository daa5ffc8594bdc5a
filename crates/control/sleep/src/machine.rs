//! Decides when one application is started and stopped. It has no sockets and no clock.
//!
//! An application stops when nobody has used it for its idle time, and nothing is in flight. Its pools hold
//! new clients from shortly before `stop` until it is ready again, so none reaches it while it stops.
//!
//! Each node announces its phase. A node that wants to serve or to stop announces that first, waits until
//! every other node can know it, and goes on only if none has announced the opposite.

use std::time::Duration;

use evenkeel_state::{OtherNodes, SleepPhase};
use evenkeel_types::Backoff;

/// By then, every worker holds new clients, and has counted the leases that it was just taking.
const HOLD_DELAY: Duration = Duration::from_millis(100);
/// By then, other nodes know a phase, even one that is taken back after [`HOLD_DELAY`].
const ANNOUNCE_DELAY: Duration = Duration::from_millis(500);
/// How often other nodes are looked at while a client waits for them.
const NODE_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often it is tested whether someone else has started or stopped the application.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The least time between two tests that failures cause.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(500);
const START_BACKOFF: Backoff = Backoff::doubling(Duration::from_secs(1), Duration::from_secs(60));

/// What has happened since the last poll, and what is true now.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Observed {
    pub(crate) was_used: bool,
    /// A client has begun to wait for the application.
    pub(crate) is_wanted: bool,
    /// An operator wants it awake.
    pub(crate) is_ordered: bool,
    /// A client has reached none of its targets.
    pub(crate) was_unreachable: bool,
    pub(crate) has_failed_probe: bool,
    pub(crate) has_work: bool,
    /// This process is ending, and leaves the application to its successor.
    pub(crate) must_not_stop: bool,
    /// `None` on a single node.
    pub(crate) others: Option<OtherNodes>,
}

/// What the caller does next. It reports the result of each action before it polls again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Poll again at this time, or when a client needs the application.
    Wait(Duration),
    /// Test whether it runs, or with `needs_all`, whether all its containers do.
    Check {
        needs_all: bool,
    },
    /// Start it unless it runs already, and wait until it is ready.
    Start {
        is_running: bool,
    },
    Stop,
}

/// What a stop has led to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopResult {
    Closed,
    /// Its port still accepts connections, so a connection does not show whether it runs.
    StillOpen,
    Failed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// It wants to serve, and announces that until the time; `None` before the first poll.
    Claiming {
        until: Option<Duration>,
        is_start: bool,
    },
    Starting {
        is_running: bool,
    },
    Awake,
    Idle {
        since: Duration,
    },
    /// It wants to stop, and announces that until the time.
    Releasing {
        until: Duration,
    },
    Stopping,
    Asleep,
    Failed {
        retry_at: Duration,
    },
}

#[derive(Debug)]
pub(crate) struct Machine {
    state: State,
    idle_time: Duration,
    last_use: Duration,
    /// Work that counts as use may still be in flight. A monitor's requests do not count.
    is_in_use: bool,
    is_wanted: bool,
    is_suspect: bool,
    /// See [`StopResult::StillOpen`].
    can_check: bool,
    last_check: Option<Duration>,
    /// The application has changed in a way that a test would show.
    needs_check: bool,
    failed_starts: u32,
}

impl Machine {
    /// It begins with a test, since the application may be in any state.
    pub(crate) fn new(idle_time: Duration, now: Duration) -> Self {
        Self {
            state: State::Claiming { until: None, is_start: false },
            idle_time,
            last_use: now,
            is_in_use: true,
            is_wanted: false,
            is_suspect: false,
            can_check: true,
            last_check: None,
            needs_check: false,
            failed_starts: 0,
        }
    }

    pub(crate) fn phase(&self) -> SleepPhase {
        match self.state {
            State::Claiming { is_start: false, .. } => SleepPhase::Checking,
            State::Claiming { is_start: true, .. } | State::Starting { .. } => SleepPhase::Starting,
            State::Awake => SleepPhase::Awake,
            State::Idle { .. } => SleepPhase::Idle,
            State::Releasing { .. } | State::Stopping => SleepPhase::Stopping,
            State::Asleep => SleepPhase::Asleep,
            State::Failed { .. } => SleepPhase::Failed,
        }
    }

    /// Its settings or its containers have changed.
    pub(crate) fn handle_change(&mut self, idle_time: Duration) {
        self.idle_time = idle_time;
        self.needs_check = true;
    }

    pub(crate) fn poll(&mut self, seen: &Observed, now: Duration) -> Step {
        self.is_wanted |= seen.is_wanted || seen.is_ordered;
        self.is_in_use |= seen.was_used || self.is_wanted;
        if self.is_in_use {
            self.last_use = now;
            self.is_in_use = seen.has_work;
        }

        loop {
            if let Some(step) = self.advance(seen, now) {
                return step;
            }
        }
    }

    pub(crate) fn handle_check(&mut self, is_running: bool, now: Duration) {
        self.last_check = Some(now);
        self.needs_check = false;
        self.is_suspect = false;

        match (self.state, is_running) {
            (State::Awake, true) => self.is_wanted = false,
            (State::Claiming { is_start: false, .. }, true) => self.become_awake(now),
            (State::Claiming { .. }, _) if is_running || self.is_wanted => {
                self.state = State::Starting { is_running };
            }
            // Someone else has started it, and it gets its idle time like after any start.
            (_, true) => self.state = State::Claiming { until: None, is_start: true },
            (_, false) => self.state = State::Asleep,
        }
    }

    pub(crate) fn handle_start(&mut self, is_ready: bool, now: Duration) {
        self.can_check = true;
        if is_ready {
            return self.become_awake(now);
        }

        self.state = State::Failed { retry_at: now + START_BACKOFF.delay(self.failed_starts) };
        self.failed_starts = self.failed_starts.saturating_add(1);
        self.is_wanted = false;
    }

    pub(crate) fn handle_stop(&mut self, result: StopResult, now: Duration) {
        self.last_check = Some(now);
        self.can_check = result != StopResult::StillOpen;
        self.state = match result {
            StopResult::Closed | StopResult::StillOpen => State::Asleep,
            StopResult::Failed => State::Claiming { until: None, is_start: false },
        };
    }

    fn become_awake(&mut self, now: Duration) {
        self.state = State::Awake;
        self.last_use = now;
        self.is_in_use = true;
        self.is_wanted = false;
        self.failed_starts = 0;
    }

    /// `None` if the state has changed, and the new one decides.
    fn advance(&mut self, seen: &Observed, now: Duration) -> Option<Step> {
        let others = seen.others.unwrap_or_default();
        let announced = if seen.others.is_some() { now + ANNOUNCE_DELAY } else { now };
        let is_idle = now >= self.last_use + self.idle_time && !seen.has_work;
        let may_stop = is_idle && !others.is_in_use && !seen.must_not_stop;
        let later = Step::Wait(now + MAX_POLL_INTERVAL.min(self.idle_time / 4));

        self.state = match self.state {
            State::Claiming { until: None, is_start } => {
                State::Claiming { until: Some(announced), is_start }
            }
            State::Claiming { until: Some(until), .. } if now < until || others.is_stopping => {
                return Some(Step::Wait(until.max(now + NODE_POLL_INTERVAL)));
            }
            State::Claiming { .. } if self.can_check => return Some(self.check()),
            State::Claiming { .. } => State::Starting { is_running: false },
            State::Starting { is_running } => return Some(Step::Start { is_running }),

            State::Awake if is_idle && !seen.must_not_stop => State::Idle { since: now },
            State::Awake => return Some(self.watch(seen, now).unwrap_or(later)),

            State::Idle { .. } if !is_idle && seen.others.is_none() => State::Awake,
            State::Idle { .. } if !is_idle => State::Claiming { until: None, is_start: false },
            State::Idle { since } if now < since + HOLD_DELAY => {
                return Some(Step::Wait(since + HOLD_DELAY));
            }
            State::Idle { .. } | State::Failed { .. } if may_stop => {
                State::Releasing { until: announced }
            }
            State::Idle { .. } => return Some(later),

            State::Releasing { .. } if !may_stop => State::Idle { since: now },
            State::Releasing { until } if now < until => return Some(Step::Wait(until)),
            State::Releasing { .. } => State::Stopping,
            State::Stopping => return Some(Step::Stop),

            State::Asleep if self.is_wanted => State::Claiming { until: None, is_start: true },
            State::Asleep => return Some(self.watch_asleep(now)),

            State::Failed { retry_at } if seen.is_ordered || (now >= retry_at && !is_idle) => {
                self.is_wanted = true;
                State::Claiming { until: None, is_start: true }
            }
            State::Failed { .. } => {
                // A client that began to wait just before the failure has been told of it.
                self.is_wanted = false;
                return Some(later);
            }
        };
        None
    }

    /// Tests a running application soon after a failure. While it is merely unused, the intervals double,
    /// since a database counts each connection without a login against this machine.
    fn watch(&mut self, seen: &Observed, now: Duration) -> Option<Step> {
        self.is_wanted = seen.was_unreachable || (self.is_wanted && self.is_suspect);
        self.is_suspect |= seen.was_unreachable || seen.has_failed_probe;

        let last_check = self.last_check.unwrap_or_default();
        let due = if self.is_suspect {
            last_check + MIN_CHECK_INTERVAL
        } else {
            let unused = last_check.saturating_sub(self.last_use);
            last_check.max(self.last_use) + CHECK_INTERVAL.max(unused)
        };

        if self.needs_check || now >= due {
            return Some(self.check());
        }
        self.is_suspect.then_some(Step::Wait(due))
    }

    fn watch_asleep(&self, now: Duration) -> Step {
        let interval = CHECK_INTERVAL.min(self.idle_time);
        if !self.can_check {
            return Step::Wait(now + interval);
        }

        let due = self.last_check.unwrap_or_default() + interval;
        if self.needs_check || now >= due { self.check() } else { Step::Wait(due) }
    }

    fn check(&self) -> Step {
        Step::Check { needs_all: self.is_wanted || self.state == State::Asleep }
    }
}

#[cfg(test)]
mod simulation;
