//! Binds a session to the target that has issued its ID, as HAProxy's `stick store-response` does.

use std::net::IpAddr;

use evenkeel_config::AffinitySource;
use evenkeel_http1::{Head, set_cookie_value};
use evenkeel_types::TargetId;

use super::selection::AffinityKey;
use crate::clock::uptime;
use crate::pools::pool::Pool;
use crate::pools::target::Target;

impl Pool {
    /// Binds the value of the affinity header or cookie in a target's `response` to that target, if
    /// the pool has `affinity.learn`.
    /// `sent` is the key in the request. Returns true if the binding is new.
    pub fn learn_affinity(
        &self,
        sent: Option<AffinityKey>,
        response: &Head,
        target: &Target,
    ) -> bool {
        let (Some(affinity), Some(clients)) = (&self.config.affinity, &self.clients) else {
            return false;
        };
        if !affinity.learns() || target.emergency {
            return false;
        }

        let value = match &affinity.by {
            AffinitySource::Header(name) => response.get(name),
            AffinitySource::ApplicationCookie(name) => set_cookie_value(response, name),
            AffinitySource::ClientIp | AffinitySource::Cookie(_) => None,
        };

        let value = value.filter(|value| !value.is_empty());
        let Some(AffinityKey::Client(key)) = value.map(AffinityKey::of_value) else {
            let is_cookie = matches!(affinity.by, AffinitySource::ApplicationCookie(_));
            return is_cookie
                && !affinity.fail_back
                && response.status() < 400
                && self.take_over(sent, target);
        };

        let now = uptime();
        let is_sent = sent == Some(AffinityKey::Client(key));
        let key = self.table_key(key, now);
        let entry = clients.peek(key, now);
        let issuer = entry.filter(|entry| entry.is_issued).map(|entry| entry.first);
        let is_new = if issuer == Some(target.id) {
            false
        } else if is_sent {
            // Servers repeat a header even for a session that they reject. One that sets the cookie
            // again has taken the session over.
            let is_cookie = matches!(affinity.by, AffinitySource::ApplicationCookie(_));
            is_cookie && response.status() < 400
        } else {
            // Servers may also send a known value to requests that were balanced without it.
            issuer.and_then(|id| self.serving_slot(id)).is_none()
        };

        if is_new {
            clients.issue(key, target.id, now);
        }
        is_new
    }

    /// Moves a session to the target that has served it while its issuer is out. PHP begins a new
    /// session under the old cookie, which a return to the issuer would lose.
    fn take_over(&self, sent: Option<AffinityKey>, target: &Target) -> bool {
        let (Some(AffinityKey::Client(key)), Some(clients)) = (sent, &self.clients) else {
            return false;
        };
        let now = uptime();
        let key = self.table_key(key, now);
        let moved =
            clients.peek(key, now).filter(|entry| entry.is_issued && entry.first != target.id);
        let Some(entry) = moved else { return false };

        let is_failing =
            self.target(entry.first).is_some_and(|issuer| issuer.live.error().is_some());
        let is_out = is_failing || self.serving_slot(entry.first).is_none();
        if is_out {
            clients.issue(key, target.id, now);
        }
        is_out
    }

    /// The target that has issued the session with this key, if one has.
    pub(crate) fn issuer(&self, key: IpAddr) -> Option<TargetId> {
        let entry = self.clients.as_ref()?.peek(self.table_key(key, uptime()), uptime())?;
        entry.is_issued.then_some(entry.first)
    }
}
