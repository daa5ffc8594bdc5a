//! What workers and the control plane share about the sessions that have refresh tokens, and about
//! logouts.
//!
//! A worker takes the lock only for a cookie whose token has expired, and once for each cookie after a
//! logout. It caches the result.
//!
//! After an upgrade, only the serving process spends tokens. It exchanges records with each old
//! process, which delegates its renewals to it.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use evenkeel_auth::login::{Renewals, SessionRecord, Standing};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::clock::uptime;

const MAX_WAITING_EVENTS: usize = 4_096;
/// An old process renews its sessions itself if no serving process has asked for them for this long.
const DELEGATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The prefixes of the records between processes: a version, one that the old process is renewing, and
/// one that the serving process is to renew.
const VERSION: &str = "version ";
const RUNNING: &str = "running ";
const DUE: &str = "due ";

/// The latest versions of the sessions of all logins. They outlast reloads.
#[derive(Debug)]
pub struct SessionRenewals {
    table: Mutex<Renewals>,
    /// A copy of [`Renewals::logouts`].
    logouts: AtomicU64,
    delegation: Mutex<Option<Delegation>>,
    changes: watch::Sender<()>,
    events: mpsc::Sender<RenewalEvent>,
    receiver: Mutex<Option<mpsc::Receiver<RenewalEvent>>>,
}

/// The renewals that an old process leaves to the serving one.
#[derive(Debug)]
struct Delegation {
    asked_at: Duration,
    due: Vec<SessionRecord>,
}

/// Work for the control plane.
#[derive(Debug)]
pub enum RenewalEvent {
    /// This session must be renewed.
    Due(SessionRecord),
    /// The other nodes must learn of this version.
    Changed(SessionRecord),
}

impl Default for SessionRenewals {
    fn default() -> Self {
        let (events, receiver) = mpsc::channel(MAX_WAITING_EVENTS);
        Self {
            table: Mutex::default(),
            logouts: AtomicU64::new(0),
            delegation: Mutex::default(),
            changes: watch::Sender::new(()),
            events,
            receiver: Mutex::new(Some(receiver)),
        }
    }
}

impl SessionRenewals {
    /// Decides about a request with this version of a session, and has it renewed if that is due.
    pub fn handle_request(&self, record: SessionRecord) -> Standing {
        let id = record.id().to_owned();
        // Locked first, so that a renewal is either reported as running or delegated.
        let mut delegation = self.delegation.lock();
        let (standing, due) = self.table.lock().handle_request(record, now());
        let Some(record) = due else { return standing };

        if let Some(delegation) = &mut *delegation
            && uptime() < delegation.asked_at + DELEGATION_TIMEOUT
        {
            delegation.due.push(record);
        } else if self.events.try_send(RenewalEvent::Due(record)).is_err() {
            self.postpone(&id);
        }
        standing
    }

    /// Ends when no renewal of this session runs. The caller needs a timeout.
    pub async fn settled(&self, id: &str) {
        let mut changes = self.changes.subscribe();
        while self.is_running(id) && changes.changed().await.is_ok() {}
    }

    /// Keeps a version that this node has made, and has it sent to the other nodes.
    pub fn publish(&self, record: SessionRecord) {
        self.merge(record.clone());
        // A node that misses it learns of it when it asks for the next renewal.
        let _ = self.events.try_send(RenewalEvent::Changed(record));
    }

    /// See [`Renewals::merge`].
    pub fn merge(&self, record: SessionRecord) {
        let mut table = self.table.lock();
        table.merge(record, now());
        self.logouts.store(table.logouts(), Ordering::Release);
        drop(table);
        self.changes.send_replace(());
    }

    /// See [`Renewals::postpone`].
    pub fn postpone(&self, id: &str) {
        self.table.lock().postpone(id, now());
        self.changes.send_replace(());
    }

    /// See [`Renewals::is_running`].
    pub fn is_running(&self, id: &str) -> bool {
        self.table.lock().is_running(id, now())
    }

    /// See [`Renewals::may_spend`].
    pub fn may_spend(&self, id: &str, own_holder: u64) -> bool {
        self.table.lock().may_spend(id, own_holder, now())
    }

    /// The latest version of a session.
    pub fn get(&self, id: &str) -> Option<SessionRecord> {
        self.table.lock().get(id).cloned()
    }

    /// Whether the user of this session has logged out. `checked` belongs to the session, and begins
    /// at zero. It saves the lock until there is another logout.
    #[inline]
    pub fn is_logged_out(&self, id: &str, checked: &Cell<u64>) -> bool {
        let logouts = self.logouts.load(Ordering::Acquire);
        if checked.get() == logouts {
            return false;
        }

        let is_logged_out = self.table.lock().get(id).is_some_and(SessionRecord::is_logout);
        if !is_logged_out {
            checked.set(logouts);
        }
        is_logged_out
    }

    /// The IDs of all sessions.
    pub fn ids(&self) -> Vec<String> {
        self.table.lock().ids()
    }

    /// The work for the control plane; `None` after the first time.
    pub fn take_events(&self) -> Option<mpsc::Receiver<RenewalEvent>> {
        self.receiver.lock().take()
    }
}

/// For the state folder, and for the other processes of an upgrade. A cursor begins at zero.
impl SessionRenewals {
    /// Changes whenever a version is merged.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// One line for each version that was added since the last call with this cursor.
    pub fn export(&self, cursor: &mut u64) -> Vec<String> {
        let records = self.table.lock().changes_since(cursor, now());
        records.iter().map(SessionRecord::encode).collect()
    }

    /// Keeps a line of [`export`](Self::export). A damaged one is skipped.
    pub fn import(&self, line: &str) {
        if let Some(record) = SessionRecord::decode(line) {
            self.merge(record);
        }
    }

    /// In an old process: takes the serving one's [`export`](Self::export), and returns the records for
    /// [`handle_old_process`](Self::handle_old_process). Further renewals are delegated.
    pub fn respond_as_old_process(&self, lines: &[String], cursor: &mut u64) -> Vec<String> {
        lines.iter().for_each(|line| self.import(line));

        let mut delegation = self.delegation.lock();
        let before = delegation.replace(Delegation { asked_at: uptime(), due: Vec::new() });
        let table = self.table.lock();
        let versions = table.changes_since(cursor, now());
        let (prefix, pending) = match before {
            Some(before) => (DUE, before.due),
            None => (RUNNING, table.running(now())),
        };
        drop((table, delegation));

        let versions = versions.iter().map(|record| format!("{VERSION}{}", record.encode()));
        let pending = pending.iter().map(|record| format!("{prefix}{}", record.encode()));
        versions.chain(pending).collect()
    }

    /// In the serving process: takes the records of an old one. The other nodes already know those of
    /// the first exchange.
    pub fn handle_old_process(&self, records: &[String], is_first: bool) {
        for line in records {
            let decode = |prefix| SessionRecord::decode(line.strip_prefix(prefix)?);
            if let Some(record) = decode(VERSION) {
                if is_first || self.get(record.id()).as_ref() == Some(&record) {
                    self.merge(record);
                } else {
                    self.publish(record);
                }
            } else if let Some(record) = decode(RUNNING) {
                self.table.lock().expect_renewal(record, now());
            } else if let Some(record) = decode(DUE) {
                self.handle_request(record);
            }
        }
    }

    /// Lets an old process renew its sessions again, since no other process controls it.
    pub fn end_delegation(&self) {
        let delegation = self.delegation.lock().take();
        for record in delegation.iter().flat_map(|ended| &ended.due) {
            self.postpone(record.id());
        }
    }
}

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}
