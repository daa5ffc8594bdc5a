//! The main loop of a node: report its state, read that of the others, publish the directory, and
//! move tunnels.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use evenkeel_config::Cluster;
use evenkeel_rebalance::{Headroom, SpillTracker, ZoneLoads};
use evenkeel_state::{
    EventKind, MEMORY_FULL_PERCENT, MoveRequest, NodeAgents, NodeState, Registration, Registry,
    TunnelLive, uptime,
};
use evenkeel_types::{Reason, SplitMix64};
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval};

use crate::directory::{AgentPreference, DirectoryBuilder, node};
use crate::gossip::engine::Packet;
use crate::liveness::{FailureDetector, StateTransition};
use crate::membership::{Member, Membership, NodeIdentity, NodePhase, NodeReport};
use crate::migration::scheduler::{ClusterView, MigrationScheduler};
use crate::pace::GossipPace;
use crate::transport::ClusterTransport;
use crate::usage::UsageSampler;

/// How often a node refreshes its own state and its view of the others.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often it measures its load, contacts seeds and starts moves.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// How many nodes are notified of a change at once, and how many seeds are tried at once.
const FAN_OUT: usize = 4;
/// In the order of a sample of usage.
const SHORTAGE_REASONS: [Reason; 3] = [Reason::CpuShort, Reason::MemoryShort, Reason::NetworkShort];

/// The inputs of the node's loop.
pub(crate) struct NodeInputs {
    pub(crate) phase: watch::Receiver<NodePhase>,
    pub(crate) seeds: watch::Receiver<Vec<SocketAddr>>,
    pub(crate) messages: mpsc::Receiver<Packet>,
    pub(crate) requests: mpsc::Receiver<MoveRequest>,
    /// Where agents can connect, if they can.
    pub(crate) agents_address: Box<dyn Fn() -> Option<SocketAddr> + Send + Sync>,
}

pub(crate) struct LocalNode<M> {
    registry: Arc<Registry>,
    transport: Arc<ClusterTransport>,
    membership: M,
    inputs: NodeInputs,
    own: Member,
    started: Duration,
    /// Since when it has been in its state.
    since: Duration,
    random: SplitMix64,
    pub(crate) failure_detector: FailureDetector,
    pace: GossipPace,
    directory_builder: DirectoryBuilder,
    scheduler: MigrationScheduler,
    /// The list that `own.agents` was made from.
    tunnels: Arc<Vec<Arc<TunnelLive>>>,
    usage: UsageSampler,
    usage_percent: [u8; 3],
    headroom: Headroom,
    spill: SpillTracker,
}

impl<M: Membership> LocalNode<M> {
    pub(crate) fn new(
        registry: Arc<Registry>,
        transport: Arc<ClusterTransport>,
        membership: M,
        identity: NodeIdentity,
        inputs: NodeInputs,
    ) -> Self {
        let mut random = SplitMix64::new(identity.id.0);
        let scheduler = MigrationScheduler::new(
            Arc::clone(&registry),
            Arc::clone(&transport),
            random.next_u64(),
        );
        let own = Member { identity, heartbeat: 0, report: Arc::default(), agents: Arc::default() };
        let (failure_detector, directory_builder, tunnels, usage, usage_percent, headroom, spill) =
            Default::default();
        let started = uptime();
        let since = uptime();
        Self {
            registry,
            transport,
            membership,
            inputs,
            own,
            started,
            since,
            random,
            failure_detector,
            pace: GossipPace::default(),
            directory_builder,
            scheduler,
            tunnels,
            usage,
            usage_percent,
            headroom,
            spill,
        }
    }

    /// Runs the node until dropped. `view` comes from the last refresh.
    pub(crate) async fn run(mut self, mut view: ClusterView) {
        let [mut polls, mut seconds] = [POLL_INTERVAL, MEASURE_INTERVAL].map(|period| {
            let mut ticks = interval(period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks
        });
        loop {
            let Some(settings) = self.registry.snapshot().config.cluster.clone() else { return };
            tokio::select! {
                _ = polls.tick() => view = self.refresh(&settings).await,
                Ok(()) = self.inputs.phase.changed() => view = self.refresh(&settings).await,
                _ = seconds.tick() => {
                    self.measure(&settings);
                    self.contact_seeds(None);
                    // The tunnels of a process that stops all retire at once.
                    if *self.inputs.phase.borrow() == NodePhase::Active {
                        self.scheduler.poll(&mut view, settings.rebalance.as_ref());
                    }
                }
                Some((from, message)) = self.inputs.messages.recv() => {
                    self.scheduler.handle_message(from, &message, &mut view);
                }
                Some(request) = self.inputs.requests.recv() => self.scheduler.handle_request(request, &view),
            }
        }
    }

    /// Gossips this node's state, and publishes that of the others.
    pub(crate) async fn refresh(&mut self, settings: &Cluster) -> ClusterView {
        self.count_agents();
        let mut report = self.report(settings);
        let now = uptime();
        let before = self.own.report.state();
        let state = report.state();
        if before != state {
            self.since = now;
            self.emit_transition(StateTransition {
                name: self.own.identity.name.clone(),
                from: Some(before),
                to: Some(state),
            });
        }
        self.record_activity(&report, now);
        report.is_idle = self.pace.is_idle(now);
        // The changes of an idle node are only measurements, which can wait for the next round.
        let is_urgent = !(report.is_idle && self.pace.is_quiet());
        self.own.report = Arc::new(report);
        if self.membership.publish(&self.own.report, &self.own.agents).await && is_urgent {
            self.gossip_with_some(self.running().collect());
        }
        self.test_connections(now);
        let heard = self.membership.members().await;
        for transition in self.failure_detector.update(
            heard,
            |address| self.transport.recently_refused(address),
            now,
        ) {
            if transition.from.is_none()
                && self.name_conflict().is_some()
                && transition.name == self.own.identity.name
            {
                let what = "another node has the name of this one; set `cluster.node`".to_owned();
                self.registry.events().emit(
                    EventKind::Node { node: transition.name.to_string(), what },
                    Reason::NodeNameTaken,
                );
            }
            self.emit_transition(transition);
        }
        self.pace.poll(
            self.own.identity.address,
            &self.membership,
            &mut self.failure_detector,
            now,
        );
        self.transport.activity().set_quiet(self.pace.is_quiet());

        // The process that this one has replaced is of no interest once it has ended.
        let others = || {
            self.failure_detector.nodes().filter(|(entry, state)| {
                state.is_running() || entry.member.identity.name != self.own.identity.name
            })
        };
        let own = self.own.report.load(state);
        let has_zones = settings.rebalance.as_ref().is_none_or(|rebalance| !rebalance.across_zones);
        let reports = others().map(|(entry, state)| (&entry.member.report, state));
        let zones =
            ZoneLoads::of(reports.chain([(&self.own.report, state)]).map(|(report, state)| {
                (report.zone.as_deref().filter(|_| has_zones), report.load(state))
            }));
        let own_index = others().count();
        let others = others().enumerate().map(|(index, (entry, state))| {
            let mut other =
                node(&entry.member, state, entry.since, entry.last_heard, zones.around(index));
            // The reason that it last reported no longer applies.
            if state == NodeState::Unreachable {
                other.reason = Some(entry.unreachable_reason());
            }
            (other.id, other)
        });
        let preference = if settings.prefer_near {
            AgentPreference::Near(self.spill.poll(now))
        } else {
            AgentPreference::None
        };
        let directory = self.directory_builder.build(
            node(&self.own, state, self.since, now, zones.around(own_index)),
            others.collect(),
            preference,
        );
        self.registry.nodes().publish(Arc::clone(&directory));
        ClusterView { directory, zones, own, pressure: self.headroom.pressure() }
    }

    /// Keeps gossip fast if this node has traffic, is starting or stopping, or has a new state.
    fn record_activity(&mut self, report: &NodeReport, now: Duration) {
        let has_streams = self.registry.tunnels().take_used();
        let has_messages = self.transport.activity().take_sent();
        let is_steady = *self.inputs.phase.borrow() == NodePhase::Active
            && report.reason == self.own.report.reason;
        if has_streams || has_messages || !is_steady {
            self.pace.handle_activity(now);
        }
    }

    /// Finds out which of the nodes that are alive this one cannot connect to.
    fn test_connections(&mut self, now: Duration) {
        let own = self.own.identity.address;
        let alive = self.failure_detector.heard(now).filter(|address| *address != own);
        let mut reachability = self.transport.reachability();
        reachability.is_cluster_quiet = self.pace.is_quiet();
        for address in reachability.poll(alive, &mut self.random, now) {
            self.transport.test_connection(address);
        }
        self.failure_detector.set_cut_off(|address| reachability.is_cut_off(address));
    }

    /// The address of another node that serves under the name of this one.
    pub(crate) fn name_conflict(&self) -> Option<SocketAddr> {
        let serving = self.failure_detector.nodes().filter(|(_, state)| {
            matches!(state, NodeState::Active | NodeState::Overloaded | NodeState::Failing)
        });
        let own = &self.own.identity;
        // At the same address, it is the process that this one replaces.
        serving
            .map(|(entry, _)| &entry.member.identity)
            .find(|other| other.name == own.name && other.address != own.address)
            .map(|other| other.address)
    }

    /// Contacts seeds that are not known as running nodes. This is repeated forever, so that even a
    /// long partition heals. Returns whether any of them may be reachable.
    pub(crate) fn contact_seeds(&mut self, also: Option<SocketAddr>) -> bool {
        let known: Vec<_> = self.running().chain([self.own.identity.address]).collect();
        let mut seeds = self.inputs.seeds.borrow().clone();
        seeds.retain(|seed| !known.contains(seed));
        seeds.extend(also);
        let may_be_reachable = seeds.iter().any(|seed| !self.transport.recently_refused(*seed));
        self.gossip_with_some(seeds);
        may_be_reachable
    }

    fn gossip_with_some(&mut self, mut addresses: Vec<SocketAddr>) {
        for _ in 0..addresses.len().min(FAN_OUT) {
            self.membership.gossip_with(
                addresses.swap_remove(self.random.below(addresses.len() as u64) as usize),
            );
        }
    }

    fn running(&self) -> impl Iterator<Item = SocketAddr> {
        self.failure_detector
            .nodes()
            .filter(|(_, state)| state.is_running())
            .map(|(entry, _)| entry.member.identity.address)
    }

    fn count_agents(&mut self) {
        let tunnels = self.registry.tunnels().list();
        if Arc::ptr_eq(&tunnels, &self.tunnels) {
            return;
        }
        self.pace.handle_activity(uptime());

        let mut agents = NodeAgents::new();
        for tunnel in tunnels.iter() {
            let new = || Registration {
                endpoint: tunnel.endpoint.clone(),
                name: tunnel.name.clone(),
                weight: tunnel.weight,
                has_ports: tunnel.has_ports,
                kind: tunnel.kind,
                tunnels: 0,
            };
            agents.entry(tunnel.agent).or_insert_with(new).tunnels += 1;
        }
        let arrived = agents.iter().filter(|(agent, now)| {
            self.own.agents.get(agent).is_none_or(|before| before.tunnels < now.tunnels)
        });
        arrived.for_each(|(agent, _)| self.scheduler.handle_arrival(*agent));
        (self.tunnels, self.own.agents) = (tunnels, Arc::new(agents));
    }

    fn measure(&mut self, settings: &Cluster) {
        let usage = self.usage.sample(&self.registry, settings.bandwidth_mbit);
        self.headroom.handle_sample(usage, settings.overload.fraction());
        // Round to steps of 5, so that a steady node has nothing new to gossip.
        self.usage_percent = usage.map(|usage| (usage * 20.0).round() as u8 * 5);
        let now = uptime();
        self.tunnels.iter().for_each(|tunnel| {
            self.spill.handle_streams(&tunnel.endpoint, tunnel.streams.load(Relaxed), now);
        });
    }

    fn report(&self, settings: &Cluster) -> NodeReport {
        let phase = *self.inputs.phase.borrow();
        let now = uptime();
        let is_drained =
            phase == NodePhase::Active && self.registry.nodes().is_drained.load(Relaxed);
        // Without memory, the listener rejects every connection.
        let is_full = self.registry.published().memory_percent() >= MEMORY_FULL_PERCENT;
        let listening = (self.inputs.agents_address)().filter(|_| !is_full);
        let is_warm = settings
            .rebalance
            .as_ref()
            .is_some_and(|rebalance| now >= self.started + rebalance.warm_up);
        let staying = self.tunnels.iter().filter(|tunnel| !tunnel.is_leaving.load(Relaxed)).count();
        let is_failing = self.scheduler.grants.is_on_probation(now);
        // In the order of `NodeReport::state`, so that the reason explains the state.
        let reason = match phase {
            NodePhase::Joining => Some(Reason::Starting),
            NodePhase::Draining => Some(Reason::NodeStopping),
            NodePhase::Left => Some(Reason::NodeLeft),
            NodePhase::Active if is_drained => Some(Reason::NodeDrained),
            NodePhase::Active if self.headroom.is_overloaded() => {
                Some(SHORTAGE_REASONS[self.headroom.scarcest()])
            }
            NodePhase::Active if is_failing => Some(Reason::LandingUnreachable),
            NodePhase::Active if is_full => Some(Reason::MemoryShort),
            NodePhase::Active if listening.is_none() => Some(Reason::NoListener),
            NodePhase::Active if settings.rebalance.is_none() => Some(Reason::RebalanceOff),
            NodePhase::Active => (!is_warm).then_some(Reason::WarmingUp),
        };
        NodeReport {
            phase: if is_drained { NodePhase::Draining } else { phase },
            reason: reason.map(|reason| reason.as_str().to_owned()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            zone: settings.zone.clone(),
            agents_address: listening.map(|at| {
                settings
                    .advertise_agents
                    .as_ref()
                    .map_or_else(|| at.to_string(), ToString::to_string)
            }),
            usage_percent: self.usage_percent,
            is_overloaded: self.headroom.is_overloaded(),
            is_failing,
            has_share: is_warm && !is_failing,
            is_idle: false,
            relays_early_data: true,
            tunnels: staying as u32 + self.scheduler.grants.reserved(),
            weight: settings.weight,
            headroom: self.headroom.thousandths(),
            is_underloaded: self.scheduler.planner.is_underloaded(),
            spare: self.headroom.spare(settings.overload.fraction()),
        }
    }

    fn emit_transition(&self, transition: StateTransition) {
        let StateTransition { name, from, to } = transition;
        let cut_off = self.failure_detector.nodes().find(|(entry, _)| {
            to == Some(NodeState::Unreachable)
                && entry.member.identity.name == name
                && entry.unreachable_reason() == Reason::LinkFailed
        });
        let detail = cut_off.map(|(entry, _)| {
            format!(
                ": it is running, but {} cannot be reached from here",
                entry.member.identity.address
            )
        });
        let reason = match (from, to) {
            (_, None) => Reason::Removed,
            (_, Some(NodeState::Unreachable)) if detail.is_some() => Reason::LinkFailed,
            (_, Some(NodeState::Unreachable)) => Reason::NodeUnreachable,
            (_, Some(NodeState::Left)) => Reason::NodeLeft,
            (_, Some(NodeState::Draining)) => Reason::Draining,
            (_, Some(NodeState::Overloaded)) => Reason::Overloaded,
            (_, Some(NodeState::Failing)) => Reason::LandingUnreachable,
            (None | Some(NodeState::Joining), _) => Reason::NodeJoined,
            _ => Reason::Recovered,
        };
        let [from, to] = [from, to].map(|state| state.map_or("absent", NodeState::as_str));
        self.registry.events().emit(
            EventKind::Node {
                node: name.to_string(),
                what: format!("{from} → {to}{}", detail.unwrap_or_default()),
            },
            reason,
        );
    }
}
