//! Verifies passwords on a dedicated thread, because hashing is slow by design and must not block a
//! worker.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use evenkeel_config::{BasicAuth, ClientKey, RateLimit};
use evenkeel_net::rt::oneshot;
use evenkeel_rate_limit::{Quota, Rate, RateLimitKey};
use evenkeel_state::{RateLimiter, uptime};
use evenkeel_types::Reason;
use parking_lot::{Condvar, Mutex};

use super::fair_queue::FairQueue;
use super::shared_users::SharedUsers;

/// A password that has waited this long is not hashed any more.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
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

/// A password that is being verified.
#[derive(Debug)]
pub(super) struct PasswordCheck(oneshot::Receiver<Result<(), CheckError>>);

/// Why a password was not accepted.
#[derive(Debug)]
pub(super) enum CheckError {
    /// The client has sent too many wrong ones, and may try again after this time.
    Exhausted(Duration),
    Rejected(Reason),
}

struct VerifyJob {
    passwords: Arc<PasswordVerifier>,
    name: String,
    password: Vec<u8>,
    client: RateLimitKey,
    queued_at: Duration,
    result: oneshot::Sender<Result<(), CheckError>>,
}

/// What workers share with the thread.
struct Jobs {
    queue: Mutex<FairQueue<VerifyJob>>,
    added: Condvar,
}

impl PasswordVerifier {
    pub(super) fn new(config: &BasicAuth, now: Duration) -> Self {
        let attempts = RateLimit {
            max_delay: None,
            shared: false,
            key: ClientKey::Address,
            quota: ATTEMPT_QUOTA,
        };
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
        let (result, check) = oneshot::channel();
        let job = VerifyJob {
            passwords: Arc::clone(self),
            name: name.to_owned(),
            password: password.to_vec(),
            client,
            queued_at: uptime(),
            result,
        };

        let jobs = jobs().ok_or(Reason::Overloaded)?;
        if !jobs.queue.lock().push(client, job) {
            return Err(Reason::Overloaded);
        }
        jobs.added.notify_one();
        Ok(PasswordCheck(check))
    }
}

impl PasswordCheck {
    /// Waits for the result.
    ///
    /// # Errors
    /// If the user does not exist or has another password.
    pub(super) async fn result(self) -> Result<(), CheckError> {
        self.0.await.unwrap_or(Err(CheckError::Rejected(Reason::Internal)))
    }
}

impl VerifyJob {
    fn run(self) {
        // Nothing is verified for a client that has left.
        if !self.result.is_closed() {
            let result = self.verify();
            let _ = self.result.send(result);
        }
    }

    fn verify(&self) -> Result<(), CheckError> {
        let Self { passwords, name, password, client, .. } = self;
        // A browser sends several requests before it has the first response, so an earlier job may
        // have verified this password.
        if passwords.is_cached(name, password) {
            return Ok(());
        }

        // Earlier jobs may also have used up the budget.
        let now = uptime();
        passwords.attempts.left(*client, now).map_err(CheckError::Exhausted)?;
        if now > self.queued_at + QUEUE_TIMEOUT {
            return Err(CheckError::Rejected(Reason::Overloaded));
        }

        if !passwords.config.users.verify(name, password) {
            let _ = passwords.attempts.take(*client, uptime());
            return Err(CheckError::Rejected(Reason::CredentialsRefused));
        }
        passwords.shared.cache.add(name, password);
        Ok(())
    }
}

impl Jobs {
    fn next(&self) -> VerifyJob {
        let mut queue = self.queue.lock();
        loop {
            match queue.pop() {
                Some(job) => return job,
                None => self.added.wait(&mut queue),
            }
        }
    }
}

/// Starts the thread on first use; `None` if the system has no thread left.
fn jobs() -> Option<&'static Jobs> {
    static JOBS: OnceLock<Option<Arc<Jobs>>> = OnceLock::new();
    let begin = || {
        let jobs = Arc::new(Jobs { queue: Mutex::new(FairQueue::new()), added: Condvar::new() });
        let own = Arc::clone(&jobs);
        let work = move || {
            loop {
                // A panic fails only this job.
                let _ = catch_unwind(AssertUnwindSafe(|| own.next().run()));
            }
        };
        thread::Builder::new().name("passwords".into()).spawn(work).ok().map(|_| jobs)
    };
    JOBS.get_or_init(begin).as_deref()
}
