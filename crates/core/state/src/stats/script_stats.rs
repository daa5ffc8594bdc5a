//! Counts the calls of scripts, by the script's name, so that the counts survive changes to its code.

use std::collections::HashMap;
use std::sync::Arc;

use crossbeam_utils::CachePadded;
use evenkeel_config::Config;
use evenkeel_types::{ScriptName, WorkerId};
use parking_lot::{Mutex, MutexGuard};

use crate::counters::Counter;

/// What one worker has counted of one script.
#[derive(Debug, Default)]
pub struct ScriptCounters {
    /// Runs of its function for requests, and of that for responses.
    pub calls: [Counter; 2],
    /// By the kind of failure.
    pub failures: [Counter; 3],
    /// How long it has run, without its waits.
    pub nanoseconds: Counter,
}

/// A worker's counters, in a cache line of their own.
pub type SharedScriptCounters = Arc<CachePadded<ScriptCounters>>;

/// The counters of all scripts and workers.
#[derive(Debug, Default)]
pub struct ScriptStats(Mutex<HashMap<ScriptName, Vec<SharedScriptCounters>>>);

impl ScriptStats {
    /// For a worker that loads a script. Forgets the scripts that `config` no longer has.
    pub fn counters(
        &self,
        name: &ScriptName,
        worker: WorkerId,
        config: &Config,
    ) -> SharedScriptCounters {
        let mut all = self.lock();
        if all.len() > config.scripts.len() {
            all.retain(|own, _| config.scripts.iter().any(|script| script.name == *own));
        }

        let index = usize::from(worker.0);
        let of_script = all.entry(name.clone()).or_default();
        of_script.resize_with(of_script.len().max(index + 1), Arc::default);
        Arc::clone(&of_script[index])
    }

    /// The sum of one counter of a script over all workers.
    pub fn total(&self, name: &ScriptName, counter: &dyn Fn(&ScriptCounters) -> &Counter) -> u64 {
        let all = self.lock();
        all.get(name)
            .into_iter()
            .flatten()
            .map(|own| counter(own).read())
            .fold(0, u64::wrapping_add)
    }

    /// A panic cannot leave it inconsistent.
    fn lock(&self) -> MutexGuard<'_, HashMap<ScriptName, Vec<SharedScriptCounters>>> {
        self.0.lock()
    }
}
