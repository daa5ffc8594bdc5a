//! A cache of verified credentials, so that only a user's first request pays for the password hash.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// With this many slots, few users share one.
const SLOTS_PER_USER: usize = 16;
/// No user has this name, since a colon ends a name.
const USER_MARK: &str = ":";
const MIN_SLOTS: usize = 1 << 10;
const MAX_SLOTS: usize = 1 << 18;

/// Remembers credentials by a keyed hash (SipHash) of 128 bits, from which they cannot be derived.
/// All workers share it without a lock.
#[derive(Debug)]
pub struct CredentialCache {
    keys: [RandomState; 2],
    /// A newer user may evict another, whose next request is verified again. Concurrent writes to a
    /// slot may mix their halves, which then match no credentials.
    slots: Box<[[AtomicU64; 2]]>,
}

impl CredentialCache {
    /// An empty cache for this many users. The keys must be random.
    pub fn new(keys: [RandomState; 2], users: usize) -> Self {
        let count = users.saturating_mul(SLOTS_PER_USER).clamp(MIN_SLOTS, MAX_SLOTS);
        Self { keys, slots: (0..count).map(|_| Default::default()).collect() }
    }

    /// Remembers verified credentials.
    pub fn add(&self, name: &str, password: &[u8]) {
        let [first, second] = self.tag(name, password);
        let slot = &self.slots[first as usize % self.slots.len()];
        slot[0].store(first, Relaxed);
        slot[1].store(second, Relaxed);
    }

    /// Whether these credentials have been verified.
    pub fn has(&self, name: &str, password: &[u8]) -> bool {
        let [first, second] = self.tag(name, password);
        let slot = &self.slots[first as usize % self.slots.len()];
        slot[0].load(Relaxed) == first && slot[1].load(Relaxed) == second
    }

    /// Remembers that this user has verified credentials.
    pub fn add_user(&self, name: &str) {
        self.add(USER_MARK, name.as_bytes());
    }

    /// Whether a hit or a miss of [`Self::has`] tells something about this user's password.
    pub fn has_user(&self, name: &str) -> bool {
        self.has(USER_MARK, name.as_bytes())
    }

    fn tag(&self, name: &str, password: &[u8]) -> [u64; 2] {
        // Zeros mark an empty slot.
        [self.keys[0].hash_one((name, password)) | 1 << 63, self.keys[1].hash_one((name, password))]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_identical_credentials_hit_the_cache() {
        let cache = CredentialCache::new([RandomState::new(), RandomState::new()], 1);
        assert!(!cache.has("anna", b"secret"));
        cache.add("anna", b"secret");
        assert!(cache.has("anna", b"secret"));
        for (name, password) in
            [("anna", "secret2"), ("annas", "ecret"), ("", "annasecret"), ("otto", "secret")]
        {
            assert!(!cache.has(name, password.as_bytes()), "{name}");
        }
    }
}
