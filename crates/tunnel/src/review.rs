//! Whether an agent that is connected would still be let in: its tunnel lasts for weeks, and outlives tokens and keys.

use std::sync::Arc;

use evenkeel_base::Reason;
use evenkeel_state::{Admitted, View, Worker};

use crate::authorize::{Permission, authorize};
use crate::greet::Greeting;

/// By what an agent was last judged.
pub(crate) struct Review {
    view: View,
    permission: Permission,
    /// There were no keys to judge it by.
    is_put_off: bool,
}

impl Review {
    /// As of its handshake.
    pub(crate) fn new(open: &Admitted, greeting: &Greeting) -> Self {
        Self { view: open.view.clone(), permission: greeting.permission.clone(), is_put_off: false }
    }

    /// Whether anything has changed since the last call that could change the verdict. Costs next to nothing.
    pub(crate) fn is_due(&mut self, worker: &Worker) -> bool {
        let before = self.view.clone();
        worker.renew(&mut self.view);
        self.is_put_off || !Arc::ptr_eq(&before.config, &self.view.config) || self.permission.has_other_keys()
    }

    /// Why it may no longer serve; `None` if it may. This can take the check of a signature.
    pub(crate) fn refusal(&mut self, open: &Admitted, greeting: &Greeting) -> Option<Reason> {
        // It may have waited for its turn.
        open.worker.renew(&mut self.view);
        if !self.view.config.access.admits(open.live.client.ip()) {
            return Some(Reason::AddressDenied);
        }
        let Some(service) = self.view.config.tunnel().filter(|service| service.takes_agents) else {
            return Some(Reason::NoRoute);
        };
        let (sent, endpoint) = (&greeting.credentials, greeting.endpoint.as_str());
        match authorize(sent, &open.worker, (&*self.view, service), endpoint, Some(&self.permission)) {
            Ok(permission) => (self.permission, self.is_put_off) = (permission, false),
            // A new source of keys has not answered yet. It may well have the same ones.
            Err(refusal) if refusal.reason == Reason::KeysMissing => self.is_put_off = true,
            Err(refusal) => return Some(refusal.reason),
        }
        None
    }
}
