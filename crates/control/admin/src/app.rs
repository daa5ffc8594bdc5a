//! The state shared by all handlers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use axum::body::Bytes;
use axum::extract::State;
use evenkeel_config::privileged::{key_in_config, key_in_part};
use evenkeel_config::{Config, Placeholders};
use evenkeel_net::task::spawn_blocking;
use evenkeel_state::{ListenerView, Pool, PoolEdit, Registry};
use evenkeel_types::{ClientAddr, Reason};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, watch};

use crate::access::AdminAccess;
use crate::audit::{AuditEntry, AuditLog};
use crate::caller::Caller;
use crate::control::fleet::{FleetControl, SharedEdit};
use crate::control::{ApiRejection, ProcessControl};
use crate::server::work_limiter::WorkLimiter;
use crate::stats::history::TrafficHistory;
use crate::stats::problem_monitor::ProblemMonitor;
use crate::stats::tls_rates::TlsRates;
use crate::stats::transitions::TransitionCounters;
use crate::views::convert::ordered_pools;

/// The maximum number of open event streams, since each holds its connection indefinitely.
const MAX_EVENT_STREAMS: usize = 64;
/// The maximum number of concurrent configuration uploads, since each may take 16 MiB.
const MAX_CONFIG_UPLOADS: usize = 4;
/// The maximum number of metrics pages in memory at once. With ten thousand targets, each takes
/// tens of megabytes.
const MAX_CONCURRENT_SCRAPES: usize = 4;
/// Further reports wait, so that reading the history cannot take all cores from the workers.
const MAX_HISTORY_READERS: usize = 1;

/// The state shared by all handlers.
pub(crate) struct AppState {
    pub(crate) registry: Arc<Registry>,
    pub(crate) control: Arc<dyn ProcessControl>,
    pub(crate) access: AdminAccess,
    pub(crate) placeholders: Placeholders,
    pub(crate) audit: Arc<dyn AuditLog>,
    pub(crate) transitions: Arc<TransitionCounters>,
    pub(crate) rates: Arc<TlsRates>,
    pub(crate) history: Arc<TrafficHistory>,
    monitor: Mutex<ProblemMonitor>,
    /// The cached overview as JSON, keyed by the history second, the routing state generation and
    /// the last event it was computed from.
    pub(crate) overview: Mutex<Option<([u64; 3], Bytes)>>,
    pub(crate) event_streams: Arc<Semaphore>,
    pub(crate) config_uploads: Arc<Semaphore>,
    pub(crate) scrapes: Arc<Semaphore>,
    pub(crate) history_readers: Arc<Semaphore>,
    pub(crate) work_limiter: WorkLimiter,
    pub(crate) unauthorized: AtomicU64,
    pub(crate) forbidden: AtomicU64,
}

/// The extractor through which handlers access the state.
pub(crate) type SharedState = State<Arc<AppState>>;

/// A handler's result, or why the request was rejected.
pub(crate) type ApiResult<T> = Result<T, ApiRejection>;

/// Information about a connection's peer; [`server::accept`](crate::server::accept) attaches it to
/// every request.
#[derive(Debug, Clone)]
pub(crate) struct PeerInfo {
    pub(crate) client: ClientAddr,
    pub(crate) caller: Caller,
    /// The local user who has opened the connection, once a request has needed that.
    pub(crate) owner: Arc<std::sync::OnceLock<u32>>,
    /// The address listened on, if it is a loopback one.
    pub(crate) loopback: Option<SocketAddr>,
    /// Becomes true when the server stops.
    pub(crate) closing: watch::Receiver<bool>,
}

impl AppState {
    pub(crate) fn new(
        registry: Arc<Registry>,
        control: Arc<dyn ProcessControl>,
        access: AdminAccess,
        audit: Arc<dyn AuditLog>,
    ) -> Self {
        Self {
            registry,
            control,
            access,
            audit,
            placeholders: Placeholders::new(std::hash::RandomState::new()),
            transitions: Arc::default(),
            rates: Arc::default(),
            history: Arc::default(),
            monitor: Mutex::default(),
            overview: Mutex::default(),
            event_streams: Arc::new(Semaphore::new(MAX_EVENT_STREAMS)),
            config_uploads: Arc::new(Semaphore::new(MAX_CONFIG_UPLOADS)),
            scrapes: Arc::new(Semaphore::new(MAX_CONCURRENT_SCRAPES)),
            history_readers: Arc::new(Semaphore::new(MAX_HISTORY_READERS)),
            work_limiter: WorkLimiter::default(),
            unauthorized: AtomicU64::new(0),
            forbidden: AtomicU64::new(0),
        }
    }

    pub(crate) fn monitor(&self) -> MutexGuard<'_, ProblemMonitor> {
        self.monitor.lock()
    }

    /// The pool with this name, in its current state.
    pub(crate) fn pool(&self, name: &str) -> ApiResult<Arc<Pool>> {
        let snapshot = self.registry.snapshot();
        snapshot.listed_pool(name).cloned().ok_or_else(|| {
            let known = summarize_names(ordered_pools(&snapshot).map(|pool| pool.name().as_str()));
            ApiRejection::not_found(format!("there is no pool {name:?}; known pools: {known}"))
                .at("pool")
        })
    }

    /// The name of the pool that a pool's name, or a site's name or address, stands for. Any other
    /// text is returned as it is.
    pub(crate) fn resolve_site(&self, text: String) -> ApiResult<String> {
        let snapshot = self.registry.snapshot();
        if snapshot.pools.contains_key(text.as_str()) {
            return Ok(text);
        }
        let Some(pools) = evenkeel_state::pools_of_site(&snapshot.config, &text) else {
            return Ok(text);
        };

        let names: Vec<_> = pools.iter().map(|pool| pool.as_str()).collect();
        let message = match names[..] {
            [only] => return Ok(only.to_owned()),
            // A removed pool can still be drained.
            _ if snapshot.listed_pool(&text).is_some() => return Ok(text),
            [] => format!("the site {text:?} has no pool"),
            _ => format!(
                "{text:?} has several pools; name one of them: {}",
                summarize_names(names.iter().copied())
            ),
        };
        Err(ApiRejection::not_found(message).at("pool"))
    }

    /// The listener with this name, in its current state.
    pub(crate) fn listener(&self, name: &str) -> ApiResult<Arc<ListenerView>> {
        let snapshot = self.registry.snapshot();
        snapshot.listeners.get(name).cloned().ok_or_else(|| {
            let known = summarize_names(
                snapshot.config.listeners.iter().map(|listener| listener.name.as_str()),
            );
            let message = format!("there is no listener {name:?}; known listeners: {known}");
            ApiRejection::not_found(message).at("listener")
        })
    }

    /// The pool with this name, or all pools for `None`.
    pub(crate) fn pools(&self, only: Option<&str>) -> ApiResult<Vec<Arc<Pool>>> {
        match only {
            Some(name) => Ok(vec![self.pool(name)?]),
            None => Ok(ordered_pools(&self.registry.snapshot()).cloned().collect()),
        }
    }

    /// The fleet, if changes go through its store.
    pub(crate) fn writable_fleet(&self) -> Option<&dyn FleetControl> {
        self.control.fleet().filter(|fleet| !fleet.status().read_only)
    }

    /// The fleet, if changes of this pool go through its store.
    pub(crate) fn fleet_of(&self, pool: &str) -> Option<&dyn FleetControl> {
        self.control.fleet().filter(|fleet| fleet.shares_pool(pool))
    }

    /// Changes the admin state of a pool, on all nodes if it is shared.
    pub(crate) async fn edit_pool(&self, pool: &str, edit: PoolEdit) -> ApiResult<()> {
        self.pool(pool)?;
        match self.fleet_of(pool) {
            Some(fleet) => fleet.edit_pool(pool, SharedEdit::State(edit)).await,
            None => Ok(self.registry.targets().edit_pool(pool, edit)?),
        }
    }

    /// Rejects a configuration that names files or the like, unless the caller may do that.
    pub(crate) async fn check_config_rights(&self, peer: &PeerInfo, text: &str) -> ApiResult<()> {
        self.check_rights(peer, text, key_in_config).await
    }

    /// The same for the shared configuration of a fleet.
    pub(crate) async fn check_shared_rights(&self, peer: &PeerInfo, text: &str) -> ApiResult<()> {
        self.check_rights(peer, text, key_in_part).await
    }

    async fn check_rights(
        &self,
        peer: &PeerInfo,
        text: &str,
        find_key: fn(&str, &Config) -> Option<String>,
    ) -> ApiResult<()> {
        if peer.caller == Caller::Token {
            return Ok(());
        }

        let running = Arc::clone(&self.registry.snapshot().base);
        let text = text.to_owned();
        // Parsing megabytes would delay probes.
        let key = spawn_blocking(move || find_key(&text, &running)).await;
        let key =
            key.map_err(|_| ApiRejection::new(Reason::Internal, "an internal error; see the log"))?;
        peer.caller.check_privileged(key, &*self.control).await
    }

    /// Writes the result of a change to the audit log, and returns it.
    pub(crate) fn record<T>(
        &self,
        peer: &PeerInfo,
        what: &'static str,
        subject: &str,
        result: ApiResult<T>,
    ) -> ApiResult<T> {
        let entry = AuditEntry::new(peer.client, what, outcome(&result));
        self.audit.record(&if subject.is_empty() { entry } else { entry.subject(subject) });
        result
    }
}

pub(crate) fn outcome<T>(result: &ApiResult<T>) -> &'static str {
    match result {
        Ok(_) => "done",
        Err(rejection) => rejection.reason.as_str(),
    }
}

/// Joins the first few names for use in an error message.
fn summarize_names<'n>(names: impl Iterator<Item = &'n str>) -> String {
    const SHOWN: usize = 10;
    let mut names: Vec<&str> = names.take(SHOWN + 1).collect();
    if let Some(more) = names.get_mut(SHOWN) {
        *more = "…";
    }
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}
