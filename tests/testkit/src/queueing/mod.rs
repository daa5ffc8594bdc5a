//! Servers with queues under open-loop load, for comparing balancing algorithms. The same model runs
//! in virtual time in tests, and behind real proxies in the benchmark.

mod scenario;
mod servers;
mod simulation;

pub use scenario::{Arrival, Disturbance, SCENARIOS, Scenario};
pub use servers::{Completion, Servers};
pub use simulation::{Ideal, Outcome, Policy, simulate};
