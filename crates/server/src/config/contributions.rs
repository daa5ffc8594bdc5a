//! Lets code outside the control plane contribute routes, pools and certificates.

use std::sync::Arc;

use evenkeel_config::Source;
use evenkeel_config::contribution::{Contribution, Contributions, Rejection};
use evenkeel_state::Registry;
use tokio::runtime::Handle;

use crate::config::loader::FileSource;

/// A named source of contributions. It can be used from any thread and any runtime.
#[derive(Debug, Clone)]
pub struct ContributionSource {
    pub(crate) name: Arc<str>,
    pub(crate) registry: Arc<Registry>,
    /// The control plane's runtime.
    pub(crate) runtime: Handle,
}

impl ContributionSource {
    /// Replaces all objects of this source or, with `None`, removes the source. Once the others are
    /// in effect, returns those that were rejected; `None` if the balancer has stopped.
    ///
    /// Calls take effect in the order in which they begin, even if their futures are dropped.
    pub async fn replace(&self, objects: Option<Contribution>) -> Option<Vec<Rejection>> {
        let name = Arc::clone(&self.name);
        let registry = Arc::clone(&self.registry);
        let task = self.runtime.spawn(async move {
            // The lock is fair, which keeps the calls in order.
            let _alone = registry.lock_changes().await;
            let registry = Arc::clone(&registry);
            // The admin API must not wait while thousands of objects are checked.
            tokio::task::spawn_blocking(move || registry.contribute(&name, objects)).await
        });
        task.await.ok()?.ok()
    }

    /// The objects of this source that are rejected at present. A reload or another source may
    /// change that.
    pub fn rejections(&self) -> Vec<Rejection> {
        self.registry.snapshot().rejections_of(&self.name)
    }
}

/// Prepares the registry for contributions. It is not ready until each of `awaited` has made one.
pub(crate) fn accept(registry: &Registry, awaited: &[String]) {
    let system_authorities = || FileSource::here().authorities(None);
    registry.accept_contributions(Contributions::new(system_authorities), awaited.to_vec());
}
