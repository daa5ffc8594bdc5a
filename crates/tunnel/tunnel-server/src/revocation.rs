//! Ends the connection of a `forward` client whose access has been revoked.

use std::time::Duration;

use evenkeel_net::{DrainSignal, rt};
use evenkeel_state::AdmittedConnection;
use evenkeel_types::{ListenerName, Reason};

use crate::handshake::AcceptedHandshake;
use crate::local_agents::LocalAgents;
use crate::old_agents::OldAgentListing;
use crate::reauthorize::Reauthorizer;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// What a client was admitted with.
pub struct RevocationWatch {
    pub(crate) local_agents: LocalAgents,
    pub(crate) open: AdmittedConnection,
    pub(crate) handshake: AcceptedHandshake,
    pub(crate) via: Option<ListenerName>,
    pub(crate) drain: DrainSignal,
}

impl std::fmt::Debug for RevocationWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a client of {}", self.handshake.endpoint)
    }
}

impl RevocationWatch {
    /// Returns once the client would no longer be admitted. The expiry of its token does not count,
    /// since an open connection cannot present a new one.
    pub async fn revoked(self: Box<Self>) {
        let Self { local_agents, open, handshake, via, drain } = &*self;
        let mut reauthorizer = Reauthorizer::new(open, handshake, via.clone());
        let mut listing = None;
        loop {
            rt::sleep(POLL_INTERVAL).await;
            let rejection = if drain.is_handing_over() {
                // Reloads now happen in another process.
                let agents = &local_agents.registry().tunnels().old_agents;
                let listing = listing.get_or_insert_with(|| OldAgentListing { agents, open });
                listing.report(handshake, &handshake.credentials)
            } else if reauthorizer.is_due(&open.worker) {
                local_agents.signature_limiter().run(|| reauthorizer.recheck(open, handshake)).await
            } else {
                None
            };

            if let Some(reason) = rejection.filter(|reason| *reason != Reason::TokenExpired) {
                let peer = format!("{self:?}");
                let detail = "its authorization has ended, so its connection is closed";
                return local_agents.log_rejection(
                    &open.client_info(),
                    Some(&peer),
                    reason,
                    detail,
                );
            }
        }
    }
}
