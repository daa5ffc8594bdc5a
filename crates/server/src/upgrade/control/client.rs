//! The serving process's side of the control channels.

use std::collections::HashSet;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};

use evenkeel_admin::ConnectionSelector;
use evenkeel_admin_api::{Connection, OldProcess};
use evenkeel_bans::{BanRecord, ChangeCursor};
use evenkeel_config::{Config, to_toml};
use evenkeel_net::FdChannel;
use evenkeel_net::task::spawn_blocking;
use evenkeel_state::{Registry, SharingStage, Usage};
use evenkeel_telemetry::log::ProcessLog;
use evenkeel_tunnel_server::OldAgentChecker;
use evenkeel_worker::WorkerHandles;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::channel::{
    AGENTS, BANS, Batch, CLOSE, CONFIG, CONNECT, EXIT, GAINED, GRANT, LIST, LISTENER_GRANTS,
    LOG_FILTER, LOGINS, MIRROR, REOPEN_LOGS, REPLACED, REVOKE, SESSIONS, USAGE,
};
use super::config_changes::has_other_routes;
use super::counters::InheritedCounters;
use super::sessions::SessionCursor;

/// Shorter than the command line's wait for the admin API.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// While old processes have queued requests or may get new ones, which wait for the next poll.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long after an upgrade they may get new ones: their idle connections last five seconds.
const BUSY_PERIOD: Duration = Duration::from_secs(6);
const AGENT_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// For each old process; several times the connections of the admin API.
const MAX_QUEUED_REQUESTS: usize = 1024;

/// An old process has not responded in time.
#[derive(Debug, thiserror::Error)]
#[error("the old process {0} does not respond; try again, or kill it")]
pub(crate) struct Unresponsive(u32);

/// The processes from before upgrades that still run.
#[derive(Debug)]
pub(crate) struct OldProcesses {
    registry: Arc<Registry>,
    workers: OnceLock<WorkerHandles>,
    peers: Mutex<Vec<Arc<Peer>>>,
    /// Locked during a poll. `None` while this process hands over to another one.
    stage: tokio::sync::Mutex<Option<SharingStage>>,
    /// A worker may have yet to count a connection that has moved here.
    pub(crate) has_arrivals: AtomicBool,
    counters: Mutex<InheritedCounters>,
}

#[derive(Debug)]
struct Peer {
    pid: u32,
    requests: mpsc::SyncSender<(Batch, oneshot::Sender<Vec<String>>)>,
    has_exited: AtomicBool,
    /// Set from a timeout until the next response. Requests fail at once meanwhile.
    is_late: Arc<AtomicBool>,
    known: Mutex<Known>,
}

/// What a peer has last reported, and been sent.
#[derive(Debug, Default)]
struct Known {
    usage: Usage,
    generation: u64,
    config: Option<Arc<Config>>,
    bans: ChangeCursor,
    sessions: SessionCursor,
    logins: LoginCursors,
    log_filter: Option<String>,
}

/// Up to which change each side has sent its sessions of logins.
#[derive(Debug, Clone, Copy, Default)]
struct LoginCursors {
    own: u64,
    /// `None` before the first response.
    theirs: Option<u64>,
}

impl OldProcesses {
    pub(crate) fn new(registry: Arc<Registry>) -> Self {
        Self {
            registry,
            workers: OnceLock::new(),
            peers: Mutex::default(),
            stage: Some(SharingStage::Starting).into(),
            has_arrivals: AtomicBool::new(false),
            counters: Mutex::default(),
        }
    }

    /// Adds a process, and starts the thread that exchanges its messages.
    pub(crate) fn add(
        &self,
        pid: u32,
        channel: FdChannel,
        workers: &WorkerHandles,
    ) -> io::Result<()> {
        self.workers.get_or_init(|| workers.clone());
        let (requests, pending) = mpsc::sync_channel(MAX_QUEUED_REQUESTS);
        let peer = Peer {
            pid,
            requests,
            has_exited: false.into(),
            is_late: Arc::default(),
            known: Mutex::default(),
        };
        let is_late = Arc::clone(&peer.is_late);
        std::thread::Builder::new().name("old-process".into()).spawn(move || {
            while let Ok((request, reply)) = pending.recv()
                && request.send(&channel).is_ok()
                && let Some(response) = Batch::receive(&channel)
            {
                let _ = reply.send(response.records);
                is_late.store(false, Relaxed);
            }
            drop(pending);
            is_late.store(false, Relaxed);
        })?;
        lock(&self.peers).push(Arc::new(peer));
        Ok(())
    }

    pub(crate) fn counters(&self) -> MutexGuard<'_, InheritedCounters> {
        lock(&self.counters)
    }

    pub(crate) fn list(&self) -> Vec<OldProcess> {
        let describe = |peer: &Arc<Peer>| OldProcess {
            pid: peer.pid,
            connections: lock(&peer.known).usage.connections,
        };
        self.peers().iter().map(describe).collect()
    }

    /// Changes what is shared, and polls.
    pub(crate) async fn set_stage(self: &Arc<Self>, stage: Option<SharingStage>) {
        *self.stage.lock().await = stage;
        self.sync().await;
    }

    /// Polls until all have exited.
    pub(crate) async fn follow(self: Arc<Self>) {
        tokio::select! {
            () = self.follow_usage() => {}
            () = self.follow_agents() => {}
        }
    }

    /// Revokes their agents that the current configuration does not authorize, until dropped.
    async fn follow_agents(&self) {
        let mut checker = OldAgentChecker::default();
        loop {
            sleep(AGENT_CHECK_INTERVAL).await;
            let mut connected = HashSet::new();
            for peer in self.peers() {
                let mut revoked = Vec::new();
                for record in peer.request(AGENTS, Vec::new()).await.unwrap_or_default() {
                    revoked.extend(checker.check(&record, &self.registry.snapshot()));
                    connected.insert(record);
                    // There may be thousands of signatures to verify.
                    tokio::task::consume_budget().await;
                }

                if !revoked.is_empty() {
                    // If this fails, the next round repeats it.
                    let _ = peer.request(REVOKE, revoked).await;
                }
            }
            checker.retain(&connected);
        }
    }

    async fn follow_usage(&self) {
        let started = Instant::now();
        while !self.peers().is_empty() {
            let begun = Instant::now();
            self.poll().await;
            let is_busy = started.elapsed() < BUSY_PERIOD
                || self.peers().iter().any(|peer| lock(&peer.known).usage.is_waiting());
            // With very many targets, polls must leave time for other work.
            let pause = begun.elapsed().clamp(BUSY_POLL_INTERVAL, POLL_INTERVAL);
            sleep(if is_busy { pause } else { POLL_INTERVAL }).await;
        }
    }

    /// Polls now, in a task, so that a caller that goes away does not interrupt it.
    pub(crate) async fn sync(self: &Arc<Self>) {
        if !self.peers().is_empty() {
            let own = Arc::clone(self);
            let _ = tokio::spawn(async move { own.poll().await }).await;
        }
    }

    pub(crate) async fn all_exited(&self) {
        while !self.peers().is_empty() {
            sleep(BUSY_POLL_INTERVAL).await;
        }
    }

    /// The first `limit` connections of each one that responds.
    pub(crate) async fn connections(&self, limit: usize) -> Vec<Connection> {
        let responses = self.broadcast(&format!("{LIST}\n{limit}")).await;
        responses.iter().flatten().flatten().filter_map(|record| parse_connection(record)).collect()
    }

    /// Closes connections, and returns how many.
    pub(crate) async fn close(&self, which: ConnectionSelector<'_>) -> Result<usize, Unresponsive> {
        let request = match which {
            ConnectionSelector::Id(id) => format!("{CLOSE}\n{id}\n\n\n"),
            ConnectionSelector::Listener(name) => format!("{CLOSE}\n\n{name}\n\n"),
            ConnectionSelector::Served { pool, target } => {
                let target = target.map(ToString::to_string).unwrap_or_default();
                format!("{CLOSE}\n\n\n{}\n{target}", pool.unwrap_or_default())
            }
        };
        let count = |records: Vec<String>| records.concat().parse::<usize>().unwrap_or(0);
        self.broadcast(&request).await.into_iter().map(|response| response.map(count)).sum()
    }

    pub(crate) async fn reopen_logs(&self) {
        self.broadcast(REOPEN_LOGS).await;
    }

    /// Makes them close their connections and exit.
    pub(crate) async fn request_exit(&self) {
        self.broadcast(EXIT).await;
    }

    /// Opens another channel to each, for the new process of an upgrade.
    pub(crate) fn connect(&self) -> io::Result<Vec<(u32, OwnedFd)>> {
        let connect = |peer: &Arc<Peer>| {
            let (theirs, new) = FdChannel::pair()?;
            let request =
                Batch { socket: Some(theirs.into()), ..Batch::request(CONNECT, Vec::new()) };
            // Queued even for one that is late. If it has exited, the new process notices that.
            peer.enqueue(request).map_err(io::Error::other)?;
            Ok((peer.pid, new.into()))
        };
        self.peers().iter().map(connect).collect()
    }

    /// Leaves them to the process that has taken over.
    pub(crate) async fn leave(&self) {
        self.broadcast(&format!("{REPLACED}\ntrue")).await;
        lock(&self.peers).clear();
        self.registry.share_limits(&[], SharingStage::Serving);
    }

    async fn poll(&self) {
        let guard = self.stage.lock().await;
        let Some(stage) = *guard else { return };
        let peers = self.peers();
        let mut reports = Vec::new();
        let mut responsive = Vec::new();
        for peer in &peers {
            if stage == SharingStage::Serving {
                let _ = peer.send_changes(&self.registry).await;
            }
            let _ = peer.exchange_sessions(&self.registry).await;
            let _ = peer.exchange_logins(&self.registry).await;
            let response = peer.request(USAGE, vec![LISTENER_GRANTS.to_owned()]).await;
            if let Ok(records) = &response {
                lock(&peer.known).usage = Usage::parse(records);
                self.add_gains(records);
            }
            responsive.push(response.is_ok());
            reports.push(lock(&peer.known).usage.clone());
        }
        if let Some(workers) = self.workers.get().filter(|_| self.has_arrivals.swap(false, Relaxed))
        {
            // Otherwise a relay that has just moved might be counted in neither process.
            let _ = timeout(RESPONSE_TIMEOUT, workers.flush()).await;
        }
        let grants = self.registry.share_limits(&reports, stage);
        for ((peer, grants), is_responsive) in peers.iter().zip(grants).zip(responsive) {
            if is_responsive && !grants.is_empty() {
                let _ = peer.request(GRANT, grants).await;
            }
        }
        let count = lock(&self.peers).extract_if(.., |peer| peer.has_exited.load(Relaxed)).count();
        if count > 0 && self.peers().is_empty() {
            // No poll follows, and the last one may have exited after its report.
            self.registry.share_limits(&[], stage);
        }
    }

    fn add_gains(&self, records: &[String]) {
        let gains = records.iter().filter_map(|record| record.strip_prefix(GAINED));
        let totals: Vec<_> = gains.filter_map(|gain| self.counters().add_gain(gain)).collect();
        if !totals.is_empty() {
            self.registry.inherit(totals.iter().map(String::as_str));
        }
    }

    async fn broadcast(&self, request: &str) -> Vec<Result<Vec<String>, Unresponsive>> {
        let mut responses = Vec::new();
        for peer in self.peers() {
            responses.push(peer.request(request, Vec::new()).await);
        }
        responses
    }

    fn peers(&self) -> Vec<Arc<Peer>> {
        lock(&self.peers).clone()
    }
}

impl Peer {
    /// The response is empty if it has exited.
    async fn request(&self, head: &str, records: Vec<String>) -> Result<Vec<String>, Unresponsive> {
        if self.is_late.load(Relaxed) {
            return Err(Unresponsive(self.pid));
        }
        let mut response = self.enqueue(Batch::request(head, records))?;
        let Ok(records) = timeout(RESPONSE_TIMEOUT, &mut response).await else {
            self.is_late.store(true, Relaxed);
            // The thread may have cleared the flag just before.
            if response.try_recv() != Err(oneshot::error::TryRecvError::Empty) {
                self.is_late.store(false, Relaxed);
            }
            return Err(Unresponsive(self.pid));
        };
        self.has_exited.fetch_or(records.is_err(), Relaxed);
        Ok(records.unwrap_or_default())
    }

    /// If the process has exited, the result is closed.
    fn enqueue(&self, request: Batch) -> Result<oneshot::Receiver<Vec<String>>, Unresponsive> {
        let (reply, response) = oneshot::channel();
        if let Err(mpsc::TrySendError::Full(_)) = self.requests.try_send((request, reply)) {
            // It may have been the configuration, which already counts as sent.
            lock(&self.known).config = None;
            return Err(Unresponsive(self.pid));
        }
        Ok(response)
    }

    async fn send_config(&self, registry: &Registry) -> Result<(), Unresponsive> {
        let config = Arc::clone(&registry.snapshot().base);
        let known = lock(&self.known).config.take();
        let is_known = known.is_some_and(|known| {
            Arc::ptr_eq(&known, &config) || !has_other_routes(&known, &config)
        });
        if is_known {
            lock(&self.known).config = Some(config);
            return Ok(());
        }

        // Ten thousand routes take a while to print.
        let printed = registry.snapshot().with_deployed(&config);
        let Ok(text) = spawn_blocking(move || to_toml(&printed)).await else { return Ok(()) };
        let mut records = registry.export_lookups();
        records.insert(0, text);

        // A request that times out is still carried out, so it must not be repeated.
        if !self.is_late.load(Relaxed) {
            let mut known = lock(&self.known);
            known.config = Some(config);
            // The pools that are new there need their admin states.
            known.generation = 0;
        }
        self.request(CONFIG, records).await.map(drop)
    }

    async fn send_bans(&self, registry: &Registry) -> Result<(), Unresponsive> {
        let mut cursor = lock(&self.known).bans;
        let records = registry.bans().records(&mut cursor);
        if !records.is_empty() {
            self.request(BANS, records.iter().map(BanRecord::to_string).collect()).await?;
        }

        lock(&self.known).bans = cursor;
        Ok(())
    }

    async fn exchange_sessions(&self, registry: &Registry) -> Result<(), Unresponsive> {
        let mut cursor = lock(&self.known).sessions.clone();
        let Some(records) = cursor.request(registry) else { return Ok(()) };
        cursor.handle_response(registry, &self.request(SESSIONS, records).await?);

        lock(&self.known).sessions = cursor;
        Ok(())
    }

    async fn exchange_logins(&self, registry: &Registry) -> Result<(), Unresponsive> {
        let renewals = registry.renewals();
        let LoginCursors { mut own, mut theirs } = lock(&self.known).logins;
        let head = format!("{LOGINS}\n{}", theirs.unwrap_or(0));
        let response = self.request(&head, renewals.export(&mut own)).await?;

        // Version 0.9.0 sends an empty response.
        if let Some((cursor, records)) = response.split_first() {
            renewals.handle_old_process(records, theirs.is_none());
            theirs = cursor.parse().ok();
        }
        lock(&self.known).logins = LoginCursors { own, theirs };
        Ok(())
    }

    async fn send_changes(&self, registry: &Registry) -> Result<(), Unresponsive> {
        if self.is_late.load(Relaxed) {
            return Err(Unresponsive(self.pid));
        }
        self.send_config(registry).await?;
        self.send_bans(registry).await?;

        let generation = registry.snapshot().generation;
        let known = lock(&self.known).generation;
        if known != generation {
            self.request(MIRROR, registry.export_changes(known)).await?;
            lock(&self.known).generation = generation;
        }
        let filter = ProcessLog::current().map(|log| log.filters().active.to_string());
        if let Some(filter) =
            filter.filter(|new| lock(&self.known).log_filter.as_ref() != Some(new))
        {
            self.request(&format!("{LOG_FILTER}\n{filter}"), Vec::new()).await?;
            lock(&self.known).log_filter = Some(filter);
        }
        Ok(())
    }
}

fn parse_connection(record: &str) -> Option<Connection> {
    let mut fields = record.split('\n');
    Some(Connection {
        id: fields.next()?.to_owned(),
        client: fields.next()?.to_owned(),
        listener: fields.next()?.to_owned(),
        target: fields.next().filter(|target| !target.is_empty()).map(str::to_owned),
        pool: None,
        age_s: fields.next()?.parse().ok()?,
        requests: fields.next()?.parse().ok()?,
        bytes_in: fields.next()?.parse().ok()?,
        bytes_out: fields.next()?.parse().ok()?,
        fetch: Some(fields.next()?).filter(|kind| !kind.is_empty()).map(str::to_owned),
    })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
