//! Shares a [`Group`] between the tasks of its members.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use evenkeel_config::VirtualRouter;
use evenkeel_state::uptime;
use evenkeel_types::RouterName;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Group, Report};
use crate::election::{Election, ElectionAction, ElectionRole};

/// The groups that have members, by name.
#[derive(Default)]
pub(crate) struct Groups(Mutex<BTreeMap<String, Weak<SharedGroup>>>);

struct SharedGroup {
    group: Mutex<Group>,
    changes: watch::Sender<()>,
}

impl Groups {
    /// Adds a router that has this role so far. The first member brings the election.
    pub(crate) fn join(
        &self,
        router: &VirtualRouter,
        role: ElectionRole,
        election: Election,
        report: Report,
    ) -> Membership {
        let mut groups = self.0.lock();
        groups.retain(|_, group| group.strong_count() > 0);

        let existing = router.group.as_ref().and_then(|name| groups.get(name)?.upgrade());
        let shared = existing.unwrap_or_else(|| {
            let group = Mutex::new(Group::new(election));
            Arc::new(SharedGroup { group, changes: watch::Sender::default() })
        });
        if let Some(name) = &router.group {
            groups.insert(name.clone(), Arc::downgrade(&shared));
        }

        let changes = shared.changes.subscribe();
        let membership = Membership { name: router.name.clone(), shared, changes };
        membership.modify(|group, now| group.join(router.name.clone(), role, report, now));
        membership
    }
}

/// A router's place in its group. Dropping it leaves the group.
pub(crate) struct Membership {
    name: RouterName,
    shared: Arc<SharedGroup>,
    changes: watch::Receiver<()>,
}

impl Membership {
    /// A copy of the group's election.
    pub(crate) fn election(&self) -> Election {
        self.shared.group.lock().election().clone()
    }

    /// Reads from the group.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Group) -> T) -> T {
        read(&self.shared.group.lock())
    }

    /// Changes the group at the current time, and wakes its members.
    pub(crate) fn modify(&self, change: impl FnOnce(&mut Group, Duration)) {
        change(&mut self.shared.group.lock(), uptime());
        self.shared.changes.send_replace(());
    }

    /// Calls a method of the election that has no action.
    pub(crate) fn adjust(&self, call: impl FnOnce(&mut Election, Duration)) {
        self.modify(|group, now| {
            group.update(now, |election| {
                call(election, now);
                ElectionAction::default()
            });
        });
    }

    /// Lets time pass in the election.
    pub(crate) fn poll(&self) {
        self.modify(|group, now| group.update(now, |election| election.poll(now)));
    }

    /// What this router must do now.
    pub(crate) fn take_action(&mut self) -> ElectionAction {
        self.changes.mark_unchanged();
        self.shared.group.lock().take_action(&self.name)
    }

    /// Completes if the group has changed since [`Membership::take_action`].
    pub(crate) async fn changed(&mut self) {
        // `shared` keeps the sender alive.
        let _ = self.changes.changed().await;
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.modify(|group, now| group.leave(&self.name, now));
    }
}
