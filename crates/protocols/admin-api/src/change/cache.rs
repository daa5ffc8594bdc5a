//! The cache and its purges.

use serde::{Deserialize, Serialize};

use super::non_null;

/// The body of `POST cache/purge`. It must have exactly one field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CachePurge {
    /// A URL with its query. Scheme and port do not matter, and a path alone applies to all hosts.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        feature = "openapi",
        schema(nullable = false, examples("https://example.com/news"))
    )]
    pub url: Option<String>,
    /// The beginning of such URLs; `/` for everything.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub prefix: Option<String>,
    /// A tag in `Cache-Tag` or `Surrogate-Key`.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub tag: Option<String>,
}

/// The result of a purge.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Purged {
    /// How many responses this node has removed.
    pub removed: usize,
    /// Whether the purge also covers responses on its disk, which `removed` does not count.
    #[serde(default)]
    pub also_on_disk: bool,
    /// The other nodes that have applied it.
    pub confirmed_nodes: Vec<String>,
    /// How many have not. They apply it when they reach this process again.
    pub unconfirmed_nodes: usize,
}

/// The use of the cache.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CacheUsage {
    /// Requests on routes with a cache.
    pub requests: u64,
    /// Those with the result `hit`, `stale` or `collapsed`.
    pub hits: u64,
    /// The memory in use.
    pub memory_bytes: u64,
    /// `cache.memory`.
    pub max_memory_bytes: u64,
    /// Omitted without `cache.disk`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub disk: Option<CacheDiskUsage>,
}

/// The use of the folder of the cache.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CacheDiskUsage {
    /// What the stored responses occupy.
    pub bytes: u64,
    /// `cache.disk.size`.
    pub max_bytes: u64,
    /// How many responses are stored, in whole or in part.
    pub responses: u64,
    /// Requests that got a response from the folder.
    pub hits: u64,
    /// Responses that were deleted to make room.
    pub evictions: u64,
    /// The folder is not completely read yet, so nothing is added to it.
    pub loading: bool,
}
