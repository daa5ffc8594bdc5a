//! Verifies the token of a WebSocket or an event stream again when its route gets other keys or rules.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use evenkeel_state::{ListenerView, TokenVerifier};
use evenkeel_types::HandoverRecord;

use super::route::CurrentRoute;

const TOKEN: &str = "session.token";
const ACCEPTED_S: &str = "session.token_accepted_s";

/// A token with which `jwt` has admitted a request.
#[derive(Clone)]
pub(in crate::filters::access) struct AcceptedToken {
    text: String,
    /// Seconds since the Unix epoch.
    accepted_s: u64,
}

/// The verifiers that apply to a token. One of them must accept it.
#[derive(Default)]
pub(super) struct TokenCheck {
    verifiers: Vec<Arc<TokenVerifier>>,
    /// The version of each verifier's keys at the last check.
    checked_keys: Vec<Option<u64>>,
    /// How many verifiers have rejected the token at the first check, since they are for another token.
    first_rejections: Option<usize>,
}

impl AcceptedToken {
    #[cold]
    pub(in crate::filters::access) fn new(text: &str) -> Self {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self { text: text.to_owned(), accepted_s: now.as_secs() }
    }

    /// Adds the fields for the new process of an upgrade.
    pub(super) fn describe(&self, record: &mut HandoverRecord) {
        record.set(TOKEN, &self.text);
        record.set(ACCEPTED_S, self.accepted_s);
    }

    /// The reverse of [`describe`](Self::describe).
    pub(super) fn resume(record: &HandoverRecord) -> Option<Self> {
        Some(Self { text: record.get(TOKEN)?, accepted_s: record.get(ACCEPTED_S)? })
    }
}

impl TokenCheck {
    /// Takes the verifiers of the request's routes from a new configuration.
    pub(super) fn follow(&mut self, view: &ListenerView, routes: &[CurrentRoute]) {
        let filters = routes.iter().filter_map(|route| route.route_match.filters(view));
        let verifiers: Vec<_> = filters.filter_map(|own| own.exports.tokens.clone()).collect();

        // Unchanged rules keep their verifier, so most reloads check no signature.
        if !verifiers.iter().map(Arc::as_ptr).eq(self.verifiers.iter().map(Arc::as_ptr)) {
            self.verifiers = verifiers;
            self.checked_keys.clear();
        }
    }

    /// Whether the verifiers or their keys have changed, and now reject the token.
    pub(super) fn is_revoked(&mut self, token: &AcceptedToken) -> bool {
        let keys = self.verifiers.iter().map(|verifier| verifier.keys().version());
        if keys.clone().eq(self.checked_keys.iter().copied()) {
            return false;
        }
        self.checked_keys = keys.collect();

        let accepted = Duration::from_secs(token.accepted_s);
        let verifiers = self.verifiers.iter();
        let rejections = verifiers.filter(|own| own.has_revoked(&token.text, accepted)).count();
        let first_rejections = *self.first_rejections.get_or_insert(rejections);
        rejections > first_rejections || (rejections > 0 && rejections == self.verifiers.len())
    }
}
