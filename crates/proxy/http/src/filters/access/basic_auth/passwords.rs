//! The users of a route, with its limit on wrong passwords.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::BasicAuth;
use evenkeel_rate_limit::{Quota, Rate, RateLimitKey};
use evenkeel_state::{RateLimiter, uptime};
use evenkeel_types::Reason;

use super::shared_users::SharedUsers;
use crate::filters::access::hashing::{CheckError, PasswordCheck, Verification, attempt_limiter};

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

struct VerifyJob {
    passwords: Arc<PasswordVerifier>,
    name: String,
    password: Vec<u8>,
    client: RateLimitKey,
    /// The attempt has already been taken from the client's budget.
    is_charged: bool,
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

    /// Begins to verify a password.
    ///
    /// # Errors
    /// If too many are waiting.
    pub(super) fn check(
        self: &Arc<Self>,
        client: RateLimitKey,
        name: &str,
        password: &[u8],
    ) -> Result<PasswordCheck, Reason> {
        // A miss in the cache already shows that a guess is wrong, so a charge after the check would
        // come too late.
        let is_charged = self.shared.cache.has_user(name);
        if is_charged {
            let _ = self.attempts.take(client, uptime());
        }

        let (name, password) = (name.to_owned(), password.to_vec());
        let job = VerifyJob { passwords: Arc::clone(self), name, password, client, is_charged };
        PasswordCheck::begin(client, Box::new(job))
    }
}

impl Verification for VerifyJob {
    fn known_result(&self) -> Option<Result<(), CheckError>> {
        if !self.is_charged
            && let Err(wait) = self.passwords.attempts.left(self.client, uptime())
        {
            return Some(Err(CheckError::Exhausted(wait)));
        }
        self.passwords.is_cached(&self.name, &self.password).then_some(Ok(()))
    }

    fn verify(&self) -> bool {
        let Self { passwords, name, password, client, is_charged } = self;
        let is_right = passwords.config.users.verify(name, password);
        if is_right {
            passwords.shared.cache.add(name, password);
            passwords.shared.cache.add_user(name);
        } else if !is_charged {
            let _ = passwords.attempts.take(*client, uptime());
        }
        is_right
    }
}
