//! Loads and replaces the XDP programs of direct server return.

use std::sync::Arc;

use async_trait::async_trait;
use evenkeel_dsr::DsrController;
use evenkeel_state::Registry;

use crate::lifecycle::{PrepareResult, Subsystem, Tasks, Transition};

pub(super) struct Dsr(DsrController);

impl Dsr {
    pub(super) fn new(registry: Arc<Registry>) -> Self {
        Self(DsrController::new(registry, evenkeel_vrrp::announcement))
    }
}

#[async_trait]
impl Subsystem for Dsr {
    async fn prepare<'s>(&'s mut self, to: &mut Transition<'_>) -> PrepareResult<'s> {
        let programs = self.0.prepare(to.config, to.takes_over).await?;
        Ok(Box::new(self.0.commit(programs)))
    }

    async fn run(&mut self, tasks: &Tasks) {
        tasks.spawn("direct server return", self.0.clone().run());
    }

    async fn drain(&mut self) {
        self.0.stop().await;
    }
}
