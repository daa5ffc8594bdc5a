//! What a pool with `sleep` knows about its application, and what its clients tell the task that starts that.

use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

const USED: u8 = 1;
const WANTED: u8 = 2;
const UNREACHABLE: u8 = 4;
const ORDERED: u8 = 8;

/// What an application is doing, as far as this node knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SleepPhase {
    /// It is being tested whether it runs.
    #[default]
    Checking,
    /// It serves clients.
    Awake,
    /// It runs, but this node has no more use for it.
    Idle,
    /// It is being stopped.
    Stopping,
    /// It is stopped.
    Asleep,
    /// It is being started, or is not ready yet.
    Starting,
    /// Its last start has failed, and clients are rejected until the next.
    Failed,
}

/// The state of a pool's application.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SleepState {
    /// What it is doing.
    pub phase: SleepPhase,
    /// The uptime since which it serves clients; `None` while it does not.
    pub awake_since: Option<Duration>,
    /// Why its last start has failed. It lasts until the application is awake.
    pub start_error: Option<Arc<str>>,
    /// Why its last stop has failed.
    pub stop_error: Option<Arc<str>>,
}

/// What the other nodes do with an application.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OtherNodes {
    /// One serves clients with it, or is about to.
    pub is_in_use: bool,
    /// One stops it, or is about to.
    pub is_stopping: bool,
}

/// What a pool's clients have done since the last look.
#[derive(Debug, Clone, Copy)]
pub struct Demand {
    /// One has come that counts as use.
    pub was_used: bool,
    /// One has begun to wait for the application.
    pub is_wanted: bool,
    /// One has reached no target.
    pub was_unreachable: bool,
    /// An operator wants the application awake.
    pub is_ordered: bool,
}

/// Collects the [`Demand`] of a pool.
#[derive(Debug, Default)]
pub struct DemandSignal {
    flags: AtomicU8,
    /// Wakes the application's task. Workers lock it at most once for each of that task's looks.
    task: Mutex<Weak<Notify>>,
}

impl SleepPhase {
    /// Whether the application cannot serve, so that its targets are neither probed nor used.
    pub fn is_stopped(self) -> bool {
        matches!(self, Self::Stopping | Self::Asleep | Self::Starting | Self::Failed)
    }

    /// Whether new clients wait.
    pub(crate) fn holds_clients(self) -> bool {
        !matches!(self, Self::Awake | Self::Failed)
    }
}

impl OtherNodes {
    /// Combines the phases of other nodes.
    pub fn of(phases: impl IntoIterator<Item = SleepPhase>) -> Self {
        use SleepPhase::{Awake, Checking, Starting, Stopping};

        let mut others = Self::default();
        for phase in phases {
            others.is_in_use |= matches!(phase, Checking | Awake | Starting);
            others.is_stopping |= phase == Stopping;
        }
        others
    }
}

impl DemandSignal {
    /// Returns the demand so far, and has `task` notified when a client next needs the application.
    pub fn take(&self, task: &Arc<Notify>) -> Demand {
        *self.task.lock() = Arc::downgrade(task);
        let flags = self.flags.swap(0, SeqCst);
        Demand {
            was_used: flags & USED != 0,
            is_wanted: flags & WANTED != 0,
            was_unreachable: flags & UNREACHABLE != 0,
            is_ordered: flags & ORDERED != 0,
        }
    }

    /// Wakes the application for an operator, without waiting for a backoff.
    pub fn order_start(&self) {
        self.raise(ORDERED);
    }

    pub(crate) fn note_use(&self) {
        self.set(USED);
    }

    pub(crate) fn note_waiting(&self) {
        self.raise(WANTED);
    }

    pub(crate) fn note_unreachable(&self) {
        self.raise(UNREACHABLE);
    }

    fn raise(&self, flag: u8) {
        if self.set(flag)
            && let Some(task) = self.task.lock().upgrade()
        {
            task.notify_one();
        }
    }

    /// Returns whether the flag is new. Workers share the cache line, so they write it only then.
    fn set(&self, flag: u8) -> bool {
        self.flags.load(SeqCst) & flag == 0 && self.flags.fetch_or(flag, SeqCst) & flag == 0
    }
}
