//! The tunnel server's interface to a worker.

use std::future::Future;
use std::sync::Arc;

use evenkeel_net::{BufferPool, DrainSignal, Stream, rt};
use evenkeel_state::{AdmittedConnection, ClientInfo, Registry};
use evenkeel_types::{Reason, WorkerId};

use crate::dial::TunnelDialer;
use crate::local_agents::LocalAgents;
use crate::registration::AgentRegistry;
use crate::worker_router::{HandoffReceiver, WorkerHandoff, WorkerRouter};
use crate::{link, serve};

/// The tunnel server of one worker. Clones share the same state.
#[derive(Debug, Clone)]
pub struct TunnelServer(LocalAgents, TunnelDialer);

impl TunnelServer {
    /// Creates a server without agents.
    pub fn new(
        worker: WorkerId,
        buffers: BufferPool,
        router: WorkerRouter,
        agent_registry: AgentRegistry,
        registry: Arc<Registry>,
    ) -> Self {
        let local_agents = LocalAgents::new(worker, buffers, router, agent_registry, registry);
        Self(local_agents.clone(), TunnelDialer::new(local_agents))
    }

    /// Serves one agent from its first byte to its last, unless it turns out to be a client.
    pub fn serve(
        &self,
        admitted: AdmittedConnection,
        arrival: serve::Arrival,
        drain: DrainSignal,
    ) -> impl Future<Output = Option<serve::ForwardedClient>> + use<> {
        serve::serve(self.0.clone(), admitted, arrival, drain)
    }

    /// Rejects an agent that was not admitted.
    pub fn reject(&self, client_info: &ClientInfo, agent: &Stream, reason: Reason) {
        agent.reset_on_drop(true);
        serve::log(client_info, agent, None, reason);
        self.log_rejection(client_info, reason, None);
    }

    /// Logs a connection that has failed before its handshake, such as in TLS.
    pub fn log_rejection(&self, client_info: &ClientInfo, reason: Reason, detail: Option<&str>) {
        self.0.log_rejection(client_info, None, reason, detail.unwrap_or(reason.meaning()));
    }

    /// A dialer for all targets, including agents.
    pub fn dialer(&self) -> TunnelDialer {
        self.1.clone()
    }

    /// Serves requests for agents from other threads and nodes, until dropped.
    pub async fn serve_handoffs(self, mut handoffs: HandoffReceiver) {
        while let Some(transfer) = handoffs.0.recv().await {
            match transfer {
                WorkerHandoff::Stream(agent, tunnel, duplex, opened) => {
                    self.0.transfer(agent, tunnel, duplex, opened);
                }
                WorkerHandoff::Dial(request) => {
                    drop(rt::spawn_local(self.dialer().serve_dial_request(*request)));
                }
                WorkerHandoff::Link(socket, permit) => {
                    drop(rt::spawn_local(link::accept(self.0.clone(), socket, permit)));
                }
            }
        }
    }

    /// Waits until nothing is relayed for other nodes, and everything has been delivered to agents.
    pub async fn finished(&self) {
        self.0.finished().await;
    }
}
