//! One node of a fleet, and the tasks that it runs.
//!
//! ```text
//! follow, url ──document──▶ State ──▶ reconcile ──▶ registry, local copy
//! changes, proposals ──▶ etcd ◀──report, lease── heartbeat
//! deployments ──rollout──▶ etcd ──▶ rollouts ──▶ deployer
//! ```
//!
//! Only `reconcile` changes what the node serves. All others set what is wanted, and wait for it.

mod changes;
mod control;
mod deployments;
mod follow;
mod heartbeat;
mod join;
mod members;
mod peers;
mod proposals;
mod reconcile;
mod rollouts;
mod trial;
mod url;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use evenkeel_admin::ApiRejection;
use evenkeel_admin_api::Problem;
use evenkeel_config::Fleet;
use evenkeel_deploy::Deployer;
use evenkeel_outcomes::Period;
use evenkeel_state::{Registry, uptime};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

pub use self::deployments::deploy_rejection;
use self::peers::Peers;
use self::reconcile::Reconciler;
use self::trial::Withdrawal;
use crate::copy::{self, Withdrawn};
use crate::document::Document;
use crate::error::JoinError;
use crate::etcd::Etcd;
use crate::host::Host;
use crate::protocol::coordinator::Coordinator;
use crate::protocol::proposal::ProposalState;
use crate::records::{Rollout, RolloutProgress};
use crate::store::{KeyRevisions, Member, Store};
use crate::traffic::{Sample, TrafficWindow};

/// The name under which readiness waits for the first shared configuration.
const SOURCE: &str = "fleet";
/// How long a start waits for the store before it serves from its copy.
const START_TIMEOUT: Duration = Duration::from_secs(4);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(3);

/// A task of a node. It ends once the process stops.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// How the process has been started.
#[derive(Debug)]
pub struct StartOptions<'s> {
    /// The name of the node without `fleet.node`.
    pub default_name: &'s str,
    /// The process replaces another one in an upgrade.
    pub takes_over: bool,
    /// The shared configuration that the balancer has served from its own files until this start.
    pub first_config: Option<String>,
}

/// This process as a node of a fleet.
pub struct Node {
    registry: Arc<Registry>,
    deployer: Arc<Deployer>,
    host: Arc<dyn Host>,
    store: Store,
    /// As at the start.
    settings: Arc<Fleet>,
    name: String,
    /// The uptime at the start.
    started: Duration,
    state: Mutex<State>,
    /// How many runs of the reconciler have been asked for, and how many of them it has covered.
    requested: watch::Sender<u64>,
    completed: watch::Sender<u64>,
    rollouts: watch::Sender<BTreeMap<String, Rollout>>,
    /// `None` until the node has registered and read the others, or has failed to.
    peer_addresses: watch::Sender<Option<BTreeSet<SocketAddr>>>,
    report_changed: Notify,
    read_again: Notify,
    watch_is_stale: Notify,
    /// Orders this node's own writes, so that they do not conflict with each other.
    writing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// The latest one that is known.
    document: Option<Arc<Document>>,
    /// Takes the place of the document's configuration, until the trial is over.
    trial: Option<Arc<str>>,
    trial_baseline: Option<Period>,
    withdrawal: Option<Withdrawal>,
    trial_rejection: Option<ApiRejection>,
    /// The last configuration outside of a trial that could be applied.
    valid: Option<Arc<str>>,
    /// The last revision that was applied completely.
    served_revision: u64,
    /// The `written_ms` of the last document that was applied or rejected.
    seen_ms: u64,
    rejection: Option<String>,
    withdrawn: Option<Withdrawn>,
    store_error: Option<String>,
    copy_error: Option<String>,
    /// As of the last read of the shared keys.
    key_revisions: KeyRevisions,
    lease: Option<String>,
    /// The node has joined at this start, and found no other node or no document.
    is_first_member: bool,
    /// The other nodes, as of the last heartbeat.
    others: BTreeMap<String, Member>,
    /// The name that it uses while another process is registered under its own.
    alias: Option<String>,
    /// etcd may have lost the report, as in a restore.
    is_report_stale: bool,
    proposal: ProposalState,
    progress: BTreeMap<String, RolloutProgress>,
    coordinated: HashMap<String, watch::Sender<Coordinator>>,
    problems: Vec<Problem>,
    peers: Peers,
    traffic: TrafficWindow,
}

impl Node {
    /// Brings the process to the latest shared document, or to its copy if the store does not respond.
    /// Returns the node and its tasks, each with a name; `None` without `[fleet]`.
    ///
    /// # Errors
    /// If the process `takes_over` from a balancer whose deployments the fleet would undo, or if
    /// the fleet cannot have its `first_config`.
    pub async fn start(
        registry: Arc<Registry>,
        deployer: Arc<Deployer>,
        host: Arc<dyn Host>,
        options: StartOptions<'_>,
    ) -> Result<Option<(Arc<Self>, Vec<(&'static str, Task)>)>, JoinError> {
        let StartOptions { default_name, takes_over, first_config } = options;
        let Some(settings) = registry.snapshot().base.fleet.clone() else { return Ok(None) };
        let state = restore(&registry, &*host);
        let is_new = state.document.is_none();
        registry.sources().await_source(SOURCE);

        let etcd = Etcd::new(Arc::clone(&registry), random() as u16);
        let node = Arc::new(Self {
            store: Store::new(etcd, &settings.name),
            name: settings.node.clone().unwrap_or_else(|| default_name.to_owned()),
            registry,
            deployer,
            host,
            settings,
            started: uptime(),
            state: Mutex::new(state),
            requested: watch::Sender::new(0),
            completed: watch::Sender::new(0),
            rollouts: watch::Sender::default(),
            peer_addresses: watch::Sender::default(),
            report_changed: Notify::new(),
            read_again: Notify::new(),
            watch_is_stale: Notify::new(),
            writing: tokio::sync::Mutex::default(),
        });

        let mut reconciler = Reconciler::new(Arc::clone(&node));
        node.fetch_first().await;
        if is_new && let Some(text) = first_config {
            node.share_config(text).await?;
        }
        if is_new && !node.is_read_only() && node.document().is_some() {
            match node.share_deployments().await {
                Err(error) if takes_over => return Err(error),
                Err(error) => warn!("fleet: {error}"),
                Ok(()) => {}
            }
        }
        reconciler.run_once().await;

        let own = || Arc::clone(&node);
        let mut tasks: Vec<(_, Task)> = vec![
            ("fleet reconciler", Box::pin(reconciler.run())),
            ("fleet traffic", Box::pin(own().sample_traffic())),
        ];
        if node.is_read_only() {
            tasks.push(("fleet URL", Box::pin(own().follow_url())));
        } else {
            tasks.push(("fleet watch", Box::pin(own().follow())));
            tasks.push(("fleet lease", Box::pin(own().keep_alive())));
            tasks.push(("fleet deployments", Box::pin(own().join_rollouts())));
        }
        Ok(Some((node, tasks)))
    }

    /// Whether it serves a shared configuration.
    pub fn has_config(&self) -> bool {
        self.state().valid.is_some()
    }

    /// Whether the shared configuration comes from a URL.
    pub fn is_read_only(&self) -> bool {
        self.settings.url().is_some()
    }

    async fn fetch_first(&self) {
        let fetching = async {
            match self.is_read_only() {
                true => self.fetch_first_from_url().await.map_err(|error| error.to_string()),
                false => self.sync().await.map(drop).map_err(|error| error.to_string()),
            }
        };
        let late = |_| Err("it did not respond in time".to_owned());
        self.set_store_error(timeout(START_TIMEOUT, fetching).await.unwrap_or_else(late).err());
    }

    async fn sample_traffic(self: Arc<Self>) {
        while !self.host.is_stopping() {
            let sample = Sample::take(&self.registry);
            self.state().traffic.push(sample);
            self.state().withdrawal.take_if(|last| last.has_expired());
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn document(&self) -> Option<Arc<Document>> {
        self.state().document.clone()
    }

    /// Whether it has rejected the document's configuration, or has yet to apply it.
    fn is_behind(&self, document: &Document) -> bool {
        self.state().valid.as_deref() != Some(&document.config)
    }

    /// The name under which the other nodes list it.
    fn listed_name(&self) -> String {
        self.state().alias.clone().unwrap_or_else(|| self.name.clone())
    }

    /// A reload may have changed them.
    fn current_settings(&self) -> Arc<Fleet> {
        self.registry.snapshot().base.fleet.clone().unwrap_or_else(|| Arc::clone(&self.settings))
    }

    /// Makes this the document that the node follows, unless it knows a later one.
    fn accept(&self, document: &Arc<Document>) {
        let mut state = self.state();
        if document.replaces(state.document.as_deref()) {
            state.document = Some(Arc::clone(document));
            self.requested.send_modify(|count| *count += 1);
        }
    }

    /// Waits until the node serves what is wanted now, or has rejected it.
    async fn reconciled(&self) {
        self.requested.send_modify(|count| *count += 1);
        let wanted = *self.requested.borrow();

        // It cannot fail while the node has the sender.
        let _ = self.completed.subscribe().wait_for(|count| *count >= wanted).await;
    }

    /// Logs only the beginning and the end of an outage.
    fn set_store_error(&self, error: Option<String>) {
        let before = std::mem::replace(&mut self.state().store_error, error.clone());
        match (before, error) {
            (None, Some(error)) => warn!("fleet: the store cannot be used: {error}"),
            (Some(_), None) => info!("fleet: the store can be used again"),
            _ => {}
        }
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The process has loaded its configuration from the same copy, and has reported a broken one.
fn restore(registry: &Registry, host: &dyn Host) -> State {
    let valid = registry.snapshot().base.texts.shared.clone();
    let mut state = State { valid, ..State::default() };

    if let Some(copy) = host.copy_path().and_then(|path| copy::read(&path).ok()?) {
        state.document = Some(Arc::new(copy.document));
        state.withdrawn = copy.withdrawn;
        state.peers.addresses = copy.peers;
    }
    state
}

fn random() -> u64 {
    RandomState::new().hash_one(())
}

fn new_id() -> String {
    format!("{:016x}", random())
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

/// The message of a rejection with its first problem, in one line.
fn describe(rejection: &ApiRejection) -> String {
    let first = rejection.problems.first().unwrap_or(&rejection.message);
    let first = first.lines().next().unwrap_or_default();
    match rejection.problems.len() {
        0 | 1 => first.to_owned(),
        count => format!("{first} (and {} more)", count - 1),
    }
}
