//! Verifies passwords on a dedicated thread, because hashing is slow by design and must not block a
//! worker.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use evenkeel_config::{BasicAuth, ClientKey, RateLimit};
use evenkeel_net::rt::oneshot;
use evenkeel_rate_limit::{Quota, Rate};
use evenkeel_state::RateLimiter;
use evenkeel_types::Reason;

use super::shared_users::SharedUsers;

/// How many passwords may wait: three seconds' worth.
const MAX_PENDING_CHECKS: usize = 64;
/// The rate at which each client may have passwords verified. The thread manages about twenty per
/// second, and a whole office may reconnect at the same moment.
const ATTEMPT_QUOTA: Quota = Quota { rate: Rate::per_second(5), burst: 50 };

/// The users of a route.
#[derive(Debug)]
pub(super) struct PasswordVerifier {
    /// As configured.
    pub(super) config: BasicAuth,
    shared: Arc<SharedUsers>,
    attempts: RateLimiter,
}

/// A password that is being verified.
#[derive(Debug)]
pub(super) struct PasswordCheck(oneshot::Receiver<bool>);

struct VerifyJob {
    passwords: Arc<PasswordVerifier>,
    name: String,
    password: Vec<u8>,
    result: oneshot::Sender<bool>,
}

impl PasswordVerifier {
    pub(super) fn new(config: &BasicAuth, now: Duration) -> Self {
        let attempts = RateLimit { shared: false, key: ClientKey::Address, quota: ATTEMPT_QUOTA };
        let shared = SharedUsers::of(config);
        Self {
            config: BasicAuth { users: Arc::clone(&shared.users), ..config.clone() },
            shared,
            attempts: RateLimiter::new(&attempts, None, now),
        }
    }

    /// Whether this is a user whose password has been verified before.
    pub(super) fn is_cached(&self, name: &str, password: &[u8]) -> bool {
        self.shared.cache.has(name, password)
    }

    /// The per-client limit on verifications. Check it before calling [`PasswordVerifier::check`].
    pub(super) fn attempts(&self) -> &RateLimiter {
        &self.attempts
    }

    /// Begins to verify a password.
    ///
    /// # Errors
    /// If too many are waiting.
    pub(super) fn check(
        self: &Arc<Self>,
        name: &str,
        password: &[u8],
    ) -> Result<PasswordCheck, Reason> {
        let (result, check) = oneshot::channel();
        let job = VerifyJob {
            passwords: Arc::clone(self),
            name: name.to_owned(),
            password: password.to_vec(),
            result,
        };
        let queue = queue().ok_or(Reason::Overloaded)?;
        queue.try_send(job).map_err(|_| Reason::Overloaded)?;
        Ok(PasswordCheck(check))
    }
}

impl PasswordCheck {
    /// Waits for the result.
    ///
    /// # Errors
    /// If the user does not exist or has another password.
    pub(super) async fn result(self) -> Result<(), Reason> {
        match self.0.await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Reason::CredentialsRefused),
            Err(_) => Err(Reason::Internal),
        }
    }
}

impl VerifyJob {
    fn run(self) {
        let Self { passwords, name, password, result } = self;
        if result.is_closed() {
            // The client has left.
            return;
        }
        // A browser sends several requests before it has the first response, so an earlier job may
        // have verified this password.
        let is_right = passwords.is_cached(&name, &password)
            || passwords.config.users.verify(&name, &password);
        if is_right {
            passwords.shared.cache.add(&name, &password);
        }
        let _ = result.send(is_right);
    }
}

/// The thread's queue; `None` if the system has no thread left.
fn queue() -> Option<&'static SyncSender<VerifyJob>> {
    static QUEUE: OnceLock<Option<SyncSender<VerifyJob>>> = OnceLock::new();
    let begin = || {
        let (queue, jobs) = sync_channel::<VerifyJob>(MAX_PENDING_CHECKS);
        let work = move || {
            for job in jobs {
                // A panic fails only this job.
                let _ = catch_unwind(AssertUnwindSafe(|| job.run()));
            }
        };
        thread::Builder::new().name("passwords".into()).spawn(work).ok().map(|_| queue)
    };
    QUEUE.get_or_init(begin).as_ref()
}
