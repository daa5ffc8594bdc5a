//! What our labels and those of Traefik are translated to.

use evenkeel_config::Listener;
use evenkeel_config::contribution::ContributedRoute;

/// A route as the labels of one container define it.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Definition<'c> {
    pub(super) name: String,
    /// Alternative conditions. Their names and listeners are set later.
    pub(super) routes: Vec<ContributedRoute>,
    pub(super) listeners: Vec<&'c Listener>,
    pub(super) has_action: bool,
    /// Its routes reject requests, and must win a conflict.
    pub(super) is_closed: bool,
    pub(super) port: Option<&'c str>,
    pub(super) pool_keys: Vec<(&'c str, &'c str)>,
}
