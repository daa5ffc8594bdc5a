//! The agents that stay in an old process after an upgrade. Only the serving process has the current
//! tokens and keys, so it fetches their credentials, and says which have been revoked.

use std::collections::HashMap;

use evenkeel_types::Reason;
use parking_lot::{Mutex, MutexGuard};

/// By the ID of their connections. Workers lock it only after an upgrade.
#[derive(Debug, Default)]
pub struct OldAgents(Mutex<HashMap<String, OldAgent>>);

#[derive(Debug, Default)]
struct OldAgent {
    credentials: String,
    revoked: Option<Reason>,
}

impl OldAgents {
    /// Stores an agent's current credentials. Returns why it was revoked, if it was.
    pub fn report(&self, id: String, credentials: String) -> Option<Reason> {
        let mut agents = self.lock();
        let agent = agents.entry(id).or_default();
        agent.credentials = credentials;
        agent.revoked
    }

    /// Forgets an agent whose connection has ended.
    pub fn remove(&self, id: &str) {
        self.lock().remove(id);
    }

    /// A record for each agent that is not revoked: a line with its ID, and its credentials.
    pub fn export(&self) -> Vec<String> {
        let agents = self.lock();
        let authorized = agents.iter().filter(|(_, agent)| agent.revoked.is_none());
        authorized.map(|(id, agent)| format!("{id}\n{}", agent.credentials)).collect()
    }

    /// Takes records with an ID and a reason.
    pub fn revoke(&self, records: &[String]) {
        let mut agents = self.lock();
        for (id, reason) in records.iter().filter_map(|record| record.split_once('\n')) {
            if let Some(agent) = agents.get_mut(id) {
                // A later release may have further reasons.
                agent.revoked = Some(reason.parse().unwrap_or(Reason::AgentRefused));
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, OldAgent>> {
        self.0.lock()
    }
}
