//! The task of one application: it feeds the [`Machine`], carries out its steps, and publishes its phase.

use std::sync::Arc;

use evenkeel_state::{Pool, SleepPhase, SleepState, uptime};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::application::Application;
use crate::context::Context;
use crate::machine::{Machine, Observed, Step, StopResult};
use crate::{presence, switch};

struct Driver {
    context: Arc<Context>,
    application: Arc<Application>,
    machine: Machine,
    state: SleepState,
    /// Notified when a client needs the application.
    needed: Arc<Notify>,
    /// The IDs of the containers that the last stop has put to sleep, until the application is awake.
    stopped: Vec<String>,
}

/// Runs until the application is no longer configured.
pub(crate) async fn run(context: Arc<Context>, mut changes: watch::Receiver<Arc<Application>>) {
    let application = Arc::clone(&changes.borrow_and_update());
    let machine = Machine::new(application.idle_time, uptime());
    let state = SleepState::default();
    let mut driver = Driver {
        context,
        application,
        machine,
        state,
        needed: Arc::default(),
        stopped: Vec::new(),
    };

    while let Ok(has_changed) = changes.has_changed() {
        if has_changed {
            driver.application = Arc::clone(&changes.borrow_and_update());
            driver.machine.handle_change(driver.application.idle_time);
        }

        let seen = driver.observe();
        let step = driver.machine.poll(&seen, uptime());
        driver.publish();
        match step {
            Step::Wait(until) => tokio::select! {
                () = sleep(until.saturating_sub(uptime())) => {}
                () = driver.needed.notified() => {}
                _ = changes.changed() => changes.mark_changed(),
            },
            Step::Check { needs_all } => driver.check(needs_all, &changes).await,
            Step::Start { is_running } => driver.start(is_running).await,
            Step::Stop => driver.stop(&changes).await,
        }
    }
    driver.leave_running().await;
}

impl Driver {
    fn pools(&self) -> Vec<Arc<Pool>> {
        self.context.pools(&self.application)
    }

    fn observe(&self) -> Observed {
        let Context { registry, host, .. } = &*self.context;
        let mut seen = Observed { must_not_stop: host.is_stopping(), ..Observed::default() };
        for pool in self.pools() {
            let demand = pool.live.sleep.take(&self.needed);
            seen.was_used |= demand.was_used;
            seen.is_wanted |= demand.is_wanted;
            seen.is_ordered |= demand.is_ordered;
            seen.was_unreachable |= demand.was_unreachable;

            seen.has_work |= pool.live.waiting_in_all() > 0;
            for target in pool.targets.iter().filter(|target| !target.emergency) {
                seen.has_work |= target.live.in_flight() > 0 || target.is_staged();
                seen.has_failed_probe |= target.live.has_failed_probe();
            }
        }

        let snapshot = registry.snapshot();
        for (pool, address) in &self.application.other_uses {
            let mut targets = snapshot.pools.get(pool).into_iter().flat_map(|pool| &pool.targets);
            let is_busy = targets.any(|one| one.address == *address && one.live.in_flight() > 0);
            seen.has_work |= is_busy;
            seen.was_used |= is_busy;
        }

        let (connected, expected) = host.node_counts();
        if connected > 0 || expected > 0 {
            let mut others = registry.sleep().other_nodes(&self.application.pools);
            // A node that cannot be reached may still serve clients.
            others.is_in_use |= connected < expected;
            seen.others = Some(others);
        }
        seen
    }

    fn publish(&mut self) {
        let phase = self.machine.phase();
        if phase == SleepPhase::Awake {
            self.stopped.clear();
            self.state.start_error = None;
            self.state.awake_since.get_or_insert_with(uptime);
        } else {
            self.state.awake_since = None;
        }
        self.state.phase = phase;
        self.context.registry.sleep().set(&self.application.pools, &self.state);
    }

    async fn check(&mut self, needs_all: bool, changes: &watch::Receiver<Arc<Application>>) {
        let phase = self.machine.phase();
        let application = Arc::clone(&changes.borrow());
        let is_running = if needs_all && !application.containers.is_empty() {
            presence::are_all_running(&self.context, &application).await
        } else {
            presence::is_running(&self.context, &application, phase).await
        };

        let pool = self.application.name();
        match (phase, is_running) {
            (SleepPhase::Awake, false) => {
                info!("pool {pool}: its application has ended, so it sleeps");
            }
            (SleepPhase::Asleep, true) => {
                info!("pool {pool}: someone else has started its application");
            }
            _ => {}
        }
        if phase == SleepPhase::Asleep && is_running {
            // That may have been another version, which then replaces the stopped one.
            self.stopped.clear();
        }
        if !is_running {
            self.state.stop_error = None;
        }
        self.machine.handle_check(is_running, uptime());
    }

    async fn start(&mut self, is_running: bool) {
        let result =
            switch::wake(&self.context, &self.application, is_running, &self.stopped).await;

        let pool = self.application.name();
        match &result {
            Ok(()) => info!("pool {pool}: its application is awake"),
            Err(error) => warn!("pool {pool}: its application does not start: {error}"),
        }
        self.machine.handle_start(result.is_ok(), uptime());
        self.state.start_error = result.err().map(|error| error.to_string().into());
    }

    async fn stop(&mut self, changes: &watch::Receiver<Arc<Application>>) {
        let running = self.application.containers.iter().filter(|container| container.is_running);
        self.stopped = running.map(|container| container.id.clone()).collect();
        let stopped = switch::stop(&self.context, &self.application).await;

        let pool = self.application.name();
        let result = if let Err(error) = &stopped {
            warn!("pool {pool}: its idle application does not stop: {error}");
            StopResult::Failed
        } else {
            info!("pool {pool}: its idle application is asleep");
            presence::await_end(&self.context, changes).await
        };
        self.machine.handle_stop(result, uptime());
        self.state.stop_error = stopped.err().map(|error| error.to_string().into());
    }

    /// Starts a stopped application whose pool has lost `sleep`, since no client would.
    async fn leave_running(&self) {
        let is_needed = self.pools().iter().any(|pool| pool.sleep.is_none());
        if is_needed
            && self.machine.phase().is_stopped()
            && let Err(error) = switch::start(&self.context, &self.application, &self.stopped).await
        {
            warn!("pool {}: its application does not start: {error}", self.application.name());
        }
    }
}
