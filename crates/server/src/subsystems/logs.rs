//! Switches the logs to the settings of a reload, and flushes them at the end.

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use evenkeel_telemetry::log::ProcessLog;

use crate::balancer::Balancer;
use crate::lifecycle::{PrepareResult, Subsystem, Transition};
use crate::upgrade::protocol::InheritedState;

pub(super) struct LogFiles(pub(super) Arc<Balancer>);

#[async_trait]
impl Subsystem for LogFiles {
    async fn prepare<'s>(&'s mut self, to: &mut Transition<'_>) -> PrepareResult<'s> {
        let balancer = &*self.0;
        // The first logs are opened before the workers start.
        let Some(opened) = to.logs.take() else { return Ok(Box::new(async {})) };
        let changes = balancer.logs.prepare(opened)?;
        Ok(Box::new(async move {
            if balancer.logs.commit(changes) {
                balancer.listeners.lock().await.log_to(balancer.logs.access()).await;
            }
            if let Some(log) = ProcessLog::current() {
                log.apply(&balancer.registry.snapshot().config.log);
            }
        }))
    }

    async fn hand_over(&mut self, state: &mut InheritedState) -> io::Result<()> {
        state.logs = self.0.logs.open_files();
        Ok(())
    }

    async fn stop(&mut self) {
        self.0.logs.finish();
    }
}
