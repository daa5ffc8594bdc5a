//! Obtains and renews automatic certificates.

use std::io;
use std::sync::Arc;

use evenkeel_acme::Manager;
use evenkeel_state::Registry;
use tokio::sync::Notify;

use crate::balancer::Balancer;
use crate::lifecycle::{BoxFuture, Subsystem, Task, Tasks};
use crate::process::state_dir::state_dirs;
use crate::upgrade::protocol::InheritedState;

pub(super) struct Acme {
    registry: Arc<Registry>,
    /// Held until it runs.
    manager: Option<Manager>,
    task: Option<Task>,
    reloaded: Arc<Notify>,
}

impl Acme {
    /// Loads the stored certificates, so that the first client gets one.
    pub(super) async fn load(balancer: &Balancer) -> Self {
        let registry = Arc::clone(&balancer.registry);
        let dirs = state_dirs(&registry.snapshot().config, balancer.file.as_deref());
        let manager =
            Some(Manager::load(Arc::clone(&registry), dirs, Arc::clone(&balancer.peers)).await);
        Self { registry, manager, task: None, reloaded: Arc::clone(&balancer.reloaded) }
    }
}

impl Subsystem for Acme {
    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        let work = self.manager.take().map(|manager| manager.run(Arc::clone(&self.reloaded)));
        self.task = work.map(|work| tasks.spawn("automatic certificates", work));
        Box::pin(async {})
    }

    /// The new process reads the certificates from the disk.
    fn hand_over<'f>(&'f mut self, _: &'f mut InheritedState) -> BoxFuture<'f, io::Result<()>> {
        let all = self.registry.automatic_certificates().list();
        let unsaved = all.iter().find(|(_, entry)| entry.status.borrow().is_unsaved);
        let result = unsaved.map_or(Ok(()), |(name, _)| {
            Err(io::Error::other(format!(
                "the certificate for {name} is not stored yet, and would be lost"
            )))
        });
        Box::pin(async { result })
    }

    /// Challenges no longer reach this process. Its locks are released for the next one.
    fn drain(&mut self) -> BoxFuture<'_, ()> {
        self.task.iter().for_each(Task::abort);
        Box::pin(async {})
    }
}
