//! The Lua states of one worker, one for each script that its requests have used.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use evenkeel_config::{OnFilterError, Script};
use evenkeel_net::budget::{self, Work};
use evenkeel_script::{
    Call, Clock, FailureKind, Input, Instance, Level, Message, RequestState, ScriptError, Step,
};
use evenkeel_state::{Limit, SharedScriptCounters, Worker, uptime};
use evenkeel_types::Reason;
use tracing::{debug, error, info, warn};

use crate::log_budget::LogBudget;
use crate::type_map::{PerWorker, WorkerState};

/// The clocks of this machine.
pub const SCRIPT_CLOCK: Clock = Clock {
    monotonic: uptime,
    cpu_time: evenkeel_net::thread_cpu_time,
    unix_time: || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
};

/// The name by which log filters select the messages of scripts.
const LOG_TARGET: &str = "evenkeel_script";
/// Loading may take long, so a script that has failed to load is not tried for each request.
const LOAD_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// One overrun may be due to its request. After this many, the script's variables are suspected.
const MAX_OVERRUNS: u32 = 3;
/// How many replaced instances of a script may still finish calls. Each has its own memory limit.
const MAX_REPLACED: usize = 4;

/// All scripts of a worker.
#[derive(Debug, Default)]
pub(super) struct Instances {
    /// By the id of the program, so an unchanged script keeps its variables through a reload.
    loaded: RefCell<BTreeMap<u128, Rc<Loaded>>>,
    /// The instances that were replaced, each with the id of its program.
    replaced: RefCell<Vec<(u128, Weak<Instance>)>>,
    owner: OnceCell<(Weak<Worker>, Rc<LogBudget>)>,
    /// The snapshot for which `loaded` was last cleaned up.
    generation: Cell<u64>,
    /// Each asynchronous call holds a clone.
    pub(super) permits: Rc<()>,
    /// If set, it gets what would be logged.
    pub(super) transcript: RefCell<Option<Vec<String>>>,
}

/// One script on one worker.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) script: Arc<Script>,
    pub(super) instance: Result<Rc<Instance>, ScriptError>,
    pub(super) counters: SharedScriptCounters,
    since: Duration,
    /// How many calls have run out of CPU time, or found the memory full.
    overruns: Cell<u32>,
}

impl Instances {
    pub(super) fn of(state: &WorkerState, worker: &Rc<Worker>) -> Rc<Self> {
        let this = state.get::<Self>();
        this.owner.get_or_init(|| (Rc::downgrade(worker), state.get()));
        this
    }

    pub(super) fn worker(&self) -> Option<Rc<Worker>> {
        self.owner.get()?.0.upgrade()
    }

    /// Loads the script at its first use. `request` gets what it logs meanwhile.
    pub(super) fn get(&self, script: &Arc<Script>, request: &Rc<RequestState>) -> Rc<Loaded> {
        let known = self.loaded.borrow().get(&script.code.program.id()).cloned();
        match known {
            Some(known)
                if known.instance.is_ok() || uptime() < known.since + LOAD_RETRY_INTERVAL =>
            {
                known
            }
            _ => self.load(script, request),
        }
    }

    #[cold]
    fn load(&self, script: &Arc<Script>, request: &Rc<RequestState>) -> Rc<Loaded> {
        let worker = self.worker();
        let seed = worker.as_ref().map_or(0, |worker| worker.random());
        let counters = worker
            .map(|worker| worker.script_stats.counters(&script.name, worker.id, &worker.config()));

        let program = &script.code.program;
        let loaded = Rc::new(Loaded {
            script: Arc::clone(script),
            instance: Instance::new(program, SCRIPT_CLOCK, seed, Some(Rc::clone(request))),
            counters: counters.unwrap_or_default(),
            since: uptime(),
            overruns: Cell::new(0),
        });
        self.loaded.borrow_mut().insert(program.id(), Rc::clone(&loaded));
        loaded
    }

    /// Counts and logs a failure. Returns the reason to reject the request, unless it may continue.
    #[cold]
    pub(super) fn handle_failure(
        &self,
        loaded: &Loaded,
        on_error: OnFilterError,
        error: &ScriptError,
    ) -> Result<(), Reason> {
        let name = loaded.script.name.as_str();
        loaded.counters.failures[error.kind as usize].add(1);
        self.log(name, Level::Warn, &format!("failed: {error}"));
        self.recover(loaded, error.kind);

        match on_error {
            OnFilterError::Pass => Ok(()),
            OnFilterError::Reject => Err(Reason::ScriptFailed),
        }
    }

    /// Has the script loaded again if its variables would probably make later calls fail too.
    fn recover(&self, loaded: &Loaded, failure: FailureKind) {
        let id = loaded.script.code.program.id();
        let is_current =
            self.loaded.borrow().get(&id).is_some_and(|own| std::ptr::eq(&raw const **own, loaded));
        let (true, Ok(instance)) = (is_current, &loaded.instance) else { return };

        let cause = match failure {
            FailureKind::CpuTime => "it keeps running out of CPU time",
            FailureKind::Memory if instance.is_exhausted() => "its variables fill its memory",
            FailureKind::Memory | FailureKind::Error => return,
        };
        loaded.overruns.update(|count| count.saturating_add(1));

        // While other calls wait, the memory may be theirs. Each holds the instance, as do `loaded` and
        // the failed call.
        let has_other_calls = Rc::strong_count(instance) > 2;
        let is_leak = failure == FailureKind::Memory && !has_other_calls;
        if !is_leak && loaded.overruns.get() < MAX_OVERRUNS {
            return;
        }
        if let Some(worker) = self.worker() {
            worker.report_limit(Limit::ScriptResources);
        }

        let mut replaced = self.replaced.borrow_mut();
        replaced.retain(|(_, instance)| instance.strong_count() > 0);
        if has_other_calls && replaced.iter().filter(|(own, _)| *own == id).count() >= MAX_REPLACED
        {
            return;
        }

        replaced.push((id, Rc::downgrade(instance)));
        self.loaded.borrow_mut().remove(&id);
        self.log(
            loaded.script.name.as_str(),
            Level::Warn,
            &format!("{cause}, so it is loaded again"),
        );
    }

    /// Adds a line to the output of `explain`, if that is running.
    pub(super) fn transcribe(&self, line: fmt::Arguments<'_>) {
        if let Some(transcript) = &mut *self.transcript.borrow_mut() {
            transcript.push(line.to_string());
        }
    }

    pub(super) fn log(&self, script: &str, level: Level, message: &str) {
        if let Some(transcript) = &mut *self.transcript.borrow_mut() {
            return transcript
                .push(format!("logs {}: {message}", format!("{level:?}").to_lowercase()));
        }

        // A message that the log's level hides must not use up the budget.
        macro_rules! log {
            ($macro:ident, $level:ident) => {
                if tracing::enabled!(target: LOG_TARGET, tracing::Level::$level)
                    && self.owner.get().is_some_and(|(_, budget)| budget.take())
                {
                    $macro!(target: LOG_TARGET, script, "script {script}: {message}");
                }
            };
        }
        match level {
            Level::Debug => log!(debug, DEBUG),
            Level::Info => log!(info, INFO),
            Level::Warn => log!(warn, WARN),
            Level::Error => log!(error, ERROR),
        }
    }
}

impl PerWorker for Instances {
    /// Frees the scripts that a reload has changed or removed. Their calls keep them while they last.
    fn tick(&self) {
        let Some(worker) = self.worker() else { return };
        if self.generation.replace(worker.generation()) == worker.generation() {
            return;
        }

        let mut loaded = self.loaded.borrow_mut();
        let config = worker.config();
        let ids = config.scripts.iter().map(|script| script.code.program.id());
        *loaded = ids.filter_map(|id| loaded.remove_entry(&id)).collect();
    }
}

impl Loaded {
    /// Resumes a call of this script, and counts its time.
    pub(super) fn resume(
        &self,
        call: &mut Call,
        message: &mut Message,
        input: &Input<'_>,
    ) -> Result<Step, ScriptError> {
        let step = call.resume(message, input);

        let elapsed = call.take_elapsed();
        budget::spend(Work::Timed(elapsed));
        self.counters.nanoseconds.add(elapsed.as_nanos() as u64);
        step
    }
}
