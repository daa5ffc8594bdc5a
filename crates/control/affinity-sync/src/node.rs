//! This machine among its peers.

use std::sync::Arc;

use evenkeel_config::AffinitySyncConfig;
use evenkeel_state::Registry;

/// What all connections of this machine share.
pub(crate) struct LocalNode {
    pub(crate) registry: Arc<Registry>,
    pub(crate) config: Arc<AffinitySyncConfig>,
    /// A random ID by which it recognises itself in the list of peers.
    pub(crate) identity: [u8; 8],
}
