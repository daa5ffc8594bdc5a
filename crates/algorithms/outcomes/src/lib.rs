//! What clients get, and whether a change has made that worse.
//!
//! Owns: the record of [`Outcomes`], its [`History`] for each route and pool, and the one comparison
//! of two records, which reloads, deployments, canaries and the trials of a fleet share.
//!
//! Does not know: clocks, workers, the configuration, or how a problem is worded.

mod comparison;
mod history;
mod latencies;
mod outcome;
mod period;
mod record;
mod redirects;
mod replies;
mod tally;

pub use comparison::{Regression, Symptom, Timing, Verdict, compare, evidence};
pub use history::{HISTORY_SECONDS, History, Slot};
pub use latencies::{Latencies, LatencyBucket};
pub use outcome::{ByPhase, Outcome, OutcomeClass, Phase};
pub use period::{Period, Scope, SiteKey};
pub use record::{MIN_WAIT, Outcomes};
pub use redirects::{RedirectChain, RedirectGraph};
pub use replies::UnrepliedStreak;
pub use tally::Tally;
