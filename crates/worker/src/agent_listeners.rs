//! Listeners whose clients come through another balancer, to which this process connects as an
//! agent.

use std::cell::Cell;
use std::collections::HashMap;
use std::future::poll_fn;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use evenkeel_agent::{
    AgentRuntime, AgentToken, EndpointUrl, HttpProxy, RemoteEndpoint, ResumeTable, TunnelSupervisor,
};
use evenkeel_config::{Agent, SecretSource, ServiceUrl};
use evenkeel_net::{BufferPool, Drain, DrainSignal, Stream, rt};
use evenkeel_state::{ListenerLive, TargetStatus, uptime};
use evenkeel_tls::TokenKey;
use evenkeel_types::{AgentId, AgentKind, ClientAddr, ListenerName, NodeName, Reason};
use parking_lot::Mutex;
use tracing::{error, info};

use crate::accept::WorkerContext;
use crate::listener::WorkerListener;
use crate::token_file::{ReadTextFile, TokenFiles};
use crate::udp_agents;

/// How often an agent checks whether it has a usable target.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A balancer sends the port of a stream at once.
const PORT_HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of opened or lost tunnels that a process logs per period. It may have thousands,
/// or a connection that keeps breaking.
const MAX_TUNNEL_LOG_LINES: u32 = 20;
const TUNNEL_LOG_PERIOD: Duration = Duration::from_secs(600);

/// Converts an agent's settings into the remote balancer to connect to.
pub fn remote(agent: &Agent, kind: AgentKind) -> RemoteEndpoint {
    let secret = |of: &ServiceUrl| of.token.as_ref().map(|token| token.0.clone());
    RemoteEndpoint {
        address: agent.to.address.clone(),
        path_prefix: agent.to.path.trim_end_matches('/').to_owned(),
        tls: agent.to.tls_connector(),
        proxy: agent
            .proxy
            .as_ref()
            .map(|proxy| HttpProxy { address: proxy.address.clone(), credentials: secret(proxy) }),
        endpoint: agent.endpoint.clone(),
        token: AgentToken::new(secret(&agent.to)),
        tenant: agent.tenant.clone(),
        name: agent.name.clone(),
        weight: agent.weight,
        congestion_control: agent.congestion_control.clone(),
        has_ports: !agent.ports.is_empty(),
        kind,
    }
}

/// What all workers of a process share as an agent.
#[derive(Debug, Clone)]
pub struct AgentIdentity {
    /// Derives an unguessable agent ID for each listener.
    id_hasher: RandomState,
    /// Does that for UDP listeners, whose ID outlasts an upgrade.
    own_key: TokenKey,
    resume_table: ResumeTable,
    /// The base for relative paths of token files.
    folder: PathBuf,
    token_files: TokenFiles,
    /// Only workers take this lock, to count.
    log_limiter: Arc<Mutex<TunnelLogLimiter>>,
}

impl AgentIdentity {
    /// For a process with this configuration file.
    pub fn new(file: Option<&Path>, own_key: TokenKey, read_file: ReadTextFile) -> Self {
        let folder = file.and_then(Path::parent).map(Path::to_owned).unwrap_or_default();
        Self {
            id_hasher: RandomState::new(),
            own_key,
            resume_table: ResumeTable::default(),
            folder,
            token_files: TokenFiles::new(read_file),
            log_limiter: Arc::default(),
        }
    }

    /// The agent ID that this listener claims. With a range of ports it is another one, since all
    /// tunnels of an ID must have the same format of streams.
    fn agent_id(&self, listener: &ListenerName, agent: &Agent, is_udp: bool) -> AgentId {
        let id = match is_udp {
            true => udp_agents::agent_id(&self.own_key, listener),
            false => AgentId(self.id_hasher.hash_one(listener)),
        };
        if agent.ports.is_empty() { id } else { AgentId(!id.0) }
    }
}

/// Counts the tunnels opened or lost in the current period, which starts with the first of them.
#[derive(Debug, Default)]
struct TunnelLogLimiter {
    until: Duration,
    count: u32,
}

impl TunnelLogLimiter {
    /// Counts one event, and returns the period's total including it.
    fn add(&mut self, now: Duration) -> u32 {
        if now >= self.until {
            *self = Self { until: now + TUNNEL_LOG_PERIOD, count: 0 };
        }
        self.count = self.count.saturating_add(1);
        self.count
    }
}

/// The connections to other balancers that this worker keeps.
pub(crate) struct AgentListeners {
    shared: Rc<WorkerContext>,
    /// The identity that this process presents to them.
    id: AgentIdentity,
    workers: usize,
    active: HashMap<ListenerName, (Arc<Agent>, Drain)>,
    /// The traffic that each of them serves.
    kinds: HashMap<ListenerName, AgentKind>,
}

impl AgentListeners {
    pub(crate) fn new(shared: Rc<WorkerContext>, id: AgentIdentity, workers: usize) -> Self {
        Self { shared, id, workers, active: HashMap::new(), kinds: HashMap::new() }
    }

    fn is_udp(&self, listener: &ListenerName) -> bool {
        self.kind(listener) == AgentKind::Datagrams
    }

    fn kind(&self, listener: &ListenerName) -> AgentKind {
        self.kinds.get(listener).copied().unwrap_or_default()
    }

    /// Keeps tunnels for exactly these listeners. A listener whose settings have changed opens new
    /// tunnels, then drains the old ones.
    pub(crate) fn apply(&mut self, listeners: Vec<(Rc<WorkerListener>, Arc<Agent>)>) {
        let kinds = listeners.iter().filter_map(|(listener, _)| {
            let view = self.shared.worker.view(&listener.name)?;
            let kind = if view.config.udp().is_some() {
                AgentKind::Datagrams
            } else if view.config.http().is_some() && view.default_pool().is_none() {
                AgentKind::Routes
            } else {
                AgentKind::Streams
            };
            Some((listener.name.clone(), kind))
        });
        let kinds = kinds.collect();
        let kinds_before = std::mem::replace(&mut self.kinds, kinds);

        let own = listeners.iter().flat_map(|(listener, agent)| {
            let numbers = evenkeel_tunnel_server::agent_ids(
                self.id.agent_id(&listener.name, agent, self.is_udp(&listener.name)),
                &agent.endpoint,
            );
            numbers.map(|number| (number, listener.name.clone()))
        });
        self.shared.sockets.set_agents(own.collect());
        let mut before = std::mem::take(&mut self.active);
        for (listener, agent) in listeners {
            let name = listener.name.clone();
            let keeps_kind = kinds_before.get(&name) == self.kinds.get(&name);
            let active = match before.remove(&name) {
                Some((same, drain)) if keeps_kind && needs_no_new_tunnels(&same, &agent) => {
                    (same, drain)
                }
                old => {
                    let drain = Drain::default();
                    self.start(listener, &agent, drain.signal());
                    old.iter().for_each(|(_, drain)| drain.start());
                    (agent, drain)
                }
            };
            self.active.insert(name, active);
        }
        before.values().for_each(|(_, drain)| drain.start());
    }

    /// Keeps this worker's share of the listener's tunnels.
    fn start(&self, listener: Rc<WorkerListener>, agent: &Arc<Agent>, leaves: DrainSignal) {
        let worker = self.shared.worker.id.0;
        let tunnels = match self.is_udp(&listener.name) {
            true if udp_agents::worker_of(&listener.name, self.workers) != usize::from(worker) => 0,
            true => agent.connections.into(),
            false => (worker..agent.connections).step_by(self.workers).count(),
        };
        let Some(view) = self.shared.worker.view(&listener.name).filter(|_| tunnels > 0) else {
            return;
        };
        let agent_listener = AgentListener {
            id: self.id.agent_id(&listener.name, agent, self.is_udp(&listener.name)),
            shared: Rc::clone(&self.shared),
            listener,
            live: Arc::clone(&view.live),
            agent: Arc::clone(agent),
            log_limiter: Arc::clone(&self.id.log_limiter),
            leaves,
            // One worker logs for all.
            logs_urls: Cell::new(worker == 0 && view.config.http().is_some()),
        };
        let remote = Rc::new(remote(agent, self.kind(&agent_listener.listener.name)));
        if let Some(SecretSource::File(path)) = &agent.to.token_from {
            let files = self.id.token_files.clone();
            let path = self.id.folder.join(path);
            drop(rt::spawn_local(files.follow(path, Rc::downgrade(&remote))));
        }
        self.shared.track(Rc::new(agent_listener).run(
            remote,
            tunnels,
            self.id.resume_table.clone(),
        ));
    }
}

/// Whether the settings are the same, ignoring the content of the token file, which is watched
/// anyway.
fn needs_no_new_tunnels(old: &Agent, new: &Agent) -> bool {
    let mut new = new.clone();
    if matches!(new.to.token_from, Some(SecretSource::File(_))) {
        new.to.token.clone_from(&old.to.token);
    }
    *old == new
}

/// A listener as an agent, on one worker.
struct AgentListener {
    id: AgentId,
    shared: Rc<WorkerContext>,
    listener: Rc<WorkerListener>,
    live: Arc<ListenerLive>,
    agent: Arc<Agent>,
    log_limiter: Arc<Mutex<TunnelLogLimiter>>,
    leaves: DrainSignal,
    /// Whether it has yet to log how clients reach the endpoint.
    logs_urls: Cell<bool>,
}

impl AgentListener {
    /// Keeps `tunnels` tunnels open while a target is up. Without one, the agent withdraws so that
    /// the balancer uses other agents.
    async fn run(
        self: Rc<Self>,
        remote: Rc<RemoteEndpoint>,
        tunnels: usize,
        resume_table: ResumeTable,
    ) {
        let log = |what| {
            // One worker logs for all, unless a single one has all tunnels.
            if self.shared.worker.id.0 == 0 || tunnels == usize::from(self.agent.connections) {
                info!(target: crate::LOG_TARGET, "listener {}: {what} {}", self.listener.name, self.agent.to.url);
            }
        };
        loop {
            let withdraws = Drain::default();
            let is_serviceable = self.is_serviceable();
            for _ in (0..tunnels).filter(|_| is_serviceable) {
                let handler = TunnelHandler {
                    agent_listener: Rc::clone(&self),
                    withdraws: withdraws.signal(),
                };
                self.shared.track(TunnelSupervisor::supervise(
                    handler,
                    Rc::clone(&remote),
                    self.id,
                    resume_table.clone(),
                ));
            }
            let stays = !is_serviceable || self.wait_until_serviceable(false).await;
            withdraws.start();
            if stays {
                log("no target is up; the agent withdraws from");
            }
            if !stays || !self.wait_until_serviceable(true).await {
                return;
            }
            log("a target is up; the agent connects to");
        }
    }

    fn serve(&self, stream: Stream, withdraws: &DrainSignal) {
        let Self { shared, listener, .. } = self;
        if shared.worker.view(&listener.name).is_none_or(|view| view.config.udp().is_none()) {
            return shared.admit(listener, stream, ClientAddr::Unix);
        }
        shared.serve_datagram_stream(stream, listener.name.clone(), withdraws.clone());
    }

    /// Serves a stream that begins with a port, if `agent.ports` has that.
    async fn serve_port(self: Rc<Self>, stream: Stream, withdraws: DrainSignal) {
        let reading = poll_fn(|cx| stream.poll_port_header(cx));
        let port = rt::timeout(PORT_HEADER_TIMEOUT, reading).await.flatten();

        let reason = match port {
            Some(port) if port == 0 || self.agent.ports.iter().any(|all| all.contains(port)) => {
                return self.serve(stream, &withdraws);
            }
            Some(_) => Reason::PortDenied,
            None => Reason::BadFrame,
        };
        self.live.counters(self.shared.worker.id).connection_ends.count(reason);
        self.shared.reject(&self.listener, ClientAddr::Unix, stream, reason);
    }

    /// Logs what has happened to a tunnel, unless there were too many such lines.
    fn log_tunnel_event(&self, what: &str, node: Option<&NodeName>, ending: &str) {
        let Self { listener, agent, log_limiter, .. } = self;
        let count = log_limiter.lock().add(uptime());
        if count <= MAX_TUNNEL_LOG_LINES {
            let node = node.map(|node| format!("node {node} of ")).unwrap_or_default();
            info!(target: crate::LOG_TARGET, "listener {}: {what} a tunnel to {node}{}{ending}", listener.name, agent.to.url);
        } else if count == MAX_TUNNEL_LOG_LINES + 1 {
            let minutes = TUNNEL_LOG_PERIOD.as_secs() / 60;
            info!(target: crate::LOG_TARGET,
                "more tunnels were opened or lost; only {MAX_TUNNEL_LOG_LINES} in {minutes} minutes are logged"
            );
        }
    }

    /// `false` if the agent leaves first.
    async fn wait_until_serviceable(&self, is_serviceable: bool) -> bool {
        let stopping = self.listener.connections.signal();
        let polling = async {
            while self.is_serviceable() != is_serviceable {
                rt::sleep(POLL_INTERVAL).await;
            }
        };
        matches!(
            rt::either(rt::either(self.leaves.started(), stopping.started()), polling).await,
            rt::Either::Right(())
        )
    }

    /// Whether the listener has a usable target. Only probes count, because without requests
    /// nothing else would show that a target has recovered.
    fn is_serviceable(&self) -> bool {
        let view =
            self.shared.worker.view(&self.listener.name).filter(|view| view.routes.is_empty());
        let pool = view.as_ref().and_then(|view| view.default_pool());
        pool.is_none_or(|pool| {
            let mut statuses = pool.targets.iter().map(|target| target.status());
            pool.config.health.is_none()
                || pool.config.emergency.is_some()
                || pool.admin_state.maintenance
                || pool.available() > 0
                || pool.sleep.is_some()
                || statuses.any(|it| {
                    matches!(
                        it,
                        TargetStatus::Ejected(_)
                            | TargetStatus::Open(_)
                            | TargetStatus::HalfOpen(_)
                    )
                })
        })
    }
}

/// The listener behind one tunnel.
struct TunnelHandler {
    agent_listener: Rc<AgentListener>,
    withdraws: DrainSignal,
}

impl AgentRuntime for TunnelHandler {
    fn serve(&self, stream: Stream) {
        let agent_listener = &self.agent_listener;
        if agent_listener.agent.ports.is_empty() {
            return agent_listener.serve(stream, &self.withdraws);
        }
        self.track(Rc::clone(agent_listener).serve_port(stream, self.withdraws.clone()));
    }

    fn track(&self, task: impl Future<Output = ()> + 'static) {
        self.agent_listener.shared.track(task);
    }

    async fn leaving(&self) {
        self.withdraws.started().await;
    }

    async fn stopping(&self) {
        let stopping = self.agent_listener.listener.connections.signal();
        stopping.started().await;
    }

    fn report_error(&self, error: Option<&str>) {
        let name = &self.agent_listener.listener.name;
        let url = &self.agent_listener.agent.to.url;
        match error {
            Some(cause) => error!(target: crate::LOG_TARGET,
                "listener {name}: cannot connect to {url} as an agent: {cause}; trying again"
            ),
            None => info!(target: crate::LOG_TARGET, "listener {name}: connected to {url} again"),
        }
    }

    fn report_tunnel(&self, node: Option<&NodeName>) {
        self.agent_listener.log_tunnel_event("opened", node, "");
    }

    fn report_urls(&self, urls: &[EndpointUrl]) {
        let AgentListener { agent, logs_urls, .. } = &*self.agent_listener;
        if !logs_urls.replace(false) {
            return;
        }

        let endpoint = &agent.endpoint;
        if urls.is_empty() {
            info!(target: crate::LOG_TARGET, "endpoint {endpoint} is registered, but the balancer names no URL for it");
        }
        for EndpointUrl { url, needs_header } in urls {
            let header =
                needs_header.then(|| format!(" with the header x-piko-endpoint: {endpoint}"));
            info!(target: crate::LOG_TARGET, "endpoint {endpoint} is reachable at {url}{}", header.unwrap_or_default());
        }
    }

    fn report_loss(&self, node: Option<&NodeName>, cause: &str) {
        self.agent_listener.log_tunnel_event("lost", node, &format!(": {cause}"));
    }

    fn report_renewal(&self, error: Option<&str>) {
        let AgentListener { listener, agent, .. } = &*self.agent_listener;
        let name = &listener.name;
        let url = &agent.to.url;
        match error {
            Some(cause) => error!(target: crate::LOG_TARGET,
                "listener {name}: {url} has not accepted the new token: {cause}; trying again"
            ),
            None => {
                info!(target: crate::LOG_TARGET, "listener {name}: {url} has accepted the new token");
            }
        }
    }

    fn count_tunnel(&self, is_made: bool) {
        let uplinks = &self.agent_listener.live.uplinks;
        if is_made {
            uplinks.fetch_add(1, Relaxed)
        } else {
            uplinks.fetch_sub(1, Relaxed)
        };
    }

    fn buffers(&self) -> &BufferPool {
        self.agent_listener.shared.buffers()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tunnels_are_counted_anew_in_each_period() {
        let mut log_limiter = TunnelLogLimiter::default();
        let counts =
            [5, 5, 604, 605, 606, 9000].map(|second| log_limiter.add(Duration::from_secs(second)));
        assert_eq!(counts, [1, 2, 3, 1, 2, 1]);
    }
}
