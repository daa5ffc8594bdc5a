//! Re-authorizes connected agents, since a tunnel can last for weeks and outlive tokens and keys.

use std::sync::Arc;

use evenkeel_state::{AdmittedConnection, CachedView, KeyRefresh, Worker};
use evenkeel_types::{ListenerName, Reason};

use crate::authorize::{Credentials, Permission, authorize, refresh_keys, service_for};
use crate::handshake::AcceptedHandshake;

/// The state with which an agent was last authorized.
pub(crate) struct Reauthorizer {
    view: CachedView,
    /// The HTTP listener through which it has connected.
    via: Option<ListenerName>,
    permission: Permission,
    /// Renewed credentials, which replace those of the handshake.
    renewed: Option<Credentials>,
    /// The last check was deferred because the keys were missing.
    is_deferred: bool,
    /// Why the last new token was rejected, until that is logged.
    pub(crate) rejected_renewal: Option<Reason>,
}

impl Reauthorizer {
    /// Starts from the state of the handshake.
    pub(crate) fn new(
        open: &AdmittedConnection,
        handshake: &AcceptedHandshake,
        via: Option<ListenerName>,
    ) -> Self {
        Self {
            view: open.view.clone(),
            permission: handshake.permission.clone(),
            via,
            renewed: None,
            is_deferred: false,
            rejected_renewal: None,
        }
    }

    /// The credentials that are in force.
    pub(crate) fn credentials<'c>(&'c self, handshake: &'c AcceptedHandshake) -> &'c Credentials {
        self.renewed.as_ref().unwrap_or(&handshake.credentials)
    }

    /// Whose token is in force.
    pub(crate) fn token_owner(&self) -> Option<Arc<str>> {
        self.permission.owner.clone()
    }

    /// Whether the last token that was accepted has run out.
    pub(crate) fn has_expired(&self) -> bool {
        self.permission.valid_for().is_zero()
    }

    /// Checks a new token as in a handshake, for the same endpoint and tenant. If it is rejected,
    /// the previous one stays in force.
    pub(crate) fn renew(
        &mut self,
        open: &AdmittedConnection,
        handshake: &AcceptedHandshake,
        token: &str,
    ) -> Result<(), Reason> {
        // A copy, so that `is_due` still notices a reload, which may have changed more than keys.
        let mut view = self.view.clone();
        open.worker.refresh(&mut view);
        let service = view.config.tunnel().ok_or(Reason::NoRoute)?;
        let credentials = handshake.credentials.with_token(token);
        self.permission = authorize(
            &credentials,
            Some(&open.worker),
            &view,
            service,
            handshake.endpoint.as_str(),
            None,
        )
        .map_err(|rejection| *self.rejected_renewal.insert(rejection.reason))?;
        self.rejected_renewal = None;
        self.renewed = Some(credentials);
        Ok(())
    }

    /// Requests newer keys, if they might verify a token that [`Reauthorizer::renew`] has rejected.
    pub(crate) fn refresh_keys(
        &self,
        open: &AdmittedConnection,
        handshake: &AcceptedHandshake,
        token: &str,
        reason: Reason,
    ) -> KeyRefresh {
        let mut view = self.view.clone();
        open.worker.refresh(&mut view);
        refresh_keys(&handshake.credentials.with_token(token), &view, reason)
    }

    /// Whether anything that affects authorization has changed since the last call. This is cheap.
    pub(crate) fn is_due(&mut self, worker: &Worker) -> bool {
        let before = self.view.clone();
        let has_changed = worker.refresh(&mut self.view);
        self.is_deferred
            || (has_changed && self.has_lost_port(worker))
            || !Arc::ptr_eq(&before.config, &self.view.config)
            || self.permission.keys_changed()
    }

    /// Whether the agent uses a port that its listener no longer shares. No closing socket ends such a
    /// tunnel, and the view of a removed listener stays as it was.
    fn has_lost_port(&self, worker: &Worker) -> bool {
        let Some(via) = &self.via else { return false };
        let config = worker.config();
        config.listener(self.view.config.name.as_str()).is_none_or(|own| own.via() != Some(via))
    }

    /// Returns why the agent may no longer serve, or `None` if it may. This can involve a signature
    /// check.
    pub(crate) fn recheck(
        &mut self,
        open: &AdmittedConnection,
        handshake: &AcceptedHandshake,
    ) -> Option<Reason> {
        // The configuration may have changed while this call was queued.
        open.worker.refresh(&mut self.view);
        if self.has_lost_port(&open.worker) {
            return Some(Reason::NoRoute);
        }
        if !self.view.config.access.admits(open.live.client.ip()) {
            return Some(Reason::AddressDenied);
        }
        let Some(service) = service_for(&self.view, handshake.forward.is_some()) else {
            return Some(Reason::NoRoute);
        };
        let credentials = self.credentials(handshake);
        let endpoint = handshake.endpoint.as_str();
        match authorize(
            credentials,
            Some(&open.worker),
            &self.view,
            service,
            endpoint,
            Some(&self.permission),
        ) {
            Ok(permission) => (self.permission, self.is_deferred) = (permission, false),
            // A new key source has not responded yet, and may well have the same keys. An agent
            // with a static token was not admitted by any key, so revoking it must not wait.
            Err(rejection)
                if rejection.reason == Reason::KeysMissing && self.permission.is_signed() =>
            {
                self.is_deferred = true;
            }
            Err(rejection) => return Some(rejection.reason),
        }
        None
    }
}
