//! A tunnel from its handshake to its end.
//!
//! ```text
//! (the agent answers a command) ──▶ Serving ──drain, move──▶ Retiring ──streams finish or switch──▶ Parting
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use evenkeel_base::{AgentId, ClientAddr, PoolName, Reason};
use evenkeel_mux::{GoAway, Limits, Role};
use evenkeel_net::Tunnel;
use evenkeel_net::rt::{self, mpsc};
use evenkeel_state::{NodeState, Order, Retired, TunnelLive};

use crate::command::{Command, cluster_limits};
use crate::here::{Connected, Here};
use crate::roll::Enrolled;

/// Within this time, workers and other nodes learn of a change.
const NEWS: Duration = Duration::from_millis(500);
/// How long a node that stops waits for an agent to appear at another one.
const REPLACEMENT: Duration = Duration::from_secs(3);
/// How long streams may take to finish before they are switched to another tunnel.
const STAY: Duration = Duration::from_secs(1);
/// How often a retiring tunnel is looked at.
const LOOK: Duration = Duration::from_millis(50);

/// Requests reach a tunnel for as long as this exists.
pub(crate) type Entered = (Connected, Enrolled);

pub(crate) struct Hosted {
    here: Here,
    pub(crate) tunnel: Tunnel,
    pub(crate) live: Arc<TunnelLive>,
}

impl Hosted {
    /// A tunnel that nobody knows yet, and what the control side will want of it.
    pub(crate) fn new(
        here: &Here,
        agent: AgentId,
        endpoint: PoolName,
        client: ClientAddr,
    ) -> (Self, mpsc::Receiver<Order>) {
        let limits = if agent.is_movable() { cluster_limits() } else { Limits::default() };
        let ((orders, received), (streams, is_leaving)) = (mpsc::channel(1), Default::default());
        let live = Arc::new(TunnelLive {
            agent,
            endpoint,
            client,
            since: Instant::now(),
            streams,
            is_leaving,
            orders,
        });
        (Self { here: here.clone(), tunnel: Tunnel::new(Role::Server, limits), live }, received)
    }

    /// Lets requests use it; `None`: the control side is too busy.
    pub(crate) async fn enter(&self) -> Option<Entered> {
        Some((self.here.connect(self.live.agent, &self.tunnel), self.here.roll().enter(&self.live).await?))
    }

    /// Serves until `ending` is ready or somebody else wants an end, and then lets the agent go. A tunnel that was not `entered`
    /// yet is first tested from end to end: other nodes take its entry as the proof that a move has worked.
    pub(crate) async fn serve(
        &self,
        entered: Option<Entered>,
        orders: mpsc::Receiver<Order>,
        ending: impl Future<Output = Reason>,
    ) -> Reason {
        let mut told = None;
        let entered = match entered {
            None if !self.tell_nodes(&mut told).await => return Reason::TunnelLost,
            None => self.enter().await,
            entered => entered,
        };
        let Some(entered) = entered else { return Reason::Overloaded };
        let ended = rt::either(self.obey(orders, told), rt::either(ending, self.tunnel.retired())).await;
        self.live.is_leaving.store(true, Relaxed);
        let (reason, report, agent_stays) = match ended {
            rt::Either::Left(report) => (Reason::Moved, Some(report), true),
            rt::Either::Right(rt::Either::Left(reason)) => (reason, None, true),
            rt::Either::Right(rt::Either::Right(())) => (Reason::Draining, None, false),
        };
        let retired = self.retire(entered, agent_stays && self.live.agent.is_movable()).await;
        if let Some(report) = report {
            // Whoever asked may have stopped waiting.
            let _ = report.try_send(retired);
        }
        // Agents of Piko connect again at once, to another node if there is one.
        self.tunnel.go_away(GoAway::InternalError);
        reason
    }

    /// Follows orders until one of them is to retire.
    async fn obey(
        &self,
        mut orders: mpsc::Receiver<Order>,
        mut told: Option<BTreeSet<String>>,
    ) -> mpsc::Sender<Retired> {
        loop {
            let order = if told.is_some() {
                rt::timeout(NEWS, orders.recv()).await.flatten()
            } else {
                orders.recv().await
            };
            match order {
                Some(Order::Retire(report)) => return report,
                Some(Order::Connect(node, address, report)) => {
                    let _ = report.try_send(match address.parse() {
                        Ok(address) => {
                            Command::Move(node, address).send(&self.tunnel, self.here.buffers()).await
                        }
                        Err(_) => Err(format!("{address:?} is no address")),
                    });
                }
                None => drop(self.tell_nodes(&mut told).await),
            }
        }
    }

    /// Tells the agent where else it can turn, unless it was `told` so. Returns whether it knows.
    async fn tell_nodes(&self, told: &mut Option<BTreeSet<String>>) -> bool {
        let news = self.here.directory().filter(|directory| told.as_ref() != Some(&directory.fallbacks));
        let Some(fallbacks) = news.map(|directory| directory.fallbacks.clone()) else { return true };
        let command = Command::Nodes(fallbacks.iter().filter_map(|address| address.parse().ok()).collect());
        command.send(&self.tunnel, self.here.buffers()).await.map(|()| *told = Some(fallbacks)).is_ok()
    }

    /// `switches`: streams can go on in another tunnel of the agent.
    async fn retire(&self, (connected, enrolled): Entered, switches: bool) -> Retired {
        if switches {
            // Make before break: the agent connects anew, and meanwhile still takes streams here.
            self.tunnel.go_away(GoAway::Normal);
            let begun = Instant::now();
            let has_others =
                || self.here.directory().is_some_and(|directory| !directory.fallbacks.is_empty());
            while has_others() && !self.is_elsewhere() && begun.elapsed() < REPLACEMENT {
                rt::sleep(LOOK).await;
            }
            rt::sleep(NEWS).await;
        }
        enrolled.leave().await;
        // Whoever has chosen this agent just before still finds it.
        rt::sleep(NEWS).await;
        drop(connected);
        let (begun, streams) = (Instant::now(), self.tunnel.streams());
        if !switches {
            self.tunnel.go_away(GoAway::Normal);
        }
        while self.tunnel.streams() > 0 && !(switches && begun.elapsed() > STAY && self.is_elsewhere()) {
            rt::sleep(LOOK).await;
        }
        let switched = self.tunnel.streams();
        Retired { finished: streams.saturating_sub(switched), switched }
    }

    /// Whether the agent has another tunnel that will stay. It may have come back here.
    fn is_elsewhere(&self) -> bool {
        let stays =
            |other: &Arc<TunnelLive>| other.agent == self.live.agent && !other.is_leaving.load(Relaxed);
        self.here
            .directory()
            .is_some_and(|all| all.nodes_of(self.live.agent).any(|node| node.state != NodeState::Draining))
            || self.here.registry().tunnels().list().iter().any(stays)
    }
}
