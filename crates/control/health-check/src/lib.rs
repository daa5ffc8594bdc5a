//! Probes targets, and reports to the registry what probes and real traffic observe.
//!
//! Owns: active probes (their timing, concurrency, and protocol or program), the interpretation of
//! probe responses, turning the data plane's signals and counters into outcomes, and periodic
//! maintenance: ending ejections and expiring affinity table entries.
//!
//! Does not know: how many failures change a target's state (that is `evenkeel-health`), which
//! target gets work, how names are resolved, where agents are connected, the proxies, or the admin
//! API.

mod active;
mod checks;
mod error;
mod maintenance;
mod on_demand;
mod passive;
mod run;
mod scheduler;
mod server_identity;
mod server_report;
mod spec;
mod stall_timeout;
#[cfg(test)]
mod tests;
mod transcript;
mod transport;
mod unanswered;

use std::sync::Arc;

use evenkeel_net::WorkerDialer;
use evenkeel_state::Registry;
use evenkeel_types::SplitMix64;

pub use checks::exec::{ProgramError, run_program, run_program_within};
pub use on_demand::{ProbeFailure, probe_now, probe_traffic_port};
pub use passive::SAMPLE_INTERVAL;
pub use scheduler::{MAX_PROBES, RECOVERY_INTERVAL};

use scheduler::TargetKind;

/// Runs probes, passive checks and maintenance until dropped, which also cancels everything it
/// started.
///
/// * In a pool with `health`, every target is probed, except emergency targets, disabled ones, and
///   names without an address. A new target is probed within 100 ms
///   ([`evenkeel_health::MAX_FIRST_PROBE_DELAY`]), then every `interval` ± 10 %. At most
///   [`MAX_PROBES`] of a pool run at the same time, and twice as many in all; others wait.
/// * Identical probes share one result. The other probes of one address are kept apart, and slow
///   down when its responses do.
/// * While a pool has no available target, those that are down are probed every
///   [`RECOVERY_INTERVAL`], if their own interval is longer. With `rise` up to 3, the first one to
///   recover then serves in less than a second (F16).
/// * Our own problems are not held against targets: if we are out of descriptors or local ports, or
///   this thread was stalled for a quarter of a probe's timeout, a failure is not counted (F35,
///   F37, F38). Time is monotonic, so a clock that jumps has no effect (F41).
/// * Agents are reached through `dialer`. While an agent is unreachable, as during a migration, no
///   failure is counted against it.
///
/// `seed` spreads the probes in time. Run this on the control plane's runtime, once per registry,
/// because the data plane's signal channel can be taken only once.
pub async fn run(registry: Arc<Registry>, seed: u64, dialer: WorkerDialer) {
    tokio::join!(
        active::probe(&registry, TargetKind::Others, SplitMix64::new(seed), dialer.clone()),
        active::probe(&registry, TargetKind::Agents, SplitMix64::new(!seed), dialer),
        passive::forward_signals(&registry),
        passive::sample(&registry),
        maintenance::poll(&registry),
        maintenance::expire_affinity(&registry),
    );
}
