//! Applies `[history]`, tells the history when the process starts and stops, and writes what is pending at the end.

use std::sync::Arc;

use evenkeel_history::Settings;

use super::admin::SharedApi;
use crate::balancer::Balancer;
use crate::lifecycle::{BoxFuture, PrepareResult, Subsystem, Transition, prepared};
use crate::process::state_dir::history_file;

pub(super) struct StoredHistory {
    pub(super) balancer: Arc<Balancer>,
    pub(super) api: SharedApi,
    /// No configuration has been applied yet, and no old process has served until now.
    pub(super) is_starting: bool,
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
                if std::mem::take(&mut self.is_starting) && settings.is_some() {
                    self.balancer.history.handle_start();
                }
                self.balancer.registry.tail().set_history(settings.is_some());
                self.balancer.history.configure(settings);
            }))
        })
    }

    fn replaced(&mut self) {
        self.balancer.history.handle_replaced();
    }

    fn drain(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.balancer.history.handle_stop() })
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(api) = self.api.get() {
                api.flush_history();
            }
            self.balancer.history.finish();
        })
    }
}
