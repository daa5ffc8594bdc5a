//! Verifies passwords on a dedicated thread, because hashing is slow by design and must not block a
//! worker.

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

/// A password that a client has sent. Its methods run on the thread.
pub(super) trait Verification: Send + 'static {
    /// The result, if it needs no hashing. Earlier jobs may have verified the same password, or have used
    /// up the client's budget.
    fn known_result(&self) -> Option<Result<(), CheckError>>;

    /// Hashes the password, records the result, and returns true if the password is right.
    fn verify(&self) -> bool;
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
    verification: Box<dyn Verification>,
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

impl PasswordCheck {
    /// Begins to verify a password. Clients take turns.
    ///
    /// # Errors
    /// If too many are waiting.
    pub(super) fn begin(
        client: RateLimitKey,
        verification: Box<dyn Verification>,
    ) -> Result<Self, Reason> {
        let (result, check) = oneshot::channel();
        let job = Job { verification, queued_at: uptime(), result };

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
            let result = self.verify();
            let _ = self.result.send(result);
        }
    }

    fn verify(&self) -> Result<(), CheckError> {
        if let Some(result) = self.verification.known_result() {
            return result;
        }
        if uptime() > self.queued_at + QUEUE_TIMEOUT {
            return Err(CheckError::Rejected(Reason::Overloaded));
        }

        match self.verification.verify() {
            true => Ok(()),
            false => Err(CheckError::Rejected(Reason::CredentialsRefused)),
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
