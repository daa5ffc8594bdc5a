//! The one interface through which the parts of a balancer start, reload, upgrade and stop.
//!
//! A [`Lifecycle`] calls its subsystems one at a time, and never interleaves two phases.
//! `prepare`, `run`, `hand_over` and `stop` follow the order of the list; `commit`, `replaced` and
//! `drain` go backwards, so that a subsystem can rely on those before it.

mod tasks;
#[cfg(test)]
mod tests;

use std::io;
use std::pin::Pin;

use async_trait::async_trait;
use evenkeel_config::Config;
use evenkeel_telemetry::log::OpenedLogs;
use tokio::sync::Mutex;

use crate::config::reload_error::ReloadError;
use crate::upgrade::protocol::InheritedState;

pub(crate) use tasks::{Task, Tasks, finite_task, task};

/// The result of a phase. `async_trait` would add lifetime bounds to each method, with which the
/// compiler cannot cache its proofs of `Send`; that adds more than a minute to every build.
pub(crate) type BoxFuture<'f, T> = Pin<Box<dyn Future<Output = T> + Send + 'f>>;

/// A part of the control plane. It implements only the phases that concern it, and releases its
/// resources on drop, which is all that happens after a failed start.
pub(crate) trait Subsystem: Send {
    /// For a dry run: whether [`Subsystem::prepare`] is likely to succeed. Has no effects.
    fn check<'f>(&'f mut self, _config: &'f Config) -> BoxFuture<'f, Result<(), ReloadError>> {
        Box::pin(async move { Ok(()) })
    }

    /// Does every step towards a configuration that can fail, at the start and in each reload.
    /// Dropping the result must undo those steps.
    fn prepare<'s, 'f>(
        &'s mut self,
        _to: &'f mut Transition<'_>,
    ) -> BoxFuture<'f, PrepareResult<'s>>
    where
        's: 'f,
    {
        Box::pin(async move { Ok(prepared(async {})) })
    }

    /// Starts its tasks, once the first configuration is committed. The next subsystem waits until
    /// this returns.
    fn run<'f>(&'f mut self, _tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        Box::pin(async move {})
    }

    /// Adds copies of what the new process of an upgrade needs, and keeps working.
    fn hand_over<'f>(
        &'f mut self,
        _state: &'f mut InheritedState,
    ) -> BoxFuture<'f, io::Result<()>> {
        Box::pin(async move { Ok(()) })
    }

    /// The state is about to be exported, so later changes would be lost. [`Subsystem::replaced`] or
    /// [`Subsystem::upgrade_failed`] follows.
    fn freeze(&mut self) {}

    /// The new process has failed to start, and this one keeps serving.
    fn upgrade_failed(&mut self) {}

    /// The new process serves. [`Subsystem::drain`] follows.
    fn replaced(&mut self) {}

    /// Stops attracting new clients. Open connections continue.
    fn drain(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {})
    }

    /// Finishes its work, once the workers have ended.
    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {})
    }
}

/// The configuration that is about to take effect.
pub(crate) struct Transition<'c> {
    pub(crate) config: &'c Config,
    /// This is the start, and the old process of an upgrade is still running.
    #[cfg_attr(portable, allow(dead_code, reason = "only direct server return needs it"))]
    pub(crate) takes_over: bool,
    /// The log files of a reload. They are opened before the lifecycle is locked, so that a hung
    /// disk cannot delay a shutdown.
    pub(crate) logs: Option<OpenedLogs>,
}

pub(crate) type PrepareResult<'s> = Result<Box<dyn Prepared + 's>, ReloadError>;

/// Erases the type of a change.
pub(crate) fn prepared<'s>(change: impl Prepared + 's) -> Box<dyn Prepared + 's> {
    Box::new(change)
}

/// A change that cannot fail any more. An `async` block is one: it runs at the commit.
#[async_trait]
pub(crate) trait Prepared: Send {
    /// Every subsystem is prepared, but workers still have the old configuration.
    async fn before_publish(&mut self, _config: &Config) {}

    /// The registry has published the configuration.
    async fn commit(self: Box<Self>);
}

#[async_trait]
impl<F: Future<Output = ()> + Send> Prepared for F {
    async fn commit(self: Box<Self>) {
        Box::into_pin(self).await;
    }
}

/// Takes the subsystems of one balancer through their phases.
#[derive(Default)]
pub(crate) struct Lifecycle {
    subsystems: Mutex<Vec<Box<dyn Subsystem>>>,
    tasks: Tasks,
}

impl Lifecycle {
    pub(crate) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// Prepares and commits the first configuration, which is published already, and runs the
    /// subsystems. On failure, they are dropped.
    pub(crate) async fn start(
        &self,
        mut list: Vec<Box<dyn Subsystem>>,
        config: &Config,
        takes_over: bool,
    ) -> Result<(), ReloadError> {
        // A reload that one of the first tasks requests waits for this lock.
        let mut subsystems = self.subsystems.lock().await;
        let prepared = prepare(&mut list, Transition { config, takes_over, logs: None }).await?;
        commit(prepared).await;
        for subsystem in &mut list {
            subsystem.run(&self.tasks).await;
        }
        *subsystems = list;
        Ok(())
    }

    /// See [`Subsystem::check`].
    pub(crate) async fn check(&self, config: &Config) -> Result<(), ReloadError> {
        for subsystem in self.subsystems.lock().await.iter_mut() {
            subsystem.check(config).await?;
        }
        Ok(())
    }

    /// Prepares every subsystem, calls `publish`, and commits. On failure, nothing has changed.
    pub(crate) async fn reload<T>(
        &self,
        config: &Config,
        logs: Option<OpenedLogs>,
        publish: impl FnOnce() -> T,
    ) -> Result<T, ReloadError> {
        let mut subsystems = self.subsystems.lock().await;
        if self.tasks.is_stopping() {
            return Err(ReloadError::Draining);
        }
        let to = Transition { config, takes_over: false, logs };
        let prepared = prepare(&mut subsystems, to).await?;
        let published = publish();
        commit(prepared).await;
        Ok(published)
    }

    /// See [`Subsystem::hand_over`].
    pub(crate) async fn hand_over(&self, state: &mut InheritedState) -> io::Result<()> {
        for subsystem in self.subsystems.lock().await.iter_mut() {
            subsystem.hand_over(state).await?;
        }
        Ok(())
    }

    /// See [`Subsystem::freeze`].
    pub(crate) async fn freeze(&self) {
        self.subsystems.lock().await.iter_mut().for_each(|subsystem| subsystem.freeze());
        // Lets the requests finish that have arrived already.
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }

    /// See [`Subsystem::upgrade_failed`].
    pub(crate) async fn upgrade_failed(&self) {
        self.subsystems.lock().await.iter_mut().for_each(|subsystem| subsystem.upgrade_failed());
    }

    /// See [`Subsystem::replaced`]. Later reloads are rejected.
    pub(crate) async fn replaced(&self) {
        self.tasks.begin_stopping();
        self.subsystems.lock().await.iter_mut().rev().for_each(|subsystem| subsystem.replaced());
    }

    /// See [`Subsystem::drain`]. Later reloads are rejected.
    pub(crate) async fn drain(&self) {
        self.tasks.begin_stopping();
        for subsystem in self.subsystems.lock().await.iter_mut().rev() {
            subsystem.drain().await;
        }
    }

    /// See [`Subsystem::stop`].
    pub(crate) async fn stop(&self) {
        for subsystem in self.subsystems.lock().await.iter_mut() {
            subsystem.stop().await;
        }
    }
}

impl Drop for Lifecycle {
    fn drop(&mut self) {
        self.tasks.begin_stopping();
    }
}

/// Runs the steps before the configuration is published.
async fn prepare<'s>(
    subsystems: &'s mut [Box<dyn Subsystem>],
    mut to: Transition<'_>,
) -> Result<Vec<Box<dyn Prepared + 's>>, ReloadError> {
    let mut prepared = Vec::new();
    for subsystem in subsystems {
        prepared.push(subsystem.prepare(&mut to).await?);
    }
    for change in &mut prepared {
        change.before_publish(to.config).await;
    }
    Ok(prepared)
}

async fn commit(mut prepared: Vec<Box<dyn Prepared + '_>>) {
    while let Some(change) = prepared.pop() {
        change.commit().await;
    }
}
