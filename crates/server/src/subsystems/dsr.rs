//! Loads and replaces the XDP programs of direct server return.

use std::sync::Arc;

use evenkeel_dsr::DsrController;
use evenkeel_state::Registry;

use crate::lifecycle::{BoxFuture, PrepareResult, Subsystem, Tasks, Transition, prepared};

pub(super) struct Dsr(DsrController);

impl Dsr {
    pub(super) fn new(registry: Arc<Registry>) -> Self {
        Self(DsrController::new(registry, evenkeel_vrrp::announcement))
    }
}

impl Subsystem for Dsr {
    fn prepare<'s, 'f>(&'s mut self, to: &'f mut Transition<'_>) -> BoxFuture<'f, PrepareResult<'s>>
    where
        's: 'f,
    {
        Box::pin(async move {
            let programs = self.0.prepare(to.config, to.takes_over).await?;
            Ok(prepared(self.0.commit(programs)))
        })
    }

    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        Box::pin(async move {
            tasks.spawn("direct server return", self.0.clone().run());
        })
    }

    fn drain(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.0.stop().await;
        })
    }
}
