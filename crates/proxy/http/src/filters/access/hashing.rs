//! Verifies passwords on a dedicated thread, because hashing is slow by design and must not block a
//! worker.
//!
//! A guess meets the client's budget, then the cache of verified passwords, and then the hash. It is
//! charged as soon as the client can tell that it is wrong: at the miss if the user's password is
//! cached, and otherwise after the hash.

mod fair_queue;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use evenkeel_config::{ClientKey, RateLimit};
use evenkeel_net::rt::oneshot;
use evenkeel_rate_limit::{Quota, RateLimitKey};
use evenkeel_state::{RateLimiter, uptime};
use evenkeel_types::Reason;
use parking_lot::{Condvar, Mutex};

use self::fair_queue::FairQueue;

/// A password that has waited this long is not hashed any more.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// A password that a client has sent, with the budgets and the cache that apply to it.
pub(super) trait Guess {
    /// Checks that the budgets allow another wrong password.
    ///
    /// # Errors
    /// How long the client must wait.
    fn admit(&self, now: Duration) -> Result<(), Duration>;

    /// Takes one wrong password from the budgets.
    fn charge(&self, now: Duration);

    /// Returns true if this password has been verified before.
    fn is_cached(&self) -> bool;

    /// Returns true if any password of this user is cached.
    fn is_user_cached(&self) -> bool;

    /// Hashes the password. If it is right, caches it and returns true.
    fn verify(&self) -> bool;
}

/// A password attempt that was not in the cache of verified passwords.
pub(super) struct Miss<G: ?Sized> {
    is_charged: bool,
    guess: G,
}

/// A password that is being verified.
#[derive(Debug)]
pub(super) struct PasswordCheck(oneshot::Receiver<Result<(), CheckError>>);

/// Why a password was not accepted.
#[derive(Debug)]
pub(super) enum CheckError {
    /// There have been too many wrong ones, and the client may try again after this time.
    Exhausted(Duration),
    Rejected(Reason),
}

struct Job {
    miss: Box<Miss<dyn Guess + Send>>,
    queued_at: Duration,
    result: oneshot::Sender<Result<(), CheckError>>,
}

/// What workers share with the thread.
struct Jobs {
    queue: Mutex<FairQueue<Job>>,
    added: Condvar,
}

/// A limit on wrong passwords.
pub(super) fn attempt_limiter(quota: Quota, now: Duration) -> RateLimiter {
    let limit = RateLimit { max_delay: None, shared: false, key: ClientKey::Address, quota };
    RateLimiter::new(&limit, None, now)
}

/// Returns true if the password is known to be right. The budget comes first, since a client without
/// one could otherwise go on guessing, and only the right password would get another response.
///
/// # Errors
/// How long the client must wait.
pub(super) fn is_known(guess: &(impl Guess + ?Sized), now: Duration) -> Result<bool, Duration> {
    guess.admit(now)?;
    Ok(guess.is_cached())
}

impl<G: Guess> Miss<G> {
    pub(super) fn new(guess: G, now: Duration) -> Self {
        let is_charged = guess.is_user_cached();
        if is_charged {
            guess.charge(now);
        }
        Self { is_charged, guess }
    }
}

impl<G: Guess + ?Sized> Miss<G> {
    /// Decides about a guess that was queued at `queued_at`. Earlier jobs may have verified the same
    /// password, or have used up the budget.
    pub(super) fn resolve(&self, queued_at: Duration, now: Duration) -> Result<(), CheckError> {
        let is_known = match self.is_charged {
            true => self.guess.is_cached(),
            false => is_known(&self.guess, now).map_err(CheckError::Exhausted)?,
        };
        if is_known {
            return Ok(());
        }
        if now > queued_at + QUEUE_TIMEOUT {
            return Err(CheckError::Rejected(Reason::Overloaded));
        }

        if self.guess.verify() {
            return Ok(());
        }
        if !self.is_charged {
            self.guess.charge(now);
        }
        Err(CheckError::Rejected(Reason::CredentialsRefused))
    }
}

impl PasswordCheck {
    /// Begins to verify a password. Clients take turns.
    ///
    /// # Errors
    /// If too many are waiting.
    pub(super) fn begin(
        client: RateLimitKey,
        guess: impl Guess + Send + 'static,
    ) -> Result<Self, Reason> {
        let now = uptime();
        let (result, check) = oneshot::channel();
        let job = Job { miss: Box::new(Miss::new(guess, now)), queued_at: now, result };

        let jobs = jobs().ok_or(Reason::Overloaded)?;
        if !jobs.queue.lock().push(client, job) {
            return Err(Reason::Overloaded);
        }
        jobs.added.notify_one();
        Ok(Self(check))
    }

    /// Waits for the result.
    ///
    /// # Errors
    /// If the user does not exist or has another password.
    pub(super) async fn result(self) -> Result<(), CheckError> {
        self.0.await.unwrap_or(Err(CheckError::Rejected(Reason::Internal)))
    }
}

impl CheckError {
    pub(super) fn reason(&self) -> Reason {
        match self {
            Self::Exhausted(_) => Reason::RateLimited,
            Self::Rejected(reason) => *reason,
        }
    }
}

impl Job {
    fn run(self) {
        // Nothing is verified for a client that has left.
        if !self.result.is_closed() {
            let result = self.miss.resolve(self.queued_at, uptime());
            let _ = self.result.send(result);
        }
    }
}

impl Jobs {
    fn next(&self) -> Job {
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
