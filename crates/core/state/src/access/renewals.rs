//! What workers and the control plane share about the sessions that have refresh tokens, and about
//! logouts.
//!
//! A worker takes the lock only for a cookie whose token has expired, and once for each cookie after a
//! logout. It caches the result.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use evenkeel_auth::login::{Renewals, SessionRecord, Standing};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

const MAX_WAITING_EVENTS: usize = 4_096;

/// The latest versions of the sessions of all logins. They outlast reloads.
#[derive(Debug)]
pub struct SessionRenewals {
    table: Mutex<Renewals>,
    /// A copy of [`Renewals::logouts`].
    logouts: AtomicU64,
    changes: watch::Sender<()>,
    events: mpsc::Sender<RenewalEvent>,
    receiver: Mutex<Option<mpsc::Receiver<RenewalEvent>>>,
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
        let (standing, due) = self.table.lock().handle_request(record, now());

        if let Some(record) = due
            && self.events.try_send(RenewalEvent::Due(record)).is_err()
        {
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

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}
