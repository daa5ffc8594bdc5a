//! Applies `[history]`, and writes what is pending at the end.

use std::sync::Arc;

use evenkeel_history::{History, Settings};

use crate::balancer::Balancer;
use crate::lifecycle::{BoxFuture, PrepareResult, Subsystem, Transition, prepared};
use crate::process::state_dir::history_file;

pub(super) struct StoredHistory {
    pub(super) balancer: Arc<Balancer>,
    pub(super) history: Arc<History>,
}

impl Subsystem for StoredHistory {
    /// An unusable file is a problem, and no reason to reject a configuration.
    fn prepare<'s, 'f>(&'s mut self, to: &'f mut Transition<'_>) -> BoxFuture<'f, PrepareResult<'s>>
    where
        's: 'f,
    {
        let config = to.config;
        let settings = config.history.as_ref().map(|own| Settings {
            path: history_file(config, self.balancer.file.as_deref()),
            config: own.clone(),
            geo: config.geo.clone(),
        });

        Box::pin(async move {
            Ok(prepared(async move {
                self.balancer.registry.tail().set_history(settings.is_some());
                self.history.configure(settings);
            }))
        })
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.history.finish() })
    }
}
