//! One cache of verified passwords for all routes with the same users file.

use std::collections::BTreeMap;
use std::hash::RandomState;
use std::sync::{Arc, Weak};

use evenkeel_auth::{CredentialCache, Users};
use evenkeel_config::BasicAuth;
use parking_lot::Mutex;

/// The latest content of each file that a route uses. Requests never lock it.
static BY_FILE: Mutex<BTreeMap<String, Weak<SharedUsers>>> = Mutex::new(BTreeMap::new());

/// The content of a users file, and the passwords that were verified against it.
#[derive(Debug)]
pub(super) struct SharedUsers {
    pub(super) users: Arc<Users>,
    pub(super) cache: CredentialCache,
}

impl SharedUsers {
    /// The users of a route. A changed file gets an empty cache, so that old passwords end.
    pub(super) fn of(config: &BasicAuth) -> Arc<Self> {
        let name = config.file.clone().unwrap_or_else(|| format!("{:?}", config.hashes));
        let mut by_file = BY_FILE.lock();
        let known = by_file.get(&name).and_then(Weak::upgrade);
        if let Some(known) = known.filter(|known| known.users == config.users) {
            return known;
        }
        let keys = [RandomState::new(), RandomState::new()];
        let cache = CredentialCache::new(keys, config.users.len());
        let shared = Arc::new(Self { users: Arc::clone(&config.users), cache });
        // Removing unused entries only at these sizes keeps the cost per file low.
        if by_file.len().is_power_of_two() {
            by_file.retain(|_, known| known.strong_count() > 0);
        }
        by_file.insert(name, Arc::downgrade(&shared));
        shared
    }
}
