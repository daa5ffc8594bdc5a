//! Applies the serving process's tokens and keys to the [agents of an old
//! process](evenkeel_state::OldAgents).
//!
//! A record has one line each for the connection's ID, the listener, the agent's address and the
//! endpoint, and then the credentials. The endpoint of a `forward` client follows its path.

use std::collections::{HashMap, HashSet};

use evenkeel_state::{AdmittedConnection, OldAgents, Snapshot};
use evenkeel_tunnel_transport::FORWARD_PATH;
use evenkeel_types::Reason;

use crate::authorize::{Credentials, Permission, authorize, service_for};
use crate::handshake::AcceptedHandshake;

/// The serving process's side. It remembers permissions, so that a signature is verified again only
/// if the keys have changed.
#[derive(Default)]
pub struct OldAgentChecker(HashMap<String, Permission>);

impl OldAgentChecker {
    /// Returns the record for [`OldAgents::revoke`] if this agent is no longer authorized.
    pub fn check(&mut self, record: &str, snapshot: &Snapshot) -> Option<String> {
        let mut lines = record.split('\n');
        let id = lines.next()?;
        let listener = lines.next()?;
        let client = lines.next()?.parse().ok();
        let endpoint = lines.next()?;
        let is_client = endpoint.starts_with(FORWARD_PATH);
        let endpoint = endpoint.trim_start_matches(FORWARD_PATH);
        let credentials = Credentials::from_lines(lines);

        // If its listener is gone, it may have been renamed.
        let views = match snapshot.listeners.get(listener) {
            Some(view) => vec![view],
            None => snapshot.listeners.values().collect(),
        };
        let mut reason = Reason::NoRoute;
        for view in views {
            let Some(service) = service_for(view, is_client) else { continue };
            if !view.config.access.admits(client) {
                reason = Reason::AddressDenied;
                continue;
            }

            let before = self.0.get(record);
            reason = match authorize(&credentials, None, view, service, endpoint, before) {
                Ok(permission) => {
                    self.0.insert(record.to_owned(), permission);
                    return None;
                }
                Err(rejection) => rejection.reason,
            };
            if is_client && reason == Reason::TokenExpired {
                return None;
            }
            // The keys may yet arrive, but they cannot restore a static token.
            if reason == Reason::KeysMissing && before.is_none_or(Permission::is_signed) {
                return None;
            }
        }
        Some(format!("{id}\n{reason}"))
    }

    /// Forgets all agents except these.
    pub fn retain(&mut self, records: &HashSet<String>) {
        self.0.retain(|record, _| records.contains(record));
    }
}

/// The old process's side: lists one agent until it is dropped.
pub(crate) struct OldAgentListing<'l> {
    pub(crate) agents: &'l OldAgents,
    pub(crate) open: &'l AdmittedConnection,
}

impl OldAgentListing<'_> {
    /// Updates the record. Returns why the agent was revoked, if it was.
    pub(crate) fn report(
        &self,
        handshake: &AcceptedHandshake,
        credentials: &Credentials,
    ) -> Option<Reason> {
        let listener = &self.open.view.config.name;
        let client = self.open.live.client.ip().map(|ip| ip.to_string()).unwrap_or_default();
        let path = if handshake.forward.is_some() { FORWARD_PATH } else { "" };
        let endpoint = &handshake.endpoint;
        let record = format!("{listener}\n{client}\n{path}{endpoint}\n{}", credentials.to_lines());
        self.agents.report(self.open.live.id().to_string(), record)
    }
}

impl Drop for OldAgentListing<'_> {
    fn drop(&mut self) {
        self.agents.remove(&self.open.live.id().to_string());
    }
}
