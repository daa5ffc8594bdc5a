//! What the tasks of all applications share.

use std::sync::Arc;

use evenkeel_net::WorkerDialer;
use evenkeel_state::{Pool, Registry};

use crate::application::Application;

/// What the balancer knows beyond the registry.
pub trait Host: Send + Sync + 'static {
    /// Whether this process is draining or has been replaced. It then stops no application.
    fn is_stopping(&self) -> bool;
    /// How many other nodes are connected, and how many should be.
    fn node_counts(&self) -> (usize, usize);
}

pub(crate) struct Context {
    pub(crate) registry: Arc<Registry>,
    pub(crate) dialer: WorkerDialer,
    pub(crate) host: Arc<dyn Host>,
}

impl Context {
    /// The current versions of an application's pools.
    pub(crate) fn pools(&self, application: &Application) -> Vec<Arc<Pool>> {
        let snapshot = self.registry.snapshot();
        application.pools.iter().filter_map(|name| snapshot.pools.get(name)).cloned().collect()
    }
}
