//! For how long the active node has advertised a lower priority than a backup can reach.
//!
//! Each loss of the active node has an age of its own. A new one may be shared and not noticed yet,
//! however long an earlier one has lasted.

use std::time::Duration;

use crate::score::Evidence;

/// The steps by which the active node's priority has fallen, the oldest and highest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Lead(Vec<Step>);

/// The active node has had at most this priority since that time.
#[derive(Debug, Clone, Copy)]
struct Step {
    priority: u8,
    since: Duration,
    is_offer: bool,
}

impl Lead {
    pub(super) fn exists(&self) -> bool {
        !self.0.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Records the priorities of the active node and of this one. A new step counts from `since`.
    pub(super) fn update(&mut self, theirs: u8, ours: u8, since: Duration) {
        let since = self.0.last().map_or(since, |last| since.max(last.since));
        let earlier = self.0.iter().find(|step| step.priority <= theirs);
        let latest = match earlier {
            Some(step) if step.priority == theirs => *step,
            _ => {
                let since = earlier.map_or(since, |step| step.since);
                Step { priority: theirs, since, is_offer: false }
            }
        };

        self.0.retain(|step| step.priority > theirs);
        self.0.push(latest);
        self.0.retain(|step| step.priority < ours);
    }

    /// The active node has offered the addresses. Returns whether to take them.
    pub(super) fn handle_offer(&mut self, now: Duration, assured: impl Fn(Evidence) -> u8) -> bool {
        if let Some(last) = self.0.last_mut() {
            last.is_offer = Step { is_offer: true, ..*last }.is_proven(now, &assured);
        }
        self.0.last().is_some_and(|last| last.is_offer)
    }

    /// Whether any step is below the priority that `assured` returns for it.
    pub(super) fn is_proven(&self, now: Duration, assured: impl Fn(Evidence) -> u8) -> bool {
        self.0.iter().any(|step| step.is_proven(now, &assured))
    }
}

impl Step {
    fn is_proven(self, now: Duration, assured: &impl Fn(Evidence) -> u8) -> bool {
        let Some(age) = now.checked_sub(self.since) else { return false };
        self.priority < assured(Evidence { priority: self.priority, age, is_offer: self.is_offer })
    }
}
