//! A change, as the event stream reports it.

use serde::{Deserialize, Serialize};

use crate::keywords::keyword_enum;
use crate::target::TargetState;

keyword_enum! {
    /// What an event is about.
    EventKind {
        /// A target's state.
        Target "target",
        /// A certificate file.
        Certificate "certificate",
        /// A pool's discovery source.
        Discovery "discovery",
        /// A node of the cluster.
        Node "node",
        /// The move of an agent's tunnel to another node.
        Move "move",
        /// The keys that tokens are signed with.
        Keys "keys",
        /// The collector of traces or metrics.
        Collector "collector",
        /// This machine's role for a virtual router.
        Router "router",
        /// The configuration.
        Config "config",
        /// A contributed route, pool or certificate that was rejected.
        Contribution "contribution",
        /// A deployment.
        Deployment "deployment",
        /// A ban that an operator has added or lifted.
        Ban "ban",
    }
}

/// One change: what, from what to what, and why. Fields that do not apply are omitted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Event {
    /// Counts from 1 without gaps while the process runs; the `id` in the event stream.
    pub sequence: u64,
    /// When (RFC 3339, UTC).
    pub time: String,
    /// What it is about.
    pub kind: EventKind,
    /// The named reason.
    pub reason: String,
    /// The pool of the target, the discovery source or the deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub pool: Option<String>,
    /// The target's address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub target: Option<String>,
    /// The name of the target or agent, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub target_name: Option<String>,
    /// The target's previous state; omitted for a new target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub from: Option<TargetState>,
    /// The target's new state; omitted for a removed target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub to: Option<TargetState>,
    /// The certificate file; or the file or the URL with keys for tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub file: Option<String>,
    /// The node; for a move, the destination node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub node: Option<String>,
    /// The virtual router.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub router: Option<String>,
    /// This machine's new role for it: `active`, `backup` or `faulty`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub role: Option<String>,
    /// The banned address or network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub network: Option<String>,
    /// Whether a configuration was applied or rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub adopted: Option<bool>,
    /// What changed, or what is wrong, one line each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<String>,
}
