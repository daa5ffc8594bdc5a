//! What workers and the control plane share about the sessions that have refresh tokens.
//!
//! A worker takes the lock only for a cookie whose token has expired, and caches the result.

use std::time::{Duration, SystemTime};

use evenkeel_auth::login::{Renewals, SessionRecord, Standing};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

const MAX_WAITING_EVENTS: usize = 4_096;

/// The latest versions of the sessions of all logins. They outlast reloads.
#[derive(Debug)]
pub struct SessionRenewals {
    table: Mutex<Renewals>,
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
        self.table.lock().merge(record, now());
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
