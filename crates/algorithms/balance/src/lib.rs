//! Chooses the target for the next request or connection: a pure function of a table, the live
//! loads and a ticket. Each algorithm has its own file and serves TCP and HTTP alike.
//!
//! Owns: the algorithms and their names, their precomputed tables, the hashes that nodes agree on,
//! and the order in which alternatives are tried if the chosen target has no capacity.
//!
//! Does not know: clocks, sockets, HTTP, target addresses (only their hashes), why a target is
//! down, where the sequence and random bits of a [`PickContext`] come from, or how [`Loads`] are
//! counted.
//!
//! The control plane builds an immutable table for each set of candidates. [`pick`] reads it from
//! any number of threads, without locks or allocations.
//!
//! | algorithm | a pick costs | sticks to |
//! |---|---|---|
//! | round-robin, random, p2c, peak-ewma, auto | O(1) | – |
//! | least-connections | O(targets) | – |
//! | ip-hash, ip-port-hash | O(log ring) | client address (and port) |
//! | consistent-hash | O(log ring), plus O(targets) when the first is busy | client address |
//! | maglev | O(1) | client address |
//! | rendezvous | O(targets) | client address |
//! | first | O(targets that are full) | – |
//!
//! If targets have no capacity, every algorithm tries a bounded number of alternatives in its own
//! order, then each target once. So an admitted target is always found, in O(targets).

mod algorithm;
mod candidate;
mod hash;
mod history;
mod load;
mod logarithm;
mod member;
mod pick_context;
mod ring;
mod scan;
mod schedule;
mod slow_start;
mod strategies;
mod subset;
mod table;
mod virtual_time;
mod weight_scaling;

#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod scenario_tests;
#[cfg(test)]
mod search;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod testing;

pub use algorithm::{Algorithm, HashKey, UnknownAlgorithm};
pub use candidate::{Candidate, TargetIndex};
pub use hash::{hash_bytes, hash_ip, hash_ip_port, hash_target};
pub use history::{AttemptOutcome, ResponseHistory};
pub use pick_context::{Loads, PickContext};
pub use strategies::custom::Picker;
pub use strategies::maglev::{MAGLEV_ENTRIES, maglev_table};
pub use table::{Table, build, build_custom, pick};
pub use weight_scaling::{fitted_weights, reduced_weights};
