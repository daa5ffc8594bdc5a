//! Whether a failure is the fault of its target, of one client, or of one page.
//!
//! **A failure counts against its target once both its client and its page are ruled out.**
//!
//! | Cause | It is ruled out once |
//! |---|---|
//! | The client | A second client fails there, unless its URL is another one that keeps failing. |
//! | | It succeeds on another target. |
//! | | It succeeds on this target, and its URL has worked. That finds a target that fails in part. |
//! | | It is the only one, or is unknown. |
//! | | The target has failed 20 times in a row, and the URL has worked. |
//! | The page | A second page fails there. A URL that fails repeatedly and is not known to work is none. |
//! | | Its URL works on another target. |
//! | | Its path works on another target, and its URL has failed on none. |
//! | | It is the only one. |
//! | | The targets take turns, and it fails only here, 20 times in a row, or 10 without a whole response. |
//!
//! [`FaultPolicy::max_streak`] rules out both for a URL that has failed on no other target.
//!
//! If no other traffic decides, a long [`Streak`] sends the failing requests elsewhere.
//!
//! A success takes no lock, unless its client or page is still in doubt.

mod failures;
pub(crate) mod refusals;
pub(crate) mod replies;
mod served;
pub(crate) mod silence;
#[cfg(test)]
mod simulation;
pub(crate) mod streak;
#[cfg(test)]
mod tests;
pub(crate) mod unreplied;

use std::num::NonZeroU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use evenkeel_types::TargetId;

use self::failures::Failures;
use self::refusals::RefusalStreak;
use self::replies::ReplyHistory;
use self::served::Served;
use self::silence::Silence;
use self::streak::Streak;

/// The hashes of what a request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Page {
    /// The method, the host and the path.
    pub path: u32,
    /// The same with the query.
    pub url: NonZeroU32,
}

/// A failed attempt.
#[derive(Debug, Clone, Copy)]
pub struct Failure {
    /// Where it has failed.
    pub target: TargetId,
    /// How it has failed.
    pub class: FailureClass,
    /// The hash of its client. An unknown client is ruled out.
    pub client: Option<NonZeroU32>,
    /// What it has asked for.
    pub page: Page,
}

/// How an attempt has failed after its target got the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureClass {
    /// A 5xx response, or a gRPC failure in a response head.
    Error,
    /// A response that is missing or malformed.
    NoResponse,
    /// A body that breaks off.
    BrokenBody,
    /// A gRPC failure in the trailers.
    FailedCall,
}

/// The keys of a pool that bear on a verdict.
#[derive(Debug, Clone, Copy, Default)]
pub struct FaultPolicy {
    /// The targets take turns, so a page that fails on only one of them is probably not the cause.
    pub takes_turns: bool,
    /// From so many 5xx responses or gRPC failures on, a [`Streak`] is long; 0: never.
    pub long_error_streak: u16,
    /// The same for missing and broken responses.
    pub long_broken_streak: u16,
    /// The operator has chosen that this many failures in a row suffice.
    pub max_streak: Option<u16>,
}

/// Whose fault a failure is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Its client or its page may be the cause.
    Unknown,
    /// It counts against its target.
    Target {
        /// The failures of the same class and streak that were in doubt so far, and now count too.
        earlier: u32,
    },
}

/// What the attempts of a pool have shown.
#[derive(Debug, Default)]
pub struct FaultRecord {
    served: Served,
    /// One bit for each client that is in doubt, and in the upper half for each page.
    suspects: AtomicU64,
    failures: Mutex<Failures>,
}

/// The part of the record that belongs to one target. Workers race without a lock, which can misjudge
/// one streak.
#[derive(Debug, Default)]
pub struct TargetRecord {
    /// The failures since the last good response head.
    failed_heads: Streak,
    /// The failures after a head since the last complete response.
    failed_bodies: Streak,
    is_at_fault: AtomicBool,
    /// Its responses in place of another target since the last sample, if they are no evidence.
    pub substitutions: AtomicU64,
    /// Whether it has been turning its clients away.
    pub refusals: RefusalStreak,
    /// On which TCP connections it has replied.
    pub replies: ReplyHistory,
    /// Whether it has stopped replying on TCP connections.
    pub silence: Silence,
}

impl FaultRecord {
    /// Whether a success could rule something out.
    #[inline]
    pub fn has_suspects(&self) -> bool {
        self.suspects.load(Relaxed) != 0
    }

    /// Records that `target` has begun a good response for this client. While there are no suspects,
    /// a sample of the successes suffices.
    pub fn record_served_client(&self, target: TargetId, client: NonZeroU32) {
        self.served.add_client(client);
        self.compare(client_bit(client), &|failures| failures.compare_client(target, client));
    }

    /// Like [`Self::record_served_client`], for a response that is complete.
    pub fn record_served_page(&self, target: TargetId, page: Page) {
        self.served.add_url(page.url);
        self.compare(page_bit(page), &|failures| failures.compare_page(target, page));
    }

    /// Records a failure of the target that has the record `own`, and decides whose fault it is.
    pub fn record_failure(
        &self,
        failure: Failure,
        own: &TargetRecord,
        policy: FaultPolicy,
        now: Duration,
    ) -> Fault {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);

        let streak =
            if failure.class.is_after_head() { &own.failed_bodies } else { &own.failed_heads };
        let length = streak.extend(failure, policy, now);

        let fault = failures.add(failure, length, &self.served, policy, now);
        self.suspects.store(failures.suspects(), Relaxed);

        if failure.class == FailureClass::Error && fault != Fault::Unknown {
            own.is_at_fault.store(true, Relaxed);
        }
        fault
    }

    /// A success never waits for the lock, since the next one shows the same.
    fn compare(&self, bit: u64, compare: &dyn Fn(&mut Failures)) {
        if self.suspects.load(Relaxed) & bit != 0
            && let Ok(mut failures) = self.failures.try_lock()
        {
            compare(&mut failures);
            self.suspects.store(failures.suspects(), Relaxed);
        }
    }
}

impl TargetRecord {
    /// Whether its latest responses are errors that count against it.
    pub fn is_at_fault(&self) -> bool {
        self.is_at_fault.load(Relaxed)
    }

    /// Whether some requests avoid the target.
    #[inline]
    pub fn has_long_streak(&self) -> bool {
        self.failed_heads.is_long() || self.failed_bodies.is_long()
    }

    /// The streak because of which this request avoids the target.
    pub fn streak_for(&self, client: Option<NonZeroU32>, page: Page) -> Option<&Streak> {
        self.streaks().into_iter().find(|streak| streak.applies_to(client, page))
    }

    /// Records that another target has served a request which has avoided this one.
    /// `is_evidence`: that success counts like any other.
    pub fn record_substitute(&self, is_evidence: bool) {
        self.streaks().into_iter().for_each(|streak| streak.record_substitute(is_evidence));
    }

    /// Whether it goes on failing requests that another target serves.
    pub fn is_avoided(&self) -> bool {
        self.streaks().into_iter().any(Streak::is_confirmed)
    }

    fn streaks(&self) -> [&Streak; 2] {
        [&self.failed_heads, &self.failed_bodies]
    }

    /// Records a response head that is no failure.
    #[inline]
    pub fn record_good_head(&self) {
        if self.failed_heads.end() {
            self.is_at_fault.store(false, Relaxed);
        }
    }

    /// Records a complete response that is no failure.
    #[inline]
    pub fn record_good_body(&self) {
        self.failed_bodies.end();
    }

    /// Forgets the streaks, so that their failures are not counted later. A long one lasts until a success,
    /// since broken targets that take turns at being ejected would otherwise lose as many requests each time.
    pub fn clear(&self) {
        if !self.has_long_streak() {
            self.record_good_head();
            self.record_good_body();
        }

        self.replies.clear();
        self.silence.end_streak();
        self.refusals.end();
    }
}

impl FailureClass {
    /// The next good head would end a streak of these every time, so they have their own.
    fn is_after_head(self) -> bool {
        matches!(self, Self::BrokenBody | Self::FailedCall)
    }
}

fn client_bit(client: NonZeroU32) -> u64 {
    1 << (client.get() % 32)
}

fn page_bit(page: Page) -> u64 {
    1 << (32 + page.path % 32)
}
