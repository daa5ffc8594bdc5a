//! Binds a session to the target that has issued its ID, as HAProxy's `stick store-response` does.

use evenkeel_config::AffinitySource;
use evenkeel_http1::{Head, set_cookie_value};

use super::selection::AffinityKey;
use crate::clock::uptime;
use crate::pools::pool::Pool;
use crate::pools::target::Target;

impl Pool {
    /// Binds the value of the affinity header or cookie in a target's `response` to that target, if
    /// the pool has `affinity.learn`.
    ///
    /// A known value keeps its target. Servers may repeat it in every response, also to requests
    /// that were balanced without the header.
    pub fn learn_affinity(&self, response: &Head, target: &Target) {
        let (Some(affinity), Some(clients)) = (&self.config.affinity, &self.clients) else {
            return;
        };
        if !affinity.learns() {
            return;
        }

        let value = match &affinity.by {
            AffinitySource::Header(name) => response.get(name),
            AffinitySource::ApplicationCookie(name) => set_cookie_value(response, name),
            AffinitySource::ClientIp | AffinitySource::Cookie(_) => None,
        };

        let value = value.filter(|value| !value.is_empty());
        let Some(AffinityKey::Client(key)) = value.map(AffinityKey::of_value) else { return };

        let now = uptime();
        if !target.emergency && clients.peek(key, now).is_none() {
            clients.remember(key, target.id, now);
        }
    }
}
