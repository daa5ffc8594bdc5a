//! A tunnel from its handshake to its end.
//!
//! ```text
//! (test command succeeds) ──▶ serving ──drain, move──▶ retiring ──streams end or move──▶ closing
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use evenkeel_mux::{GoAwayCode, MuxLimits, Role};
use evenkeel_net::Stream;
use evenkeel_net::rt::{self, mpsc};
use evenkeel_net::stream::preamble::{receive_line, send};
use evenkeel_state::{
    EventKind, NodeState, RetiredStreams, TunnelCommand, TunnelCommandError, TunnelLive,
};
use evenkeel_tunnel_io::{Liveness, Tunnel};
use evenkeel_tunnel_transport::Command;
use evenkeel_types::{AgentId, ClientAddr, Reason};

use crate::admission::EventDetail;
use crate::handshake::AcceptedHandshake;
use crate::local_agents::{ConnectionGuard, CrossWorkerStreams, LocalAgents, LocalTunnel};
use crate::outage::resumable_id;
use crate::registration::Registration;
use crate::token_renewal::MAX_RENEWAL_STREAMS;
use crate::worker_router::TunnelLoad;

/// Workers and other nodes learn of a change within this time.
const PROPAGATION_DELAY: Duration = Duration::from_millis(500);
/// How long a node that stops waits for an agent to appear at another one.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long streams may take to finish before they are switched to another tunnel.
const SWITCH_DELAY: Duration = Duration::from_secs(1);
/// How long requests may be held while waiting for streams that cannot be switched.
const HOLD_TIMEOUT: Duration = Duration::from_secs(2);
/// How long such streams may take if other agents serve the endpoint meanwhile.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an agent may take to carry out a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(15);
/// How much of an agent's error message is passed on.
const MAX_ERROR_CHARS: usize = 200;
/// How often a retiring tunnel is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Requests reach a tunnel for as long as these guards exist.
pub(crate) struct RegistrationGuards {
    connected: Vec<ConnectionGuard>,
    registration: Registration,
}

pub(crate) struct AgentConnection {
    local_agents: LocalAgents,
    pub(crate) tunnel: Tunnel,
    pub(crate) liveness: Liveness,
    pub(crate) cross_worker: CrossWorkerStreams,
    pub(crate) live: Arc<TunnelLive>,
    /// Only for a tunnel without BBR.
    pub(crate) load: Option<TunnelLoad>,
    resumes: bool,
    resumes_requests: bool,
}

impl AgentConnection {
    /// Creates an unregistered tunnel, and the receiver for the control plane's commands.
    pub(crate) fn new(
        local_agents: &LocalAgents,
        agent: AgentId,
        handshake: &AcceptedHandshake,
        client: ClientAddr,
    ) -> (Self, mpsc::Receiver<TunnelCommand>) {
        let limits =
            if agent.is_movable() { MuxLimits::of_cluster() } else { MuxLimits::default() };
        let limits = MuxLimits { is_quiet_when_idle: handshake.is_quiet, ..limits };
        let limits = match handshake.max_streams.map(|max| max.min(limits.streams)) {
            Some(streams) => MuxLimits { streams, unacknowledged: streams, ..limits },
            None => limits,
        };
        let limits = if handshake.renews {
            MuxLimits { accepted: MAX_RENEWAL_STREAMS, ..limits }
        } else {
            limits
        };
        let (commands, received) = mpsc::channel(1);
        let (streams, cross_worker_streams, is_leaving) = Default::default();
        let live = Arc::new(TunnelLive {
            agent,
            endpoint: handshake.endpoint.clone(),
            name: handshake.name.clone(),
            weight: handshake.weight,
            has_ports: handshake.has_ports,
            kind: handshake.kind,
            token_owner: handshake.permission.owner.clone().into(),
            client,
            since: Instant::now(),
            streams,
            cross_worker_streams,
            is_leaving,
            commands,
        });
        let tunnel = Tunnel::new(Role::Server, limits);
        if handshake.resumes {
            // The first request already depends on it. In a cluster, a command comes first.
            tunnel.measure_round_trip();
        }

        (
            Self {
                local_agents: local_agents.clone(),
                tunnel,
                liveness: Liveness::default(),
                cross_worker: CrossWorkerStreams::default(),
                live,
                load: (!handshake.has_bbr).then(TunnelLoad::default),
                resumes: handshake.resumes,
                resumes_requests: handshake.resumes_requests,
            },
            received,
        )
    }

    /// Shows the tunnel's liveness and load to all workers, until it is given up. It must run in the
    /// task of [`Tunnel::drive`], after that.
    pub(crate) async fn observe(&self, connection: &Stream) {
        let counting = TunnelLoad::follow(self.load.as_ref(), &self.tunnel);
        rt::either(self.liveness.monitor(&self.tunnel, connection), counting).await;
    }

    /// Makes the tunnel available for requests; `None` if the control plane is too busy.
    pub(crate) async fn register(&self) -> Option<RegistrationGuards> {
        let mut connected = vec![self.connect(self.live.agent, false)];
        if self.resumes {
            connected.push(self.connect(resumable_id(self.live.agent), true));
        }

        let registration = self.local_agents.agent_registry().register(&self.live).await?;
        Some(RegistrationGuards { connected, registration })
    }

    fn connect(&self, agent: AgentId, is_for_resumable: bool) -> ConnectionGuard {
        let tunnel = LocalTunnel {
            id: self.local_agents.next_id(),
            tunnel: self.tunnel.clone(),
            liveness: self.liveness.clone(),
            cross_worker: self.cross_worker.clone(),
            load: self.load.clone(),
            is_for_resumable,
            resumes_requests: self.resumes_requests,
        };
        self.local_agents.connect(agent, tunnel, self.live.client.ip())
    }

    /// Serves until `ending` is ready, a command retires the tunnel or the agent sends GoAway, and
    /// then drains it. A tunnel that is not registered yet (`guards` is `None`) is first tested end
    /// to end, because other nodes take its registration as proof that a move has succeeded.
    pub(crate) async fn serve(
        &self,
        guards: Option<RegistrationGuards>,
        mut commands: mpsc::Receiver<TunnelCommand>,
        ending: impl Future<Output = Reason>,
    ) -> Reason {
        let mut sent_fallbacks = None;
        let guards = match guards {
            None if !self.send_fallbacks(&mut sent_fallbacks).await => return Reason::TunnelLost,
            None => self.register().await,
            guards => guards,
        };
        let Some(mut guards) = guards else { return Reason::Overloaded };
        let mut ending = std::pin::pin!(ending);
        let is_movable = self.live.agent.is_movable();
        let (reason, report, retired) = loop {
            let handling_commands = self.handle_commands(&mut commands, &mut sent_fallbacks);
            let ended = rt::either(
                handling_commands,
                rt::either(ending.as_mut(), self.tunnel.go_away_received()),
            )
            .await;
            self.live.is_leaving.store(true, Relaxed);
            let (reason, report, switches) = match ended {
                rt::Either::Left(report) if !is_movable => {
                    if let Some(retired) = self.drain_unmovable(guards).await {
                        break (Reason::Moved, Some(report), retired);
                    }
                    let Some(again) = self.register().await else { return Reason::Overloaded };
                    guards = again;
                    continue;
                }
                rt::Either::Left(report) => (Reason::Moved, Some(report), true),
                rt::Either::Right(rt::Either::Left(Reason::Draining)) => {
                    let mut drain_report = DrainReport { connection: self, retired: None };
                    let retired = self.retire(guards, is_movable).await;
                    break (Reason::Draining, None, *drain_report.retired.insert(retired));
                }
                rt::Either::Right(rt::Either::Left(reason)) => (reason, None, is_movable),
                rt::Either::Right(rt::Either::Right(())) => (Reason::Draining, None, false),
            };
            break (reason, report, self.retire(guards, switches).await);
        };
        if let Some(report) = report {
            // The requester may have stopped waiting.
            let _ = report.try_send(retired);
        }
        // Agents of Piko connect again at once, to another node if there is one.
        self.tunnel.go_away(GoAwayCode::InternalError);
        reason
    }

    /// Handles commands until one retires the tunnel.
    async fn handle_commands(
        &self,
        commands: &mut mpsc::Receiver<TunnelCommand>,
        sent_fallbacks: &mut Option<BTreeSet<String>>,
    ) -> mpsc::Sender<RetiredStreams> {
        loop {
            let next_command = if sent_fallbacks.is_some() {
                rt::timeout(PROPAGATION_DELAY, commands.recv()).await.flatten()
            } else {
                commands.recv().await
            };
            match next_command {
                Some(TunnelCommand::Retire(report)) => return report,
                Some(TunnelCommand::Expel(reason)) => self.tunnel.end(reason),
                Some(TunnelCommand::Connect(node, address, report)) => {
                    let _ = report.try_send(match address.parse() {
                        Ok(address) => self.send_command(&Command::Move(node, address)).await,
                        Err(_) => Err(TunnelCommandError::BadAddress(address)),
                    });
                }
                None => drop(self.send_fallbacks(sent_fallbacks).await),
            }
        }
    }

    /// Sends the agent the addresses of fallback nodes, unless they equal `sent_fallbacks`. Returns
    /// whether the agent has the current list.
    async fn send_fallbacks(&self, sent_fallbacks: &mut Option<BTreeSet<String>>) -> bool {
        let news = self
            .local_agents
            .directory()
            .filter(|directory| sent_fallbacks.as_ref() != Some(&directory.fallbacks));
        let Some(fallbacks) = news.map(|directory| directory.fallbacks.clone()) else {
            return true;
        };
        let command =
            Command::Nodes(fallbacks.iter().filter_map(|address| address.parse().ok()).collect());
        self.send_command(&command).await.map(|()| *sent_fallbacks = Some(fallbacks)).is_ok()
    }

    /// Sends a command, and returns once the agent has carried it out or reported an error.
    async fn send_command(&self, command: &Command) -> Result<(), TunnelCommandError> {
        let stream = self.tunnel.open().map_err(TunnelCommandError::NoStream)?;
        send(&stream, format!("{}{command}\n", char::from(Command::STREAM_TAG)).as_bytes()).await;
        let response = rt::timeout(
            COMMAND_TIMEOUT,
            receive_line(&stream, &mut self.local_agents.buffers().buffer()),
        )
        .await;
        match response.flatten().as_deref() {
            Some("ok") => Ok(()),
            Some(line) => {
                let message = line.trim_start_matches("failed ").chars().take(MAX_ERROR_CHARS);
                Err(TunnelCommandError::Failed(message.collect()))
            }
            None => Err(TunnelCommandError::NoResponse),
        }
    }

    /// Drains the tunnel of an agent that can only reconnect, such as a Piko agent. If it is the
    /// last of its endpoint, pools hold requests meanwhile. `None` means that its streams take too
    /// long, so it should stay.
    async fn drain_unmovable(&self, guards: RegistrationGuards) -> Option<RetiredStreams> {
        let RegistrationGuards { connected: _connected, registration } = guards;
        let started_at = Instant::now();
        let mut served = Instant::now();
        registration.deregister().await;
        let finished = self.tunnel.streams();
        rt::sleep(PROPAGATION_DELAY).await;
        while self.tunnel.streams() > 0 {
            if self.endpoint_has_agents() {
                served = Instant::now();
            }
            if served.elapsed() > HOLD_TIMEOUT || started_at.elapsed() > DRAIN_TIMEOUT {
                return None;
            }
            rt::sleep(PROPAGATION_DELAY).await;
        }
        self.local_agents.admission().mark_displaced(&self.live.endpoint);
        Some(RetiredStreams { finished, switched: 0 })
    }

    /// Whether the endpoint has an agent anywhere.
    fn endpoint_has_agents(&self) -> bool {
        let endpoint = &self.live.endpoint;
        self.local_agents
            .registry()
            .tunnels()
            .list()
            .iter()
            .any(|other| other.endpoint == *endpoint)
            || self
                .local_agents
                .directory()
                .is_some_and(|all| all.agents.values().any(|other| other.endpoint == *endpoint))
    }

    /// Drains the tunnel. With `switches`, the agent is first made to open another tunnel, in which
    /// streams can resume.
    async fn retire(&self, guards: RegistrationGuards, switches: bool) -> RetiredStreams {
        let RegistrationGuards { connected, registration } = guards;
        if switches {
            // Make before break: the agent connects anew, and meanwhile still takes streams here.
            self.tunnel.go_away(GoAwayCode::Normal);
            let started_at = Instant::now();
            let has_others = || {
                self.local_agents
                    .directory()
                    .is_some_and(|directory| !directory.fallbacks.is_empty())
            };
            while has_others()
                && !self.has_other_tunnel()
                && started_at.elapsed() < REPLACEMENT_TIMEOUT
            {
                rt::sleep(POLL_INTERVAL).await;
            }
            rt::sleep(PROPAGATION_DELAY).await;
        }
        registration.deregister().await;
        // Requests that have just selected this agent must still reach it.
        rt::sleep(PROPAGATION_DELAY).await;
        drop(connected);
        let started_at = Instant::now();
        let streams = self.tunnel.streams();
        if !switches {
            self.tunnel.go_away(GoAwayCode::Normal);
        }
        // An agent that leaves by itself may have new tunnels, after a reload. If it is stopping
        // instead, its other tunnels must not be mistaken for new ones before we learn that they
        // have closed.
        let stay = if switches { SWITCH_DELAY } else { REPLACEMENT_TIMEOUT };
        let may_switch = || {
            self.live.agent.is_movable() && started_at.elapsed() > stay && self.has_other_tunnel()
        };
        while self.tunnel.streams() > 0 && !may_switch() {
            rt::sleep(POLL_INTERVAL).await;
        }
        let switched = self.tunnel.streams();
        RetiredStreams { finished: streams.saturating_sub(switched), switched }
    }

    /// Whether the agent has another tunnel that will stay. It may have come back here.
    fn has_other_tunnel(&self) -> bool {
        self.local_agents.directory().is_some_and(|all| {
            all.nodes_of(self.live.agent)
                .any(|node| node.state.is_running() && node.state != NodeState::Draining)
        }) || self.local_agents.registry().tunnels().has_staying(self.live.agent)
    }
}

/// Reports that this node has drained an agent's tunnel. That is not a move, because the agent
/// chooses its next node. The event is emitted on drop, since the tunnel may be lost or the
/// shutdown may time out before its streams have left.
struct DrainReport<'h> {
    connection: &'h AgentConnection,
    retired: Option<RetiredStreams>,
}

impl Drop for DrainReport<'_> {
    fn drop(&mut self) {
        let AgentConnection { local_agents, live, .. } = self.connection;
        let Some(directory) = local_agents.directory() else { return };
        let Some(detail) = local_agents.admission().count_drain_event(Instant::now()) else {
            return;
        };
        // A node that an operator has drained is in that state whether or not it stops.
        let is_drained = local_agents.registry().nodes().is_drained.load(Relaxed);
        let why = match directory.own.state {
            NodeState::Draining | NodeState::Left if !is_drained => "this node is stopping",
            _ => "its listener is closing",
        };
        let streams = match self.retired {
            Some(RetiredStreams { finished, switched }) => {
                format!("{finished} finished, {switched} switched")
            }
            None => format!("{} still open when the tunnel ended", live.streams.load(Relaxed)),
        };
        let what = match detail {
            EventDetail::Agent => {
                format!("agent {} was disconnected because {why}; streams: {streams}", live.agent)
            }
            EventDetail::More => {
                format!("more agents are being disconnected because {why}; they are not listed")
            }
        };
        let node = directory.own.name.to_string();
        local_agents.registry().events().emit(EventKind::Node { node, what }, Reason::Draining);
    }
}
