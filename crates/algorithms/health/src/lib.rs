//! Decides whether a target is up, down or ejected, and why.
//!
//! Owns: health state from consecutive probe results with flap damping, whose fault a failure
//! is, ejection based on real traffic with backoff, circuit breakers, the limits that keep ejection from emptying a pool,
//! probe jitter, the retry budget, the test of a canary, and the order in which recently failed
//! addresses are dialed.
//!
//! Does not know: probes, sockets, HTTP, addresses, weights, clocks or randomness. `now` is the
//! monotonic time since an arbitrary start, random bits are arguments, and a target is whatever key
//! the caller uses for it.
//!
//! ```
//! use std::time::Duration;
//! use evenkeel_types::Reason;
//! use evenkeel_health::{HealthPolicy, HealthState, Outcome, PoolHealth, ProbePolicy};
//!
//! let probe = Some(ProbePolicy { rise: 2, fall: 2 });
//! let policy = HealthPolicy { probe, ..HealthPolicy::default() };
//! let mut health = PoolHealth::new(policy);
//! let second = Duration::from_secs;
//! health.insert("db1", second(0));
//! health.handle("db1", Outcome::ProbeOk, second(0));
//! health.handle("db1", Outcome::ProbeFailed(Reason::ProbeRefused), second(1));
//! let transition = health.handle("db1", Outcome::ProbeFailed(Reason::ProbeRefused), second(2));
//! assert_eq!(transition.map(|t| t.to), Some(HealthState::Down { reason: Reason::ProbeRefused }));
//! ```

mod adaptive_concurrency;
mod canary;
mod failed_addrs;
mod fault;
mod jitter;
mod passive;
mod percentile;
mod policy;
mod pool;
mod retry_budget;
mod rise_fall;
mod server_report;
#[cfg(test)]
mod simulation;
mod sliding_window;
mod slow_start;
mod state;
mod target;

pub use adaptive_concurrency::{AdaptiveLimit, LatencySums};
pub use canary::BadShare;
pub use failed_addrs::FailedAddrs;
pub use fault::refusals::{MIN_TEST_INTERVAL, RefusalStreak};
pub use fault::replies::ReplyHistory;
pub use fault::silence::Silence;
pub use fault::streak::Streak;
pub use fault::unreplied::UnrepliedStreak;
pub use fault::{Failure, FailureClass, Fault, FaultPolicy, FaultRecord, Page, TargetRecord};
pub use jitter::{MAX_FIRST_PROBE_DELAY, first_probe_delay, probe_delay, retry_delay};
pub use passive::timeouts::{Activity, Timeout, TimeoutCause};
pub use percentile::percentile;
pub use policy::{BreakerPolicy, HealthPolicy, PassivePolicy, ProbePolicy};
pub use pool::PoolHealth;
pub use retry_budget::RetryBudget;
pub use server_report::ServerReport;
pub use slow_start::SlowStart;
pub use state::{HealthState, Outcome, Penalty, Transition};
