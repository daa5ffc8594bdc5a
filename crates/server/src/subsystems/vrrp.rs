//! Takes part in the elections of virtual routers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use evenkeel_health_check::run_program;
use evenkeel_state::{InheritedRole, Registry};
use evenkeel_types::RouterName;
use evenkeel_vrrp::HookRunner;

use crate::lifecycle::{BoxFuture, Subsystem, Task, Tasks};

pub(super) struct Vrrp {
    registry: Arc<Registry>,
    /// The states of the routers in the old process of an upgrade.
    inherited: BTreeMap<RouterName, InheritedRole>,
    elections: Option<Task>,
}

impl Vrrp {
    pub(super) fn new(
        registry: Arc<Registry>,
        inherited: BTreeMap<RouterName, InheritedRole>,
    ) -> Self {
        Self { registry, inherited, elections: None }
    }
}

impl Subsystem for Vrrp {
    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        Box::pin(async move {
            let programs =
                HookRunner { run: |words| Box::pin(async { Ok(run_program(words).await?) }) };
            let registry = Arc::clone(&self.registry);
            let elections =
                evenkeel_vrrp::run(registry, programs, std::mem::take(&mut self.inherited));
            self.elections = Some(tasks.spawn("vrrp", elections));
        })
    }

    /// The addresses stay on this machine.
    fn replaced(&mut self) {
        for (_, live) in self.registry.routers().list() {
            live.is_handed_over.store(true, Relaxed);
        }
    }

    fn drain(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(elections) = self.elections.take() {
                elections.cancel().await;
            }
        })
    }
}
