//! `[cache]`.

use std::path::PathBuf;

use evenkeel_schema::prelude::*;

use crate::Listener;

section! {
    /// The one store of all routes that have a [cache](../guides/cache.md).
    CACHE_STORE: CacheStoreKeys = "cache";
    pub struct CacheStorage: Default;

    /// The most memory for responses, including those that are still being received or sent.
    /// Why this default: It holds the pages and scripts of most sites, and is used only as needed.
    pub memory: u64 = size(1 << 20, MAX_BODY_BYTES).or(256 << 20);
    pub disk: Option<CacheDisk> = one();
}

section! {
    /// The [folder](../guides/cache.md#large-files-and-restarts) for the responses of routes with
    /// `cache.disk = true`.
    CACHE_DISK: CacheDiskKeys = "cache.disk";
    pub struct CacheDisk;

    /// The folder, relative to the working directory. It is created if it is missing, and one process
    /// uses it at a time.
    pub folder?: PathBuf = text("a folder such as \"/var/cache/evenkeel\"", MAX_PATH_BYTES).required().privileged();
    /// The most that the cache occupies in the folder.
    pub size?: u64 = size(4 << 20, MAX_BODY_BYTES).required();
}

/// Only a hint, since the nodes of a fleet share their routes, but not all of them may have a disk.
pub(crate) fn hint_at_missing_folder(
    cx: &ReadContext<'_>,
    storage: &CacheStorage,
    listeners: &[NamedSection<'_, Listener>],
) {
    if storage.disk.is_some() {
        return;
    }

    for NamedSection { value, position, .. } in listeners {
        let mut routes = value.iter().flat_map(Listener::routes);
        if let Some(route) = routes.find(|own| own.policies.cache.on().is_some_and(|own| own.disk))
        {
            return cx.hint(
                position,
                format!(
                    "route {:?} has `cache.disk`, but the cache has no folder",
                    route.shown_label()
                ),
                "set `folder` and `size` in [cache.disk]; until then, only memory is used",
            );
        }
    }
}
