//! Routes streams to the workers that each agent is connected to.

mod load;

use std::collections::HashMap;
use std::net::{IpAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use evenkeel_net::rt::{mpsc, oneshot};
use evenkeel_net::{DialRequest, DuplexStream};
use evenkeel_tunnel_io::Liveness;
use evenkeel_types::{AgentId, Reason, WorkerId};
use parking_lot::Mutex;

pub(crate) use self::load::{Reservation, TunnelLoad};
use crate::admission::TunnelAdmission;
use crate::outage::Outages;
use crate::queue_limit::DatagramLines;

/// How many handoffs may be queued for a worker. They wait only until it is next scheduled, but
/// all other workers may send a burst at once.
const MAX_PENDING_HANDOFFS: usize = 65_536;

/// Work that is handed to a worker.
pub(crate) enum WorkerHandoff {
    /// Another worker requests a stream to this agent, preferably in the tunnel with this id, and
    /// holds the other end of the duplex stream. The optional sender confirms that it is open.
    Stream(AgentId, u64, DuplexStream, Option<oneshot::Sender<()>>),
    /// Another node opens a link; the second part is to be held until its handshake is over.
    Link(TcpStream, Box<dyn Send>),
    /// The control plane requests a stream to an agent, wherever it is connected.
    Dial(Box<DialRequest>),
}

/// One tunnel of an agent, as all workers see it.
#[derive(Debug, Clone)]
pub(crate) struct TunnelRoute {
    pub(crate) worker: WorkerId,
    /// Unique within its worker.
    pub(crate) id: u64,
    /// Where it comes from.
    pub(crate) client: Option<IpAddr>,
    pub(crate) liveness: Liveness,
    /// Only for a tunnel without BBR.
    pub(crate) load: Option<TunnelLoad>,
    pub(crate) resumes_requests: bool,
}

/// What a worker receives from the others.
#[derive(Debug)]
pub struct HandoffReceiver(pub(crate) mpsc::Receiver<WorkerHandoff>);

/// Maps each agent to its workers; shared by all workers. A worker only looks up agents of other
/// workers, and holds the lock only for that lookup.
#[derive(Debug, Clone)]
pub struct WorkerRouter {
    senders: Arc<[mpsc::Sender<WorkerHandoff>]>,
    /// The tunnels of each agent.
    agents: Arc<Mutex<HashMap<AgentId, Vec<TunnelRoute>>>>,
    /// Round-robin counter for links and dial requests.
    next_worker: Arc<AtomicUsize>,
    pub(crate) admission: TunnelAdmission,
    pub(crate) outages: Outages,
    pub(crate) datagram_lines: DatagramLines,
}

impl WorkerRouter {
    /// Creates a router for this many workers, and a receiver for each.
    pub fn new(workers: usize) -> (Self, Vec<HandoffReceiver>) {
        let (senders, handoffs): (Vec<_>, Vec<_>) =
            (0..workers).map(|_| mpsc::channel(MAX_PENDING_HANDOFFS)).unzip();
        let handoffs = handoffs.into_iter().map(HandoffReceiver).collect();
        (
            Self {
                senders: senders.into(),
                agents: Arc::default(),
                next_worker: Arc::default(),
                admission: TunnelAdmission::default(),
                outages: Outages::default(),
                datagram_lines: DatagramLines::default(),
            },
            handoffs,
        )
    }

    /// Gives a link from another node to the next worker that can take it. `permit` is held until
    /// its handshake is over.
    pub fn accept_link(&self, socket: TcpStream, permit: Box<dyn Send>) {
        self.hand_to_next(WorkerHandoff::Link(socket, permit));
    }

    /// Gives a dial request from the control plane to the next worker that can take it. Any worker
    /// can serve it, as for a client's request.
    pub fn send_dial_request(&self, request: DialRequest) {
        self.hand_to_next(WorkerHandoff::Dial(Box::new(request)));
    }

    fn hand_to_next(&self, handoff: WorkerHandoff) {
        let (before, after) = self
            .senders
            .split_at(self.next_worker.fetch_add(1, Relaxed) % self.senders.len().max(1));
        if let Some(slot) = after.iter().chain(before).find_map(|sender| sender.try_reserve().ok())
        {
            slot.send(handoff);
        }
    }

    /// Records a tunnel of the agent, until the result is dropped.
    pub(crate) fn register(&self, agent: AgentId, route: TunnelRoute) -> RouteGuard {
        let guard = RouteGuard { router: self.clone(), agent, worker: route.worker, id: route.id };
        self.with(|agents| agents.entry(agent).or_default().push(route));
        guard
    }

    /// Calls `act` with the tunnels of an agent; `None` if it has none.
    pub(crate) fn with_routes<T>(
        &self,
        agent: AgentId,
        act: impl FnOnce(&mut [TunnelRoute]) -> T,
    ) -> Option<T> {
        self.with(|agents| agents.get_mut(&agent).map(|routes| act(routes)))
    }

    /// The next suitable tunnel of an agent, in round robin.
    pub(crate) fn next_route(
        &self,
        agent: AgentId,
        mut is_suitable: impl FnMut(&TunnelRoute) -> bool,
    ) -> Option<TunnelRoute> {
        self.with_routes(agent, |routes| {
            let at = routes.iter().position(&mut is_suitable)?;
            routes.rotate_left(at + 1);
            routes.last().cloned()
        })?
    }

    /// Opens a stream in a tunnel of another worker. That worker signals `opened` once the tunnel
    /// has taken the stream.
    pub(crate) fn open(
        &self,
        agent: AgentId,
        route: &TunnelRoute,
        opened: Option<oneshot::Sender<()>>,
    ) -> Result<DuplexStream, Reason> {
        if route.liveness.is_full() {
            return Err(Reason::TunnelFull);
        }
        let (ours, theirs) = DuplexStream::pair();
        let sender = self.senders.get(usize::from(route.worker.0)).ok_or(Reason::AgentGone)?;
        sender
            .try_send(WorkerHandoff::Stream(agent, route.id, theirs, opened))
            .map_err(|_| Reason::Overloaded)?;
        Ok(ours)
    }

    fn with<T>(&self, act: impl FnOnce(&mut HashMap<AgentId, Vec<TunnelRoute>>) -> T) -> T {
        act(&mut self.agents.lock())
    }
}

/// Removes one connection of an agent from the router on drop.
#[derive(Debug)]
pub(crate) struct RouteGuard {
    router: WorkerRouter,
    agent: AgentId,
    worker: WorkerId,
    id: u64,
}

impl Drop for RouteGuard {
    fn drop(&mut self) {
        self.router.with(|agents| {
            if let Some(routes) = agents.get_mut(&self.agent) {
                routes.retain(|route| (route.worker, route.id) != (self.worker, self.id));
                if routes.is_empty() {
                    agents.remove(&self.agent);
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotates_over_an_agents_connections_until_they_are_gone() {
        let (router, mut handoffs) = WorkerRouter::new(2);
        let agent = AgentId(7);
        let open = || {
            let route = router.next_route(agent, |_| true).ok_or(Reason::AgentGone)?;
            router.open(agent, &route, None)
        };
        assert_eq!(open().err(), Some(Reason::AgentGone));
        let entries = [0, 1].map(WorkerId).map(|worker| {
            let route = TunnelRoute {
                worker,
                id: 0,
                client: None,
                liveness: Liveness::default(),
                load: None,
                resumes_requests: false,
            };
            router.register(agent, route)
        });
        let conduits: Vec<_> = (0..4).map(|_| open().unwrap()).collect();
        for received in &mut handoffs {
            assert!((0..2).all(|_| {
                received
                    .0
                    .try_recv()
                    .is_ok_and(|got| matches!(got, WorkerHandoff::Stream(id, ..) if id == agent))
            }));
            assert!(received.0.try_recv().is_err());
        }
        let [first, second] = entries;
        drop((conduits, first));
        assert!(open().is_ok() && handoffs[1].0.try_recv().is_ok());
        drop(second);
        assert_eq!(open().err(), Some(Reason::AgentGone));
        assert!(router.with(|agents| agents.is_empty()));
    }
}
