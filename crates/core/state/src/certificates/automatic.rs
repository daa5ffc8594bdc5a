//! The index of automatic certificates. It is outside of the snapshot, so that renewing one of many
//! thousands rebuilds nothing.

use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::Poll;

use evenkeel_config::CertificateName;
use evenkeel_tls::Certificate;
use evenkeel_types::ListenerName;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::challenges::Challenges;
use super::commands::{
    CertificateAction, CertificateCommand, CertificateCommandError, CertificateCommands,
};

const MAX_PENDING_REQUESTS: usize = 1024;

/// What the control plane shares with handshakes and the admin API.
#[derive(Debug)]
pub struct AutomaticCertificates {
    /// The pending challenges.
    pub challenges: Challenges,
    /// The pending commands.
    pub commands: CertificateCommands,
    index: RwLock<Index>,
    /// The generation of the snapshot whose names are in the index.
    generation: watch::Sender<u64>,
    requests: mpsc::Sender<CertificateRequest>,
    received: Mutex<Option<mpsc::Receiver<CertificateRequest>>>,
    orders: Mutex<BTreeMap<String, OrderCounts>>,
}

#[derive(Debug, Default)]
struct Index {
    entries: HashMap<CertificateName, AutomaticEntry>,
    defaults: HashMap<ListenerName, CertificateName>,
}

/// A name whose certificate is managed.
#[derive(Debug, Clone)]
pub struct AutomaticEntry {
    /// The listeners that present it.
    pub listeners: Vec<ListenerName>,
    /// Its certificate, and the state of its renewal.
    pub status: watch::Receiver<AutomaticStatus>,
    /// Makes its task look at the clock. Timers stand still while the machine is suspended.
    pub wake: Arc<Notify>,
}

/// The entries that can serve one host: that of its wildcard, and its own.
#[derive(Debug)]
pub struct AutomaticMatch([Option<watch::Receiver<AutomaticStatus>>; 2]);

/// The state of one name. Times are in seconds since 1970.
#[derive(Debug, Clone, Default)]
pub struct AutomaticStatus {
    /// The newest certificate, which may have expired.
    pub certificate: Option<Arc<Certificate>>,
    /// The issuer of the certificate or, without one, of the next attempt.
    pub issuer: String,
    /// The node that has ordered the certificate, if there are several.
    pub owner: Option<String>,
    /// The name comes from an agent or an `ask` service.
    pub is_on_demand: bool,
    /// An attempt is due or in progress.
    pub is_ordering: bool,
    /// `None` if it will not be renewed.
    pub next_attempt: Option<i64>,
    /// When half of the time for its renewal is gone.
    pub overdue_at: Option<i64>,
    /// Failed attempts since the last success.
    pub failures: u32,
    /// Why the last attempts have failed.
    pub error: Option<String>,
    /// The certificate was revoked, and serves only until it is replaced.
    pub is_revoked: bool,
    /// The certificate exists only in memory.
    pub is_unsaved: bool,
    /// Another entry for the same host is preferred. Such a wildcard serves only hosts that have
    /// an entry.
    pub is_fallback: bool,
    /// A file or a wildcard serves the name, and it has no valid certificate of its own.
    pub is_dormant: bool,
}

/// A handshake for a name that an `ask` service may allow.
#[derive(Debug)]
pub struct CertificateRequest {
    /// The listener.
    pub listener: ListenerName,
    /// The requested name.
    pub name: CertificateName,
    /// The client's address.
    pub client: Option<IpAddr>,
    /// Dropped once the name is in the index, or is refused.
    pub decided: oneshot::Sender<()>,
}

/// The outcomes of an issuer's attempts.
#[derive(Debug, Clone, Copy, Default)]
pub struct OrderCounts {
    /// With a certificate.
    pub issued: u64,
    /// Without one.
    pub failed: u64,
}

impl AutomaticStatus {
    /// The certificate, unless it has expired.
    pub fn valid(&self, now: i64) -> Option<&Arc<Certificate>> {
        self.certificate.as_ref().filter(|certificate| now < certificate.not_after())
    }

    /// Whether it should have been renewed by now.
    pub fn is_overdue(&self, now: i64) -> bool {
        self.overdue_at.is_some_and(|overdue_at| overdue_at <= now)
    }

    /// Unlike `is_ordering`, this holds even if the task has not noticed yet.
    fn is_due(&self, now: i64) -> bool {
        self.is_ordering || self.next_attempt.is_some_and(|at| at <= now)
    }
}

impl AutomaticEntry {
    /// Waits until it has another certificate than `old`, or no order is due any more.
    pub async fn wait_for_order(&mut self, old: Option<&Arc<Certificate>>) {
        let is_over =
            |status: &AutomaticStatus| !status.is_ordering || status.certificate.as_ref() != old;
        let _ = self.status.wait_for(is_over).await;
    }
}

impl AutomaticMatch {
    /// The best certificate. It may have expired, which tells a client more than an alert does.
    pub fn certificate(&self, now: i64) -> Option<Arc<Certificate>> {
        let ranked = self.0.iter().flatten().filter_map(|status| {
            let status = status.borrow();
            let rank = (status.valid(now).is_some(), !status.is_revoked, !status.is_fallback);
            Some((rank, status.certificate.clone()?))
        });
        // Among equals, this takes the last: the host's own.
        ranked.max_by_key(|(rank, _)| *rank).map(|(_, certificate)| certificate)
    }

    /// The best certificate, once one is valid or no order is due any more.
    pub async fn wait(mut self, clock: impl Fn() -> i64) -> Option<Arc<Certificate>> {
        loop {
            self.0.iter_mut().flatten().for_each(watch::Receiver::mark_unchanged);
            let now = clock();
            // Checked first, so that an order that ends in between is not missed.
            let is_due = self
                .0
                .iter()
                .flatten()
                .any(|status| status.has_changed().is_ok() && status.borrow().is_due(now));
            let best = self.certificate(now);
            if !is_due || best.as_ref().is_some_and(|best| now < best.not_after()) {
                return best;
            }

            self.changed().await;
        }
    }

    /// Waits until a task publishes a status, or ends.
    async fn changed(&mut self) {
        let running = self.0.iter_mut().flatten().filter(|status| status.has_changed().is_ok());
        let mut changes: Vec<_> = running.map(|status| Box::pin(status.changed())).collect();
        poll_fn(|cx| {
            let has_changed = changes.iter_mut().any(|one| one.as_mut().poll(cx).is_ready());
            if has_changed || changes.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl Default for AutomaticCertificates {
    fn default() -> Self {
        let (requests, received) = mpsc::channel(MAX_PENDING_REQUESTS);
        Self {
            challenges: Challenges::default(),
            commands: CertificateCommands::default(),
            index: RwLock::default(),
            generation: watch::Sender::new(0),
            requests,
            received: Mutex::new(Some(received)),
            orders: Mutex::default(),
        }
    }
}

impl AutomaticCertificates {
    /// A listener's entries for a host in lower case. Starts their renewals if those are due.
    pub fn find(&self, listener: &ListenerName, host: &str, now: i64) -> Option<AutomaticMatch> {
        let index = self.read();
        let get = |name: &str| {
            let entry = index.entries.get(name).filter(|one| one.listeners.contains(listener))?;
            let status = entry.status.borrow();
            if !status.is_ordering && status.is_due(now) {
                entry.wake.notify_one();
            }
            Some(entry.status.clone())
        };

        let own = get(host);
        let is_best = |status: &AutomaticStatus| {
            !status.is_fallback && !status.is_revoked && status.valid(now).is_some()
        };
        if own.as_ref().is_some_and(|own| is_best(&own.borrow())) {
            return Some(AutomaticMatch([None, own]));
        }

        let wildcard = CertificateName::wildcard_of(host).and_then(|name| get(&name));
        let is_served =
            own.is_some() || wildcard.as_ref().is_some_and(|one| !one.borrow().is_fallback);
        is_served.then_some(AutomaticMatch([wildcard, own]))
    }

    /// The state of a managed name.
    pub fn status(&self, name: &CertificateName) -> Option<AutomaticStatus> {
        self.read().entries.get(name).map(|entry| entry.status.borrow().clone())
    }

    /// The entry of exactly this name.
    pub fn entry(&self, name: &CertificateName) -> Option<AutomaticEntry> {
        self.read().entries.get(name).cloned()
    }

    /// The best certificate for a name on any listener, unless it has expired or was revoked.
    pub fn usable(&self, name: &CertificateName, now: i64) -> Option<Arc<Certificate>> {
        let index = self.read();
        let get = |name: &str| {
            let status = &index.entries.get(name)?.status;
            let is_revoked = status.borrow().is_revoked;
            (!is_revoked).then(|| status.clone())
        };

        let wildcard = CertificateName::wildcard_of(name.as_str()).and_then(|name| get(&name));
        let best = AutomaticMatch([wildcard, get(name.as_str())]).certificate(now)?;
        (now < best.not_after()).then_some(best)
    }

    /// Has the task of a name act on its present certificate. Does not wait for the new order.
    ///
    /// # Errors
    /// See [`CertificateCommandError`].
    pub async fn command(
        &self,
        name: &CertificateName,
        action: CertificateAction,
    ) -> Result<(), CertificateCommandError> {
        let running = self.entry(name).filter(|entry| entry.status.has_changed().is_ok());
        let entry = running.ok_or(CertificateCommandError::Stopped)?;
        let AutomaticStatus { certificate, issuer, .. } = entry.status.borrow().clone();

        let (reply, result) = oneshot::channel();
        self.commands.add(name, CertificateCommand { action, certificate, issuer, reply })?;
        entry.wake.notify_one();
        result.await.unwrap_or(Err(CertificateCommandError::Stopped))
    }

    /// The name for clients that request none, or an unknown one.
    pub fn default_name(&self, listener: &ListenerName) -> Option<CertificateName> {
        self.read().defaults.get(listener).cloned()
    }

    /// Waits until the index has the names of this snapshot.
    pub async fn wait_for_generation(&self, generation: u64) {
        let _ = self.generation.subscribe().wait_for(|current| *current >= generation).await;
    }

    /// Waits for the decision about an on-demand name. Returns `false` at once if too many are
    /// pending.
    pub async fn request(
        &self,
        listener: ListenerName,
        name: CertificateName,
        client: Option<IpAddr>,
    ) -> bool {
        let (decided, decision) = oneshot::channel();
        let request = CertificateRequest { listener, name, client, decided };
        if let Err(mpsc::error::TrySendError::Full(_)) = self.requests.try_send(request) {
            return false;
        }

        let _ = decision.await;
        true
    }

    /// The requests of handshakes. Can be taken once.
    pub fn take_requests(&self) -> Option<mpsc::Receiver<CertificateRequest>> {
        self.received.lock().take()
    }

    /// Adds or replaces a name.
    pub fn insert(&self, name: CertificateName, entry: AutomaticEntry) {
        self.write().entries.insert(name, entry);
    }

    /// Removes a name.
    pub fn remove(&self, name: &CertificateName) {
        self.write().entries.remove(name);
        drop(self.commands.take(name));
    }

    /// Sets the results of [`AutomaticCertificates::default_name`].
    pub fn set_default_names(&self, defaults: HashMap<ListenerName, CertificateName>) {
        self.write().defaults = defaults;
    }

    /// Declares that the index has the names of this snapshot.
    pub fn set_generation(&self, generation: u64) {
        self.generation.send_replace(generation);
    }

    /// All entries that are not dormant, sorted by name.
    pub fn list(&self) -> BTreeMap<CertificateName, AutomaticEntry> {
        let index = self.read();
        let shown = index.entries.iter().filter(|(_, entry)| !entry.status.borrow().is_dormant);
        shown.map(|(name, entry)| (name.clone(), entry.clone())).collect()
    }

    /// The counts by issuer. Workers never take this lock.
    pub fn orders(&self) -> MutexGuard<'_, BTreeMap<String, OrderCounts>> {
        self.orders.lock()
    }

    fn read(&self) -> RwLockReadGuard<'_, Index> {
        self.index.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, Index> {
        self.index.write()
    }
}
