//! The order of the phases, with subsystems that record their calls.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::*;

#[derive(Clone, Default)]
struct Journal {
    calls: Arc<std::sync::Mutex<Vec<String>>>,
    /// Makes the subsystem `c` fail to prepare.
    fails: Arc<AtomicBool>,
}

impl Journal {
    fn subsystems(&self) -> Vec<Box<dyn Subsystem>> {
        ["a", "b", "c"].map(|name| Box::new(Recorder(name, self.clone())) as _).into()
    }

    fn take(&self) -> String {
        std::mem::take(&mut *self.calls.lock().unwrap()).join(" ")
    }

    async fn start(&self) -> Lifecycle {
        let lifecycle = Lifecycle::default();
        lifecycle.start(self.subsystems(), &Config::default(), false).await.unwrap();
        lifecycle
    }

    async fn reload(&self, lifecycle: &Lifecycle) -> Result<(), ReloadError> {
        let publish = || self.calls.lock().unwrap().push("publish".to_owned());
        lifecycle.reload(&Config::default(), None, publish).await
    }
}

#[derive(Clone)]
struct Recorder(&'static str, Journal);

impl Recorder {
    fn record(&self, phase: &str) {
        self.1.calls.lock().unwrap().push(format!("{phase}:{}", self.0));
    }
}

impl Subsystem for Recorder {
    fn prepare<'s, 'f>(&'s mut self, _: &'f mut Transition<'_>) -> BoxFuture<'f, PrepareResult<'s>>
    where
        's: 'f,
    {
        Box::pin(async move {
            self.record("prepare");
            if self.0 == "c" && self.1.fails.load(Relaxed) {
                return Err(ReloadError::NoFile);
            }
            Ok(prepared(RecordedChange(Some(self.clone()))))
        })
    }

    fn run<'f>(&'f mut self, _: &'f Tasks) -> BoxFuture<'f, ()> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            self.record("run");
        })
    }

    fn hand_over<'f>(&'f mut self, _: &'f mut InheritedState) -> BoxFuture<'f, io::Result<()>> {
        Box::pin(async move {
            self.record("hand_over");
            Ok(())
        })
    }

    fn upgrade_failed(&mut self) {
        self.record("failed");
    }

    fn replaced(&mut self) {
        self.record("replaced");
    }

    fn drain(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.record("drain");
        })
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.record("stop");
        })
    }
}

struct RecordedChange(Option<Recorder>);

#[async_trait]
impl Prepared for RecordedChange {
    async fn before_publish(&mut self, _: &Config) {
        self.0.as_ref().unwrap().record("before");
    }

    async fn commit(mut self: Box<Self>) {
        self.0.take().unwrap().record("commit");
    }
}

impl Drop for RecordedChange {
    fn drop(&mut self) {
        self.0.iter().for_each(|recorder| recorder.record("undo"));
    }
}

const PREPARE: &str = "prepare:a prepare:b prepare:c before:a before:b before:c";
const COMMIT: &str = "commit:c commit:b commit:a";
const RUN: &str = "run:a run:b run:c";
const FAILED_PREPARE: &str = "prepare:a prepare:b prepare:c undo:a undo:b";

#[tokio::test]
async fn each_phase_visits_the_subsystems_in_its_order() {
    let journal = Journal::default();
    let lifecycle = journal.start().await;
    assert_eq!(journal.take(), format!("{PREPARE} {COMMIT} {RUN}"));
    journal.reload(&lifecycle).await.unwrap();
    assert_eq!(journal.take(), format!("{PREPARE} publish {COMMIT}"));
    lifecycle.hand_over(&mut InheritedState::default()).await.unwrap();
    lifecycle.upgrade_failed().await;
    assert_eq!(journal.take(), "hand_over:a hand_over:b hand_over:c failed:a failed:b failed:c");
    lifecycle.replaced().await;
    assert_eq!(journal.take(), "replaced:c replaced:b replaced:a");
    lifecycle.drain().await;
    lifecycle.stop().await;
    assert_eq!(journal.take(), "drain:c drain:b drain:a stop:a stop:b stop:c");
}

#[tokio::test]
async fn a_failed_prepare_undoes_the_others_and_publishes_nothing() {
    let journal = Journal::default();
    let lifecycle = journal.start().await;
    journal.take();
    journal.fails.store(true, Relaxed);
    assert!(matches!(journal.reload(&lifecycle).await, Err(ReloadError::NoFile)));
    assert_eq!(journal.take(), FAILED_PREPARE);
    journal.fails.store(false, Relaxed);
    journal.reload(&lifecycle).await.unwrap();
    assert_eq!(journal.take(), format!("{PREPARE} publish {COMMIT}"));
}

#[tokio::test]
async fn a_failed_start_runs_nothing_and_drops_the_subsystems() {
    let journal = Journal::default();
    journal.fails.store(true, Relaxed);
    let lifecycle = Lifecycle::default();
    assert!(lifecycle.start(journal.subsystems(), &Config::default(), false).await.is_err());
    assert_eq!(journal.take(), FAILED_PREPARE);
    assert_eq!(Arc::strong_count(&journal.calls), 1);
}

#[tokio::test]
async fn a_reload_during_the_start_waits_for_it() {
    let journal = Journal::default();
    let lifecycle = Lifecycle::default();
    let config = Config::default();
    let starting = lifecycle.start(journal.subsystems(), &config, false);
    tokio::try_join!(starting, journal.reload(&lifecycle)).unwrap();
    assert_eq!(journal.take(), format!("{PREPARE} {COMMIT} {RUN} {PREPARE} publish {COMMIT}"));
}

#[tokio::test]
async fn reloads_are_rejected_after_an_upgrade_and_while_draining() {
    for is_upgrade in [true, false] {
        let journal = Journal::default();
        let lifecycle = journal.start().await;
        if is_upgrade {
            lifecycle.replaced().await;
        } else {
            lifecycle.drain().await;
        }
        journal.take();
        assert!(matches!(journal.reload(&lifecycle).await, Err(ReloadError::Draining)));
        assert_eq!(journal.take(), "");
    }
}

#[tokio::test]
async fn only_panics_and_early_ends_are_reported() {
    let tasks = Tasks::default();
    let report = async |task: Task| task.supervisor.await.unwrap();
    let early = report(tasks.spawn("probes", async {})).await.unwrap();
    assert!(early.contains("\"probes\" has ended early"), "{early}");
    let panicked = report(tasks.spawn_finite("doctor", async { panic!("a bug") })).await.unwrap();
    assert!(panicked.contains("\"doctor\" has panicked"), "{panicked}");
    assert_eq!(report(tasks.spawn_finite("doctor", async {})).await, None);
    let aborted = tasks.spawn("probes", pending());
    aborted.abort();
    assert_eq!(report(aborted).await, None);
    tasks.begin_stopping();
    assert_eq!(report(tasks.spawn("probes", async {})).await, None);
}
