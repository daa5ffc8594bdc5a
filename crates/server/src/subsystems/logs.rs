//! Switches the logs to the settings of a reload, and flushes them at the end.

use std::io;
use std::sync::Arc;

use evenkeel_telemetry::log::ProcessLog;

use crate::balancer::Balancer;
use crate::lifecycle::{BoxFuture, PrepareResult, Subsystem, Transition, prepared};
use crate::upgrade::protocol::InheritedState;

pub(super) struct LogFiles(pub(super) Arc<Balancer>);

impl Subsystem for LogFiles {
    fn prepare<'s, 'f>(&'s mut self, to: &'f mut Transition<'_>) -> BoxFuture<'f, PrepareResult<'s>>
    where
        's: 'f,
    {
        Box::pin(async move {
            let balancer = &*self.0;
            // The first logs are opened before the workers start.
            let Some(opened) = to.logs.take() else { return Ok(prepared(async {})) };
            let changes = balancer.logs.prepare(opened)?;
            Ok(prepared(async move {
                if balancer.logs.commit(changes) {
                    balancer.listeners.lock().await.log_to(balancer.logs.access()).await;
                }
                balancer.old_processes.reopen_logs().await;
                if let Some(log) = ProcessLog::current() {
                    log.apply(&balancer.registry.snapshot().config.log);
                }
            }))
        })
    }

    fn hand_over<'f>(&'f mut self, state: &'f mut InheritedState) -> BoxFuture<'f, io::Result<()>> {
        Box::pin(async move {
            state.logs = self.0.logs.open_files();
            Ok(())
        })
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.0.logs.finish();
        })
    }
}
