//! Opens the folder of the cache, follows its keys in reloads, and leaves it to the next process.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_http::{DiskCache, DiskStart};
use evenkeel_state::Registry;
use tracing::warn;

use crate::lifecycle::{BoxFuture, PrepareResult, Subsystem, Transition, prepared};

/// A start or a reload waits this long for the folder, so that the first responses are stored.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

pub(super) struct CacheFolder {
    registry: Arc<Registry>,
    open: Option<(PathBuf, DiskCache)>,
}

impl CacheFolder {
    /// In an upgrade, this must precede the takeover, while the old process still has the folder.
    pub(super) async fn open(registry: Arc<Registry>, is_upgrade: bool) -> Self {
        let config = Arc::clone(&registry.snapshot().config);
        let has_peers =
            config.peer_sync().is_some() || config.cluster.is_some() || config.fleet.is_some();
        let start = match (is_upgrade, has_peers) {
            (true, _) => DiskStart::Upgrade,
            (false, true) => DiskStart::MissedPurges,
            (false, false) => DiskStart::Alone,
        };

        let mut this = Self { registry, open: None };
        this.follow_config(start).await;
        this
    }

    async fn follow_config(&mut self, start: DiskStart) {
        let wanted = self.registry.snapshot().config.cache.disk.clone();
        if let (Some((folder, cache)), Some(wanted)) = (&self.open, &wanted)
            && *folder == wanted.folder
        {
            return cache.resize(&self.registry, wanted.size);
        }

        if self.open.take().is_some() {
            self.registry.cache().set_second_level(None);
        }
        let Some(wanted) = wanted else { return };

        match DiskCache::start(&self.registry, wanted.folder.clone(), wanted.size, start) {
            Ok(cache) => {
                wait_until(OPEN_TIMEOUT, || cache.has_tried()).await;
                self.open = Some((wanted.folder, cache));
            }
            Err(error) => warn!(%error, "the cache cannot use its folder until the next reload"),
        }
    }
}

impl Subsystem for CacheFolder {
    fn prepare<'s, 'f>(&'s mut self, _: &'f mut Transition<'_>) -> BoxFuture<'f, PrepareResult<'s>>
    where
        's: 'f,
    {
        // A folder that a reload adds has not got the purges of this process so far.
        Box::pin(async move { Ok(prepared(self.follow_config(DiskStart::MissedPurges))) })
    }

    fn replaced(&mut self) {
        if let Some((_, cache)) = &self.open {
            cache.close();
        }
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some((_, cache)) = &self.open {
                cache.close();
                wait_until(CLOSE_TIMEOUT, || cache.is_closed()).await;
            }
        })
    }
}

/// A disk may hang, so no wait for it is unlimited.
async fn wait_until(timeout: Duration, is_done: impl Fn() -> bool) {
    let poll = async {
        while !is_done() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(timeout, poll).await;
}
