//! `[cache]`.

use evenkeel_schema::prelude::*;

section! {
    /// The one store of all routes that have a [cache](../guides/cache.md).
    CACHE_STORE: CacheStoreKeys = "cache";
    pub struct CacheStorage: Default;

    /// The most memory for responses, including those that are still being received or sent.
    /// Why this default: It holds the pages and scripts of most sites, and is used only as needed.
    pub memory: u64 = size(1 << 20, MAX_BODY_BYTES).or(256 << 20);
}
