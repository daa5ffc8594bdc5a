//! Takes over from the old process of an upgrade, if there is one, and then lets the workers
//! receive datagrams.

use std::collections::BTreeMap;
use std::sync::Arc;

use evenkeel_net::FdChannel;
use evenkeel_types::RouterName;
use evenkeel_worker::{WorkerCommand, WorkerHandles, udp_agents};

use crate::balancer::Balancer;
use crate::lifecycle::{BoxFuture, Subsystem, Tasks};
use crate::startup::error::StartError;
use crate::upgrade::receive::OldProcess;

pub(super) struct Takeover {
    balancer: Arc<Balancer>,
    workers: WorkerHandles,
    old_process: Option<OldProcess>,
}

/// Gets the state of targets and clients from the old process, which keeps serving.
pub(super) async fn begin(
    balancer: &Arc<Balancer>,
    from: Option<FdChannel>,
    workers: WorkerHandles,
) -> Result<Takeover, StartError> {
    let mut old_process = None;
    if let Some(from) = from {
        let requested = OldProcess::request_state(from, balancer, workers.clone());
        old_process = Some(requested.await.map_err(StartError::Inherited)?);
    }
    Ok(Takeover { balancer: Arc::clone(balancer), workers, old_process })
}

impl Takeover {
    /// The states of the old process's virtual routers.
    #[cfg_attr(portable, expect(dead_code, reason = "only Linux has VRRP"))]
    pub(super) fn routers(&self) -> BTreeMap<RouterName, evenkeel_state::InheritedRole> {
        self.old_process.as_ref().map(|old| old.routers.clone()).unwrap_or_default()
    }
}

impl Subsystem for Takeover {
    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        Box::pin(async move {
            if let Some(old_process) = &mut self.old_process {
                udp_agents::wait_for_tunnels(&self.balancer.registry).await;
                old_process.take_over().await;
            }
            for worker in 0..self.balancer.workers {
                self.workers.send(worker, WorkerCommand::Receive).await;
            }
            if let Some(mut old_process) = self.old_process.take() {
                old_process.complete().await;
                tasks.spawn_finite("takeover", old_process.receive_rest());
            }
        })
    }
}
