//! Rate limits per client: how many requests each may make, counted exactly over all workers
//! without a lock.
//!
//! Owns: the text form of rates, a client's budget (GCRA, the generic cell rate algorithm), the
//! table of clients with a partly used budget, how table keys are derived, and what nodes tell each
//! other of their requests (`rounds`). `bandwidth` divides a data rate among clients.
//!
//! Does not know: HTTP, listeners, clocks or randomness. `now` is the monotonic time since an
//! arbitrary start, and the secret seed of the keys is an argument.
//!
//! ```
//! use std::time::Duration;
//! use evenkeel_rate_limit::{BudgetTable, GcraClock, KeyHasher, Quota};
//!
//! let quota = Quota { rate: "10/s".parse().unwrap(), burst: 2 };
//! let clock = GcraClock::new(quota, Duration::ZERO);
//! let table = BudgetTable::default();
//! let client = KeyHasher::new(0x5eed).of_address("192.0.2.7".parse().unwrap());
//!
//! let now = Duration::from_secs(1);
//! assert!(table.take(&clock, client, now).is_ok());
//! assert!(table.take(&clock, client, now).is_ok());
//! let wait = table.take(&clock, client, now).unwrap_err();
//! assert!(table.take(&clock, client, now + wait).is_ok());
//! ```

mod atomic;
mod bandwidth;
mod gcra;
mod key;
mod rate;
mod rounds;
#[cfg(test)]
mod simulation;
mod table;

pub use bandwidth::{BandwidthLimit, ByteRates, Direction, Ticket, URGENT_BYTES};
pub use gcra::GcraClock;
pub use key::{KeyHasher, RateLimitKey};
pub use rate::{ParseRateError, Quota, Rate};
pub use rounds::{Charge, Round, RoundAge};
pub use table::{BudgetTable, UsedBudget};
