//! The users of a route, with its limit on wrong passwords.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::BasicAuth;
use evenkeel_rate_limit::{Quota, Rate, RateLimitKey};
use evenkeel_state::RateLimiter;
use evenkeel_types::Reason;

use super::shared_users::SharedUsers;
use crate::filters::access::hashing::{Guess, PasswordCheck, attempt_limiter};

/// The rate at which each client may send wrong passwords. The thread verifies about twenty per
/// second.
const ATTEMPT_QUOTA: Quota = Quota { rate: Rate::per_second(5), burst: 50 };

/// The users of a route.
#[derive(Debug)]
pub(super) struct PasswordVerifier {
    /// As configured.
    pub(super) config: BasicAuth,
    shared: Arc<SharedUsers>,
    attempts: RateLimiter,
}

/// A name and a password. They are borrowed until they have to wait for the hash.
pub(super) struct Attempt<'a> {
    passwords: Cow<'a, Arc<PasswordVerifier>>,
    name: Cow<'a, str>,
    password: Cow<'a, [u8]>,
    client: RateLimitKey,
}

impl PasswordVerifier {
    pub(super) fn new(config: &BasicAuth, now: Duration) -> Self {
        let shared = SharedUsers::of(config);
        Self {
            config: BasicAuth { users: Arc::clone(&shared.users), ..config.clone() },
            shared,
            attempts: attempt_limiter(ATTEMPT_QUOTA, now),
        }
    }

    /// Whether this is a user whose password has been verified before.
    pub(super) fn is_cached(&self, name: &str, password: &[u8]) -> bool {
        self.shared.cache.has(name, password)
    }

    /// The per-client limit on wrong passwords.
    pub(super) fn attempts(&self) -> &RateLimiter {
        &self.attempts
    }
}

impl<'a> Attempt<'a> {
    pub(super) fn new(
        passwords: &'a Arc<PasswordVerifier>,
        client: RateLimitKey,
        name: &'a str,
        password: &'a [u8],
    ) -> Self {
        let passwords = Cow::Borrowed(passwords);
        Self { passwords, name: name.into(), password: password.into(), client }
    }

    /// Begins to verify the password.
    ///
    /// # Errors
    /// If too many are waiting.
    pub(super) fn check(self) -> Result<PasswordCheck, Reason> {
        let owned = Attempt {
            passwords: Cow::Owned(self.passwords.into_owned()),
            name: self.name.into_owned().into(),
            password: self.password.into_owned().into(),
            client: self.client,
        };
        PasswordCheck::begin(self.client, owned)
    }
}

impl Guess for Attempt<'_> {
    fn admit(&self, now: Duration) -> Result<(), Duration> {
        self.passwords.attempts.left(self.client, now).map(drop)
    }

    fn charge(&self, now: Duration) {
        let _ = self.passwords.attempts.take(self.client, now);
    }

    fn is_cached(&self) -> bool {
        self.passwords.is_cached(&self.name, &self.password)
    }

    fn is_user_cached(&self) -> bool {
        self.passwords.shared.cache.has_user(&self.name)
    }

    fn verify(&self) -> bool {
        let is_right = self.passwords.config.users.verify(&self.name, &self.password);
        if is_right {
            self.passwords.shared.cache.add(&self.name, &self.password);
            self.passwords.shared.cache.add_user(&self.name);
        }
        is_right
    }
}
