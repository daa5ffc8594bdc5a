//! Takes part in the elections of virtual routers.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use evenkeel_health_check::run_program;
use evenkeel_state::{InheritedRole, Registry};
use evenkeel_types::{BindAddr, RouterName};
use evenkeel_vrrp::{AcceptGate, HookRunner};
use evenkeel_worker::{Heartbeat, WorkerHandles};

use crate::lifecycle::{BoxFuture, Subsystem, Task, Tasks};

pub(super) struct Vrrp {
    registry: Arc<Registry>,
    workers: WorkerHandles,
    /// The states of the routers in the old process of an upgrade.
    inherited: BTreeMap<RouterName, InheritedRole>,
    elections: Option<Task>,
}

impl Vrrp {
    pub(super) fn new(
        registry: Arc<Registry>,
        workers: WorkerHandles,
        inherited: BTreeMap<RouterName, InheritedRole>,
    ) -> Self {
        Self { registry, workers, inherited, elections: None }
    }
}

impl Subsystem for Vrrp {
    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        Box::pin(async move {
            let programs =
                HookRunner { run: |words| Box::pin(async { Ok(run_program(words).await?) }) };
            let registry = Arc::clone(&self.registry);
            let workers = self.workers.clone();
            let gate = AcceptGate::new(move || tcp_sockets(&workers));
            let elections =
                evenkeel_vrrp::run(registry, programs, gate, std::mem::take(&mut self.inherited));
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
                evenkeel_vrrp::stop(&self.registry).await;
                elections.cancel().await;
            }
        })
    }
}

fn tcp_sockets(workers: &WorkerHandles) -> Vec<OwnedFd> {
    let sockets = workers.heartbeats().flat_map(Heartbeat::sockets);
    sockets.filter(|(at, _)| !matches!(at, BindAddr::Unix(_))).map(|(_, socket)| socket).collect()
}
